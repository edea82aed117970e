"""The mutants of contracts.

`Mutant` in patch.py explains the fields.
"""

from tests.mutants.patch import Mutant

__all__ = ["CONTRACT_MUTANTS"]


def _mutant(number, what, place, old, new, test):
    module, function = place.split(":")
    return Mutant(
        id=f"xCON{number}", what=what, module=f"quoit.{module}", function=function, old=old, new=new,
        checks="test", test=f"tests/contracts/{test}",
    )  # fmt: skip


CONTRACT_MUTANTS = [
    _mutant(
        1, "a transaction over several shards asks no contract", "shard.borrowed:Borrowed.run",
        "scripts.begin_spanning(last_us)",
        "scripts.begin_spanning(last_us); self.runner.contracts.may_apply = False",
        "test_cluster.py::test_stock_is_never_below_zero_while_leaders_are_killed[1]",
    ),
    _mutant(
        2, "a MULTI goes on after a refusal", "shard.batch:Runner._transaction",
        "not transaction.alone))", "False))",
        "test_batches.py::test_a_refused_transaction_leaves_the_others_of_its_batch_alone",
    ),
    _mutant(
        3, "a leader keeps the contracts of its earlier term", "data.scripts.contracts:Contracts.lead",
        "self.forget()", "pass",
        "test_batches.py::test_a_leader_that_returns_knows_the_contracts_that_were_loaded_meanwhile",
    ),
    _mutant(
        4, "a contract ignores locks", "data.scripts.contracts:Contracts.enforce",
        "view.is_locked = self.is_locked", "pass",
        "test_batches.py::test_a_contract_waits_for_a_key_that_a_transaction_has_locked",
    ),
    _mutant(
        5, "a collection with a contract stays open", "shard.batch:Runner._batch",
        "keeps_open and contracts.may_apply", "False",
        "test_batches.py::test_a_contract_sees_collections_that_a_batch_keeps_open",
    ),
    _mutant(
        6, "a deletion borrows no values for a new contract", "node.services.coordinator:Coordinator._run",
        "running.heads and", "False and",
        "test_batches.py::test_a_deletion_in_several_shards_shows_the_old_values_to_a_new_contract",
    ),
    _mutant(
        7, "a script's error passes for a refusal", "data.scripts.interpreter:Interpreter._reply",
        "reply.startswith(_RESERVED, 1)", "False",
        "test_script_errors.py::test_a_script_that_returns_clusterdown_runs_once",
    ),
    _mutant(
        8, "a function keeps variables from a call that is undone", "shard.batch:Runner._run_with_contracts",
        "forget_libraries(context.scripts)", "pass",
        "test_batches.py::test_a_function_forgets_its_variables_if_the_deadline_ends_the_matching",
    ),
    _mutant(
        9, "a key comes back after a contract has missed it", "data.view:View.values_before",
        "self.saw_expired = True", "pass",
        "test_batches.py::test_a_key_that_a_contract_has_missed_does_not_come_back_with_another_leader",
    ),
    _mutant(
        10, "a key comes back after a refused transaction has missed it", "shard.batch:Runner.batch",
        "if self.view.saw_expired:", "if False:",
        "test_batches.py::test_a_key_that_a_contract_has_missed_does_not_come_back_with_another_leader",
    ),
    _mutant(
        11, "a script that returns MASTERDOWN runs again", "data.scripts.interpreter:Interpreter._reply",
        "reply.startswith(_RESERVED, 1)", "reply.startswith(_RESERVED, 1) and reply[1:2] != b'M'",
        "test_script_errors.py::test_a_script_that_returns_clusterdown_runs_once[MASTERDOWN]",
    ),
    _mutant(
        12,
        "only the Lua code of a short write's contracts counts toward the time of a turn",
        "shard.batch:Runner._run_with_contracts",
        "max(scripts.spent_us, spent_us + scripts.now_us() - began_us)",
        "scripts.spent_us",
        "test_turns.py::test_the_work_for_contracts_ends_a_batch",
    ),
    _mutant(
        13, "matching ends a removal of which parts may be kept", "shard.batch:Runner._run_with_contracts",
        "spec.name in IN_PARTS", "False",
        "test_batches.py::test_the_deadline_does_not_end_the_matching_for_a_removal_that_may_work_in_parts",
    ),
    _mutant(
        14, "a part of a removal stays when it runs again", "shard.batch:Runner._run_with_contracts",
        "view.command_undo()", "pass",
        "test_batches.py::test_a_long_removal_with_a_contract_is_done_at_once_if_it_fits",
    ),
    _mutant(
        15, "a shard takes the whole list of contracts from a damaged one", "shard.intents:_prepare",
        "intent.keys is None", "False",
        "test_damage.py::test_an_intact_shard_keeps_a_contract_although_the_first_has_also_lost_its_source",
    ),
    _mutant(
        16, "a shard takes a contract without its source", "data.scripts.library:with_own_contracts",
        "one.digest == digest", "True",
        "test_gaps_in_the_log.py::test_loading_another_library_does_not_spread_a_contract_that_has_returned",
    ),
]  # fmt: skip
