"""The level of a restored store does not come from its backup."""

import json

import pytest

from quoit.backup.archive import Archive
from quoit.backup.place import open_place
from quoit.backup.restore import restore
from quoit.wire.handshake import PROTOCOL
from tests.unit.node.backups.test_history import back_up
from tests.unit.node.harness import Client, Cluster


@pytest.mark.slow
def test_a_restored_store_is_sealed_at_the_level_of_the_restoring_release(tmp_path):
    cluster, archive = Cluster(1), Archive(open_place(str(tmp_path)))
    Client(cluster, 1).ask("SET", "k", "1")
    back_up(cluster, archive)
    restore(archive, tmp_path / "then")
    identity = json.loads((tmp_path / "then" / "node.json").read_bytes())["identity"]
    assert identity["format"] == PROTOCOL
