"""The command line as people and scripts use it: real processes, real signals, real exit codes."""

import contextlib
import io
import itertools
import json
import os
import pty
import signal
import socket
import subprocess
import sys
import time
import urllib.request
from functools import partial
from pathlib import Path
from typing import Any

import pytest
import redis

from quoit.cli.main import dispatch
from quoit.cli.ports import choose
from quoit.cli.process import GRACE_S
from tests.loopback import on_loopback
from tests.real.nodes import (
    PATIENCE_S,
    Cluster,
    Repeating,
    SteadyCluster,
    client_at,
    demo_command,
    port_of,
    readable,
    sure,
    until,
)

pytestmark = pytest.mark.real


def quoit(*words: str, **environment: str) -> "subprocess.CompletedProcess[str]":
    """Run a command to its end, without a terminal, but in this process: to start another one takes longer
    than most commands."""
    out, errors = (io.TextIOWrapper(io.BytesIO(), write_through=True) for _ in range(2))
    with pytest.MonkeyPatch.context() as patch:
        for name, value in environment.items():
            patch.setenv(name, value)
        with contextlib.redirect_stdout(out), contextlib.redirect_stderr(errors):
            code = dispatch(list(words))
    said = [stream.buffer.getvalue().decode() for stream in (out, errors)]  # type: ignore[attr-defined]
    return subprocess.CompletedProcess(words, code, *said)


def _succeeded(*words: str, **environment: str) -> "subprocess.CompletedProcess[str]":
    """Repeat a command until its exit code is 0. On a busy machine, a cluster is unwell now and then."""

    def attempt() -> "subprocess.CompletedProcess[str] | None":
        done = quoit(*words, **environment)
        return None if done.returncode else done

    return until(attempt, f"the success of {words}")


def quoit_process(*words: str, **environment: str) -> "subprocess.CompletedProcess[str]":
    """Run a command to its end in a process of its own, without a terminal."""
    return subprocess.run(
        [sys.executable, "-m", "quoit", *words],
        capture_output=True, text=True, timeout=200, stdin=subprocess.DEVNULL,
        env={**os.environ, **environment},
    )  # fmt: skip


class Serving:
    """A `quoit serve` in the background."""

    def __init__(self, tmp_path: Path, *words: str, **environment: str) -> None:
        self.resp, self.admin, self.peer = choose(1, 0)[0]
        self.ready = tmp_path / "ready"
        self.data = tmp_path / "data"
        self.output = tmp_path / "output"
        command = [
            sys.executable, "-m", "quoit", "serve", "--data-dir", str(self.data),
            "--ready-file", str(self.ready), "--resp-port", str(self.resp),
            "--admin-port", str(self.admin), "--peer-port", str(self.peer), *words,
        ]  # fmt: skip
        with open(self.output, "ab") as output:
            self.process = subprocess.Popen(
                command, stdin=subprocess.DEVNULL, stdout=output, stderr=output,
                env=on_loopback({**os.environ, **environment}),
            )  # fmt: skip

    def __enter__(self) -> "Serving":
        try:
            until(lambda: self.ready.exists() or self.process.poll() is not None, "the node")
            assert self.process.poll() is None, self.output.read_text()
        except BaseException:
            self.__exit__()
            raise
        return self

    def __exit__(self, *_: object) -> None:
        if self.process.poll() is None:
            self.process.kill()
        self.process.wait()


@pytest.mark.slow
def test_a_node_of_these_tests_opens_no_port_to_the_network(tmp_path: Path) -> None:
    with Serving(tmp_path, "--listen", "0.0.0.0", "--admin-host", "0.0.0.0") as node:
        for port in (node.resp, node.admin):
            # A listener on all addresses would have this one, too.
            socket.create_server(("127.0.0.2", port)).close()


def test_a_single_node_serves_and_keeps_its_data_over_a_restart(tmp_path: Path) -> None:
    with Serving(tmp_path) as node:
        assert int(node.ready.read_text()) == node.process.pid
        url = f"redis://127.0.0.1:{node.resp}/0"
        assert quoit("kv", "put", "hello", "world", "--url", url).returncode == 0
        assert quoit("kv", "get", "hello", QUOIT_URL=url).stdout == "world"
        assert quoit_process("kv", "get", "nothing", QUOIT_URL=url).returncode == 4
        # A password that this node does not ask for does no harm.
        assert quoit("kv", "get", "hello", QUOIT_URL=url, QUOIT_PASSWORD="x").stdout == "world"
        status = _succeeded("status", "--check", "--json", QUOIT_ADMIN=f"127.0.0.1:{node.admin}")
        assert json.loads(status.stdout)["data"]["healthy"] is True
        shown = quoit("status", QUOIT_ADMIN=f"127.0.0.1:{node.admin}")
        assert "The only shard has a leader; 1 of 1 node live" in shown.stdout
        with urllib.request.urlopen(f"http://127.0.0.1:{node.admin}/metrics") as answer:
            assert b'quoit_shard_has_leader{shard="0"} 1.0' in answer.read()
        until(lambda: url in node.output.read_text(), "the banner")
        node.process.send_signal(signal.SIGTERM)
        assert node.process.wait(PATIENCE_S) == 0
        assert not node.ready.exists()
    with Serving(tmp_path) as node:
        assert client_at(node.resp).get("hello") == b"world"


