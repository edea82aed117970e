"""A node's messages: all of them in order, and nobody waits for a stream that has stopped."""

import fcntl
import io
import os
import subprocess
import sys
import threading
from concurrent.futures import ThreadPoolExecutor

import pytest

from quoit.cli import serve
from quoit.cli.shared import USAGE
from quoit.runtime.output import Output


def test_messages_arrive_in_order():
    stream = io.StringIO()
    output = Output(stream)
    for number in range(1000):
        print(number, file=output, flush=True)
    output.finish(60)
    assert stream.getvalue().split() == [str(number) for number in range(1000)]


def test_a_stream_that_has_stopped_stops_nobody():
    reader, writer = os.pipe()
    with open(writer, "w") as stream:
        output = Output(stream)
        written = threading.Event()

        def write():
            for _ in range(100):
                output.write("x" * 10_000)
            written.set()

        threading.Thread(target=write, daemon=True).start()
        # A pipe has room for 64 KiB, and nobody reads this one yet.
        assert written.wait(60)
        output.finish(0.01)
        received = 0
        while received < 1_000_000:
            received += len(os.read(reader, 1 << 20))
        output.finish(60)
    os.close(reader)


_LAST_WORDS = """
import sys
from quoit.runtime.output import Output
from quoit.runtime.process import start_again

output = Output(sys.stderr)
output.write("the last words\\n")
output.finish(0.2)
if sys.argv[1] == "again":
    sys.orig_argv[1:] = ["-c", ""]
    start_again()
"""


@pytest.mark.slow
@pytest.mark.parametrize(
    ("reader_is", "then"), [("stuck", "end"), ("stuck", "again"), ("gone", "end")]
)
def test_a_process_ends_or_starts_again_whatever_its_reader_does(reader_is: str, then: str):
    reader, writer = os.pipe()
    with open(reader, "rb") as reading, open(writer, "wb", buffering=0) as writing:
        writing.write(bytes(fcntl.fcntl(writer, fcntl.F_GETPIPE_SZ)))
        if reader_is == "gone":
            reading.close()
        command = [sys.executable, "-c", _LAST_WORDS, then]
        subprocess.run(command, stderr=writer, timeout=60, check=True)


def test_messages_have_the_encoding_of_their_stream(tmp_path):
    with open(tmp_path / "log", "w", encoding="latin-1", errors="replace") as stream:
        output = Output(stream)
        output.write("\u00e9 \u2603\n")
        output.finish(60)
        assert (tmp_path / "log").read_bytes() == b"\xe9 ?\n"


@pytest.mark.slow
def test_a_full_pipe_that_does_not_block_loses_nothing():
    reader, writer = os.pipe()
    os.set_blocking(writer, False)
    text = "x" * 2 * fcntl.fcntl(writer, fcntl.F_GETPIPE_SZ) + "\n"
    with open(reader) as reading, ThreadPoolExecutor(1) as pool:
        with open(writer, "w") as stream:
            output = Output(stream)
            output.write(text)
            output.finish(0.2)
            received = pool.submit(reading.read)
            output.finish(60)
        assert len(received.result()) == len(text)


def test_a_warning_that_cannot_be_written_does_not_stop_a_starting_node(monkeypatch):
    # Closing the stream fails if the warning has remained in its buffer, as the end of the process would.
    with open("/dev/full", "w", buffering=1) as full, monkeypatch.context() as patch:
        patch.setattr(sys, "stderr", full)
        serve._warn("the password file is empty")


def test_wrong_settings_keep_their_exit_code_if_the_reason_cannot_be_written(monkeypatch, tmp_path):
    with open("/dev/full", "w", buffering=1) as full, monkeypatch.context() as patch:
        patch.setattr(sys, "stderr", full)
        assert serve.main(["--config", str(tmp_path / "absent.toml")]) == USAGE
