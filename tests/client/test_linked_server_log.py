"""Root starts the server of another user, whose server.log is a link."""

import os
from pathlib import Path

import pytest

from quoit.client.owner import Owner
from quoit.client.server_log import open_log

pytestmark = pytest.mark.skipif(os.geteuid() != 0, reason="only root can give files away")


def test_root_creates_no_log_behind_the_link(tmp_path: Path) -> None:
    """The owner's programs could not open that file, so they could start no server any more."""
    link, target = tmp_path / "server.log", tmp_path / "rotated.log"
    link.symlink_to(target)
    open_log(link, Owner(1234, 5678)).close()
    assert not target.exists()


def test_root_appends_to_the_owners_log_behind_the_link(tmp_path: Path) -> None:
    link, target = tmp_path / "server.log", tmp_path / "shop.log"
    link.symlink_to(target)
    target.write_bytes(b"old\n")
    os.chown(target, 1234, 5678)
    with open_log(link, Owner(1234, 5678)) as log:
        log.write(b"new\n")
    assert target.read_bytes() == b"old\nnew\n"
