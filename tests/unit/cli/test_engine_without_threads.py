"""RocksDB aborts the process if the system refuses it a thread. These tests set a real limit. It is the one
on address space, because the one on processes does not bind root, and counts other programs."""

import os
import signal
import subprocess
import sys
from pathlib import Path

import pytest

from quoit.cli.ports import choose
from quoit.client.server_log import REASON_MARK
from quoit.runtime.threads import NO_THREADS
from tests.known_limits import beyond
from tests.real.nodes import PATIENCE_S
from tests.unit.cli.test_repair_before_splits import change_setting, live

pytestmark = [
    pytest.mark.slow,
    pytest.mark.real,
    pytest.mark.skipif(sys.platform != "linux", reason="needs /proc and a limit on address space"),
]

_LIMITED = """
import ctypes, resource, sys
from pathlib import Path
from quoit.cli import repair
from quoit.cli.main import run
from quoit.client import directory_server
from quoit.runtime.opening import DataDirectory

STACK = 512 << 20
spare = int(sys.argv.pop(1))

def limited(call):
    '''From this call on, there is room for only `spare` more stacks.'''
    def limit_and_call(*args, **options):
        libc, attributes = ctypes.CDLL(None), ctypes.create_string_buffer(256)
        assert libc.pthread_attr_init(attributes) == 0
        assert libc.pthread_attr_setstacksize(attributes, ctypes.c_size_t(STACK)) == 0
        assert libc.pthread_setattr_default_np(attributes) == 0
        used = int(Path("/proc/self/statm").read_text().split()[0]) * resource.getpagesize()
        room = used + spare * STACK + STACK // 2
        resource.setrlimit(resource.RLIMIT_AS, (room, room))
        return call(*args, **options)
    return limit_and_call

resource.setrlimit(resource.RLIMIT_CORE, (0, 0))
DataDirectory.open, repair._repair = limited(DataDirectory.open), limited(repair._repair)
if sys.argv[1] == "file:":
    sys.exit(directory_server.main(Path(sys.argv[2]), 0.0))
run()
"""


def with_threads(spare: int, *words: str | Path) -> subprocess.CompletedProcess[str]:
    """Run a command that can start only `spare` threads once it begins to open its directory."""
    command = [sys.executable, "-c", _LIMITED, str(spare), *words]
    # Otherwise each thread would also take address space for a heap of its own.
    env = {**os.environ, "MALLOC_ARENA_MAX": "1"}
    return subprocess.run(
        command, env=env, capture_output=True, text=True, timeout=PATIENCE_S, check=False
    )


@pytest.mark.parametrize("spare", [0, 2, 3, 4])
def test_a_node_with_too_few_threads_for_its_engine_says_so(tmp_path: Path, spare: int) -> None:
    ((peer, resp, admin),) = choose(1, 0)
    flags = f"--peer-port {peer} --resp-port {resp} --admin-port {admin} --log-level error".split()
    ended = with_threads(spare, "serve", "--data-dir", tmp_path, *flags)
    assert ended.stderr == f"quoit: the node could not start: {NO_THREADS}\n"
    assert ended.returncode == 1


def test_the_server_of_a_directory_tells_its_client_that_it_lacks_threads(tmp_path: Path) -> None:
    ended = with_threads(2, "file:", tmp_path)
    assert (ended.returncode, ended.stdout) == (1, REASON_MARK.decode() + NO_THREADS)


@pytest.mark.parametrize("spare", [3, beyond("only a node checks for the engine's threads", 2)])
def test_a_repair_with_few_threads_is_not_aborted(tmp_path: Path, spare: int) -> None:
    live(tmp_path, change_setting)
    ended = with_threads(spare, "repair", tmp_path)
    assert ended.returncode != -signal.SIGABRT
    assert spare < 3 or "the log is sound" in ended.stdout