@pytest.mark.slow
def test_a_password_is_asked_for(tmp_path: Path) -> None:
    word = tmp_path / "word"
    word.write_text("correct horse\n")
    with Serving(tmp_path, "--password-file", str(word)) as node:
        with pytest.raises(redis.AuthenticationError):
            client_at(node.resp).get("a")
        url = f"redis://127.0.0.1:{node.resp}/0"
        assert quoit("kv", "get", "a", "--url", url).returncode == 7
        assert quoit("kv", "put", "a", "1", QUOIT_URL=url, QUOIT_PASSWORD="wrong").returncode == 7
        assert (
            quoit("kv", "put", "a", "1", QUOIT_URL=url, QUOIT_PASSWORD_FILE=str(word)).returncode
            == 0
        )
        assert client_at(node.resp, password="correct horse").set("a", "b")
        assert "correct horse" not in node.output.read_text()


@pytest.mark.slow
def test_an_open_door_is_refused_before_anything_is_touched(tmp_path: Path) -> None:
    done = quoit_process("serve", "--admin-host", "0.0.0.0", "--data-dir", str(tmp_path / "data"))
    assert done.returncode == 2
    assert "--password-file" in done.stderr
    assert done.stdout == ""
    assert not (tmp_path / "data").exists()


@pytest.mark.long
def test_a_node_that_cannot_start_says_why_and_ends(tmp_path: Path) -> None:
    with Serving(tmp_path) as node:
        ports = [str(port) for port in choose(1, 0)[0]]
        same_data = quoit_process(
            "serve", "--data-dir", str(node.data), "--resp-port", ports[0],
            "--admin-port", ports[1], "--peer-port", ports[2],
        )  # fmt: skip
        assert same_data.returncode == 1
        assert "another process uses" in same_data.stderr
        other = ["serve", "--data-dir", str(tmp_path / "other"), "--peer-port", ports[2]]
        same_port = quoit_process(*other, "--resp-port", str(node.resp), "--admin-port", ports[1])
        assert same_port.returncode == 1
        assert str(node.resp) in same_port.stderr
        same_admin = quoit_process(*other, "--resp-port", ports[0], "--admin-port", str(node.admin))
        assert same_admin.returncode == 1
        assert client_at(node.resp).ping()


@pytest.mark.long
def test_another_clusters_directory_is_refused(tmp_path: Path) -> None:
    with Serving(tmp_path) as node:
        node.process.send_signal(signal.SIGTERM)
        node.process.wait(PATIENCE_S)
    ports = [str(port) for port in choose(1, 0)[0]]
    done = quoit_process(
        "serve", "--data-dir", str(node.data), "--cluster-id", "another", "--resp-port", ports[0],
        "--admin-port", ports[1], "--peer-port", ports[2],
    )  # fmt: skip
    assert done.returncode == 1
    assert "another" in done.stderr


@pytest.mark.slow
def test_a_second_signal_ends_a_node_at_once(tmp_path: Path) -> None:
    with Serving(tmp_path) as node:
        # While the process stands still, it cannot end between the two.
        for number in (signal.SIGSTOP, signal.SIGTERM, signal.SIGINT, signal.SIGCONT):
            node.process.send_signal(number)
        assert node.process.wait(PATIENCE_S) == 1, "it stopped in order"


@pytest.mark.slow
def test_a_node_outlasts_its_terminal(tmp_path: Path) -> None:
    with Serving(tmp_path) as node:
        node.process.send_signal(signal.SIGHUP)
        assert client_at(node.resp).ping()
        node.process.send_signal(signal.SIGTERM)
        assert node.process.wait(PATIENCE_S) == 0


@pytest.mark.slow
def test_systemd_is_told(tmp_path: Path) -> None:
    path = str(tmp_path / "notify")
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as listener:
        listener.bind(path)
        listener.settimeout(PATIENCE_S)
        with Serving(tmp_path, NOTIFY_SOCKET=path) as node:
            assert listener.recv(100) == b"READY=1"
            node.process.send_signal(signal.SIGTERM)
            assert listener.recv(100) == b"STOPPING=1"


