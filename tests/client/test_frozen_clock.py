"""A client gives up in time even if a program's test has stopped `time.monotonic`, as freezegun does."""

import contextlib
import re
import socket
import threading
import time
from pathlib import Path

import pytest
import redis

import quoit
from quoit.client import directory, retries
from quoit.client.max_age import Answers
from quoit.runtime.directory import StartLock

LIMIT_S = 0.05


@pytest.fixture(autouse=True)
def frozen(monkeypatch: pytest.MonkeyPatch) -> None:
    """Stop the clock, and fail the test if its client goes on pausing."""
    sleep, pauses, thread = time.sleep, [], threading.get_ident()

    def counted(seconds: float) -> None:
        if threading.get_ident() == thread:
            pauses.append(seconds)
            assert sum(pauses) < 2, "the client does not give up"
        sleep(seconds)

    monkeypatch.setattr(time, "monotonic", lambda: 1e9)
    monkeypatch.setattr(time, "sleep", counted)
    monkeypatch.setattr("redis.retry.sleep", counted)
    monkeypatch.setattr(retries, "_PATIENCE_S", LIMIT_S)
    monkeypatch.setattr(directory, "_START_S", LIMIT_S)


@pytest.mark.parametrize("query", ["", f"?wait={LIMIT_S}"])
def test_a_command_ends_if_no_node_runs(query: str) -> None:
    with socket.socket() as closed:
        closed.bind(("127.0.0.1", 0))
        url = f"redis://127.0.0.1:{closed.getsockname()[1]}{query}"
        with quoit.connect(url) as db, pytest.raises(retries.BROKEN):
            db.ping()


def test_a_command_ends_if_the_server_of_a_directory_does_not_start(tmp_path: Path) -> None:
    with contextlib.closing(StartLock(tmp_path)) as lock, quoit.connect(f"file:{tmp_path}") as db:
        assert lock.take()
        with pytest.raises(redis.RedisError, match="no server answered"):
            db.ping()


def test_the_age_of_an_answer_is_not_negative_after_the_clock_was_set_back(monkeypatch):
    """A node would refuse the login."""
    first, second = ("127.0.0.1", 1), ("127.0.0.1", 2)
    answers = Answers((first, second))
    answers.note(first)
    monkeypatch.setattr(time, "monotonic", lambda: 0.0)
    assert answers.readonly(second, 1000)[2] >= 0


def test_no_code_in_the_program_of_a_user_reads_the_stopped_clock():
    reads = re.compile(r"\b(monotonic|perf_counter)(_ns)?\(")
    files = Path(directory.__file__).parent.rglob("*.py")
    assert [one.name for one in files if reads.search(one.read_text())] == ["directory_server.py"]
