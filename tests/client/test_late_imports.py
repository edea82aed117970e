"""A child that is forked while another thread imports a module waits for that import for ever. Some modules
cannot be imported at all once the main thread has ended."""

import subprocess
import sys
from contextlib import closing

import pytest

from tests.client.fake import FakeNode
from tests.known_limits import limit

_PROGRAM = """
import sys, quoit
db = quoit.connect(sys.argv[1])
before = set(sys.modules)
db.set("key", 1)
print(*sorted(set(sys.modules) - before))
"""


def _imported_by_first_command(url):
    return subprocess.check_output([sys.executable, "-c", _PROGRAM, url], text=True).split()


@pytest.mark.slow
def test_the_first_command_for_a_node_imports_nothing():
    with closing(FakeNode()) as node:
        assert _imported_by_first_command(f"redis://{node.address}?socket_connect_timeout=30") == []


@pytest.mark.slow
def test_the_first_command_for_a_directory_imports_nothing(tmp_path):
    assert _imported_by_first_command(f"file:{tmp_path}?idle_s=1") == []


_LATE_PROGRAM = """
import atexit, threading, quoit

def count():
    print(quoit.connect("memory:").incr("key"))

def outlive():
    threading.main_thread().join()
    count()
"""


def _output(program):
    return subprocess.check_output([sys.executable, "-c", program], text=True).strip()


@pytest.mark.slow
@pytest.mark.parametrize(
    "start", ["threading.Thread(target=outlive).start()", "atexit.register(count)"]
)
def test_an_early_import_lets_the_first_client_connect_after_the_main_thread_has_ended(start):
    """See docs/how-to/errors.md."""
    assert _output(f"import concurrent.futures.thread{_LATE_PROGRAM}{start}") == "1"


def test_gevent_and_eventlet_can_still_patch_after_the_import_of_quoit():
    """The thread pools would keep a native lock, and two greenlets that take it freeze the process."""
    program = "import sys; old = set(sys.modules); import quoit; print(*set(sys.modules) - old)"
    patched = {"concurrent.futures.thread", "logging", "queue", "socket", "ssl", "threading"}
    assert patched.isdisjoint(_output(program).split())


def test_quoit_can_be_imported_after_the_main_thread_has_ended():
    program = (
        "import atexit, threading; atexit.register(lambda: print(__import__('quoit').__name__))"
    )
    assert _output(program) == "quoit"


_ASYNC_PROGRAM = """
import asyncio, sys, quoit

async def main():
    async with quoit.connect_async({url!r}) as db:
        before = set(sys.modules)
        await db.set("key", 1)
        print(*sorted(set(sys.modules) - before))

asyncio.run(main())
"""


@pytest.mark.slow
def test_the_first_lookup_of_a_host_name_with_asyncio_imports_nothing():
    """Only older releases of redis-py, such as 7.1, leave the thread pool for asyncio to import."""
    with closing(FakeNode()) as node:
        address = node.address.replace("127.0.0.1", "localhost")
        url = f"redis://{address}?socket_connect_timeout=30"
        assert _output(_ASYNC_PROGRAM.format(url=url)) == ""


@pytest.mark.slow
@limit("Python no longer imports a module that redis-py needs")
def test_the_first_client_can_connect_after_the_main_thread_has_ended():
    assert _output(f"{_LATE_PROGRAM}atexit.register(count)") == "1"


_HANDLER_PROGRAM = """
import signal, sys, quoit

db = quoit.connect("memory:")
signal.signal(signal.SIGUSR1, lambda *_: quoit.once(db, "last", lambda tx: tx.incr("tasks")))
signals = [signal.SIGUSR1]

def interrupt(event, arguments):
    if signals and event == "import" and "quoit.client.once" in sys.modules:
        signal.raise_signal(signals.pop())

sys.addaudithook(interrupt)
quoit.once(db, "first", lambda tx: tx.incr("tasks"))
if signals:
    signal.raise_signal(signals.pop())
print(int(db.get("tasks")))
"""


@pytest.mark.slow
def test_a_signal_handler_can_call_once_while_the_program_first_uses_it():
    """A handler that interrupts an import gets the unfinished module."""
    assert _output(_HANDLER_PROGRAM) == "2"


@pytest.mark.slow
@limit("only quoit's own pools import `once` early", raises=subprocess.CalledProcessError)
def test_a_signal_handler_can_call_once_while_a_program_with_plain_redis_py_first_uses_it():
    plain = (
        "import redis; from quoit.client.memory import MemoryConnection\n"
        "db = redis.Redis(connection_pool=redis.ConnectionPool(connection_class=MemoryConnection))"
    )
    assert _output(_HANDLER_PROGRAM.replace('db = quoit.connect("memory:")', plain)) == "2"
