"""The mutants of the locks that transactions over several shards hold, and of what waits for them.

`Mutant` in patch.py explains the fields.
"""

from tests.mutants.patch import Mutant

__all__ = ["LOCK_MUTANTS"]

_LOCKS = "quoit.shard.locks"
_COORDINATOR = "quoit.node.services.coordinator"
_SPLITTING = "quoit.node.services.splitting"
_TEST_SPANNING_LOCKS = "tests/unit/node/transactions/test_spanning_locks.py::"
_TEST_UNDECLARED_KEYS = "tests/unit/node/scripts/test_undeclared_keys.py::"
_TEST_OVERDUE = "tests/unit/node/agreement/test_overdue.py::"
_TEST_SPLITTING = "tests/unit/node/splits/test_splitting.py::"
_TEST_SPANNING = "tests/unit/node/transactions/test_spanning.py::"

LOCK_MUTANTS = [
    Mutant(
        id="xQ1",
        what="a committed transaction never ends if its last step was refused",
        module="quoit.node.services.participant",
        function="_ended",
        old="if reply not in (resp.OK, UNKNOWN):",
        new="if False:",
        checks="test",
        test=_TEST_SPANNING_LOCKS
        + "test_a_committed_transaction_ends_although_its_last_step_waited_too_long",
    ),
    Mutant(
        id="xQ2",
        what="nobody tells what waits behind others that only they wait for a stuck transaction",
        module=_LOCKS,
        function="Locks.tick",
        old="self.retry = bool(self.waiting)",
        new="pass",
        checks="test",
        test=_TEST_SPANNING_LOCKS
        + "test_commands_on_all_keys_that_wait_for_a_stuck_transaction_hold_up_nobody_else",
    ),
    Mutant(
        id="xQ3",
        what="a transaction locks keys while one of its shards has no leader",
        module=_COORDINATOR,
        function="Coordinator.begin",
        old="if not all(map(self._has_leader, parts)):",
        new="if False:",
        checks="test",
        test=_TEST_SPANNING_LOCKS + "test_nobody_waits_for_a_transaction_that_waits_for_a_leader",
    ),
    Mutant(
        id="xQ4",
        what="a script goes on with keys that were found before a shard has split",
        module=_COORDINATOR,
        function="Coordinator._matching",
        old="if running.map != self.commands.router.changes:",
        new="if False:",
        checks="test",
        test=_TEST_UNDECLARED_KEYS
        + "test_a_transaction_begins_again_if_a_shard_splits_while_patterns_are_read",
    ),
    Mutant(
        id="xQ4p",
        what="a script reads further patterns after its client was told that the outcome is unknown",
        module="quoit.node.services.coordinator",
        function="Coordinator._read_matching",
        old="if item.origin.direct else",
        new="if True else",
        checks="test",
        test="tests/unit/node/scripts/test_many_patterns.py::"
        "test_a_script_with_ever_new_patterns_fails_while_its_client_still_waits",
    ),
    Mutant(
        id="xQ4q",
        what="a script misses keys because a pattern that is no prefix stands in for its own",
        module="quoit.shard.patterns",
        function="is_covered",
        old=' and other == _prefix(other) + b"*"',
        new="",
        checks="test",
        test="tests/unit/node/scripts/test_many_patterns.py::"
        "test_what_was_read_includes_all_keys_of_a_covered_pattern",
    ),
    Mutant(
        id="xQ5",
        what="the end of a transaction is refused behind an overdue entry",
        module="quoit.shard.replica",
        function="Replica.refuse_queue",
        old="if not _ends_intent(item)]",
        new="]",
        checks="test",
        test=_TEST_OVERDUE + "test_steps_of_transactions_behind_an_overdue_batch_end",
    ),
    Mutant(
        id="xQ5b",
        what="writes wait for ever behind a split that cannot be committed",
        module=_SPLITTING,
        function="Splitting.tick",
        old="replica.refuse_queue()",
        new="pass",
        checks="test",
        test=_TEST_OVERDUE + "test_writes_behind_an_overdue_split_are_refused",
    ),
    Mutant(
        id="xQ6",
        what="COPY writes to a locked key of another database",
        module=_LOCKS,
        function="_keys_of_command",
        old='if spec.name == "COPY" and b"DB" in map(bytes.upper, args[3:]):',
        new="if False:",
        checks="test",
        test=_TEST_SPANNING_LOCKS + "test_a_locked_key_is_not_written_from_another_database",
    ),
    Mutant(
        id="xQ7",
        what="a lock that comes after the end of its split stays",
        module=_SPLITTING,
        function="Splitting._locked",
        old="replica.locks.withdraw(lock)",
        new="pass",
        checks="test",
        test=_TEST_SPLITTING + "test_a_lock_that_comes_after_the_end_of_its_split_has_no_effect",
    ),
    Mutant(
        id="xQ7b",
        what="a shard stays locked for a split that has become impossible",
        module=_SPLITTING,
        function="Splitting.tick",
        old="self._unlock(replica, split)",
        new="pass",
        checks="test",
        test=_TEST_SPLITTING + "test_a_split_whose_shard_changes_first_lets_writes_go_on",
    ),
    Mutant(
        id="xQ8",
        what="a lock that comes after its transaction has given up stays for seconds",
        module=_COORDINATOR,
        function="Coordinator.received",
        old="elif not isinstance(message, Refused):",
        new="elif False:",
        checks="test",
        test=_TEST_SPANNING
        + "test_a_lock_that_comes_after_its_transaction_has_given_up_ends_at_once",
    ),
    Mutant(
        id="xQ8r",
        what="a leader begins an empty batch after all commands that waited for a lock were refused",
        module="quoit.shard.locks",
        function="Locks.take_overdue",
        old="bool(kept) and (self.retry or bool(overdue))",
        new="self.retry or bool(overdue and kept)",
        checks="test",
        test=_TEST_SPANNING
        + "test_a_leader_goes_on_if_a_lock_ends_but_its_waiting_commands_are_overdue",
    ),
    Mutant(
        id="xQ8s",
        what="full batches hide an overdue write, which then runs long after its client has given up",
        module=_LOCKS,
        function="Locks.take_overdue",
        old="not self._has_waited(before_us)",
        new="not self.waiting or self.waiting[0][0] >= before_us",
        checks="test",
        test=_TEST_SPANNING_LOCKS
        + "test_a_write_that_waits_too_long_for_a_lock_is_refused_although_batches_are_full",
    ),
    Mutant(
        id="xQ8v",
        what="a transaction waits behind all slow scripts of a shard, and never gets its locks in time",
        module=_LOCKS,
        function="Locks.put_back",
        old="self.waiting[:0] =",
        new="self.revoke(items); self.waiting[:0] =",
        checks="test",
        test="tests/unit/node/transactions/test_crowded_locks.py::"
        "test_a_transaction_gets_its_locks_although_slow_scripts_wait_for_seconds",
    ),
    Mutant(
        id="xQ8twoLocks",
        what="a full batch between two locks restarts a write's wait, so it runs long after UNKNOWN",
        module=_LOCKS,
        function="Locks.admit",
        old="item.locked_us = item.locked_us or since_us",
        new="item.locked_us = since_us",
        checks="test",
        test=_TEST_SPANNING_LOCKS
        + "test_a_full_batch_between_two_locks_does_not_restart_the_wait_of_a_write",
    ),
    Mutant(
        id="xQ8brief",
        what="scripts that wait for each other get BUSY, although no lock lasts long",
        module=_LOCKS,
        function="Locks.take_overdue",
        old="min(wait_us, _BRIEF_US)",
        new="0",
        checks="test",
        test="tests/unit/node/transactions/test_crowded_locks.py::"
        "test_scripts_that_wait_for_each_other_are_not_refused_because_of_brief_locks",
    ),
    Mutant(
        id="xQ9",
        what="a transaction leaves its receipt in a shard that has split off its first key",
        module="quoit.node.services.coordinator",
        function="Coordinator._search",
        old="if item.once is not None and home_of() != keeper:",
        new="if False:",
        checks="test",
        test="tests/unit/node/receipts/test_homes_of_receipts.py::test_a_write_counts_once_whenever_its_shard_changes"
        + "[paxos-watched-scripts-in-a-database-split-searching-True]",
    ),
    Mutant(
        id="xQ10",
        what="keys expire early because their records have waited for a slower shard",
        module="quoit.shard.borrowed",
        function="Borrowed.add",
        old="elif slots:",
        new="elif False:",
        checks="test",
        test="tests/unit/node/expiry/test_spanning_expiry.py::"
        + "test_a_slow_shard_does_not_change_the_expiry_times_that_a_script_sets",
    ),
    Mutant(
        id="xQ11",
        what="a step that did not run has an unknown outcome, so its locks never end",
        module="quoit.shard.replica",
        function="Replica.expire_batches",
        old="if _is_void_step(item, batch.effects):",
        new="if False:",
        checks="test",
        test="tests/unit/node/transactions/test_spanning_locks.py::"
        + "test_locks_end_if_a_decision_that_did_not_run_waits_for_an_overdue_batch",
    ),
    Mutant(
        id="xQ12",
        what="a transaction is aborted although its overdue decision is in the log",
        module="quoit.shard.replica",
        function="_is_void_step",
        old="return key_of(step.shard, step.id) not in effects.transactions",
        new="return True",
        checks="test",
        test="tests/unit/node/transactions/test_spanning_locks.py::"
        + "test_an_overdue_decision_that_is_in_the_log_aborts_nothing",
    ),
    Mutant(
        id="xQ13",
        what="a second WATCH hides a change of a key that the first one left out after a split",
        module="quoit.node.watching",
        function="WatchOrigin.narrow",
        old="self.watched[self.db, key] = _LEFT_OUT",
        new="pass",
        checks="test",
        test="tests/unit/node/splits/test_splitting.py::"
        + "test_a_second_watch_does_not_hide_a_change_after_one_that_waited_during_a_split",
    ),
    Mutant(
        id="xQ20",
        what="a search asks for more names than fit into a frame",
        module="quoit.node.search",
        function="Search.go_on",
        old="max(self.names.values()) > limits.LENT_BYTES_MAX",
        new="False",
        checks="test",
        test=_TEST_UNDECLARED_KEYS
        + "test_the_names_of_missing_keys_count_as_needed_from_their_shard",
    ),
    Mutant(
        id="xQ29",
        what="the limit for the names of a search raises an error that stops the node",
        module="quoit.shard.borrowed",
        function="Borrowed.search",
        old="self.missing_bytes = 0\n        return list(",
        new="return list(",
        checks="test",
        test=_TEST_UNDECLARED_KEYS
        + "test_a_search_that_has_gathered_too_many_names_still_looks_at_the_keys_that_it_has",
    ),
    Mutant(
        id="xRUN1",
        what="the last run may use keys that the search has read without a lock",
        module="quoit.shard.borrowed",
        function="Borrowed.drop_unlocked",
        old="not all(is_whole.values())",
        new="False",
        checks="test",
        test="tests/unit/node/scripts/test_random_branches.py::test_the_last_run_uses_only_locked_keys",
    ),
    Mutant(
        id="xRUN2",
        what="a script counts or flushes a database that it has not locked",
        module="quoit.shard.lent_view",
        function="LentView._require_whole",
        old="not self.is_whole(db)",
        new="False",
        checks="test",
        test="tests/unit/node/scripts/test_random_branches.py::test_the_last_run_uses_only_locked_keys",
    ),
    Mutant(
        id="xRUN3",
        what="a search shares the pages of a renamed collection between both names",
        module="quoit.node.search",
        function="Search._answered",
        old="self._separate(lent)",
        new="pass",
        checks="test",
        test="tests/unit/node/scripts/test_changes_during_searches.py"
        "::test_a_renamed_collection_shares_no_pages_with_its_old_name",
    ),
    Mutant(
        id="xRUN4",
        what="a search shares the pages of a named key with its new name",
        module="quoit.node.search",
        function="Search.__init__",
        old="borrowed.records.items()",
        new="()",
        checks="test",
        test="tests/unit/node/scripts/test_changes_during_searches.py"
        "::test_a_renamed_collection_shares_no_pages_with_its_old_name",
    ),
    Mutant(
        id="xRUN5",
        what="a search under another database's lock shares the pages of a renamed collection",
        module="quoit.node.search",
        function="Search._answered",
        old=" or not self.borrowed.is_whole(db)",
        new="",
        checks="test",
        test="tests/unit/node/scripts/test_changes_during_searches.py"
        "::test_a_renamed_collection_shares_no_pages_while_another_database_is_locked",
    ),
    Mutant(
        id="xRUN6",
        what="the last run keeps the times of replies about unlocked keys",
        module="quoit.shard.borrowed",
        function="Borrowed.drop_unlocked",
        old=" if is_whole[loan[3]]",
        new="",
        checks="test",
        test="tests/unit/node/scripts/test_changes_during_searches.py"
        "::test_a_late_reply_about_an_unlocked_key_does_not_shorten_the_lives_of_its_neighbours",
    ),
    Mutant(
        id="xRUN7",
        what="a search does not read the key that the run has lacked",
        module="quoit.node.search",
        function="Search.include",
        old="= keys, patterns",
        new="= [], patterns",
        checks="test",
        test="tests/unit/node/scripts/test_random_branches.py"
        "::test_a_script_gets_what_only_its_runs_need_and_never_its_searches",
    ),
    Mutant(
        id="xRUN8",
        what="a search does not report the pattern that the run has lacked",
        module="quoit.node.search",
        function="Search.include",
        old="= keys, patterns",
        new="= keys, []",
        checks="test",
        test="tests/unit/node/scripts/test_random_branches.py"
        "::test_a_script_gets_what_only_its_runs_need_and_never_its_searches",
    ),
    Mutant(
        id="xRUN9",
        what="a key that has expired in its shard still exists for commands on several shards",
        module="quoit.shard.borrowed",
        function="Borrowed._visible",
        old="if later_ms and",
        new="if False and",
        checks="test",
        test="tests/unit/node/expiry/test_expiry_between_shard_times.py"
        "::test_a_key_that_a_script_has_found_does_not_expire_before_its_next_command",
    ),
    Mutant(
        id="xRUN10",
        what="a contract judges a key's old value by another shard's time",
        module="quoit.shard.borrowed",
        function="Borrowed.__init__",
        old="me.later.get(physical[2:4], me.now_ms)",
        new="me._view.now_ms",
        checks="test",
        test="tests/unit/node/expiry/test_keys_at_other_shards_times.py"
        "::test_a_contract_sees_the_old_value_of_a_key_that_expires_soon",
    ),
    Mutant(
        id="xRUN11",
        what="COPY judges its target in another database by the source's time",
        module="quoit.shard.borrowed",
        function="Borrowed._choose_time",
        old="if copies_to_db or",
        new="if",
        checks="test",
        test="tests/unit/node/expiry/test_keys_at_other_shards_times.py"
        "::test_a_living_key_in_another_database_is_not_replaced",
    ),
]
