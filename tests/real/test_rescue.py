"""`quoit rescue` with the directories of real nodes."""

import json
import os
import re
import resource
import shutil
import subprocess
import sys
from contextlib import closing, contextmanager
from itertools import permutations
from pathlib import Path

import pytest
import redis
from msgspec.structs import replace

import quoit
from quoit.backup.new_store import build_store
from quoit.cli.main import dispatch
from quoit.cli.ports import choose
from quoit.cluster.command import RECORD_KEY
from quoit.cluster.state import ClusterState
from quoit.runtime.disk import RealDisk
from quoit.runtime.nodes_file import read_view, write_view
from quoit.runtime.record_file import read_record, write_record
from quoit.shard.state import decode_state, encode_state, state_key
from quoit.storage.engine import RocksEngine
from quoit.storage.identity import IDENTITY_FILE, claim
from quoit.storage.peer_marks import PeerMarks, read_peer_marks, write_peer_marks
from tests.known_limits import beyond
from tests.real.nodes import Cluster, port_of, sure, until
from tests.real.test_backup import LIBRARY

pytestmark = pytest.mark.slow

HOST = "127.0.0.1"


@pytest.fixture
def rescue(capsys, tmp_path):
    """Runs `quoit rescue ... --into new --json`, and returns its exit code and its data or error."""

    def run(*words):
        code = dispatch(["rescue", *map(str, words), "--into", str(tmp_path / "new"), "--json"])
        out, err = capsys.readouterr()
        return code, json.loads(out)["data"] if out else json.loads(err)["error"]

    return run


def contents(directory):
    return {path: hash(path.read_bytes()) for path in directory.rglob("*") if path.is_file()}


def test_a_new_store_gets_what_killed_nodes_have(tmp_path, rescue):
    with Cluster(tmp_path / "old").started(shards=3) as cluster:
        # Any two nodes have each acknowledged write, however slow the machine is.
        left = sorted(path.parent for path in tmp_path.rglob("nodes.json"))[1:]
        url = f"redis://127.0.0.1:{port_of(cluster.nodes[0])}"
        with closing(quoit.connect(url)) as db, closing(quoit.connect(url, db=3)) as third:
            sure(lambda: db.execute_command("ACL", "SETUSER", "reader", "on", "nopass"))
            until(lambda: any("reader" in one.read_text() for one in left[0].glob("record.json")))
            sure(lambda: db.function_load(LIBRARY, replace=True))
            sure(lambda: db.sadd("set", *range(3000)))
            sure(lambda: third.set("passing", "v", ex=100_000))
            sure(lambda: db.mset({f"key:{number}": "v" for number in range(100)}))
        assert "stop it first" in rescue(*left)[1]["message"]
    for disk in (RealDisk(str(path)) for path in left):
        if record := read_record(disk):
            write_record(disk, replace(record, settings=replace(record.settings, rebalance=False)))
    before = contents(left[0])
    code, rescued = rescue(*left)
    assert (code, rescued["keys"], rescued["losses"]) == (0, 102, [])
    assert sum(share["slots"] for share in rescued["shares"]) == 16384
    assert contents(left[0]) == before
    assert rescue(*left)[1]["code"] == "CONFLICT"
    assert read_record(RealDisk(str(tmp_path / "new"))).settings.rebalance
    shutil.move(tmp_path / "new", tmp_path / "whole")
    with closing(quoit.connect(f"file:{tmp_path}/whole")) as db:
        assert db.dbsize() == 101 and len(db.smembers("set")) == 3000
        assert db.fcall("answer", 0) == 42 and "reader" in db.acl_users()


@pytest.mark.parametrize("has_file", [True, False])
def test_a_deleted_user_does_not_return_from_an_old_copy_of_the_record(tmp_path, rescue, has_file):
    """A node leaves such a copy if its disk is full, or if it is killed just after the deletion."""
    old = RealDisk(str(tmp_path / "old"))
    with (
        serving(tmp_path / "old", "first") as port,
        redis.Redis(HOST, port, password="first") as db,
    ):
        for name in ("stays", "fired"):
            sure(lambda name=name: db.execute_command("ACL", "SETUSER", name, "on", ">own"))
        until(lambda: "fired" in (read_record(old) or ClusterState()).users)
        before = read_record(old)
        assert db.acl_deluser("fired") == 1
    write_record(old, before)
    if not has_file:
        (tmp_path / "old/record.json").unlink()
    assert rescue(tmp_path / "old")[0] == 0
    assert read_record(RealDisk(str(tmp_path / "new"))).users.keys() - {"default"} == {"stays"}


