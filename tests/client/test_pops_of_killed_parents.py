"""A consumer is killed while it waits for an element, and a child that it has forked lives on."""

import subprocess
import sys
from pathlib import Path

import pytest

import quoit
from tests.known_limits import beyond
from tests.real import nodes
from tests.real.nodes import until

pytestmark = [pytest.mark.real, pytest.mark.slow]

CONSUMER = """
import os, sys, quoit
db = quoit.connect(sys.argv[1])
db.ping()
if not os.fork():
    if sys.argv[2] == "uses":
        db.ping()
        db.close()
    os.write(1, b"ready\\n")
    os.read(0, 1)
    os._exit(0)
db.blpop("jobs")
"""


@pytest.mark.parametrize("child", ["uses", beyond("the child keeps the socket open", "sleeps")])
def test_the_pop_of_a_killed_process_ends(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, child: str
) -> None:
    url = f"file:{tmp_path}?idle_s=0&wait=60"
    command = [sys.executable, "-c", CONSUMER, url, child]
    with (
        quoit.connect(url) as db,
        subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as consumer,
    ):
        try:
            assert consumer.stdout.readline() == b"ready\n"
            until(lambda: db.info()["blocked_clients"], "the pop")
        finally:
            consumer.kill()
        consumer.wait()
        if child == "sleeps":
            monkeypatch.setattr(nodes, "PATIENCE_S", 1)
        until(lambda: not db.info()["blocked_clients"], "the end of the pop")
