"""A time limit ends a command while it starts the server of a directory."""

import gc
import os
import shutil
import signal
import sys
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path
from typing import Any

import pytest

import quoit
from quoit.client import directory
from quoit.client.errors import DirectoryUnusable
from quoit.runtime.directory import StartLock

pytestmark = pytest.mark.slow

_MODULES = (
    "quoit.client.directory", "quoit.client.owner", "quoit.client.server_log", "quoit.runtime.directory",
)  # fmt: skip


@pytest.fixture(autouse=True)
def time_limit(monkeypatch: Any) -> Iterator[None]:
    """Let SIGUSR1 raise TimeoutError, and let each server stop at once."""

    def end_time(number: int, frame: Any) -> None:
        raise TimeoutError

    program = shutil.which("true")
    monkeypatch.setattr(directory, "_interpreter", lambda: program)
    monkeypatch.setattr(directory, "_left", {})
    before = signal.signal(signal.SIGUSR1, end_time)
    gc.disable()  # The finalizers of other tests would get the exception.
    yield
    gc.enable()
    signal.signal(signal.SIGUSR1, before)


def interrupted_starts(path: Path) -> Iterator[tuple[Any, type[BaseException]]]:
    """Send the signal in another place of each start. Yields that place, and what the command has raised."""
    places: list[Any] = []

    def profile(frame: Any, event: str, argument: Any) -> None:
        caller = frame.f_back if event == "call" else frame
        if event in ("call", "c_return") and caller.f_globals.get("__name__") in _MODULES:
            place = caller.f_code.co_qualname, caller.f_lineno, caller.f_back.f_code.co_name, event
            # Python discards an exception while it finalizes an object.
            is_finalizer = frame.f_code.co_name in ("__del__", "<genexpr>")
            if place not in places and not is_finalizer and "Connection" not in place[0]:
                places.append(place)
                signal.raise_signal(signal.SIGUSR1)

    while True:
        count, before, db = len(places), sys.getprofile(), quoit.connect(f"file:{path}")
        (path / "server.log").unlink(missing_ok=True)
        with pytest.raises((TimeoutError, DirectoryUnusable)) as raised:
            sys.setprofile(profile)
            try:
                db.ping()
            finally:
                sys.setprofile(before)
        if len(places) == count:
            return
        yield places[-1], raised.type


def test_others_can_start_the_server_after_a_time_limit(tmp_path: Path) -> None:
    for place, _ in interrupted_starts(tmp_path):
        with closing(StartLock(tmp_path)) as lock:
            assert lock.take(), place


def test_a_time_limit_leaves_no_closed_pipe_to_the_next_command(tmp_path: Path) -> None:
    """The next command would read and close whichever file of the program has got that number."""
    for _ in interrupted_starts(tmp_path):
        for pipe, _until_s in directory._left.values():
            os.fstat(pipe)


def test_a_time_limit_leaves_the_signal_mask_as_it_was(tmp_path: Path) -> None:
    before = signal.pthread_sigmask(signal.SIG_SETMASK, [signal.SIGTTOU])
    try:
        for place, _ in interrupted_starts(tmp_path):
            assert signal.pthread_sigmask(signal.SIG_BLOCK, ()) == {signal.SIGTTOU}, place
    finally:
        signal.pthread_sigmask(signal.SIG_SETMASK, before)


@pytest.mark.parametrize("has_other_owner", [False, True])
def test_the_program_gets_its_timeout_error(tmp_path: Path, has_other_owner: bool) -> None:
    """If root took it for a failure of the owner, it would also run the server itself."""
    if has_other_owner:
        try:
            for name in ("node.json", "log", "data"):
                (tmp_path / name).mkdir()
                os.chown(tmp_path / name, 65534, 65534)
        except OSError:
            pytest.skip("only root can give files away")
    for place, kind in interrupted_starts(tmp_path):
        assert kind is TimeoutError, place
