"""The limits of `file:` that docs/how-to/ship-with-a-directory.md states."""

import os
import signal
import subprocess
import sys
from contextlib import closing, suppress
from pathlib import Path
from typing import Any

import pytest

import quoit
from quoit.client import directory_server
from quoit.client.errors import DirectoryUnusable
from quoit.runtime.directory import StartLock
from tests.client.servers import server_of
from tests.known_limits import beyond, limit
from tests.real.nodes import PATIENCE_S, has_ended, until

pytestmark = pytest.mark.real


def test_two_dots_remove_the_name_of_a_symbolic_link(tmp_path: Path) -> None:
    (tmp_path / "releases" / "one").mkdir(parents=True)
    (tmp_path / "current").symlink_to("releases/one")
    path = f"{tmp_path}/current/../data"

    def directory(path: str) -> Path:
        return quoit.connect(f"file:{path}").connection_pool.make_connection().directory

    assert directory(path) == tmp_path / "data"
    assert directory(os.path.realpath(path)) == tmp_path.resolve() / "releases" / "data"


@pytest.mark.slow
def test_only_new_connections_follow_a_link_to_another_store(tmp_path: Path) -> None:
    link = tmp_path / "current"
    link.symlink_to("old")
    # These servers do not know the link. One that was started through it would end when the link changes.
    with (
        quoit.connect(f"file:{tmp_path}/old?idle_s=0&wait=60") as old,
        quoit.connect(f"file:{tmp_path}/new?idle_s=0&wait=60") as new,
    ):
        old.set("k", "old")
        new.set("k", "new")
        with quoit.connect(f"file:{link}?wait=60") as db, db.client() as opened:
            link.unlink()
            link.symlink_to("new")
            assert (opened.get("k"), db.get("k")) == (b"old", b"new")


@pytest.mark.slow
def test_the_next_server_sends_no_keyspace_notifications(tmp_path: Path) -> None:
    with quoit.connect(f"file:{tmp_path}?idle_s=0&wait=60", decode_responses=True) as db:
        db.config_set("notify-keyspace-events", "KEA")
        db.set("k", "v")
        assert db.config_get("notify-keyspace-events") != {"notify-keyspace-events": ""}
        server = server_of(tmp_path)
        os.kill(server, signal.SIGKILL)
        until(lambda: has_ended(server))
        assert db.get("k") == "v"
        assert db.config_get("notify-keyspace-events") == {"notify-keyspace-events": ""}


@limit("a server that is still starting creates its directory again")
def test_a_directory_that_is_deleted_before_its_server_has_locked_it_stays_deleted(
    tmp_path: Path,
) -> None:
    deleted = tmp_path / "data"
    if lock := directory_server._lock(deleted):
        lock.release()
    assert not deleted.exists()


_FORKS_AND_DIES = """
import os, sys, quoit
from quoit.client.directory import _Start

def fork_and_die(start):
    if os.fork() == 0:
        sys.stdin.read()
    os._exit(0)

_Start._launch = fork_and_die
quoit.connect(sys.argv[1]).ping()
"""


@pytest.mark.slow
def test_the_child_of_a_program_that_dies_during_a_start_keeps_the_lock(tmp_path: Path) -> None:
    url = f"file:{tmp_path}?idle_s=0"
    words = [sys.executable, "-c", _FORKS_AND_DIES, url]
    # The child ends when its input is closed.
    with subprocess.Popen(words, stdin=subprocess.PIPE) as program:
        assert program.wait(PATIENCE_S) == 0
        with closing(StartLock(tmp_path)) as lock:
            assert not lock.take()
        with pytest.raises(DirectoryUnusable, match="no server answered"):
            quoit.connect(f"{url}&wait=0.2").incr("n")
    with quoit.connect(url) as db:
        assert db.incr("n") == 1


@pytest.mark.slow
def test_without_posix_spawn_a_start_waits_for_a_child_of_another_thread(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Popen reads a pipe until all of its writers are gone, and a forked child is one of them."""

    class Waits(BaseException):
        """The read would not return before the child has ended."""

    def inherited_pipe() -> tuple[int, int]:
        reading, writing = pipe()
        inherited.append(os.dup(writing))
        return reading, writing

    def read_without_waiting(fd: int, count: int) -> bytes:
        if os.get_blocking(fd) and any(os.path.sameopenfile(fd, one) for one in inherited):
            raise Waits
        return read(fd, count)

    def launch_nothing(words: Any, **options: Any) -> Any:
        return popen(["/bin/sh", "-c", ":"], **options)

    pipe, read, popen = os.pipe, os.read, subprocess.Popen
    inherited: list[int] = []
    try:
        with monkeypatch.context() as patch, pytest.raises(Waits):
            patch.setattr(subprocess, "_USE_POSIX_SPAWN", False)
            patch.setattr(subprocess, "Popen", launch_nothing)
            patch.setattr(os, "pipe", inherited_pipe)
            patch.setattr(os, "read", read_without_waiting)
            quoit.connect(f"file:{tmp_path}?wait=10").ping()
    finally:
        for fd in inherited:
            os.close(fd)


@pytest.mark.slow
@pytest.mark.parametrize(
    "has_ended_before",
    [True, beyond("with idle_s=0, the server writes files after close() has returned", False)],
)
def test_a_directory_can_be_deleted_after_its_last_client_is_closed(
    tmp_path: Path, has_ended_before: bool
) -> None:
    """The deletion lists the files first, and the server gets no time until then."""
    store = tmp_path / "store"

    def let_the_server_end() -> None:
        os.kill(server, signal.SIGCONT)
        until(lambda: has_ended(server))

    with quoit.connect(f"file:{store}?idle_s=0&wait=60") as db:
        db.set("k", "v")  # Only the server's last flush puts this into a table.
        server = server_of(store)
        os.kill(server, signal.SIGSTOP)
    if has_ended_before:
        let_the_server_end()
    listed = sorted(store.rglob("*"), reverse=True)
    if not has_ended_before:
        let_the_server_end()
    for path in listed:
        with suppress(OSError):
            path.rmdir() if path.is_dir() else path.unlink()
    assert not list(store.iterdir())
