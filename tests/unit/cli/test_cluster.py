"""Local clusters: ports, cluster.json, and acting only on processes that are the recorded ones."""

import itertools
import json
import os
import shutil
import signal
import socket
import subprocess
import sys
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from quoit.base.errors import BadRequest
from quoit.cli import cluster as module
from quoit.cli import local_description
from quoit.cli.cluster import LocalCluster, NoSuchNode
from quoit.cli.credentials import known
from quoit.cli.main import dispatch
from quoit.cli.ports import choose, cluster_ports, default_ports
from quoit.cli.status import idle_nodes
from quoit.cluster.state import LIVE, REMOVED, ClusterState, NodeRecord
from quoit.gateways.admin.keys import key_fits
from quoit.runtime.disk import RealDisk
from quoit.runtime.record_file import write_record
from quoit.storage.peer_marks import PeerMarks, write_peer_marks

SLEEPER = "import signal, sys, time; signal.signal(signal.SIGTERM, {}); time.sleep(600)"
COMMAND = LocalCluster.command
"""The real one, which `sleepers` replaces."""


@pytest.fixture
def cluster(tmp_path: Path) -> LocalCluster:
    found = LocalCluster(tmp_path / "c")
    found.create(3)
    return found


@pytest.fixture
def sleepers(cluster: LocalCluster, monkeypatch: pytest.MonkeyPatch) -> Iterator[LocalCluster]:
    """A cluster whose processes only sleep, with the data directory on their command line."""

    def command(self: LocalCluster, node: dict[str, Any]) -> list[str]:
        return [sys.executable, "-c", SLEEPER.format("signal.SIG_DFL"), node["data"]]

    monkeypatch.setattr(LocalCluster, "command", command)
    yield cluster
    cluster.reload()
    for node in cluster.nodes:
        if cluster.running(node):
            cluster.kill(node)


def test_free_ports_lie_below_those_of_outgoing_connections() -> None:
    low = int(Path("/proc/sys/net/ipv4/ip_local_port_range").read_text().split()[0])
    numbers = [port for ports in choose(5, 0) for port in ports]
    assert len(dict.fromkeys(numbers)) == 15
    assert max(numbers) < low


def test_given_ports_count_up_from_the_base_and_must_be_free() -> None:
    base = choose(2, 0)[0][0]
    assert choose(2, base) == [(base, base + 1, base + 2), (base + 3, base + 4, base + 5)]
    with (
        socket.create_server(("127.0.0.1", base + 4)),
        pytest.raises(BadRequest, match=str(base + 4)),
    ):
        choose(2, base)
    for bad in (-1, 65_531):
        with pytest.raises(BadRequest):
            choose(2, bad)


def test_the_default_ports_are_those_of_quoit_serve_and_ten_more_for_each_further_node() -> None:
    assert default_ports(1) == (7379, 7400, 7401)
    assert default_ports(2) == (7389, 7410, 7411)
    numbers = [port for number in range(1, 16) for port in default_ports(number)]
    assert len(dict.fromkeys(numbers)) == 45


