"""The mutants of how data are stored, of the cluster's level and of early campaigns. `Mutant` in patch.py
explains the fields.
"""

from typing import Any

from tests.mutants.patch import Mutant

__all__ = ["DATA_MUTANTS"]

_COMMANDS: dict[str, Any] = {
    "safety_us": 6_000_000, "clients": 1, "pipeliners": 0, "readers": 0, "collectors": 0, "transactors": 0,
    "commanders": 6, "bulk": True, "think_us": 5_000, "large_values": 0.0, "limits_divisor": 1,
    "key_bytes": 0, "faults": ["oust"], "fault_gap_us": 1_000_000,
}  # fmt: skip
"""Random commands, some of them with hundreds of long elements."""
_MIXED: dict[str, Any] = {
    "safety_us": 4_000_000, "clients": 4, "shards": 1, "mixed_settings": True, "faults": ["jitter"],
}  # fmt: skip

DATA_MUTANTS = [
    Mutant(
        id="xB1",
        what="a tree with long elements is cut for ever",
        module="quoit.data.collections.tree",
        function="Tree._cut",
        old="(4 if isinstance(page, Inner) else 2)",
        new="2",
        checks="node",
        options=_COMMANDS,
    ),
    Mutant(
        id="xB2",
        what="a shard's preferred leader campaigns at once, although it may have supported a lease",
        module="quoit.quorum.core",
        function="SharedCore.campaign_soon",
        old="max(at_us, free_us)",
        new="at_us",
        checks="LEASE",
        scenario="preferred-leader-returns",
    ),
    Mutant(
        id="xB3",
        what="a flush leaves out buffered entries of the expiry index, whose log is removed after it",
        module="quoit.storage.buffered",
        function="BufferedEngine._freeze",
        old="self._settle_index()",
        new="pass",
        checks="COLL",
        scenario="power-cut-after-expiring-writes",
    ),
    Mutant(
        id="xB4",
        what="the cluster's level rises before all nodes have sealed their directories",
        module="quoit.cluster.levels",
        function="Levels._lead",
        old="all(one.sealed >= newest for one in members)",
        new="True",
        checks="LEVEL",
        options=_MIXED,
    ),
    Mutant(
        id="xB5",
        what="the cluster's level rises while a node is away, which may return with an older release",
        module="quoit.cluster.levels",
        function="Levels._lead",
        old=" or self._held_by(now_us)",
        new="",
        checks="LEVEL",
        scenario="away-while-level-rises",
    ),
    Mutant(
        id="xB5b",
        what="sealing that an earlier release began goes on to the newest protocol, without its day",
        module="quoit.cluster.levels",
        function="Levels._next_level",
        old="min(newest, self._highest_seal()) if self._left_us() else newest",
        new="0 if self._left_us() and self._highest_seal() <= self.cluster.state.level else newest",
        checks="test",
        test="tests/unit/cluster/test_levels.py::"
        + "test_directories_that_an_earlier_release_sealed_wait_for_the_next_protocol",
    ),
    Mutant(
        id="xB6",
        what="a command that fails leaves half of its change in a collection that stays open",
        module="quoit.data.layers",
        function="Layers.reopen",
        old="self.has_reopened = True",
        new="pass",
        checks="test",
        test="tests/property/test_open_collections.py::test_a_command_that_fails_after_a_change_has_changed_nothing",
    ),
    Mutant(
        id="xB7",
        what="a command does not see what earlier ones of its batch have changed in an open collection",
        module="quoit.shard.batch",
        function="Runner._batch",
        old="if view.held and not keeps_open:",
        new="if False:",
        checks="test",
        test="tests/property/test_open_collections.py::test_commands_do_the_same_together_as_one_by_one[0]",
    ),
    Mutant(
        id="xB7b",
        what="a read hides an expired key without deleting it, because an earlier command was overdue",
        module="quoit.shard.batch",
        function="Runner.read",
        old="if deadline is not None and deadline.has_passed:",
        new="if self.deadline.has_passed:",
        checks="test",
        test="tests/unit/node/load/test_long_commands.py::test_a_read_of_an_expired_key_deletes_it_although_an_earlier_command_was_overdue",
    ),
    Mutant(
        id="xB8",
        what="a replica whose commands did not fit into one batch is forgotten",
        module="quoit.node.node",
        function="Node._run",
        old="if replica.can_run():\n            replica.wake()",
        new="",
        checks="node",
    ),
    Mutant(
        id="xBUSY1",
        what="a busy stream is lent without its pending entries",
        module="quoit.data.collections.stream",
        function="Stream.stored_pages",
        old="yield from group.pending.stored_pages()",
        new="pass",
        checks="test",
        test="tests/unit/data/test_busy_queues.py"
        "::test_pending_entries_alone_can_make_a_stream_busy",
    ),
    Mutant(
        id="xMATCHING1",
        what="nothing interrupts a leader that looks through a shard for a transaction",
        module="quoit.data.view",
        function="View.lend_matching",
        old="self.spend(1 + ((len(physical) + len(raw)) >> 10))",
        new="pass",
        checks="test",
        test="tests/unit/node/load/test_long_computations.py"
        "::test_the_deadline_ends_a_transaction_that_looks_through_all_keys",
    ),
    Mutant(
        id="xLONGNAME1",
        what="nothing interrupts the search for a pattern in one long member",
        module="quoit.data.glob",
        function="_Segment.find",
        old="spend(_STEP_BYTES >> 6)",
        new="pass",
        checks="test",
        test="tests/unit/data/test_late_deadlines.py"
        "::test_the_deadline_ends_the_search_in_one_long_member",
    ),
    Mutant(
        id="xLONGNAME2",
        what="nothing interrupts the search for many parts of a pattern in one long member",
        module="quoit.data.glob",
        function="_Segment.find",
        old="spend((at - start) >> 6)",
        new="pass",
        checks="test",
        test="tests/unit/data/test_late_deadlines.py"
        "::test_the_deadline_ends_many_short_searches_in_one_member",
    ),
]
