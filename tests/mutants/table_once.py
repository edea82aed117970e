"""The mutants of writes that come again. `Mutant` in patch.py explains the fields."""

from typing import Any

from tests.mutants.patch import Mutant

__all__ = ["ONCE_MUTANTS"]

_RECEIPTS = "quoit.shard.receipts"
_REPLICA = "quoit.shard.replica"
_DISPATCHER = "quoit.node.dispatcher"
_KNOWN = "tests/unit/node/test_receipts.py::"
_MORE = "tests/unit/node/test_repetitions.py::"
_HOMES = (
    "tests/unit/node/test_homes_of_receipts.py::"
    "test_a_write_counts_once_whenever_its_shard_changes[paxos-{}]"
)

_REPEATS: dict[str, Any] = {
    "safety_us": 5_000_000, "clients": 1, "pipeliners": 0, "readers": 0, "collectors": 0, "transactors": 0,
    "commanders": 0, "bulk": False, "repeaters": 6, "think_us": 10_000, "large_values": 0.0,
    "limits_divisor": 1, "key_bytes": 0, "fault_gap_us": 250_000, "fault_length_us": 600_000, "shards": 2,
    "mixed_settings": False, "sealed": True, "pending_commands_max": 10_000,
    "faults": ["drop_reply", "kill", "pair", "jitter"], "weights": [],
}  # fmt: skip

