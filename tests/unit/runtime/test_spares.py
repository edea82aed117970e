"""The spare copies of the engine's files."""

from contextlib import closing

import pytest

from quoit.base.errors import DiskFault
from quoit.runtime.disk import RealDisk
from quoit.runtime.spares import SparedEngine


def tables(folder):
    return {path.name for path in folder.glob("*.sst")}


def fail(*_):
    raise DiskFault("Input/output error")


@pytest.mark.parametrize("deleted_by_hand", [False, True])
def test_an_old_copy_is_removed_although_that_has_failed_before(
    tmp_path, monkeypatch, deleted_by_hand
):
    """Its index has names of keys, which erasure must not leave behind."""
    old = tmp_path / "spare" / "999999.sst"
    old.parent.mkdir()
    old.touch()
    with closing(SparedEngine(str(tmp_path))) as engine:
        engine.write([([], {b"mkey": b"value"})])
        with monkeypatch.context() as patch:
            patch.setattr(RealDisk, "remove", fail)
            engine.flush()
            engine.keep()
            assert tables(old.parent) == tables(tmp_path) | {old.name}
        if deleted_by_hand:
            old.unlink()
        engine.keep()
        assert tables(old.parent) == tables(tmp_path)
