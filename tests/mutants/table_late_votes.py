"""The mutants of elections that outlast a time-out. `Mutant` in patch.py explains the fields."""

from tests.mutants.patch import Mutant

__all__ = ["LATE_VOTE_MUTANTS"]

_CORE = "quoit.quorum.core"
_RAFT = "quoit.raft.election"
_PAXOS = "quoit.paxos.election"

_TESTS = "tests/agreement/test_late_votes.py::"
_ONCE = _TESTS + "test_late_votes_begin_no_second_leadership_in_a_term"
_PRE_VOTE = _TESTS + "test_a_pre_vote_does_not_add_to_late_votes"
_NEXT = _TESTS + "test_late_votes_do_not_count_for_the_next_candidacy"
_WRITES = _TESTS + "test_a_replica_that_writes_its_vote_neither_campaigns_nor_encourages_others"

LATE_VOTE_MUTANTS = [
    Mutant(
        id="xVA2",
        what="late votes elect a leader again",
        module=_CORE,
        function="SharedCore.counts_vote",
        old="self.role != LEADER and ",
        new="",
        checks="test",
        test=_ONCE,
    ),
    Mutant(
        id="xVA3",
        what="late votes elect a leader that has stepped down",
        module=_CORE,
        function="SharedCore.end_leadership",
        old="self.overdue_us = silence.NEVER_US",
        new="pass",
        checks="test",
        test=_ONCE,
    ),
    Mutant(
        id="xVA4",
        what="late votes elect a replica that has restarted since it asked for them",
        module=_CORE,
        function="SharedCore.__init__",
        old="self.overdue_us = silence.NEVER_US",
        new="self.overdue_us = 0",
        checks="test",
        test=_ONCE,
    ),
    Mutant(
        id="xVA5",
        what="a pre-vote counts as a vote",
        module=_RAFT,
        function="on_pre_vote_reply",
        old="core.pre_votes[sender] =",
        new="core.votes[sender] = core.pre_votes[sender] =",
        checks="test",
        test=_PRE_VOTE,
    ),
    Mutant(
        id="xVA6",
        what="an answer in the pre-phase counts as a promise",
        module=_PAXOS,
        function="on_ask_reply",
        old="core.willing[sender] = None",
        new="core.willing[sender] = core.votes[sender] = Promise(message.term, True, 0, [])",
        checks="test",
        test=_PRE_VOTE,
    ),
    Mutant(
        id="xVA7",
        what="a late vote counts in a later term",
        module=_RAFT,
        function="on_request_vote_reply",
        old="message.term != core.term or ",
        new="",
        checks="test",
        test=_NEXT,
    ),
    Mutant(
        id="xVA8",
        what="a late promise counts for a later ballot",
        module=_PAXOS,
        function="on_promise",
        old="if message.granted and message.term != core.term:",
        new="if False:",
        checks="test",
        test=_NEXT,
    ),
    Mutant(
        id="xVA9",
        what="late promises are counted among the members of the pre-phase",
        module=_PAXOS,
        function="_count",
        old="_require_members_of(core, best.entries)",
        new="core.role == CANDIDATE and _require_members_of(core, best.entries)",
        checks="test",
        test=_TESTS + "test_a_change_in_a_late_promise_counts_after_another_pre_phase",
    ),
    Mutant(
        id="xVA10",
        what="a slow follower answers a round in a ballot that is not durable",
        module="quoit.paxos.acceptor",
        function="on_beat",
        old="BeatReply(0, 0, 0, 0, not core.damaged)",
        new="reply",
        checks="test",
        test=_TESTS
        + "test_a_promise_that_is_being_written_keeps_a_write_all_leader_but_confirms_nothing",
    ),
    Mutant(
        id="xVA11",
        what="a replica grants a pre-vote while it writes its vote",
        module=_RAFT,
        function="on_pre_vote",
        old="and not core.is_promising",
        new="",
        checks="test",
        test=_WRITES,
    ),
    Mutant(
        id="xVA12",
        what="a replica campaigns while it writes its promise",
        module=_PAXOS,
        function="_may_campaign",
        old="and not core.is_promising",
        new="",
        checks="test",
        test=_WRITES,
    ),
    Mutant(
        id="xVA13",
        what="a leader does not wait for the voter that an open change adds",
        module=_CORE,
        function="SharedCore.works",
        old="self.is_voter(peer)",
        new="peer in self.members.voters",
        checks="test",
        test=_TESTS + "test_a_write_all_leader_also_waits_for_the_voter_that_an_open_change_adds",
    ),
]
