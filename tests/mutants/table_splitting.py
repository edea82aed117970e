"""The mutants of splitting. `Mutant` in patch.py explains the fields."""

from typing import Any

from tests.mutants.patch import Mutant

__all__ = ["SPLITTING_MUTANTS"]

_HOLDINGS = "quoit.node.holdings"
_REPLICA = "quoit.shard.replica"
_SHARDS = "quoit.node.shards"
_SPLITTING = "quoit.node.services.splitting"

_BUSY: dict[str, Any] = {
    "safety_us": 6_000_000, "shards": 1, "clients": 12, "pipeliners": 4, "readers": 0, "collectors": 0,
    "transactors": 2, "keys": 20, "think_us": 10_000, "large_values": 0.0, "limits_divisor": 1,
    "key_bytes": 0,
    "fault_gap_us": 300_000, "fault_length_us": 400_000, "latency_us": 1_000, "pending_commands_max": 10_000,
    "faults": ["split_shard", "jitter"],
}  # fmt: skip

_MERGES = {
    **_BUSY, "faults": ["merge_shard", "split_shard", "jitter"], "shards": 4, "fault_gap_us": 200_000,
}  # fmt: skip

SPLITTING_MUTANTS = [
    Mutant(
        id="xG1a",
        what="a leader runs commands for slots that it gave away",
        module=_REPLICA,
        function="Replica.owns",
        old="    view = self.runner.view\n",
        new="    return True\n    view = self.runner.view\n",
        checks="LIN, DUR, APPLY, COLL, SER, CRASH",
        options=_BUSY,
    ),
    Mutant(
        id="xG1b",
        what="a leader that has started again uses its first map for slots that it gave away",
        module="quoit.node.router",
        function="Router._give",
        old="self.slot_to_shard[slot] = UNHEARD",
        new="pass",
        checks="test",
        test="tests/unit/node/test_splitting.py"
        "::test_slots_that_a_shard_gave_away_wait_for_their_owner",
    ),
    Mutant(
        id="xG1c",
        what="the leader runs batches behind the split",
        module=_REPLICA,
        function="Replica.can_propose",
        old="or self.splitting or",
        new="or",
        checks="LIN, DUR, APPLY, CRASH",
        options=_BUSY,
    ),
    Mutant(
        id="xG1d",
        what="a shard splits while a transaction holds a lock",
        module=_SPLITTING,
        function="Splitting._lock",
        old="Lend(split.lock, [], True)",
        new="Lend(split.lock, [], False)",
        checks="SER, LIN, APPLY, COLL, CRASH",
        options=_BUSY
        | {"transactors": 12, "clients": 2, "pipeliners": 0, "shards": 3, "safety_us": 4_000_000},
    ),
    Mutant(
        id="xG1e",
        what="commands overtake an earlier one of their connection that moves to the new shard",
        module=_REPLICA,
        function="Replica.take_foreign",
        old="owner in owners or ",
        new="",
        checks="LIN",
        options=_BUSY,
    ),
    Mutant(
        id="xG1f",
        what="a copy replaces slots that another replica on the node still has",
        module="quoit.node.services.snapshot_receiving",
        function="IncomingSnapshots._accept",
        old="if not self.shards.holdings.are_free(chunk.slots, epoch, replica.id):",
        new="if False:",
        checks="APPLY, DIGEST",
        scenario="copied-before-given",
    ),
    Mutant(
        id="xWIDE1",
        what="a copy deletes another replica's data, because its own replica has forgotten a split",
        module="quoit.node.services.snapshot_receiving",
        function="IncomingSnapshots._accept",
        old="self.shards.holdings.erasable([had], replica.state.epoch, replica.id)",
        new="replica.ranges",
        checks="test",
        test="tests/unit/node/test_forgotten_slots.py"
        "::test_its_snapshot_spares_the_data_of_a_shard_that_was_split_from_it",
    ),
    Mutant(
        id="xWIDE2",
        what="a replica that has forgotten a split holds up the other half's snapshots",
        module="quoit.node.inventory",
        function="_narrow",
        old="min(inside) - 1",
        new="shard.slot_high",
        checks="test",
        test="tests/unit/node/test_forgotten_slots.py::test_the_other_half_can_get_a_snapshot_first",
    ),
    Mutant(
        id="xWIDE3",
        what="a forgotten replica hides another shard's gift, so a merge loses its keys",
        module="quoit.node.holdings",
        function="Holdings.has_gift",
        old="not other.core.incomplete",
        new="True",
        checks="test",
        test="tests/unit/node/test_forgotten_slots.py"
        "::test_a_forgotten_giver_does_not_hide_the_gift_of_its_taker",
    ),
    Mutant(
        id="xG1g",
        what="the new shard takes part before its first record is durable",
        module=_SHARDS,
        function="Shards._take_children",
        old="self.disk.when_flushed(\n"
        "            partial(self._begin_child, parent.id, child, parent.core.is_leader)\n"
        "        )",
        new="self._begin_child(parent.id, child, parent.core.is_leader, self.clock.now_us())",
        checks="EXPECT, LIVE",
        scenario="power-cut-after-split",
    ),
    Mutant(
        id="xG1h",
        what="a late request splits a shard again, and gives the same number to another new shard",
        module="quoit.cluster.splits",
        function="splits_to_request",
        old=" and parent.slots[1] == shard.slot_high",
        new="",
        checks="LIN, DUR, APPLY, MATCH, COLL, SER, ELECT, LIVE, CRASH",
        options=_BUSY | {"latency_us": 5_000},
    ),
    Mutant(
        id="xG1i",
        what="a shard takes the slots of its neighbour while another replica on the node still has them",
        module=_SHARDS,
        function="Shards.make_free",
        old="    return self.holdings.are_free(slots, epoch + 1, shard)",
        new="    return True",
        checks="LIN, DUR, APPLY, COLL, SER, LIVE, CRASH",
        scenario="taken-before-given",
    ),
    Mutant(
        id="xG1j",
        what="the records that a shard has given away are not written by the one that takes them",
        module="quoit.shard.state_machine",
        function="StateMachine._take",
        old="dict(take.records)",
        new="{}",
        checks="LIN, DUR, COLL, SER",
        options=_MERGES,
    ),
    Mutant(
        id="xG1k",
        what="a node that learns of two splits at once has a wrong map for ever",
        module=_SHARDS,
        function="Shards._take_children",
        old="child.epoch",
        new="state.epoch",
        checks="EXPECT, HOME",
        scenario="two-splits-missed",
    ),
    Mutant(
        id="xG1l",
        what="a node that gives up a replica deletes data that another shard has taken",
        module="quoit.node.holdings",
        function="Holdings.erasable",
        old="self.unneeded(one, epoch, shard)",
        new="[one]",
        checks="APPLY, DIGEST, LIN, DUR, COLL, SER",
        options=_MERGES,
    ),
    Mutant(
        id="xG1m",
        what="a copy that begins again deletes what the new shard has got meanwhile",
        module="quoit.shard.state_machine",
        function="StateMachine.expect",
        old="self.ranges = _ranges(self.range)",
        new="pass",
        checks="DIGEST, APPLY",
        scenario="copied-after-split",
    ),
    Mutant(
        id="xG1n",
        what="a node that applies a split and a merge at once does not wait for the shard in between",
        module="quoit.shard.state_machine",
        function="StateMachine.apply_held",
        old="has_split or entry.kind == SPLIT",
        new="False",
        checks="DIGEST, APPLY, DUR",
        scenario="split-and-merge-missed",
    ),
    Mutant(
        id="xG1o",
        what="a shard takes slots although a new shard that has them is about to begin on the node",
        module=_HOLDINGS,
        function="Holdings._needed",
        old="for one in self.unborn.values() if one.id != shard",
        new="for one in ()",
        checks="DIGEST, APPLY, DUR",
        scenario="split-and-merge-missed",
    ),
    Mutant(
        id="xG1p",
        what="a node that applies an old split replaces the record of a replica that it has got since",
        module="quoit.shard.state_machine",
        function="StateMachine._split",
        old="if known is None or decode_state(known).removed:",
        new="if True:",
        checks="APPLY",
        scenario="merged-before-it-returns",
    ),
    Mutant(
        id="uM1",
        what="a merged shard waits for a snapshot although only the logs have its data",
        module="quoit.node.inventory",
        function="find_replicas",
        old=".slot_high <= place.slot_high",
        new=".slot_high == place.slot_high",
        checks="test",
        test="tests/unit/node/test_unflushed_merge.py::test_the_logs_bring_a_merged_shard_back",
    ),
    Mutant(
        id="uM2",
        what="a node that has lost its engine repeats a merge over a later half",
        module="quoit.node.inventory",
        function="find_replicas",
        old="is_whole = False",
        new="pass",
        checks="test",
        test="tests/unit/node/test_unflushed_merge.py::"
        "test_a_replayed_merge_does_not_cost_a_later_half_its_voters",
    ),
]
