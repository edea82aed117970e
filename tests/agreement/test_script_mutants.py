"""Without any one rule of the protocols, some script prints something else. So the scripts can fail.

A name like xP1 is that of the same bug in `tests/mutants/`, where the simulator has to find it.
"""

from pathlib import Path

import pytest

from quoit.base.errors import InvariantViolated
from tests.mutants.patch import Mutant, applied

from .language import render

SCRIPTS = Path(__file__).parent / "scripts"
MEMBERSHIP = "quoit.raft.membership"
ELECTION = "quoit.paxos.election"
REPLICATION = "quoit.paxos.replication"


def without(script: str, rule: str, module: str, function: str, old: str, new: str) -> object:
    """A case: the script that notices when `old` becomes `new` in a function."""
    mutant = Mutant(
        id=rule, what=rule, module=module, function=function, old=old, new=new, checks="SCRIPT"
    )
    return pytest.param(script, mutant, id=f"{script}-{rule}")


CASES = [
    without(
        "raft/member_bad_schedules", "xM1-next-change-before-the-first-is-committed",
        MEMBERSHIP, "change", "core.configs[-1][0] > core.commit_index", "False",
    ),
    without(
        "raft/member_bad_schedules", "xM2-change-before-an-entry-of-the-own-term-is-committed",
        MEMBERSHIP, "change", "core.commit_index < core.term_start", "False",
    ),
    without(
        "raft/member_bad_schedules", "two-voters-at-once",
        MEMBERSHIP, "change", "len(different) > 1", "False",
    ),
    without(
        "raft/member_replace", "xM3-learner-is-counted",
        "quoit.raft.core", "Core.count_voters", "if peer in voters", "if peer",
    ),
    without(
        "raft/member_leader_removed", "xM3-removed-leader-counts-itself",
        "quoit.raft.replication", "maybe_commit", "if core.id in core.members.voters:",
        "if True:",
    ),
    without(
        "raft/member_truncated", "members-outlive-their-entry",
        "quoit.quorum.core", "SharedCore.accept", "self.drop_configs(first)", "pass",
    ),
    without(
        "raft/member_truncated", "members-in-the-log-are-forgotten-by-a-restart",
        "quoit.raft.core", "Core.begin", "if entry.kind == CONFIG and", "if False and",
    ),
    without(
        "raft/member_snapshot", "a-snapshot-does-not-bring-its-members",
        "quoit.raft.core", "Core.restore_members", "self.configs = [(meta.index, meta.members), *later]",
        "pass",
    ),
    without(
        "raft/member_leader_removed", "a-removed-replica-never-campaigns",
        "quoit.raft.election", "_may_campaign", "in core.configs)", "in core.configs[-1:])",
    ),
    without(
        "raft/member_two_three_one", "reads-wait-for-who-was-removed",
        MEMBERSHIP, "finish_change", "if core.alone and", "if False and",
    ),
    without(
        "raft/member_two_three_one", "a-leader-is-deposed-by-its-second-voter",
        "quoit.raft.core", "Core.set_members", "if was_alone:", "if False:",
    ),
    without(
        "paxos/promise_is_durable", "xP1-a-promise-leaves-before-it-is-durable",
        ELECTION, "on_prepare", "core.send_after_persist(sender, Promise(core.term, True",
        "core.send(sender, Promise(core.term, True",
    ),
    without(
        "paxos/promise_is_durable", "xP1-a-restart-forgets-the-promise",
        "quoit.quorum.core", "SharedCore.__init__", "self.term: Term = hard_state.term",
        "self.term: Term = 0",
    ),
    without(
        "paxos/lower_ballot_refused", "xP2-a-lower-ballot-is-accepted",
        "quoit.quorum.core", "SharedCore.follow", "if term < self.term:", "if False:",
    ),
    without(
        "paxos/highest_ballot_wins", "xP3-the-oldest-log-wins",
        ELECTION, "_newest_log", "return max(", "return min(",
    ),
    without(
        "paxos/highest_ballot_wins", "xP3-a-new-leader-keeps-its-own-log",
        ELECTION, "_become_leader", "core.accept(best.entries)", "pass",
    ),
    without(
        "paxos/highest_ballot_wins", "xP3-the-longest-log-wins",
        ELECTION, "_newest_log", "(promise.entries[-1].term, promise.entries[-1].index)",
        "promise.entries[-1].index",
    ),
    without(
        "paxos/second_without_first", "xP8-an-entry-is-accepted-whatever-comes-before-it",
        "quoit.paxos.acceptor", "on_accept", "log.term(prev) == message.prev_term", "True",
    ),
    without(
        "paxos/duel", "xP5-two-nodes-make-the-same-ballot",
        "quoit.paxos.core", "Core.next_ballot", ", self.id)", ", 1)",
    ),
    without(
        "paxos/live_leader_is_left_alone", "who-hears-a-leader-promises-to-others",
        ELECTION, "refuses", "now_us - contact_us < core.config.election_timeout_us", "False",
    ),
    without(
        "paxos/damaged", "a-damaged-replica-is-counted",
        REPLICATION, "_accepted", "if progress.voting", "if True",
    ),
    without(
        "paxos/damaged", "a-damaged-replica-heals-at-once",
        "quoit.paxos.acceptor", "_check_healed", "core.must_reach <= heal <= match", "True",
    ),
    without(
        "paxos/write_all", "xP7-a-majority-is-enough-where-one-replica-may-lead",
        REPLICATION, "maybe_choose", "sizes.write", "2",
    ),
    without(
        "paxos/members", "xM1-a-change-while-another-is-open",
        "quoit.paxos.paxos", "Paxos.takes_proposals", "and not self.config_pending", "",
    ),
    without(
        "paxos/members", "xM3-a-learner-is-counted",
        "quoit.paxos.core", "Core.require_agreement_of", "(members.voters, quorums",
        "(members.everyone, quorums",
    ),
    without(
        "paxos/state_is_chosen", "what-the-engine-holds-is-open-again",
        "quoit.quorum.core", "SharedCore.__init__",
        "self.commit_index: Index = max(applied, first[0], min(chosen, last))",
        "self.commit_index: Index = first[0]",
    ),
    without(
        "paxos/stale_below_the_state", "what-the-log-holds-below-the-state-is-taken-for-chosen",
        "quoit.node.cores", "_check_log", "if not matches:", "if False:",
    ),
    without(
        "paxos/member_new_leader", "xM2-a-change-before-an-instance-of-the-own-ballot-is-chosen",
        "quoit.paxos.paxos", "Paxos.change", "if not self.can_serve():", "if False:",
    ),
    without(
        "paxos/member_new_leader", "proposals-go-past-a-change",
        "quoit.paxos.paxos", "Paxos.change", "self.config_pending = self.last_index + 1", "pass",
    ),
    without(
        "paxos/member_new_leader", "the-old-members-decide-behind-an-older-change",
        ELECTION, "_require_members_of", "[core.members, *changes]", "[core.members]",
    ),
    without(
        "paxos/member_zombie", "a-removed-replica-gets-promises",
        ELECTION, "_could_promise",
        "knows_members = not (core.incomplete or core.paused)", "knows_members = False",
    ),
]  # fmt: skip


@pytest.mark.parametrize(("script", "mutant"), CASES)
def test_without_a_rule_a_script_prints_something_else(script: str, mutant: Mutant) -> None:
    path = SCRIPTS / f"{script}.txt"
    text = path.read_text()
    with applied(mutant):
        try:
            found = render(path.parent.name, text)
        except (AssertionError, InvariantViolated):
            return
    assert found != text
