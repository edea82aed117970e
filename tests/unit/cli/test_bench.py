"""How `quoit bench` ends."""

import threading
from itertools import count, repeat
from typing import Any
from unittest.mock import Mock

import pytest
import redis

from quoit.cli import bench, server


def test_ctrl_c_ends_the_load(monkeypatch: pytest.MonkeyPatch) -> None:
    """The process waits for its threads at the end, so they would write for up to ten more minutes."""
    join = threading.Thread.join
    interrupted = threading.Event()
    clients: list[threading.Thread] = []
    client = Mock()
    client.pipeline.side_effect = RuntimeError("a client goes on after Ctrl-C")

    def connect(url: str) -> Any:
        interrupted.wait()
        return client

    def start(thread: threading.Thread, start: Any = threading.Thread.start) -> None:
        clients.append(thread)
        start(thread)

    def interrupt(thread: threading.Thread) -> None:
        raise KeyboardInterrupt

    monkeypatch.setattr(bench, "connect_url", connect)
    monkeypatch.setattr(threading.Thread, "start", start)
    monkeypatch.setattr(threading.Thread, "join", interrupt)
    try:
        with pytest.raises(KeyboardInterrupt):
            bench._phase("SET", "unused", clients=2, depth=1, seconds=600, size=1)
    finally:
        interrupted.set()
        for thread in clients:
            join(thread)
    assert len(clients) == 2 and not client.pipeline.called


@pytest.mark.parametrize(
    ("replies", "code"),
    [
        ([redis.ResponseError("no room")], 1),
        (redis.ConnectionError("no room"), 1),
        ([redis.ResponseError("no room"), True], 0),
    ],
)
def test_a_run_in_which_no_command_succeeds_has_failed(
    replies: Any, code: int, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    client, clock = Mock(), Mock(perf_counter=lambda: 0.0)
    client.pipeline().execute.side_effect = repeat(replies)
    clock.monotonic.side_effect = count()
    monkeypatch.setattr(bench, "time", clock)
    monkeypatch.setattr(bench, "connect_url", lambda url: client)
    monkeypatch.setattr(server, "connect_url", lambda url: client)
    assert bench.main(["--clients", "1", "--seconds", "5", "--url", "unix:///unused"]) == code
    told = capsys.readouterr()
    assert "errors" in told.out and ("no room" in told.err) == bool(code)


def test_the_search_for_a_node_is_not_measured(monkeypatch: pytest.MonkeyPatch) -> None:
    """It takes two seconds to pass over a frozen node."""
    client, clock = Mock(), Mock(perf_counter=lambda: 0.0)
    clock.monotonic.return_value = 0.0

    def connect(url: str) -> Any:
        clock.monotonic.return_value += 2
        return client

    def execute(raise_on_error: bool) -> list[bool]:
        clock.monotonic.return_value += 0.25
        return [True]

    client.pipeline().execute = execute
    monkeypatch.setattr(bench, "time", clock)
    monkeypatch.setattr(bench, "connect_url", connect)
    assert bench._phase("SET", "unused", clients=1, depth=1, seconds=3, size=1)["per_second"] == 4
