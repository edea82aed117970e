"""Users install another release while a node runs. The installer takes each package away for a moment, so a
node must have loaded all that it needs when it serves."""

import os
import subprocess
import sys
from contextlib import closing
from urllib.request import urlopen

import pytest

import quoit
from quoit.cli import ports
from tests.real.nodes import PATIENCE_S, client_at, sure, until
from tests.upgrade.releases import PROJECT, unpack

pytestmark = [pytest.mark.real, pytest.mark.usefixtures("unused_ports")]

NODE = """
import os, sys
import quoit
from quoit.cli.main import run

def note(event, args):
    is_own_file = event == "open" and str(args[0]).startswith(quoit.__path__[0])
    if (event == "import" or is_own_file) and os.path.exists("installing"):
        print("late:", args[0], flush=True)

sys.addaudithook(note)
run()
"""


@pytest.mark.slow
def test_a_node_loads_nothing_after_its_start(tmp_path):
    resp, admin, peer = ports._free_run(3)
    words = f"--data-dir d --ready-file ready --resp-port {resp} --admin-port {admin} --peer-port {peer}"
    with subprocess.Popen(
        [sys.executable, "-c", NODE, "serve", *words.split()], cwd=tmp_path, stdout=subprocess.PIPE,
        text=True, env=os.environ | {"PYTHONPATH": os.pathsep.join(map(os.path.abspath, sys.path))},
    ) as node:  # fmt: skip
        try:
            until((tmp_path / "ready").exists, "the node")
            with closing(client_at(resp)) as client:
                # This hashes nothing, like a start with the users of the cluster's record.
                sure(lambda: client.execute_command("ACL SETUSER", "bob", "on"))
                (tmp_path / "installing").touch()
                assert client.eval("return cjson.encode({1})", 0) == b"[1]"
                client.execute_command("ACL SETUSER", "bob", ">long enough")
                assert client.auth("long enough", "bob")
            for path in ("", "metrics", "v1/openapi.json", "v1/overview", "v1/settings/described"):
                urlopen(f"http://127.0.0.1:{admin}/{path}", timeout=PATIENCE_S).close()
        finally:
            node.terminate()
        assert [line for line in node.stdout if line.startswith("late:")] == []


PROGRAM = """
import os, sys
sys.path.insert(0, os.path.abspath("installed"))
from quoit import connect, once

if sys.argv[1] == "early":
    connect(sys.argv[2])
os.replace("newer", "installed")
connect(sys.argv[2]).incr("runs")
"""


@pytest.mark.slow
def test_a_program_must_have_created_its_first_client_before_another_release_is_installed(tmp_path):
    """This pins a limit of docs/how-to/upgrade.md."""
    older, url = unpack("52d8a66b"), f"file:{tmp_path / 'data'}?idle_s=0"
    with quoit.connect(url) as db:
        db.ping()
        for moment in ("early", "late"):
            folder = tmp_path / moment
            folder.mkdir()
            (folder / "installed").symlink_to(older / "src")
            (folder / "newer").symlink_to(PROJECT / "src")
            command = [sys.executable, "-c", PROGRAM, moment, url]
            ended = subprocess.run(command, cwd=folder, capture_output=True, check=False)
            assert bool(ended.returncode) == (moment == "late"), ended.stderr
            assert db.get("runs") == b"1"
