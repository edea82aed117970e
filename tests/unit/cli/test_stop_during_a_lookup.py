"""Nobody can cancel the lookup of a name, and a silent name server can hold it for a long time."""

import asyncio
import threading
from unittest.mock import MagicMock

import pytest

from quoit.cli import arrival


def test_a_node_can_end_while_it_looks_up_the_name_in_join(monkeypatch: pytest.MonkeyPatch) -> None:
    is_daemon = []

    def fetch_status(admin: str) -> None:
        is_daemon.append(threading.current_thread().daemon)
        raise PermissionError("this ends the search")

    monkeypatch.setattr(arrival, "fetch_status", fetch_status)
    monkeypatch.setattr(arrival, "logger", MagicMock())
    driver = MagicMock()
    driver.encryption.certificates = None
    asyncio.run(arrival.find_others(driver, "other.test:7400"))
    assert is_daemon == [True]


def test_a_node_asks_at_join_again_if_it_has_got_no_thread(monkeypatch: pytest.MonkeyPatch) -> None:
    def refuse_once(thread: threading.Thread) -> None:
        monkeypatch.setattr(threading.Thread, "start", start)
        raise RuntimeError("can't start new thread")

    start = threading.Thread.start
    fetch_status = MagicMock(side_effect=PermissionError("this ends the search"))
    monkeypatch.setattr(threading.Thread, "start", refuse_once)
    monkeypatch.setattr(arrival, "fetch_status", fetch_status)
    monkeypatch.setattr(arrival, "logger", MagicMock())
    monkeypatch.setattr(arrival, "_ASK_AGAIN_S", 0)
    driver = MagicMock()
    driver.encryption.certificates = None
    asyncio.run(arrival.find_others(driver, "other.test:7400"))
    fetch_status.assert_called_once()
