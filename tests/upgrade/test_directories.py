"""Programs of several releases use one directory in turn, and all of them find the same data."""

import contextlib
import json
import os
import subprocess
import sys
import time

import pytest

import quoit
from quoit.cli import ports
from quoit.data.keys import physical_key
from quoit.data.record import STRING, encode_record
from quoit.runtime.disk import RealDisk
from quoit.runtime.spares import SparedEngine
from quoit.storage.identity import sealed_at
from quoit.wire.handshake import PROTOCOL
from tests.known_limits import beyond
from tests.real.nodes import has_ended, until
from tests.released.record import HERE, unpack
from tests.unit.runtime.test_lost_pages import lose_first_block
from tests.upgrade.releases import PROJECT

pytestmark = [pytest.mark.real, pytest.mark.long]


def run(root, script, *arguments):
    """The output of a script of tests/released that runs with the code in `root`."""
    environment = os.environ | {"PYTHONPATH": f"{root / 'src'}:{root}"}
    command = [sys.executable, "-P", str(HERE / script), *arguments]
    return subprocess.run(
        command, cwd=root, env=environment, check=True, stdout=subprocess.PIPE
    ).stdout


def test_an_older_release_uses_a_directory_in_between(old_root, tmp_path):
    """Its first user is build 6bffdb3, so that every release can open it."""
    url = f"file:{unpack('6bffdb3', 'raft', tmp_path)}?idle_s=0"
    found = [run(root, "contents.py", url) for root in (PROJECT, old_root, PROJECT, old_root)]
    assert found == found[:1] * 4


def test_an_older_release_opens_what_this_code_wrote_before_it_was_killed(old, old_root, tmp_path):
    if old.protocol < PROTOCOL:
        pytest.skip("a new directory has the newest level, which this release refuses")
    run(PROJECT, "write_directory.py", str(tmp_path), "raft")
    url = f"file:{tmp_path}?idle_s=0"
    found = [run(root, "contents.py", url) for root in (old_root, PROJECT)]
    assert found == found[:1] * 2


@contextlib.contextmanager
def served(directory):
    """A background server of this code runs during the block, and has ended after it."""
    with quoit.connect(f"file:{directory}?idle_s=0") as db:
        pid = db.info()["process_id"]
        yield
    until(lambda: has_ended(pid))


def pass_a_day(directory):
    """No server may run, because it would write the file again when it ends."""
    file = directory / "upgraded.json"
    upgraded = json.loads(file.read_text())
    upgraded["since_ms"] -= 24 * 3600 * 1000
    file.write_text(json.dumps(upgraded))


def check_that_a_server_seals(directory):
    disk = RealDisk(str(directory))
    assert sealed_at(disk) < PROTOCOL
    with served(directory):
        until(lambda: sealed_at(disk) == PROTOCOL)


@pytest.mark.usefixtures("patience")
@pytest.mark.parametrize("old_commit", ["aa8a51ee"], indirect=True)
def test_an_older_program_that_uses_a_newer_server_does_not_delay_the_seal(old_root, tmp_path):
    directory = unpack("aa8a51ee", "raft", tmp_path)
    with served(directory):
        run(old_root, "contents.py", f"file:{directory}?idle_s=0")
    pass_a_day(directory)
    check_that_a_server_seals(directory)


@pytest.mark.usefixtures("patience")
def test_a_background_server_holds_the_level(tmp_path, monkeypatch):
    monkeypatch.setenv("QUOIT_HOLD_LEVEL", "1")
    directory = unpack("aa8a51ee", "raft", tmp_path)
    with served(directory):
        pass  # The day begins.
    pass_a_day(directory)
    with served(directory):
        time.sleep(8)  # It would seal the directory within this time.
    monkeypatch.setenv("QUOIT_HOLD_LEVEL", "false")
    check_that_a_server_seals(directory)


