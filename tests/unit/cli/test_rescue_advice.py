"""The old nodes have to stay stopped during a rescue, so its errors must not advise starting one."""

import errno
import os

import pytest

from quoit.cli import backup, rescue
from quoit.runtime.disk import fault


@pytest.mark.slow
@pytest.mark.parametrize("code", [errno.ENOSPC, errno.EROFS, errno.EIO])
def test_a_rescue_that_cannot_write_does_not_advise_starting_a_node(
    tmp_path, monkeypatch, capsys, code
):
    def refuse(*_, **__):
        raise fault("writing node.json.new", OSError(code, os.strerror(code)))

    monkeypatch.setattr(rescue, "rescue_store", refuse)
    assert rescue.main([str(tmp_path / "old"), "--into", str(tmp_path / "new")]) == 1
    message = capsys.readouterr().err
    assert "nothing was built: writing node.json.new" in message
    assert "again" not in message


def test_neither_does_a_restore(tmp_path, monkeypatch, capsys):
    def refuse(*_):
        raise fault("writing node.json.new", OSError(errno.EIO, os.strerror(errno.EIO)))

    monkeypatch.setattr(backup, "restore_backup", refuse)
    assert backup.main(["restore", str(tmp_path), str(tmp_path / "new")]) == 1
    message = capsys.readouterr().err
    assert "writing node.json.new" in message and "again" not in message
