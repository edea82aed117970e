"""With which program and modules a client starts the server of a directory."""

import os
import sys
from pathlib import Path

import pytest

import quoit
from quoit.client.errors import DirectoryUnusable

pytestmark = pytest.mark.real


@pytest.mark.parametrize("name", ["shop", "python-shop"])
def test_a_bundled_program_does_not_run_itself_in_place_of_a_server(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, name: str
) -> None:
    program = tmp_path / name
    program.write_text('#!/bin/sh\necho >> "$0.runs"\n')
    program.chmod(0o700)
    with quoit.connect(f"file:{tmp_path}/served?idle_s=0") as other:
        other.set("k", "v")
        # PyInstaller sets these.
        monkeypatch.setattr(sys, "frozen", True, raising=False)
        monkeypatch.setattr(sys, "executable", str(program))
        monkeypatch.setattr(sys, "prefix", str(tmp_path))
        monkeypatch.setattr(sys, "base_prefix", str(tmp_path))
        with quoit.connect(f"file:{tmp_path}/served") as db:
            assert db.get("k") == b"v"
    with pytest.raises(DirectoryUnusable) as raised:
        quoit.connect(f"file:{tmp_path}/data").get("k")
    assert not os.path.exists(f"{program}.runs")
    raised.match("has no Python .* quoit serve")


def test_a_bundle_with_a_real_python_starts_a_server(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(sys, "frozen", True, raising=False)
    monkeypatch.setattr(sys, "prefix", str(tmp_path))
    monkeypatch.setattr(sys, "base_prefix", str(tmp_path))
    with quoit.connect(f"file:{tmp_path}/data?idle_s=0") as db:
        assert db.set("k", "v")


def test_a_program_that_keeps_adding_the_same_path_can_start_a_server(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(sys, "path", [*sys.path, *[str(tmp_path / ("x" * 200))] * 700])
    with quoit.connect(f"file:{tmp_path}/data?idle_s=0") as db:
        assert db.set("k", "v")
