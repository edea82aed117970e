"""A client is killed while its reply is sent but not acknowledged (docs/reference/limits.md)."""

import fcntl
import sys
import termios
from contextlib import closing

import pytest

from quoit.runtime.descriptors import _SIOCOUTQNSD
from tests.known_limits import beyond
from tests.unit.gateways.test_endings import _JOB, Case, Scene, _host


@pytest.mark.parametrize("ending", ["kill", "missed message"])
@pytest.mark.parametrize(
    ("reply", "sends_more"),
    [
        ("unsent", True),
        ("arrives", True),
        ("dropped", False),
        beyond("a killed client's connection waits only for unsent bytes", "dropped", True),
    ],
)
def test_a_killed_client_gets_the_job_that_the_kernel_holds(ending, reply, sends_more, monkeypatch):
    """The kernel sends a dropped reply again even after the node has closed the socket, unless more input
    resets the connection."""
    case = Case(ending, "kernel", is_tcp=True, blocks=False, sends_more=sends_more, reads=True)
    with closing(Scene(_host(), case)) as scene:
        worker, real_ioctl = scene.worker, fcntl.ioctl

        def ioctl(descriptor, request, *rest):
            if descriptor != worker.near.fileno():
                return real_ioctl(descriptor, request, *rest)
            unacknowledged = len(worker.kernel)
            sizes = {
                termios.TIOCOUTQ: unacknowledged,
                _SIOCOUTQNSD: unacknowledged if reply == "unsent" else 0,
            }
            return sizes[request].to_bytes(4, sys.byteorder)

        monkeypatch.setattr(fcntl, "ioctl", ioctl)
        end = scene._prepare_ending()
        scene._pop()
        if reply == "arrives":
            worker.got += worker.kernel  # The acknowledgement is still on its way.
        end()
        scene.pass_s(0.1)
        scene._send_more()
        scene.pass_s(0.1)
        worker.read()
        assert _JOB.encode() in worker.got, "the job is lost"
