"""The mutants of SQLite databases. `Mutant` in patch.py explains the fields."""

from typing import Any

from tests.mutants.patch import Mutant

__all__ = ["SQL_MUTANTS"]

_DATABASE = "quoit.data.collections.database"
_COMMANDS = "quoit.data.commands.sql"

_COMMITS: dict[str, Any] = {
    "safety_us": 5_000_000, "clients": 1, "pipeliners": 0, "readers": 0, "collectors": 0, "transactors": 0,
    "commanders": 0, "bulk": False, "repeaters": 0, "cachers": 0, "waiters": 0, "subscribers": 0,
    "old_readers": 0, "committers": 6, "think_us": 20_000, "large_values": 0.0, "limits_divisor": 1,
    "key_bytes": 0, "fault_gap_us": 250_000, "fault_length_us": 600_000, "shards": 2,
    "mixed_settings": False, "sealed": True, "faults": ["kill", "pair", "jitter"], "weights": [],
}  # fmt: skip

SQL_MUTANTS = [
    Mutant(
        id="xSQL1",
        what="a commit does not compare versions",
        module=_COMMANDS,
        function="commit",
        old="if database.version == since:",
        new="if True:",
        checks="SQL",
        options=_COMMITS,
    ),
    Mutant(
        id="xSQL2",
        what="a commit that comes again has no receipt",
        module="quoit.shard.replica",
        function="Replica._receipts",
        old="and reply[:1] != NOTHING",
        new='and reply[:1] != NOTHING and item.spec.name != "SQL.COMMIT"',
        checks="SQL",
        options=_COMMITS,
    ),
    Mutant(
        id="xSQL3",
        what="a pull omits a change",
        module=_DATABASE,
        function="Database.changed_since",
        old="found.update(dict.fromkeys(numbers))",
        new="found = dict.fromkeys(numbers)",
        checks="SQL",
        options=_COMMITS,
    ),
    Mutant(
        id="xSQL4",
        what="a change by SETRANGE is overlooked",
        module=_DATABASE,
        function="Database._head",
        old="if version == self.version and name == self._name():",
        new="if name == self._name():",
        checks="SQL",
        options=_COMMITS,
    ),
    Mutant(
        id="xSQL5",
        what="a read returns a page that has changed since its version",
        module=_COMMANDS,
        function="read",
        old="if changed is None or not set(changed).isdisjoint(numbers):",
        new="if changed is None:",
        checks="SQL",
        options=_COMMITS,
    ),
    Mutant(
        id="xSQL6",
        what="a swap does not compare versions",
        module=_COMMANDS,
        function="swap",
        old="if since not in (None, database.version):",
        new="if False:",
        checks="SQL",
        options=_COMMITS,
    ),
    Mutant(
        id="xSQLd1",
        what="SQLite keeps its cache after a shared commit has failed",
        module="quoit.client.sql.file",
        function="File.xRead",
        old="if self.stale and",
        new="if False and",
        checks="test",
        test="tests/sql/test_transactions.py::"
        + "test_sqlite_drops_its_cache_after_a_shared_commit_has_failed",
    ),
    Mutant(
        id="xSQLd2",
        what="SQLite keeps the schema of a database that was replaced",
        module="quoit.client.sql.session",
        function="Session._show",
        old="writable_schema=reset",
        new="writable_schema=off",
        checks="test",
        test="tests/sql/test_transactions.py::"
        + "test_set_replaces_a_database_even_by_one_with_the_same_counters",
    ),
    Mutant(
        id="xSQLd3",
        what="a transaction begins on pages that are not committed",
        module="quoit.client.sql.shared",
        function="Shared.begin",
        old="(shares or not pending)",
        new="True",
        checks="test",
        test="tests/sql/test_transactions.py::"
        + "test_statements_of_threads_share_a_commit_and_nobody_sees_them_before",
    ),
    Mutant(
        id="xSQLd4",
        what="a second COMMIT reports success for a refused transaction",
        module="quoit.client.sql.session",
        function="Session._abort",
        old="if self._explicit and self._failure is None:",
        new="if False:",
        checks="test",
        test="tests/sql/test_transactions.py::"
        + "test_a_refused_commit_does_not_succeed_when_it_is_repeated",
    ),
    Mutant(
        id="xSQLd5",
        what="a task survives the rollback of its savepoint",
        module="quoit.client.sql.tasks",
        function="Tasks.roll_back_to",
        old="del self.queued[self._savepoints[place][1] :]",
        new="pass",
        checks="test",
        test="tests/sql/test_tasks.py::" + "test_a_savepoint_takes_its_tasks_back",
    ),
    Mutant(
        id="xSQLd6",
        what="a statement that changes nothing behind a commit is not compared with the store",
        module="quoit.client.sql.shared",
        function="Shared.commit",
        old="length = writer.old_length",
        new="return self._wait(parent.is_decided)",
        checks="test",
        test="tests/sql/test_transactions.py::"
        + "test_a_statement_behind_a_commit_sees_what_another_process_has_committed_since",
    ),
    Mutant(
        id="xSQLd7",
        what="rows get the names that their columns had before the table changed",
        module="quoit.client.sql.session",
        function="Session._run",
        old="columns = _present_columns(cursor, sql, bindings)",
        new="pass",
        checks="test",
        test="tests/sql/test_transactions.py::"
        + "test_a_result_has_the_columns_of_the_changed_table",
    ),
    Mutant(
        id="xSQLd8",
        what="an error in the comment behind COMMIT parts rows from their tasks",
        module="quoit.client.sql.session",
        function="Session._run",
        old="return len(first) == len(sql)",
        new="return True",
        checks="test",
        test="tests/sql/test_tasks.py::" + "test_what_follows_a_commit_cannot_fail_it_halfway",
    ),
    Mutant(
        id="xSQLd9",
        what="an import renumbers rows",
        module="quoit.cli.sqlite_file",
        function="_convert",
        old='copy.execute("vacuum into ?",',
        new='copy.execute("vacuum").execute("vacuum into ?",',
        checks="test",
        test="tests/unit/cli/test_sql.py::"
        + "test_an_import_keeps_the_rowids_when_it_changes_the_size_of_pages",
    ),
    Mutant(
        id="xSQLd10",
        what="an export ignores a journal that has appeared meanwhile",
        module="quoit.cli.sql",
        function="_publish",
        old="_check_target(file, replace, json)\n    if not replace:",
        new="if not replace:",
        checks="test",
        test="tests/unit/cli/test_sql.py::"
        + "test_an_export_respects_a_file_that_appears_meanwhile",
    ),
    Mutant(
        id="xSQLd11",
        what="a power cut can take the name of an exported file",
        module="quoit.cli.sql",
        function="_sync_names",
        old="sync(directory)",
        new="pass",
        checks="test",
        test="tests/unit/cli/test_sql.py::" + "test_an_export_makes_the_name_of_its_file_durable",
    ),
    Mutant(
        id="xSQLd12",
        what="a change commits although its collation has failed",
        module="quoit.client.sql.session",
        function="Session._attempt",
        old="isinstance(error, CollationError) and",
        new="False and",
        checks="test",
        test="tests/sql/test_transactions.py::"
        + "test_a_change_whose_collation_has_failed_is_not_committed",
    ),
    Mutant(
        id="xSQLd13",
        what="a statement that runs again sees the rowid and the total of its first attempt",
        module="quoit.client.sql.session",
        function="Session._execute",
        old="self.counters.restore()",
        new="pass",
        checks="test",
        test="tests/sql/test_counters.py::"
        + "test_views_defaults_and_triggers_see_the_counters_of_plain_sqlite",
    ),
    Mutant(
        id="xSQLd14",
        what="a statement that runs again sees the changes() of its first attempt",
        module="quoit.client.sql.session",
        function="Session._run",
        old="self.counters.restore_changes()",
        new="pass",
        checks="test",
        test="tests/sql/test_counters.py::"
        + "test_views_defaults_and_triggers_see_the_counters_of_plain_sqlite",
    ),
    Mutant(
        id="xSQLd15",
        what="setting changes() creates a database that was deleted",
        module="quoit.client.sql.session",
        function="Session._run",
        old=" and self._file.length:",
        new=":",
        checks="test",
        test="tests/sql/test_counters.py::test_setting_the_counter_does_not_revive_a_deleted_database",
    ),
]
