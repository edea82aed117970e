"""The server of a `file:` store has no clients left, but a job that it has taken for the last one."""

import os
import signal
import subprocess
import sys
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path
from unittest.mock import Mock

import pytest

import quoit
from quoit.client import directory_server
from quoit.runtime.directory import connected_socket, take_over
from tests.client.servers import server_of
from tests.known_limits import limit
from tests.real.nodes import PATIENCE_S, until

pytestmark = [pytest.mark.real, pytest.mark.slow]

# The client of a pop leaves before the commit. From then on, the disk is full until the file `full` is
# deleted. A stop has no grace period, so that the tests need not outwait one.
SERVER = """
import sys
from functools import partialmethod
from pathlib import Path
from quoit.client import directory_server
from quoit.node.dispatcher import Dispatcher
from quoit.runtime.driver import Driver
from quoit.node.services.returning import Return, Returns

home = Path(sys.argv[1])
gateway = directory_server.RespGateway(directory_server.settings_of_process())
directory_server.RespGateway = lambda _: gateway
send, put_back = Returns.send, Return.put_back

def send_and_leave(self, item):
    send(self, item)
    if item.spec.name == "BLPOP":
        gateway.abort()

def fill_and_put_back(self, reply):
    (home / "full").touch()
    put_back(self, reply)

Returns.send, Return.put_back = send_and_leave, fill_and_put_back
Dispatcher.has_room = property(lambda _: not (home / "full").exists(), lambda *_: None)
Driver.stop = partialmethod(Driver.stop, 0)
sys.exit(directory_server.main(home / "data", 0))
"""


@pytest.fixture
def server(tmp_path: Path) -> Iterator[subprocess.Popen[bytes]]:
    """A server with `idle_s=0` whose full disk has refused a job for a second."""
    directory = tmp_path / "data"
    command = [sys.executable, "-c", SERVER, str(tmp_path)]
    with subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.PIPE) as process:
        try:
            assert process.stdout.read() == b""  # It closes this pipe when it is ready.
            with connected_socket(directory) as client:
                client.settimeout(PATIENCE_S)
                client.sendall(b"RPUSH jobs job\r\n")
                assert client.recv(4) == b":1\r\n"
                client.sendall(b"BLPOP jobs 0\r\n")
                until((tmp_path / "full").exists)
            with suppress(subprocess.TimeoutExpired):
                process.wait(1)
            yield process
        finally:
            process.kill()
    with suppress(OSError):
        os.kill(server_of(directory), signal.SIGKILL)


def test_an_idle_server_ends_only_after_it_has_put_a_job_back(
    server: subprocess.Popen[bytes], tmp_path: Path
) -> None:
    (tmp_path / "full").unlink()
    assert server.wait(PATIENCE_S) == 0
    with quoit.connect(f"file:{tmp_path}/data") as db:
        assert db.lrange("jobs", 0, -1) == [b"job"]


def test_a_server_with_such_a_job_can_be_stopped_and_warns(server: subprocess.Popen[bytes]) -> None:
    server.terminate()
    assert server.wait(PATIENCE_S) == 0
    assert b"pop_not_returned" in server.stderr.read()


def test_a_pending_command_is_work() -> None:
    """A mutant does not reach the processes of the other tests."""
    assert directory_server._has_work(Mock(erasure=Mock(is_running=False), node=Mock(pending=1)))


@pytest.mark.long
@limit("the server writes files as it ends, so deleting its directory at once can fail")
def test_no_file_appears_after_the_last_client_has_closed(tmp_path: Path) -> None:
    with quoit.connect(f"file:{tmp_path}?idle_s=0") as db:
        db.set("key", 1)
        before = set(tmp_path.glob("data/*"))
    with take_over(tmp_path):
        assert not set(tmp_path.glob("data/*")) - before