def _local(place: Path, *words: str) -> Any:
    done = quoit("local", *words, "--dir", str(place), "--json")
    assert done.returncode == 0, done.stderr
    return json.loads(done.stdout)["data"]


def _states(place: Path) -> list[str]:
    return [node["state"] for node in _local(place, "status")["nodes"]]


def _wait_until_missed(place: Path, name: str) -> None:
    """Wait until no node believes that it is connected to this one."""
    cluster = Cluster(place)
    number = cluster.node(name)["id"]

    def is_connected() -> bool:
        peers = [peer for one in cluster.statuses().values() if one for peer in one["peers"]]
        return any(peer["connected"] for peer in peers if peer["id"] == number)

    until(lambda: not is_connected(), f"the others to miss {name}")


def _started(place: Path, *words: str) -> Any:
    """The nodes of a new cluster. Not on the default ports: several tests may run at once."""
    base = str(choose(3, 0)[0][0])
    return _local(place, "start", "--nodes", "3", "--base-port", base, *words)["nodes"]


@pytest.mark.slow
def test_a_local_cluster_is_started_shown_broken_mended_and_stopped(tmp_path: Path) -> None:
    place = tmp_path / "c"
    try:
        nodes = _started(place, "--shards", "2")
        # Ready means ready: writes through every node at once.
        for number, node in enumerate(nodes):
            port = port_of(node)
            assert client_at(port).set(f"key:{number}", number)
        assert _states(place) == ["live"] * 3

        def led() -> list[int]:
            rows = _local(place, "status")["nodes"]
            return sorted(shard for row in rows for shard in row["leads"])

        until(lambda: led() == [0, 1], "one leader for each shard")

        _local(place, "kill", "n2")
        shown = quoit("local", "status", "--dir", str(place))
        assert shown.returncode == 6
        assert "stopped" in shown.stdout
        port = port_of(nodes[0])
        assert sure(lambda: client_at(port).get("key:1")) == b"1"
        restarted = _local(place, "restart", "2")
        assert restarted["pid"] != nodes[1]["pid"]

        _local(place, "pause", "n3")
        assert quoit("local", "status", "--dir", str(place)).returncode == 6
        _local(place, "resume", "n3")

        _local(place, "stop")
        assert json.loads((place / "cluster.json").read_text())["nodes"][0]["name"] == "n1"
        again = _local(place, "start")["nodes"]
        assert [node["resp"] for node in again] == [node["resp"] for node in nodes]
        for node in again:
            port = port_of(node)
            assert client_at(port).mget("key:0", "key:1", "key:2") == [b"0", b"1", b"2"]
    finally:
        quoit("local", "stop", "--dir", str(place))


@pytest.mark.long
def test_a_local_cluster_starts_again_without_its_removed_nodes(tmp_path: Path) -> None:
    place = tmp_path / "c"
    try:
        _started(place, "--shards", "1")
        new = _local(place, "add")
        done = quoit("node", "decommission", "n1", "--admin", new["admin"])
        assert done.returncode == 0, done.stderr
        _local(place, "stop")
        _local(place, "start")
        assert _states(place) == ["removed", "live", "live", "live"]
        # A dead node is known to be removed at once, although the others write that down later. It must not
        # get a replica before.
        done = quoit("settings", "rebalance", "off", "--admin", new["admin"])
        assert done.returncode == 0, done.stderr
        _local(place, "add")
        _local(place, "kill", "n5")
        _wait_until_missed(place, "n5")
        done = quoit("node", "remove", "n5", "--admin", new["admin"])
        assert done.returncode == 0, done.stderr
        assert _states(place) == ["removed", "live", "live", "live", "removed"]
        refused = quoit("local", "restart", "n5", "--dir", str(place))
        assert refused.returncode == 1
        assert "quoit local add" in refused.stderr
    finally:
        quoit("local", "stop", "--dir", str(place))


@pytest.mark.long
def test_a_node_that_is_asked_to_stop_hands_over_so_that_nobody_waits(tmp_path: Path) -> None:
    with SteadyCluster(tmp_path).started() as cluster:
        leader = cluster.leading()
        client = client_at(port_of(next(node for node in cluster.nodes if node is not leader)))
        moments: list[float] = []

        def write() -> None:
            client.set("key", len(moments))
            moments.append(time.monotonic())

        with Repeating(write) as writer:
            writer.progress(20)
            os.kill(leader["pid"], signal.SIGTERM)
            until(lambda: not cluster.running(leader), "the end of the leader")
            writer.progress(20)
        # Only a handover can be faster than an election.
        longest_s = max(after - before for before, after in itertools.pairwise(moments))
        assert longest_s < cluster.ELECTION_S
        assert client.get("key") == b"%d" % (len(moments) - 1), "a write was refused or lost"


