"""The simulator's check that observers take no part in elections."""

import pytest

from quoit.paxos.messages import Ask
from quoit.quorum.healing import QUESTION
from quoit.raft.messages import PreVote
from quoit.sim.checkers.observers import check_message


@pytest.mark.parametrize("term", [QUESTION, 1])
def test_a_damaged_observer_may_ask_for_terms_but_not_for_votes(term):
    for message in (PreVote(term, 0, 0), Ask(term, 0, 0, 0)):
        assert bool(check_message({4}, 4, 0, message)) is (term != QUESTION)
