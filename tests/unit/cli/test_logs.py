"""What libraries write to a node's log."""

import io
import logging
import sys
import threading

import pytest
import structlog

from quoit.cli.config import ServeConfig
from quoit.cli.logs import configure_logging


@pytest.fixture
def logged(monkeypatch):
    """Lets asyncio log a warning. Returns what reaches standard error, and which thread writes it."""
    writes = []

    class Stream(io.StringIO):
        def write(self, text):
            writes.append((text, threading.current_thread()))

    def log(text):
        with monkeypatch.context() as patch:
            patch.setattr(sys, "stderr", Stream())
            patch.setattr(sys, "unraisablehook", sys.unraisablehook)
            patch.setattr(logging, "lastResort", logging.lastResort)
            patch.setattr(logging.getLogger("asyncio"), "propagate", False)
            patch.setattr(structlog, "configure", lambda **_: None)
            output = configure_logging(ServeConfig())
            logging.getLogger("asyncio").warning(text)
            output.finish(60)
        return writes

    return log


def test_a_library_does_not_wait_for_standard_error(logged):
    ((text, thread),) = logged("trouble")
    assert text == "trouble\n"
    assert thread is not threading.current_thread()


def test_writes_to_a_client_that_has_gone_leave_no_lines(logged):
    assert not logged("socket.send() raised exception.")
