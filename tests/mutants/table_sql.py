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
]
