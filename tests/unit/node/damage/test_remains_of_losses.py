"""What a salvage leaves out of backups (docs/how-to/back-up-and-restore.md), and what it leaves on the disk
(docs/how-to/audit-and-erase.md)."""

import pytest

from quoit.backup.restore import replayed
from quoit.data.keys import physical_key
from quoit.data.scripts.library import libraries_range
from quoit.storage.memory import MemoryEngine
from tests.known_limits import beyond
from tests.unit.node.backups.test_history import archive, back_up
from tests.unit.node.damage.test_commands_after_loss import FIELDS, restart_with_gap
from tests.unit.node.damage.test_limits_of_damage import NOTHING, SOURCES, with_a_contract
from tests.unit.node.harness import Client, Cluster

__all__ = ["archive"]

pytestmark = pytest.mark.slow


def records(engine):
    return b"".join(key + value for key, value in engine.scan(b"", b"\xff"))


@pytest.mark.parametrize("lost", [NOTHING, beyond("it uses only the shard with slot 0", SOURCES)])
def test_a_restore_has_a_library_that_another_shard_has_kept(archive, lost):
    back_up(with_a_contract(lost).cluster, archive)
    (moment,), engine = archive.moments(), MemoryEngine()
    replayed(archive, archive.chain(moment), engine, moment)
    sources = [source for _, source in engine.scan(*libraries_range(0))]
    assert any(b"#!lua name=shop" in source for source in sources)


@pytest.mark.parametrize("lost", [b"other", beyond("only the lost record named its pages", b"a")])
def test_a_deleted_key_leaves_no_pages_after_a_salvage(lost):
    cluster, key = Cluster(1), physical_key(0, lost)
    Client(cluster, 1).ask("SADD", "a", *FIELDS)
    restart_with_gap(cluster, key, key + b"\0").ask("DEL", "a")
    cluster.pass_s(1)
    assert FIELDS[0].encode() not in records(cluster.engines[1])
