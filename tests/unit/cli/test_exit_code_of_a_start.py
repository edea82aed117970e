"""The exit code of `quoit serve` tells a supervisor whether a later start with the same settings may work."""

import errno
import os

import pytest

from quoit.cli import serve
from quoit.cli.credentials import known
from quoit.cli.shared import FAILED
from tests.sleeping import replace_sleep


@pytest.mark.parametrize("code", [errno.EIO, errno.ENOMEM])
def test_a_fault_of_the_machine_is_no_wrong_usage(tmp_path, monkeypatch, capsys, code):
    def pread(*_):
        raise OSError(code, os.strerror(code))

    (tmp_path / "nodes.json").write_text("{}")
    for name, value in vars(known).items():
        monkeypatch.setattr(known, name, value)
    replace_sleep(monkeypatch, lambda _: None)
    monkeypatch.setattr(os, "pread", pread)
    assert serve.main(["--data-dir", str(tmp_path)]) == FAILED
    assert f"reading nodes.json: {os.strerror(code)}" in capsys.readouterr().err