def test_nodes_get_free_ports_for_cluster_clients_unless_the_user_names_the_ports(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    usual = [default_ports(number) for number in range(1, 16)]
    taken: list[int] = []
    monkeypatch.setattr(
        "quoit.cli.ports.in_use", lambda ports: [port for port in ports if port in taken]
    )
    numbers = cluster_ports(usual)
    assert numbers[:2] == [7402, 7412]
    assert not {port for ports in usual for port in ports}.intersection(numbers)
    taken.append(7412)
    assert 7402 not in cluster_ports(usual)
    assert cluster_ports(usual[2:3]) == [7422]
    named = LocalCluster(tmp_path / "named")
    named.create(2, base_port=choose(2, 0)[0][0])
    named.add()
    assert not any("cluster" in node for node in named.nodes)


def test_a_cluster_gets_the_default_ports_if_it_prefers_them_and_all_are_free(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    taken: list[int] = []
    monkeypatch.setattr(
        local_description, "in_use", lambda ports: [port for port in ports if port in taken]
    )
    # An added node must not get the ports of a stopped one, although they are free.
    free = itertools.cycle([(1, 2, 3), (1, 2, 3), (4, 5, 6)])
    monkeypatch.setattr(local_description, "choose", lambda count, base_port: [next(free)] * count)

    def ports(name: str, *, prefer_defaults: bool) -> list[str]:
        cluster = LocalCluster(tmp_path / name)
        cluster.create(2, prefer_defaults=prefer_defaults)
        cluster.add()
        return [node["resp"].rpartition(":")[2] for node in cluster.nodes]

    assert ports("default", prefer_defaults=True) == ["7379", "7389", "7399"]
    assert ports("free", prefer_defaults=False) == ["1", "1", "4"]
    taken.append(7411)
    assert ports("taken", prefer_defaults=True) == ["1", "1", "4"]
    taken[:] = [7420]
    assert ports("added", prefer_defaults=True) == ["7379", "7389", "1"]


def test_the_description_names_every_node(cluster: LocalCluster) -> None:
    data = json.loads((cluster.directory / "cluster.json").read_text())
    assert [node["name"] for node in data["nodes"]] == ["n1", "n2", "n3"]
    for node in data["nodes"]:
        assert list(node) == ["name", "id", "pid", "resp", "peer", "admin", "data", "cluster"]
        assert node["data"] == str(cluster.directory / node["name"])
        for address in (node["resp"], node["peer"], node["admin"]):
            host, _, port = address.partition(":")
            assert (host, port.isdigit()) == ("127.0.0.1", True)
    assert LocalCluster(cluster.directory).data == cluster.data


def test_a_cluster_whose_directory_was_moved_finds_its_data(cluster: LocalCluster) -> None:
    moved = cluster.directory.rename(cluster.directory.with_name("moved"))
    assert [node["data"] for node in LocalCluster(moved).nodes] == [
        str(moved / name) for name in ("n1", "n2", "n3")
    ]


def test_the_secret_is_for_its_owner_only(cluster: LocalCluster) -> None:
    secret = cluster.directory / "secret"
    assert secret.stat().st_mode & 0o077 == 0
    assert len(secret.read_text()) >= 16


def test_nodes_are_found_by_name_and_number(cluster: LocalCluster) -> None:
    assert cluster.node("n2") is cluster.node("2")
    with pytest.raises(NoSuchNode, match="n1, n2, n3"):
        cluster.node("n4")


def test_the_command_line_carries_no_secret(cluster: LocalCluster) -> None:
    words = cluster.command(cluster.nodes[1])
    assert (cluster.directory / "secret").read_text() not in " ".join(words)
    assert words.count("--peers") == 3
    assert words[words.index("--node-id") + 1] == "2"


def test_a_process_is_started_recorded_and_killed(sleepers: LocalCluster) -> None:
    node = sleepers.nodes[0]
    assert not sleepers.running(node)
    sleepers.launch(node)
    assert sleepers.running(node)
    other = LocalCluster(sleepers.directory)
    assert other.nodes[0]["pid"] == node["pid"]
    with pytest.raises(BadRequest, match="runs already"):
        other.launch(other.nodes[0])
    sleepers.kill(node)
    assert not sleepers.running(node)
    assert not other.running(other.nodes[0])
    with pytest.raises(BadRequest, match="does not run"):
        sleepers.kill(node)


def test_a_node_that_restarts_itself_is_not_taken_for_stopped(
    sleepers: LocalCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    node = sleepers.nodes[0]
    sleepers.launch(node)
    read, during_exec = Path.read_bytes, [b""]

    def read_bytes(path: Path) -> bytes:
        return during_exec.pop() if path.name == "cmdline" and during_exec else read(path)

    monkeypatch.setattr(Path, "read_bytes", read_bytes)
    assert sleepers.running(node)


def test_what_another_process_started_is_not_forgotten(sleepers: LocalCluster) -> None:
    other = LocalCluster(sleepers.directory)
    sleepers.launch(sleepers.nodes[0])
    other.launch(other.nodes[1])
    sleepers.reload()
    assert [bool(node["pid"]) for node in sleepers.nodes] == [True, True, False]
    assert all(sleepers.running(node) for node in sleepers.nodes[:2])


def test_a_foreign_process_with_the_recorded_pid_is_never_touched(cluster: LocalCluster) -> None:
    stranger = subprocess.Popen([sys.executable, "-c", "import time; time.sleep(600)"])
    try:
        node = cluster.nodes[0]
        node["pid"] = stranger.pid
        assert not cluster.running(node)
        with pytest.raises(BadRequest):
            cluster.signal(node, signal.SIGKILL)
        cluster.stop(node)
        assert stranger.poll() is None
    finally:
        stranger.kill()
        stranger.wait()


def test_stopping_wakes_a_paused_process_first(
    sleepers: LocalCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    node = sleepers.nodes[0]
    sleepers.launch(node)
    sleepers.signal(node, signal.SIGSTOP)
    killed: list[object] = []
    monkeypatch.setattr(LocalCluster, "kill", lambda self, node: killed.append(node))
    sleepers.stop(node, timeout_s=60)
    assert not sleepers.running(node)
    assert not killed


@pytest.mark.slow
def test_a_process_that_will_not_stop_is_killed(
    sleepers: LocalCluster, monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    ready = tmp_path / "ready"
    code = (
        "import signal, time; signal.signal(signal.SIGTERM, signal.SIG_IGN);"
        f"open({str(ready)!r}, 'w').close(); time.sleep(600)"
    )
    monkeypatch.setattr(
        LocalCluster, "command", lambda self, node: [sys.executable, "-c", code, node["data"]]
    )
    node = sleepers.nodes[0]
    sleepers.launch(node)
    deadline = time.monotonic() + 60
    while not ready.exists() and time.monotonic() < deadline:
        time.sleep(0.01)
    sleepers.stop_all(timeout_s=0.1)
    assert not sleepers.running(node)


@pytest.fixture
def answering(sleepers: LocalCluster, monkeypatch: pytest.MonkeyPatch) -> LocalCluster:
    """A cluster whose processes sleep while somebody else answers for them that all is well."""
    peers = [{"id": one["id"], "name": one["name"], "connected": True} for one in sleepers.nodes]
    shard = {"id": 0, "leader": 1, "role": "follower", "replicas": [1, 2, 3], "learners": []}

    def fetch(admin: str, timeout_s: float) -> dict[str, Any]:
        node = next(node for node in sleepers.nodes if node["admin"] == admin)
        cluster_id = sleepers.data["cluster_id"]
        return {"cluster_id": cluster_id, "node_id": node["id"], "peers": peers, "shards": [shard]}

    monkeypatch.setattr(module, "fetch_status", fetch)
    # Sleeping processes do not hold their ports, so another test may have them.
    monkeypatch.setattr(module, "in_use", lambda ports: [])
    return sleepers


def silence(monkeypatch: pytest.MonkeyPatch, cluster: LocalCluster, *numbers: int) -> None:
    """The nodes with these numbers do not answer."""
    fetch = module.fetch_status
    silent = [node["admin"] for node in cluster.nodes if node["id"] in numbers]

    def selective(admin: str, timeout_s: float) -> dict[str, Any]:
        if admin in silent:
            raise TimeoutError
        return fetch(admin, timeout_s)

    monkeypatch.setattr(module, "fetch_status", selective)


def let_fail(monkeypatch: pytest.MonkeyPatch, cluster: LocalCluster, *numbers: int) -> None:
    """The nodes with these numbers say that the disk is full, and end."""
    silence(monkeypatch, cluster, *numbers)
    command = LocalCluster.command
    code = "import sys; print('quoit: the disk is full', file=sys.stderr); sys.exit(1)"

    def failing(self: LocalCluster, node: dict[str, Any]) -> list[str]:
        words = command(self, node)
        return [sys.executable, "-c", code, node["data"]] if node["id"] in numbers else words

    monkeypatch.setattr(LocalCluster, "command", failing)


def remove(cluster: LocalCluster, number: int, told: int) -> None:
    """Node `told` alone has heard that node `number` was removed; the others have older copies."""
    for node in cluster.nodes:
        records = tuple(
            NodeRecord(id=one["id"], name=one["name"],
                       state=REMOVED if (one["id"], node["id"]) == (number, told) else LIVE)
            for one in cluster.nodes
        )  # fmt: skip
        write_record(RealDisk(node["data"]), ClusterState(nodes=records))


@pytest.mark.slow
def test_only_the_first_start_waits_for_the_level(
    answering: LocalCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    fetch, low = module.fetch_status, [0] * 10

    def rising(admin: str, timeout_s: float) -> dict[str, Any]:
        return {**fetch(admin, timeout_s), "level": low.pop() if low else module.PROTOCOL}

    monkeypatch.setattr(module, "fetch_status", rising)
    answering.start()
    assert not low
    answering.stop_all()
    low += [0] * 10
    LocalCluster(answering.directory).start()
    assert len(low) == 7


def test_a_start_that_fails_leaves_nothing_behind(
    answering: LocalCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    let_fail(monkeypatch, answering, 1, 2, 3)
    with pytest.raises(BadRequest, match="n2 stopped: the disk is full"):
        answering.start()
    assert not any(answering.running(node) for node in answering.nodes)


@pytest.mark.slow
def test_a_node_that_does_not_start_stops_no_other(
    answering: LocalCluster, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    let_fail(monkeypatch, answering, 2)
    place = ["--dir", str(answering.directory)]
    assert dispatch(["local", "start", *place]) == 6
    told = capsys.readouterr()
    assert [line.split()[0] for line in told.out.splitlines()] == ["n1", "n3", "next"]
    assert "n2 stopped: the disk is full" in told.err
    answering.reload()
    assert [answering.running(node) for node in answering.nodes] == [True, False, True]


@pytest.mark.slow
def test_a_start_that_nobody_survives_stops_only_what_it_started(
    answering: LocalCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    answering.launch(answering.nodes[0])
    monkeypatch.setattr(module, "fetch_status", lambda admin, timeout_s: {
        "cluster_id": answering.data["cluster_id"], "node_id": 9})  # fmt: skip
    with pytest.raises(BadRequest, match="n1 runs but still has no leader"):
        answering.start(timeout_s=0.1)
    assert [answering.running(node) for node in answering.nodes] == [True, False, False]


def test_a_port_that_somebody_else_uses_is_named_before_anything_starts(
    answering: LocalCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    port = int(answering.nodes[1]["admin"].rpartition(":")[2])
    monkeypatch.setattr(module, "in_use", lambda ports: [one for one in ports if one == port])
    with pytest.raises(BadRequest, match=f"nothing was started, .* in use: {port};"):
        answering.start()
    assert all(node["pid"] == 0 for node in answering.nodes)


@pytest.mark.slow
@pytest.mark.parametrize("told", [1, 3])
def test_a_removed_node_is_not_started_again(
    answering: LocalCluster, capsys: pytest.CaptureFixture[str], told: int
) -> None:
    remove(answering, 3, told)
    place = ["--dir", str(answering.directory)]
    assert dispatch(["local", "start", *place]) == 0
    assert dispatch(["local", "start", "--nodes", "2", *place]) == 0
    answering.reload()
    assert [answering.running(node) for node in answering.nodes] == [True, True, False]
    capsys.readouterr()
    assert dispatch(["local", "status", *place]) == 0
    assert capsys.readouterr().out.splitlines()[2].split() == ["n3", "removed"]
    for verb in ("restart", "kill", "pause"):
        assert dispatch(["local", verb, "n3", *place]) == 1
        said = capsys.readouterr().err
        assert "n3 was removed from the cluster" in said
        assert f"quoit local add --dir {answering.directory}" in said


def test_a_node_joins_only_a_cluster_that_runs(
    cluster: LocalCluster, capsys: pytest.CaptureFixture[str]
) -> None:
    assert dispatch(["local", "add", "--dir", str(cluster.directory)]) == 1
    assert f"quoit local start --dir {cluster.directory}" in capsys.readouterr().err
    cluster.reload()
    assert [node["name"] for node in cluster.nodes] == ["n1", "n2", "n3"]


def test_a_new_node_joins_at_one_that_answers(
    answering: LocalCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The first node may be paused, or still be starting."""
    answering.start()
    silence(monkeypatch, answering, 1)
    assert COMMAND(answering, answering.add())[-2:] == ["--join", answering.nodes[1]["admin"]]


def test_a_new_node_skips_the_numbers_of_nodes_that_joined_by_themselves(
    answering: LocalCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    answering.start()
    status = answering.status(answering.nodes[0])
    assert status is not None
    status["peers"].append({"id": 5, "name": "far", "connected": False})
    monkeypatch.setattr(answering, "removed", lambda: [4])
    assert answering.add()["id"] == 6


def test_a_new_node_without_the_record_does_not_call_an_observer_idle() -> None:
    peers = [{"id": one, "name": f"n{one}", "connected": True} for one in (1, 2, 3)]
    shard = {"replicas": [1], "learners": [], "observers": [2]}
    assert idle_nodes({"peers": peers, "shards": [shard]}) == ["n3"]


def test_a_paused_node_is_shown_as_such_and_not_waited_for(
    answering: LocalCluster, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    place = ["--dir", str(answering.directory)]
    assert dispatch(["local", "start", *place]) == 0
    answering.reload()
    answering.pause(answering.nodes[1])
    silence(monkeypatch, answering, 2)
    capsys.readouterr()
    assert dispatch(["local", "status", *place]) == 6
    assert capsys.readouterr().out.splitlines()[1].split()[:2] == ["n2", "paused"]
    assert dispatch(["local", "start", *place]) == 6
    assert f"quoit local resume n2 --dir {answering.directory}" in capsys.readouterr().err


@pytest.mark.slow
def test_a_long_wait_for_leaders_says_once_which_nodes_are_missing(sleepers, monkeypatch, capsys):
    first, second, _ = sleepers.nodes
    sleepers.launch(first)
    sleepers.launch(second)
    sleepers.pause(second)
    monkeypatch.setattr(module, "_SILENT_S", 0.0)
    monkeypatch.setattr(LocalCluster, "status", lambda *_: None)
    place = f"--dir {sleepers.directory}"
    absent = f"; n2 is paused (quoit local resume n2 {place}); n3 is down (quoit local restart n3 {place})"
    with pytest.raises(BadRequest) as refusal:
        sleepers.wait_ready(["n1"], timeout_s=1.0)
    assert str(refusal.value).endswith(absent)
    assert capsys.readouterr().err == f"quoit: n1 runs and waits for leaders{absent}\n"


@pytest.mark.slow
def test_ready_means_a_leader_in_reach_for_every_shard(
    sleepers: LocalCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    node = sleepers.nodes[0]
    sleepers.launch(node)
    status = {
        "cluster_id": sleepers.data["cluster_id"],
        "node_id": 1,
        "peers": [{"id": 1, "connected": True}, {"id": 2, "connected": False}],
        "shards": [{"leader": 1}, {"leader": 2}],
    }
    monkeypatch.setattr(module, "fetch_status", lambda admin, timeout: status)
    with pytest.raises(BadRequest, match="still has no leader"):
        sleepers.wait_ready(["n1"], timeout_s=0.1)
    status["peers"][1]["connected"] = True  # type: ignore[index]
    sleepers.wait_ready(["n1"], timeout_s=60)
    status["cluster_id"] = "another"
    with pytest.raises(BadRequest):
        sleepers.wait_ready(["n1"], timeout_s=0.1)


def test_exit_codes_of_the_commands(
    sleepers: LocalCluster, capsys: pytest.CaptureFixture[str], tmp_path: Path
) -> None:
    place = ["--dir", str(sleepers.directory)]
    assert dispatch(["local", "status", "--dir", str(tmp_path / "nowhere")]) == 4
    assert dispatch(["local", "start", "--nodes", "5", *place]) == 2
    assert dispatch(["local", "kill", "n9", *place]) == 4
    assert dispatch(["local", "kill", "n1", *place]) == 1
    assert dispatch(["local", "status", *place]) == 6
    capsys.readouterr()
    sleepers.launch(sleepers.nodes[0])
    assert dispatch(["--json", "local", "pause", "1", *place]) == 0
    told = json.loads(capsys.readouterr().out)
    assert (told["kind"], told["data"]["state"], told["data"]["name"]) == ("Done", "paused", "n1")
    assert (
        Path(f"/proc/{told['data']['pid']}/stat").read_text().rpartition(")")[2].split()[0] == "T"
    )
    assert dispatch(["local", "resume", "n1", *place]) == 0
    assert dispatch(["local", "stop", *place]) == 0
    assert not sleepers.running(sleepers.nodes[0])


def test_what_a_cluster_was_created_with_is_not_changed_silently(
    answering: LocalCluster, capsys: pytest.CaptureFixture[str]
) -> None:
    place = ["--dir", str(answering.directory)]
    for words in (["--shards", "8"], ["--consensus", "paxos"], ["--base-port", "9"]):
        assert dispatch(["local", "start", *words, *place]) == 2
        assert f"created with another {words[0]}" in capsys.readouterr().err
    assert dispatch(["local", "start", "--consensus", "raft", *place]) == 0


def test_a_setting_that_no_node_takes_creates_no_cluster(tmp_path: Path) -> None:
    place = tmp_path / "c"
    assert dispatch(["local", "start", "--consensus", "zab", "--dir", str(place)]) == 2
    assert not place.exists()


def test_a_directory_that_cannot_be_made_is_an_error_and_no_traceback(
    capsys: pytest.CaptureFixture[str],
) -> None:
    port = str(choose(3, 0)[0][0])
    # Nobody can make a directory there, not even root.
    assert dispatch(["local", "start", "--dir", "/proc/quoit", "--base-port", port]) == 2
    assert "cannot create a cluster in" in capsys.readouterr().err


def test_a_broken_description_is_an_error_not_a_new_cluster(cluster: LocalCluster) -> None:
    (cluster.directory / "cluster.json").write_text("{")
    with pytest.raises(BadRequest, match="cannot be read"):
        LocalCluster(cluster.directory)
    assert os.path.exists(cluster.directory / "secret")


def test_a_node_starts_although_its_port_for_cluster_clients_is_taken(
    sleepers: LocalCluster,
) -> None:
    node, other = sleepers.nodes[:2]
    before = node["cluster"], other["cluster"]
    with socket.create_server(("127.0.0.1", int(node["cluster"].rpartition(":")[2]))):
        sleepers._check_ports([node])
        sleepers.launch(node)
        sleepers.launch(other)
    assert sleepers.running(node)
    assert node["cluster"] != before[0] and other["cluster"] == before[1]
    assert LocalCluster(sleepers.directory).data == sleepers.data


@pytest.mark.parametrize("name", ["secret", "cluster.json"])
def test_a_new_cluster_overwrites_no_file(
    name: str, tmp_path: Path, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    """The data directory of a secured node has a file `secret`, too."""
    monkeypatch.setattr(LocalCluster, "start", lambda self: pytest.fail("it was created"))
    (tmp_path / name).write_text('{"mine": 1}')
    assert dispatch(["local", "start", "--dir", str(tmp_path)]) == 2
    assert f"{tmp_path / name} exists" in capsys.readouterr().err
    assert {one.name: one.read_text() for one in tmp_path.iterdir()} == {name: '{"mine": 1}'}


def test_a_new_cluster_uses_the_secret_that_an_earlier_one_has_left(tmp_path: Path) -> None:
    LocalCluster(tmp_path).create(1)
    secret = (tmp_path / "secret").read_text()
    (tmp_path / "cluster.json").unlink()
    LocalCluster(tmp_path).create(1)
    assert (tmp_path / "secret").read_text() == secret


def test_a_launch_keeps_what_another_command_has_changed_meanwhile(sleepers: LocalCluster) -> None:
    """A forgotten node would keep running, and no command could stop it."""
    other = LocalCluster(sleepers.directory)
    added = other.add()
    other.launch(added)
    try:
        first = sleepers.node("n1")
        sleepers.launch(first)
        found = LocalCluster(sleepers.directory)
        assert [node["name"] for node in found.nodes if found.running(node)] == ["n1", "n4"]
    finally:
        other.kill(added)
    sleepers.reload()
    other.withdraw(added)
    sleepers.launch(sleepers.node("n2"))
    assert len(LocalCluster(sleepers.directory).nodes) == 3
    with pytest.raises(NoSuchNode):
        sleepers.launch(added)


def test_nodes_are_found_ready_although_their_admin_ports_need_a_password(
    answering: LocalCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    fetch, secret = module.fetch_status, (answering.directory / "secret").read_bytes()

    def guarded(admin: str, timeout_s: float) -> dict[str, Any]:
        if not key_fits(known.key(tls=False), secret, "node"):
            raise PermissionError("wrong or missing password")
        return fetch(admin, timeout_s)

    monkeypatch.setattr(module, "fetch_status", guarded)
    monkeypatch.setattr(known, "node_key", "")
    answering.start(timeout_s=0)
    assert known.node_key == ""


def test_a_killed_node_leaves_no_process_behind(
    sleepers: LocalCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The first thread of a process is a zombie while the others are still ending."""
    node = sleepers.nodes[0]
    sleepers.launch(node)
    monkeypatch.setattr(subprocess.Popen, "poll", lambda self: self.returncode)
    sleepers.kill(node)
    assert not Path(f"/proc/{node['pid']}").exists()


@pytest.mark.parametrize(
    ("refused", "vanished", "offered"),
    [
        ("", False, True),
        ("node 3 (n3) was removed from the cluster", False, True),
        ("node 3's data directory was emptied or replaced", False, False),
        ("", True, False),
    ],
)
def test_a_recommission_is_offered_only_for_a_node_that_has_its_data(
    cluster: LocalCluster,
    capsys: pytest.CaptureFixture[str],
    refused: str,
    vanished: bool,
    offered: bool,
) -> None:
    remove(cluster, 3, told=1)
    data = Path(cluster.nodes[2]["data"])
    (data / "nodes.json").touch()
    write_peer_marks(RealDisk(str(data)), PeerMarks(refused=refused))
    if vanished:
        shutil.rmtree(data)
    assert dispatch(["local", "restart", "n3", "--dir", str(cluster.directory)]) == 1
    said = capsys.readouterr().err
    assert "quoit local add" in said and ("quoit node recommission" in said) is offered
    assert data.exists() is not vanished
