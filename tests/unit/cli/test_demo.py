"""What `quoit demo --dir` leaves of a cluster that is in that directory already."""

import signal
from contextlib import nullcontext
from pathlib import Path
from typing import Any

import pytest

import quoit
from quoit.base.errors import BadRequest
from quoit.cli import demo
from quoit.cli.cluster import LocalCluster
from quoit.cli.main import dispatch


@pytest.fixture
def running(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> set[str]:
    """The nodes that run, of a cluster in `tmp_path` that has no processes. At first these are n1 and n2."""
    names = {"n1", "n2"}

    def stop_all(self: LocalCluster, nodes: list[dict[str, Any]] | None = None) -> None:
        names.difference_update(node["name"] for node in (self.nodes if nodes is None else nodes))

    LocalCluster(tmp_path).create(3)
    monkeypatch.setattr(LocalCluster, "running", lambda self, node: node["name"] in names)
    monkeypatch.setattr(LocalCluster, "status", lambda self, node: None)
    monkeypatch.setattr(LocalCluster, "start", lambda self: names.add("n3"))
    monkeypatch.setattr(LocalCluster, "stop_all", stop_all)
    monkeypatch.setattr(signal, "signal", lambda *_: None)
    return names


def test_a_demo_that_refuses_a_cluster_does_not_stop_it(
    running: set[str], tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    assert dispatch(["demo", "--grow", "--dir", str(tmp_path)]) == 1
    assert "has a cluster already" in capsys.readouterr().err
    assert running == {"n1", "n2"}


def test_the_demo_leaves_the_keys_and_the_running_nodes_of_a_cluster(
    running: set[str], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    db = quoit.connect(f"memory:{tmp_path.name}")
    db.mset({"user:1": "mine", "visits": 7})
    monkeypatch.setattr(demo, "connect", lambda port: db)
    monkeypatch.setattr(demo, "_show_memory", lambda: None)
    monkeypatch.setattr(demo, "_show_directory", lambda data: None)
    monkeypatch.setattr(demo, "_has_a_person", lambda: False)
    monkeypatch.setattr(demo._Demo, "_kill_and_check", lambda self, seconds: ("", 0))
    assert dispatch(["demo", "--dir", str(tmp_path)]) == 0
    assert db.mget("user:1", "visits") == [b"mine", b"7"]
    assert running == {"n1", "n2"}


def test_the_prompt_suggests_a_key_that_the_demo_has_written(
    running: set[str], tmp_path: Path, monkeypatch: pytest.MonkeyPatch,
    capsys: pytest.CaptureFixture[str],
) -> None:  # fmt: skip
    db = quoit.connect(f"memory:{tmp_path.name}")
    monkeypatch.setattr(demo, "connect", lambda port: db)
    monkeypatch.setattr("builtins.input", lambda prompt: "bye")
    part = demo._Demo(LocalCluster(tmp_path), temporary=False, stays=True)
    part.ports = [1]
    part._sample()
    part._prompt(lambda: None)
    assert db.get(capsys.readouterr().out.partition("redis-cli -p 1 get ")[2].split()[0])


@pytest.mark.parametrize("error", [KeyboardInterrupt(), BadRequest("no node knows a leader")])
def test_a_demo_that_ends_early_starts_the_node_that_it_has_killed(
    error: BaseException, running: set[str], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def kill_and_end(self: object, seconds: float) -> None:
        running.remove("n1")
        raise error

    monkeypatch.setattr(LocalCluster, "launch", lambda self, node: running.add(node["name"]))
    monkeypatch.setattr(demo, "_show_memory", lambda: None)
    monkeypatch.setattr(demo, "_show_directory", lambda data: None)
    monkeypatch.setattr(demo._Demo, "_sample", lambda self: None)
    monkeypatch.setattr(demo._Demo, "_kill_and_check", kill_and_end)
    assert dispatch(["demo", "--dir", str(tmp_path)]) != 0
    assert running == {"n1", "n2"}


@pytest.mark.parametrize("has_nohup", [False, True])
def test_the_demo_stops_its_nodes_when_the_terminal_is_closed(
    has_nohup: bool, running: set[str], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The nodes have sessions of their own, so they would run for ever."""
    handlers: dict[int, Any] = {signal.SIGHUP: signal.SIG_IGN if has_nohup else signal.SIG_DFL}

    def grow(cluster: LocalCluster, seconds: float) -> int:
        cluster.start()
        if handlers[signal.SIGHUP] != signal.SIG_IGN:
            handlers[signal.SIGHUP](signal.SIGHUP, None)
        return 0

    monkeypatch.setattr(signal, "signal", handlers.__setitem__)
    monkeypatch.setattr(signal, "getsignal", handlers.get)
    monkeypatch.setattr(demo, "grow_cluster", grow)
    with nullcontext() if has_nohup else pytest.raises(SystemExit):
        demo.demo(tmp_path, grow=True)
    assert running == {"n1", "n2"}
    # The shell and the kernel each send one, and the second must not interrupt the cleaning.
    assert handlers[signal.SIGHUP] == signal.SIG_IGN