def test_a_rescue_without_any_copy_of_the_record_reports_the_loss_of_the_users(tmp_path, rescue):
    old = tmp_path / "old"
    build_store(old, lambda engine: 0, 0, ClusterState())
    (old / "record.json").unlink()
    with closing(RocksEngine(str(old / "data"))) as engine:
        engine.write([([], {RECORD_KEY: None})])
        engine.flush()
    code, error = rescue(old)
    assert (code, error["code"]) == (5, "DATA_LOST") and not (tmp_path / "new").exists()
    assert "users" in rescue(old, "--accept-loss")[1]["losses"][-1]


@pytest.mark.parametrize("number", [1, 2])
def test_the_empty_store_of_a_node_that_has_lost_its_disk_is_refused(tmp_path, rescue, number):
    """That store is node 1. It has no origin, and after some starts, its term would win."""
    with Cluster(tmp_path / "old").started() as cluster:
        with closing(quoit.connect(f"redis://{HOST}:{port_of(cluster.nodes[0])}")) as db:
            sure(lambda: db.set("key", "v"))
        left = sorted(path.parent for path in tmp_path.rglob("nodes.json"))[number - 1]
        until(lambda: len((read_peer_marks(RealDisk(str(left))) or PeerMarks()).marks) == 2)
    build_store(tmp_path / "empty", lambda engine: 0, 0, ClusterState())
    empty = RealDisk(str(tmp_path / "empty"))
    write_view(empty, replace(read_view(empty), cluster_id=cluster.data["cluster_id"]))
    for directories in permutations((left, tmp_path / "empty")):
        code, error = rescue(*directories)
        assert (code, error["code"]) == (5, "CONFLICT") and "of node 1" in error["message"]
        assert not (tmp_path / "new").exists()


def test_a_node_that_has_lost_only_its_identity_file_is_rescued(tmp_path, rescue):
    """Its next start gives the directory a new number, so its peers refuse it. The data are whole."""
    old, renumbered = tmp_path / "old", tmp_path / "renumbered"
    build_store(old, lambda engine: 0, 0, ClusterState())
    with closing(RocksEngine(str(old / "data"))) as engine:
        state = replace(decode_state(engine.get(state_key(0))), origin=1)
        engine.write([([], {state_key(0): encode_state(state)})])
        engine.flush()
    shutil.copytree(old, renumbered, ignore=shutil.ignore_patterns("node.json*"))
    claim(RealDisk(str(renumbered)), IDENTITY_FILE.read(RealDisk(str(old))).identity, 7)
    assert rescue(old, renumbered)[0] == 0


def test_data_of_a_node_that_was_refused_as_an_older_copy_count_as_a_loss(tmp_path, rescue):
    old = tmp_path / "old"
    build_store(old, lambda engine: 0, 0, ClusterState())
    refusal = (
        "node 2's data directory was restored from an older copy: its log ends at record 0, but had "
        "reached record 52. It may have lost writes that it acknowledged, so the node is refused."
    )
    write_peer_marks(RealDisk(str(old)), PeerMarks(refused=refusal))
    assert rescue(old)[0] == 5


def test_a_copy_of_a_directory_may_be_named_beside_it(tmp_path, rescue):
    build_store(tmp_path / "old", lambda engine: 0, 0, ClusterState())
    shutil.copytree(tmp_path / "old", tmp_path / "copy")
    assert rescue(tmp_path / "old", tmp_path / "copy")[0] == 0


def test_a_rescue_may_open_more_files_than_the_soft_limit_allows(tmp_path, rescue):
    build_store(tmp_path / "old", lambda engine: 0, 0, ClusterState())
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (len(os.listdir("/proc/self/fd")) + 5, hard))
    try:
        assert rescue(tmp_path / "old")[0] == 0
    finally:
        resource.setrlimit(resource.RLIMIT_NOFILE, (soft, hard))


@pytest.mark.parametrize("inner", ["sealed", "sealed/worker-1"])
def test_an_encrypted_directory_is_rescued_once_it_is_open(tmp_path, rescue, inner):
    old = tmp_path / "old"
    (old / "sealed").mkdir(parents=True)
    (old / "key.json").touch()
    assert "is encrypted" in rescue(old)[1]["message"]
    build_store(old / inner, lambda engine: 0, 0, ClusterState())
    assert rescue(old)[0] == 0