@pytest.mark.usefixtures("patience", "unused_ports")
def test_the_directory_of_a_stopped_node_does_not_hold_the_level(tmp_path):
    """This is a documented limit."""
    directory, ready = unpack("aa8a51ee", "raft", tmp_path), tmp_path / "ready"
    resp, admin, peer = ports._free_run(3)
    words = f"serve --hold-level --resp-port {resp} --admin-port {admin} --peer-port {peer}".split()
    words += ["--data-dir", str(directory), "--ready-file", str(ready)]
    with subprocess.Popen([sys.executable, "-m", "quoit", *words]) as node:
        try:
            until(ready.exists, "the node")
        finally:
            node.terminate()
    pass_a_day(directory)
    check_that_a_server_seals(directory)


@pytest.mark.usefixtures("patience")
def test_a_new_directory_gets_the_newest_level_in_spite_of_hold_level(tmp_path, monkeypatch):
    monkeypatch.setenv("QUOIT_HOLD_LEVEL", "1")
    with served(tmp_path):
        until(lambda: sealed_at(RealDisk(str(tmp_path))) == PROTOCOL)


@pytest.mark.usefixtures("patience")
@pytest.mark.parametrize("old_commit", ["aa8a51ee"], indirect=True)
def test_the_server_of_an_empty_directory_does_not_wait_for_a_level_that_it_holds(
    old_root, tmp_path, monkeypatch
):
    monkeypatch.setenv("QUOIT_HOLD_LEVEL", "1")
    url = f"file:{tmp_path}?idle_s=0"
    create = f"import quoit; print(quoit.connect({url!r}).info()['process_id'])"
    environment = os.environ | {"PYTHONPATH": str(old_root / "src")}
    pid = int(subprocess.check_output([sys.executable, "-P", "-c", create], env=environment))
    until(lambda: has_ended(pid))
    with served(tmp_path):
        pass  # The day begins.
    pass_a_day(tmp_path)
    # This server would wait for the level for ever. It ends as soon as it is ready for clients.
    serve = (
        "import pathlib, sys; from quoit.client import directory_server as server;"
        "server._LEVEL_S, server._FIRST_S = float('inf'), 0;"
        "sys.exit(server.main(pathlib.Path(sys.argv[1]), 0))"
    )
    subprocess.run([sys.executable, "-c", serve, str(tmp_path)], check=True, timeout=60)
    assert sealed_at(RealDisk(str(tmp_path))) < PROTOCOL


@pytest.mark.usefixtures("patience")
def test_hold_level_holds_a_new_directory_whose_first_server_was_killed(tmp_path, monkeypatch):
    """This is a documented limit."""
    monkeypatch.setenv("QUOIT_HOLD_LEVEL", "1")
    die_before_the_seal = (
        "import os, pathlib, sys; from quoit.client.directory_server import main;"
        "from quoit.runtime import connections; connections.seal = lambda *args: os._exit(0);"
        "main(pathlib.Path(sys.argv[1]), 0)"
    )
    subprocess.run([sys.executable, "-c", die_before_the_seal, str(tmp_path)], check=True)
    with served(tmp_path):
        pass  # Without the variable, it would seal the directory before it admits a client.
    monkeypatch.delenv("QUOIT_HOLD_LEVEL")
    check_that_a_server_seals(tmp_path)


@pytest.mark.usefixtures("patience")
@pytest.mark.parametrize(
    "old_commit",
    ["7a255f2", beyond("builds up to e259345 know nothing of a salvage", "e259345")],
    indirect=True,
)
def test_an_older_release_reports_a_lost_key(old_root, tmp_path):
    """docs/how-to/upgrade.md states this limit."""
    directory = unpack("6bffdb3", "raft", tmp_path)
    with contextlib.closing(SparedEngine(str(directory / "data"))) as engine:
        engine.fill({physical_key(0, b"lost"): encode_record(STRING, 1, 0, b"v")})
        engine.flush()
    lose_first_block(directory, max((directory / "data").glob("*.sst")))
    read = (
        "import sys, quoit; db = quoit.connect(sys.argv[1]); print(db.info()['process_id']);"
        "print(*db.pipeline(transaction=False).get('lost').execute(raise_on_error=False))"
    )
    command = [sys.executable, "-P", "-c", read, f"file:{directory}?idle_s=0"]
    environment = os.environ | {"PYTHONPATH": str(old_root / "src")}
    pid, reply = subprocess.check_output(command, env=environment, text=True).splitlines()
    until(lambda: has_ended(int(pid)))
    assert reply.startswith("LOST")