ONCE_MUTANTS = [
    Mutant(
        id="xI1",
        what="leaders ignore the receipts in their data",
        module=_RECEIPTS,
        function="Receipts._latest",
        old="receipt, place = self._applied.get(key), -1",
        new="receipt, place = None, -1",
        checks="DUR, LIN",
        options=_REPEATS,
    ),
    Mutant(
        id="xI2",
        what="a read that comes again with its pipeline sees the later writes",
        module="quoit.node.numbering",
        function="Counted.once",
        old="if claim.depth > 1 and 0 <= place < claim.depth:",
        new="if claim.depth > 1 and 0 <= place < claim.depth and write:",
        checks="LIN",
        options=_REPEATS,
    ),
    Mutant(
        id="xI3",
        what="a refused repetition is taken for a write that has changed nothing",
        module=_DISPATCHER,
        function="Dispatcher._reply_once",
        old="if once.is_again and reply.startswith(_REFUSALS):",
        new="if False:",
        checks="test",
        test=_MORE + "test_a_refused_decision_gives_its_locks_back",
    ),
    Mutant(
        id="xI4",
        what="a repeated write that changed nothing gets no receipt, so its original can still run",
        module=_REPLICA,
        function="Replica._receipts",
        old="(changes or item.once.is_kept or item.once.is_again)",
        new="(changes or item.once.is_kept)",
        checks="test",
        test=_KNOWN + "test_a_write_that_changed_nothing_keeps_its_reply_if_it_comes_again",
    ),
    Mutant(
        id="xI5",
        what="the same for an EXEC over several shards",
        module="quoit.node.services.coordinator",
        function="Coordinator._run",
        old="if item.once is not None and item.once.is_again:",
        new="if False:",
        checks="test",
        test=_MORE + "test_an_exec_that_has_lost_its_watch_overtakes_its_original",
    ),
    Mutant(
        id="xI6",
        what="the home of a transaction depends on the node that sends it",
        module="quoit.node.dispatcher",
        function="Dispatcher.submit_on",
        old="shard = self.router.home_of(transaction.commands)",
        new="pass",
        checks="test",
        test=_MORE + "test_an_exec_is_recognized_although_its_watched_key_is_forgotten",
    ),
    Mutant(
        id="xI7",
        what="a node that no longer leads a transaction's home keeps its choice",
        module="quoit.node.rerouting",
        function="route_again",
        old="may_choose = item.once is None and shard in serving",
        new="may_choose = item.once is None",
        checks="test",
        test=_MORE + "test_a_transaction_counts_once_if_its_node_no_longer_leads_its_home",
    ),
    Mutant(
        id="xI8",
        what="receipts are as old as their stamps say, although the shard's time has jumped",
        module=_RECEIPTS,
        function="Receipts._forget_before",
        old="return marks[0][1] if marks[0][0] <= old_us else -1",
        new="return now_ms - FORGET_MS",
        checks="test",
        test=_MORE + "test_a_jump_of_the_clock_forgets_no_receipt",
    ),
    Mutant(
        id="xI9",
        what="the deletion of an old receipt also deletes the new one, which is on its way into the log",
        module=_RECEIPTS,
        function="Receipts.outdated",
        old="if not any(key in kept for kept in below)",
        new="",
        checks="test",
        test=_MORE + "test_a_receipt_outlives_the_deletion_of_the_one_before",
    ),
    Mutant(
        id="xI10",
        what="a write is sent again when its receipt may be forgotten",
        module="quoit.node.parking",
        function="Parking._release",
        old="is_old = once is not None and 0 < once.since_us <= now_us - _AGAIN_US_MAX",
        new="is_old = False",
        checks="test",
        test=_MORE + "test_a_repeated_write_does_not_run_after_its_receipt_may_be_forgotten",
    ),
    Mutant(
        id="xI11",
        what="a coordinator is told that the outcome is unknown although its decision was refused",
        module=_DISPATCHER,
        function="Dispatcher._reply_once",
        old="if isinstance(owner, Pipeline) else None",
        new="if isinstance(owner, Pipeline) else "
        "__import__('quoit.node.numbering').node.numbering.Numbering()",
        checks="test",
        test=_MORE + "test_a_refused_decision_gives_its_locks_back",
    ),
    Mutant(
        id="xI12",
        what="a pipeline goes on after a command whose outcome is unknown, and then runs again",
        module="quoit.node.session",
        function="Session.is_doubtful",
        old="numbering.in_doubt or",
        new="",
        checks="LIN",
        test=_MORE + "test_no_command_runs_after_one_of_its_pipeline_whose_outcome_is_unknown",
    ),
    Mutant(
        id="xI13",
        what="the reads of a pipeline do not run if its client has gone, but its writes do",
        module="quoit.node.parking",
        function="Parking._release",
        old="is_needed = item.spec.write or once is not None or not owner.closed",
        new="is_needed = item.spec.write or not owner.closed",
        checks="LIN",
        test=_MORE
        + "test_a_read_runs_before_later_writes_of_its_pipeline_although_its_client_has_gone",
    ),
    Mutant(
        id="xI14",
        what="a shard is cut where its receipts are, and one half gets all keys",
        module="quoit.node.services.splitting",
        function="Splitting._count",
        old="Census(replica.slot_records())",
        new="Census(replica.records())",
        checks="EXPECT",
        scenario="split-while-leaving",
    ),
    Mutant(
        id="xI40",
        what="a transaction on a whole database leaves its receipt in the wrong half of a split",
        module="quoit.node.services.coordinator",
        function="Coordinator.begin",
        old="if replica.state.epoch and has_other_home(self.commands.router, replica.id, item):",
        new="if False:",
        checks="test",
        test=_MORE + "test_a_transaction_on_a_whole_database_counts_once_although_its_shard_splits",
    ),
    Mutant(
        id="xI41",
        what="a shard runs a MULTI whose home it has split off",
        module=_DISPATCHER,
        function="Dispatcher._is_right",
        old="item.spec is EXEC and has_other_home(self.router, replica.id, item)",
        new="False",
        checks="test",
        test=_HOMES.format("multi-on-a-database-split-repetition-on-its-way-True"),
    ),
    Mutant(
        id="xI42",
        what="a MULTI stays in the queue of a shard that has split off its home",
        module=_DISPATCHER,
        function="Dispatcher.slots_moved",
        old="partial(self._is_right, replica)",
        new="replica.owns",
        checks="test",
        test=_HOMES.format("script-with-rights-split-queued-True"),
    ),
    Mutant(
        id="xI43",
        what="watched scripts without keys leave their receipt beside the watched keys",
        module=_DISPATCHER,
        function="Dispatcher.submit_on",
        old="if transaction.commands or once",
        new="if once",
        checks="test",
        test=_HOMES.format("watched-scripts-split-done-False"),
    ),
    Mutant(
        id="xI44",
        what="scripts follow keys that were watched in another database",
        module=_DISPATCHER,
        function="Dispatcher.submit_on",
        old=" or may_lose_home(self.router, transaction)",
        new="",
        checks="test",
        test=_HOMES.format("watched-scripts-after-select-split-on-its-way-True"),
    ),
]
