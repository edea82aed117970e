"""The users of a restored or rescued store are in its engine, but in no entry of its log."""

import shutil
from contextlib import closing

import pytest

from quoit.backup.new_store import _run_node, build_store
from quoit.cli import main
from quoit.cluster.command import RECORD_KEY, record_in
from quoit.cluster.state import ClusterState, decode_cluster
from quoit.data.users import User
from quoit.storage.engine import RocksEngine
from tests.known_limits import limit


@pytest.mark.slow
@limit("the log of the record looks complete; see docs/explanation/storage-and-damage.md")
def test_a_repair_keeps_the_restored_users_or_warns(tmp_path, capsys):
    directory = tmp_path / "new"
    build_store(directory, lambda engine: 0, 0, ClusterState(users={"alice": User()}))
    shutil.rmtree(directory / "data")
    assert main.dispatch(["repair", str(directory), "--accept-loss"]) == 0
    warns = "users, passwords and settings may be older now" in capsys.readouterr().out
    _run_node(directory)
    with closing(RocksEngine(str(directory / "data"), read_only=True)) as engine:
        users = decode_cluster(record_in(engine.get(RECORD_KEY))).users
    assert "alice" in users or warns
