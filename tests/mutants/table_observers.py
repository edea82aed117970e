"""The mutants of observers and `lead_zones`. `Mutant` in patch.py explains the fields."""

from tests.mutants.patch import Mutant

__all__ = ["OBSERVER_MUTANTS"]

_SCENARIO = "far-observer"
_UNIT = "tests/unit/cluster/test_observers.py::"

OBSERVER_MUTANTS = [
    Mutant(
        id="xFar1",
        what="a Raft leader counts observers for its quorum",
        module="quoit.raft.core",
        function="Core.count_voters",
        old="voters = self.members.voters",
        new="voters = self.members.voters + self.members.observers",
        checks="QUORUM",
        scenario=_SCENARIO,
    ),
    Mutant(
        id="xFar2",
        what="with write-all, a write waits for the observers, too",
        module="quoit.paxos.core",
        function="Core.require_agreement_of",
        old="(members.voters, quorums(mode, len(members.voters)))",
        new="(able := members.voters + members.observers, quorums(mode, len(able)))",
        checks="test",
        test=_UNIT + "test_nothing_waits_for_an_observer_that_is_off[paxos-all]",
    ),
    Mutant(
        id="xFar3",
        what="a Paxos candidate asks observers for promises",
        module="quoit.paxos.core",
        function="Core.require_agreement_of",
        old=" if peer not in observers]",
        new="]",
        checks="OBSERVER",
        scenario=_SCENARIO,
        options={"consensus": "paxos"},
    ),
    Mutant(
        id="xFar4",
        what="an observer is added as an ordinary learner",
        module="quoit.quorum.members",
        function="Members.with_observers",
        old="Members(self.voters, self.learners, observers)",
        new="Members(self.voters, self.learners + observers)",
        checks="OBSERVER",
        scenario=_SCENARIO,
    ),
    Mutant(
        id="xFar5",
        what="the placement counts an observer as a node",
        module="quoit.cluster.state",
        function="holders",
        old="node.is_holder",
        new="node.state in HOLDERS",
        checks="EXPECT, HOME",
        scenario=_SCENARIO,
    ),
    Mutant(
        id="xFar6",
        what="the meta shard gets no observers",
        module="quoit.cluster.observers",
        function="_may_change",
        old="if replica.splitting or",
        new="if state.slot_low >= 16384 or replica.splitting or",
        checks="OBSERVER",
        scenario=_SCENARIO,
    ),
    Mutant(
        id="xFar7",
        what="a split waits until the shard has no observers",
        module="quoit.node.services.splitting",
        function="Splitting._count",
        old="not replica.core.members.learners",
        new="replica.core.members.everyone == replica.core.members.voters",
        checks="EXPECT",
        scenario=_SCENARIO,
    ),
    Mutant(
        id="xFar8",
        what="the preferred leader may be outside of lead_zones",
        module="quoit.cluster.decide",
        function="preferred_leader",
        old="node not in state.in_lead_zones",
        new="0",
        checks="test",
        test=_UNIT + "test_the_preferred_leader_is_the_first_live_voter_in_the_lead_zones",
    ),
    Mutant(
        id="xFar9",
        what="a leader outside of lead_zones hands over only to the preferred leader",
        module="quoit.cluster.leadership",
        function="Leadership._heir_in_lead_zones",
        old="favoured = state.in_lead_zones",
        new="favoured = ()",
        checks="test",
        test=_UNIT + "test_leaders_are_in_the_lead_zones_while_a_voter_there_is_live",
    ),
    Mutant(
        id="xROLE1",
        what="a voter without the cluster's record ignores --observer",
        module="quoit.cli.join",
        function="_has_joined_as_voter",
        old='not known.get("observer")',
        new="False",
        checks="test",
        test="tests/unit/cli/test_joining_as_observer.py"
        "::test_a_node_that_has_joined_as_a_voter_does_not_start_as_an_observer",
    ),
]  # fmt: skip
