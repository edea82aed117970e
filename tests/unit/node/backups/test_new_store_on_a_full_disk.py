"""A restore or rescue that has no room for the new store must say so."""

import pytest

from quoit.backup import new_store
from quoit.backup.errors import BackupError
from quoit.cluster.state import ClusterState
from quoit.runtime import disk


@pytest.mark.slow
def test_a_store_that_has_no_room_for_its_first_writes_blames_the_disk(tmp_path, monkeypatch):
    """The node's first files still fit, as on a disk with a few MiB or a few dozen inodes left."""
    monkeypatch.setattr(disk, "usable_bytes", lambda found: 0)
    monkeypatch.setattr(new_store, "_START_S", 1)
    with pytest.raises(BackupError) as raised:
        new_store.build_store(tmp_path / "new", lambda engine: 0, 0, ClusterState())
    assert "the disk is full" in str(raised.value)
