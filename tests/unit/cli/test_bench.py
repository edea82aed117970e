"""How `quoit bench` ends."""

import threading
from typing import Any
from unittest.mock import Mock

import pytest

from quoit.cli import bench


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