def test_an_open_encrypted_directory_without_nodes_json_is_not_called_closed(tmp_path, rescue):
    old = tmp_path / "old"
    build_store(old / "sealed", lambda engine: 0, 0, ClusterState())
    (old / "key.json").touch()
    for path in old.glob("sealed/nodes.json*"):
        path.unlink()
    assert "but no nodes.json" in rescue(old)[1]["message"]


@pytest.mark.parametrize(
    "worker", ["worker-1", beyond("a rescue leaves out a node beside workers", "old/worker-1")]
)
def test_a_node_that_began_beside_workers_is_rescued(tmp_path, rescue, worker):
    for name in ("old", worker):
        build_store(tmp_path / name, lambda engine: 0, 0, ClusterState())
    shares = rescue(tmp_path / "old")[1]["shares"]
    assert str(tmp_path / "old") in [share["directory"] for share in shares]


def test_a_directory_without_a_node_is_refused_and_not_created(tmp_path, rescue):
    assert rescue(tmp_path / "typo")[0] == 4
    assert not list(tmp_path.iterdir())


@pytest.mark.long
@pytest.mark.parametrize("current", ["first", "second"])
def test_the_recipe_for_kubernetes_brings_back_the_users(tmp_path, rescue, current):
    with (
        serving(tmp_path / "old", "first") as port,
        redis.Redis(HOST, port, password="first") as db,
    ):
        rules = ["on", ">own", "~a:*", "+get", "(~b:* +set)"]
        sure(lambda: db.execute_command("ACL", "SETUSER", "shop", *rules))
        if current != "first":
            db.execute_command("ACL", "SETUSER", "default", "resetpass", f">{current}")
        before = db.acl_list()
    assert rescue(tmp_path / "old")[0] == 0
    assert "dead_after_s" in json.loads((tmp_path / "new/record.json").read_text())["settings"]
    with serving(tmp_path / "pod", "first") as port:
        names = {}
        exec(recipe(tmp_path / "new", f"redis://:first@{HOST}:{port}"), names)
        names["old"].close()
        names["new"].close()
        with redis.Redis(HOST, port, password=current) as db:
            assert db.acl_list() == before
            (wrong,) = {"first", "second"} - {current}
            assert db.auth("own", "shop")
            with pytest.raises(redis.AuthenticationError):
                db.auth(wrong)


@pytest.mark.long
@pytest.mark.parametrize(
    "rule", [">first", beyond("the recipe skips a user `default` that has `nopass`", "nopass")]
)
def test_the_recipe_for_kubernetes_keeps_the_restrictions_of_default(tmp_path, rescue, rule):
    with (
        serving(tmp_path / "old", "first") as port,
        redis.Redis(HOST, port, password="first") as db,
    ):
        sure(lambda: db.execute_command("ACL", "SETUSER", "default", rule, "-flushall"))
    rescue(tmp_path / "old")
    with serving(tmp_path / "pod", "first") as port:
        names = {}
        exec(recipe(tmp_path / "new", f"redis://:first@{HOST}:{port}"), names)
        names["old"].close()
        names["new"].close()
        with redis.Redis(HOST, port) as db, pytest.raises(redis.AuthenticationError):
            db.ping()
        with redis.Redis(HOST, port, password="first") as db:
            assert "-flushall" in db.acl_list()[0]


def test_the_recipe_for_kubernetes_does_not_take_a_wrong_directory_for_an_empty_store(tmp_path):
    with pytest.raises(FileNotFoundError):
        exec(recipe(tmp_path / "typo", "memory:"), {})
    assert not list(tmp_path.iterdir())


def recipe(directory, url):
    """The program in the guide for Kubernetes, with this old store and this new one."""
    page = (Path(__file__).parents[2] / "docs/how-to/kubernetes.md").read_text()
    program = page.split("```python")[1].split("```")[0].replace("./rescued", str(directory))
    return re.sub(r'rediss://[^"]*', url, program)


@contextmanager
def serving(directory, password):
    """Run a single node, and yield its Redis port."""
    resp, admin, peer = choose(1, 0)[0]
    ready = directory.with_suffix(".ready")
    words = [
        sys.executable, "-m", "quoit", "serve", f"--data-dir={directory}", f"--ready-file={ready}",
        f"--resp-port={resp}", f"--admin-port={admin}", f"--peer-port={peer}",
    ]  # fmt: skip
    with subprocess.Popen(words, env={**os.environ, "QUOIT_PASSWORD": password}) as node:
        try:
            until(ready.exists)
            yield resp
        finally:
            node.terminate()
