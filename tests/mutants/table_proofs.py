"""The mutants of commands that change nothing, so that no entry shows when they ran. `Mutant` in patch.py
explains the fields."""

from tests.mutants.patch import Mutant

__all__ = ["PROOF_MUTANTS"]

_REPLICA = "quoit.shard.replica"
_TESTS = "tests/unit/node/agreement/test_unproven_reads.py::"

PROOF_MUTANTS = [
    Mutant(
        id="xPr1",
        what="a batch in flight counts as the proof for later commands",
        module=_REPLICA,
        function="Replica._answer_proven",
        old="if self.core.lease_valid(now_us):",
        new="if read.seen or self.core.lease_valid(now_us):",
        checks="LIN",
        scenario="deposed-in-its-sleep",
    ),
    Mutant(
        id="xPr2",
        what="a command is answered before the batch that it has seen is committed",
        module=_REPLICA,
        function="Replica._answer_read",
        old="seen = read.seen",
        new="seen = None",
        checks="test",
        test=_TESTS + "test_a_proven_command_still_waits_for_the_batch_that_it_has_seen",
    ),
    Mutant(
        id="xPr3",
        what="a read under a lease overtakes those that wait for their proof",
        module=_REPLICA,
        function="Replica._answer_proven",
        old="if self.unproven_reads:",
        new="if False:",
        checks="test",
        test=_TESTS
        + "test_a_read_under_a_renewed_lease_does_not_overtake_one_that_waits_for_its_proof",
    ),
    Mutant(
        id="xPr4",
        what="a write is repeated while the old leader may still answer a later read",
        module="quoit.node.forwarding",
        function="Forwarder.leader_changed",
        old="item.origin.owner in waiting or ",
        new="",
        checks="LIN",
        scenario="replies-of-the-old-leader",
    ),
    Mutant(
        id="xPr5",
        what="a pipeline goes on at a returning leader although its write will be repeated",
        module="quoit.node.forwarding",
        function="Forwarder.leader_changed",
        old="left[request].origin.owner.hold()",
        new="pass",
        checks="test",
        test="tests/unit/node/receipts/test_order_of_repetitions.py::"
        "test_a_pipeline_does_not_go_on_at_a_returning_leader_before_its_write_is_repeated",
    ),
    Mutant(
        id="xPr5b",
        what="an overdue command is repeated although a later one of its pipeline may still be answered",
        module="quoit.node.forwarding",
        function="Forwarder._defer_repetitions",
        old="may_repeat and is_followed",
        new="False",
        checks="test",
        test="tests/unit/node/receipts/test_order_of_repetitions.py::"
        "test_an_overdue_command_does_not_run_after_a_later_one",
    ),
]
