"""The audit log of a stopped node whose directory is opened with `file:`."""

import json
import shutil

import pytest

import quoit
from tests.real.nodes import patience, until
from tests.real.test_command import Serving

__all__ = ["patience"]

pytestmark = [pytest.mark.real, pytest.mark.usefixtures("patience"), pytest.mark.slow]


def run_and_stop(tmp_path):
    with Serving(tmp_path) as node:
        until((node.data / "chronicle").is_dir)
        node.process.terminate()
        node.process.wait()
    return node.data


def test_changes_are_audited_and_go_on_if_the_log_cannot_be_written(tmp_path):
    data = run_and_stop(tmp_path)
    with quoit.connect(f"file:{data}") as db:
        (data / "audit").touch()
        db.execute_command("ACL", "SETUSER", "ada")
        (data / "audit").unlink()
        assert db.acl_deluser("ada") == 1
        db.flushall()
    run_and_stop(tmp_path)  # This ends the directory's server.
    lines = [line for file in data.glob("audit/*") for line in file.read_text().splitlines()]
    assert [json.loads(line)["what"] for line in lines] == ["acl.deluser", "flushall"]
    assert "audit_not_written" in (data / "server.log").read_text()


def test_the_log_goes_on_after_the_chronicle_was_deleted(tmp_path):
    data = run_and_stop(tmp_path)
    shutil.rmtree(data / "chronicle")
    (data / "audit").mkdir()
    with quoit.connect(f"file:{data}") as db:
        db.execute_command("ACL", "SETUSER", "ada")
    run_and_stop(tmp_path)  # This ends the directory's server.
    assert any("acl.setuser" in file.read_text() for file in data.glob("audit/*"))
