"""The name of an unrelated mount must not keep the server of a directory from starting."""

import os
from pathlib import Path

import pytest

from quoit.runtime import directory


@pytest.mark.parametrize("mark", ["\r", "\f", "\x85", "\u2028"])
@pytest.mark.parametrize(("kind", "found"), [("ext4", ""), ("nfs4", "nfs4")])
def test_only_a_line_feed_ends_the_line_of_a_mount(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, mark: str, kind: str, found: str
) -> None:
    device = tmp_path.stat().st_dev
    mounts = tmp_path / "mountinfo"
    mounts.write_bytes(
        f"72 52 0:0 / /other{mark} rw - tmpfs x rw\n"
        f"73 52 {os.major(device)}:{os.minor(device)} / /own{mark} rw - {kind} x rw\n".encode()
    )
    monkeypatch.setattr(directory, "MOUNTS", mounts)
    assert directory.network_file_system(tmp_path) == found
