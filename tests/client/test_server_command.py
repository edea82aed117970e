"""With which program and modules a client starts the server of a directory."""

import os
import signal
import subprocess
import sys
from pathlib import Path
from typing import Any

import pytest

import quoit
from quoit.client.errors import DirectoryUnusable

pytestmark = pytest.mark.real


@pytest.mark.slow
@pytest.mark.parametrize("name", ["shop", "python-shop"])
def test_a_bundled_program_does_not_run_itself_in_place_of_a_server(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, name: str
) -> None:
    program = tmp_path / name
    program.write_text('#!/bin/sh\necho >> "$0.runs"\n')
    program.chmod(0o700)
    with quoit.connect(f"file:{tmp_path}/served?idle_s=0") as other:
        other.set("k", "v")
        # PyInstaller sets these.
        monkeypatch.setattr(sys, "frozen", True, raising=False)
        monkeypatch.setattr(sys, "executable", str(program))
        monkeypatch.setattr(sys, "prefix", str(tmp_path))
        monkeypatch.setattr(sys, "base_prefix", str(tmp_path))
        with quoit.connect(f"file:{tmp_path}/served") as db:
            assert db.get("k") == b"v"
    with pytest.raises(DirectoryUnusable) as raised:
        quoit.connect(f"file:{tmp_path}/data").get("k")
    assert not os.path.exists(f"{program}.runs")
    raised.match("has no Python .* quoit serve")


@pytest.mark.slow
def test_a_bundle_with_a_real_python_starts_a_server(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(sys, "frozen", True, raising=False)
    monkeypatch.setattr(sys, "prefix", str(tmp_path))
    monkeypatch.setattr(sys, "base_prefix", str(tmp_path))
    with quoit.connect(f"file:{tmp_path}/data?idle_s=0") as db:
        assert db.set("k", "v")


@pytest.mark.slow
def test_a_program_that_keeps_adding_the_same_path_can_start_a_server(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(sys, "path", [*sys.path, *[str(tmp_path / ("x" * 200))] * 700])
    with quoit.connect(f"file:{tmp_path}/data?idle_s=0") as db:
        assert db.set("k", "v")


@pytest.mark.parametrize(
    ("number", "reason"),
    [(signal.SIGKILL, "stops at once"), (signal.SIGSTOP, "no server answered")],
)
def test_a_signal_to_the_group_of_the_program_reaches_the_launcher(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, number: int, reason: str
) -> None:
    """A documented limit."""

    class Signalled(subprocess.Popen):
        def __init__(self, words: Any, **options: Any) -> None:
            super().__init__(["sleep", "600"], **options)
            groups.add(os.getpgid(self.pid))
            self.send_signal(number)

        def wait(self, timeout: float | None = None) -> int:
            # Without a time-out, the command waits here until the launcher goes on.
            assert timeout is None
            self.kill()
            return super().wait()

    groups: set[int] = set()
    monkeypatch.setattr(subprocess, "Popen", Signalled)
    monkeypatch.setattr("quoit.client.directory._left", left := {})
    wait_s = 0.2 if number == signal.SIGSTOP else 600
    with pytest.raises(DirectoryUnusable, match=reason):
        quoit.connect(f"file:{tmp_path}/data?wait={wait_s}").ping()
    assert groups <= {os.getpgrp()}
    for pipe, _until_s in left.values():
        os.close(pipe)


@pytest.mark.slow
@pytest.mark.parametrize("name", ["SIGTSTP", "SIGTTIN", "SIGTTOU"])
@pytest.mark.parametrize("module", ["subprocess", "gevent.subprocess"])
def test_the_terminal_cannot_stop_the_launcher(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, name: str, module: str
) -> None:
    """A program that handles Ctrl-Z goes on, so no shell would continue its launcher."""

    class Signalled(subprocess.Popen):
        __module__ = module

        def __init__(self, words: Any, **options: Any) -> None:
            # The system discards these signals in an orphaned group, which that of the tests may be.
            super().__init__(words, process_group=0, **options)
            os.kill(self.pid, number)
            _, status = os.waitpid(self.pid, os.WUNTRACED)
            if os.WIFSTOPPED(status):
                self.kill()
                self.wait()
                pytest.fail("the launcher has stopped")

    number = getattr(signal, name)
    monkeypatch.setattr(subprocess, "Popen", Signalled)
    before = signal.signal(number, lambda *_: None)
    try:
        with quoit.connect(f"file:{tmp_path}/data?idle_s=0") as db:
            assert db.incr("n") == 1
    finally:
        signal.signal(number, before)


def test_other_greenlets_keep_their_signal_mask_during_a_start(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """They run inside gevent's Popen, and Ctrl-Z would never stop the children that they start then."""

    class Cooperative(subprocess.Popen):
        __module__ = "gevent.subprocess"

        def __init__(self, words: Any, **options: Any) -> None:
            masks.append(signal.pthread_sigmask(signal.SIG_BLOCK, ()))
            raise OSError("no process")

    class Instrumented(Cooperative):
        """Another library may replace the class once more."""

    masks: list[set[int]] = []
    monkeypatch.setattr(subprocess, "Popen", Instrumented)
    with pytest.raises(DirectoryUnusable, match="no process"):
        quoit.connect(f"file:{tmp_path}/data").ping()
    assert masks == [signal.pthread_sigmask(signal.SIG_BLOCK, ())]