def _numbers(client: socket.socket) -> list[int]:
    """The integers among the replies that come until the connection ends."""
    found = []
    with client, client.makefile("rb") as replies, contextlib.suppress(ConnectionResetError):
        for line in replies:
            if line[:1] == b":" and line[-1:] == b"\n":
                found.append(int(line[1:]))
    return found


@pytest.mark.long
def test_a_node_that_is_asked_to_stop_answers_what_it_was_sent(tmp_path: Path) -> None:
    with SteadyCluster(tmp_path).started() as cluster:
        leader = cluster.leading()
        address = ("127.0.0.1", port_of(leader))
        sure(lambda: client_at(address[1]).set("large", b"x" * 100_000))
        count = 200
        clients = [socket.create_connection(address, PATIENCE_S) for _ in range(3)]
        for number, client in enumerate(clients):
            # Nobody reads the replies yet, so most of this waits in the node and in the kernel.
            client.sendall(b"INCR n%d\r\nGET large\r\n" % number * count)
            assert client.recv(4, socket.MSG_WAITALL) == b":1\r\n"
        begun = time.monotonic()
        os.kill(leader["pid"], signal.SIGTERM)
        answers = [[1, *_numbers(client)] for client in clients]
        until(lambda: not cluster.running(leader))
        took = time.monotonic() - begun
        other = next(node for node in cluster.nodes if node is not leader)
        reader = client_at(port_of(other))
        for number, numbers in enumerate(answers):
            applied = int(sure(partial(reader.get, f"n{number}")) or 0)
            assert numbers == [*range(1, len(numbers) + 1)]
            assert len(numbers) <= applied <= count
            # On a machine so busy that the grace was over, the node may have left earlier.
            if took < GRACE_S:
                assert len(numbers) == applied, "a command was run and not answered"
            if took < GRACE_S / 2:
                assert applied == count, "a command was not run"


@pytest.mark.slow
def test_the_demo_tells_its_story_allows_experiments_and_leaves_nothing(tmp_path: Path) -> None:
    command = [*demo_command(), "--seconds", "0.5"]
    places = {"TMPDIR": str(tmp_path), "CI": "", "BROWSER": "true"}
    pid, terminal = pty.fork()
    if pid == 0:
        os.execve(sys.executable, command, {**os.environ, **places})
    words = [b"kill 2\n", b"status\n", b"dance\n", b"bye\n"]
    seen = b""
    deadline = time.monotonic() + 5 * PATIENCE_S
    while time.monotonic() < deadline:
        if not readable(terminal, wait_s=0.5):
            continue
        try:
            part = os.read(terminal, 4096)
        except OSError:  # How a terminal says that the other end is gone.
            break
        if (seen + part).endswith(b"demo> ") and words:
            os.write(terminal, words.pop(0))
        seen += part
    else:
        os.kill(pid, signal.SIGTERM)
    _, state = os.waitpid(pid, 0)
    os.close(terminal)
    text = seen.decode()
    assert os.waitstatus_to_exitcode(state) == 0, text
    assert "/#link=" in text
    assert "n2 killed" in text
    assert "n2  stopped" in text
    assert "kill N" in text.partition("dance")[2], "an unknown word shows the known ones"
    last = text.splitlines()[-1]
    assert last.startswith("demo: ")
    assert " 0 lost, writes paused " in last
    assert list(tmp_path.iterdir()) == []
    # Another process may have got the number since, and one that ended may not have been waited for yet.
    running = subprocess.run(["ps", "-eo", "pid,args"], capture_output=True, text=True, check=True)
    alive = {line.split()[0] for line in running.stdout.splitlines() if "quoit serve" in line}
    for line in text.splitlines():
        if "   pid " in line:
            assert line.rpartition(" ")[2] not in alive


@pytest.mark.slow
def test_bench_prints_what_it_measured(tmp_path: Path) -> None:
    with Serving(tmp_path) as node:
        url = f"redis://127.0.0.1:{node.resp}/0"

        def measured() -> bool:
            done = quoit("bench", "--url", url, "--seconds", "0.2", "--clients", "2", "--json")
            assert done.returncode == 0, done.stderr
            rows = json.loads(done.stdout)["data"]
            assert [(row["command"], row["errors"]) for row in rows] == [("SET", 0), ("GET", 0)]
            return all(row["per_second"] > 0 for row in rows)

        # On a busy machine, the time can be over before a client has begun.
        until(measured, "a measurement")
