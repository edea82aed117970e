"""Previews and actions of the console on real nodes, and the console of `quoit demo`."""

import os
import re
import shlex
import signal
import subprocess

import pytest

from quoit.cli.main import dispatch
from tests.real.console import Browser, path_of
from tests.real.nodes import PATIENCE_S, Cluster, client_at, demo_command, port_of, until

pytestmark = [pytest.mark.real, pytest.mark.long]


def test_what_a_preview_says_happens_at_any_node(tmp_path, monkeypatch):
    with Cluster(tmp_path).started(4, shards=4) as cluster:
        with client_at(port_of(cluster.nodes[0])) as db:
            db.execute_command("ACL SETUSER reader on >pw +quoit|read")
            db.execute_command("ACL SETUSER default resetpass >root")
        monkeypatch.setenv("QUOIT_PASSWORD", "root")
        browsers = {node["id"]: Browser(node["admin"]) for node in cluster.nodes}
        for one in browsers.values():
            assert one.log_in("default", "root") == 200
        first = browsers[1]

        def preview(browser=first, **action):
            return browser.sure("POST", "/v1/preview", action)

        def allowed(browser=first, **action):
            return until(lambda: (found := preview(browser, **action))["refused"] == "" and found)

        def shard():
            return first.get("/v1/status")["shards"][0]

        change = allowed(action="set", name="rebalance", value="off")
        assert first.get("/v1/settings")["rebalance"]
        assert dispatch([*shlex.split(change["command"])[1:], "--admin", first.address]) == 0
        assert not first.get("/v1/settings")["rebalance"]
        assert "1 or more" in preview(action="set", name="split_ops", value=0)["refused"]
        assert "on or off" in preview(action="set", name="split", value="maybe")["refused"]
        assert first.send("POST", "/v1/preview", {"action": "move"})[0] == 400
        assert first.send("POST", "/v1/preview", {"action": "drain", "node": "n9"})[0] == 404
        for one in browsers.values():
            until(
                lambda one=one: (
                    preview(one, action="cancel", job=99)["refused"] == "there is no job 99"
                )
            )

        # A move that began before `rebalance` was switched off can still change the shard's members.
        until(lambda: not first.get("/v1/status")["job"])
        (spare,) = until(
            lambda: len(shard()["replicas"]) == 3 and {*browsers} - {*shard()["replicas"]}
        )
        source = shard()["replicas"][0]
        for one in browsers.values():
            plan = allowed(one, action="decommission", node=source)
            assert f"Shard 0 moves from n{source} to n{spare}." in plan["sentences"]

        leader = until(lambda: shard()["leader"])
        source = next(one for one in shard()["replicas"] if one != leader)
        move = {"action": "move", "shard": 0, "from": source, "to": f"n{spare}"}
        found = allowed(browsers[spare], **move)
        assert found["command"] == f"quoit shard move 0 n{source} n{spare}"
        reader = Browser(browsers[spare].address)
        assert reader.log_in("reader", "pw") == 200
        assert "+quoit|operate" in preview(reader, **move)["refused"]
        assert reader.send(**found["request"])[0] == 403
        forged = f"{b'default'.hex()}.{10**11}.{'0' * 64}"
        assert (
            Browser(browsers[leader].address).send(**found["request"], Quoit_For=forged)[0] == 401
        )
        browsers[spare].sure(**found["request"])
        until(lambda: spare in shard()["replicas"] and source not in shard()["replicas"])

        drain = allowed(action="drain", node="n2")
        assert first.sure(**drain["request"])["state"] == "draining"
        undrain = allowed(action="undrain", node=2)
        assert undrain["command"] == "quoit node recommission n2"
        assert first.sure(**undrain["request"])["state"] == "live"

        for node in cluster.nodes[1:]:
            cluster.kill(node)
        alone = Browser(first.address)
        assert alone.status("/v1/session") == 401
        assert alone.log_in("default", "root") == 200
        until(
            lambda: (
                "no leader" in preview(alone, action="set", name="split", value=False)["refused"]
            )
        )
        until(lambda: alone.status(path_of(b"a")) == 503)


def test_the_console_of_the_demo_outlives_every_node(tmp_path):
    with subprocess.Popen(
        [*demo_command(), "--seconds", "0.5", "--console"], stdin=subprocess.DEVNULL,
        stdout=subprocess.PIPE, text=True, env={**os.environ, "TMPDIR": str(tmp_path)},
    ) as demo:  # fmt: skip
        try:
            line = next(line for line in demo.stdout if "#link=" in line)
            use_the_demo(*re.search(r"http://(.*)/#link=(\S+)", line).groups())
        finally:
            demo.send_signal(signal.SIGINT)
        assert " 0 lost" in demo.communicate(timeout=PATIENCE_S)[0]
    assert demo.returncode == 0
    assert list(tmp_path.iterdir()) == []


def use_the_demo(address, link):
    browser, stranger = Browser(address), Browser(address)
    assert browser.sure("POST", "/v1/session", {"link": link})["demo"]
    assert stranger.send("POST", "/v1/session", {"link": link})[0] == 401
    assert not stranger.get("/v1/session")["demo"]
    assert stranger.send("POST", "/v1/demo/n1/kill", {})[0] == 403
    assert browser.send("POST", "/v1/demo/n1/kill", {}, Quoit_Console=None)[0] == 415
    assert "Ada" in browser.get(path_of(b"demo:user"))["text"]
    port = browser.get("/v1/nodes/n1")["record"]["admin_port"]
    assert Browser(f"127.0.0.1:{port}").send("POST", "/v1/demo/n1/kill", {})[0] == 404

    def act(name, action):
        return [
            one["state"] for one in browser.sure("POST", f"/v1/demo/{name}/{action}", {})["nodes"]
        ]

    def is_live(name):
        return browser.get(f"/v1/nodes/{name}")["seen"] == "live"

    for harm, state, cure in (("cut", "cut", "heal"), ("pause", "paused", "resume")):
        assert act("n1", harm) == [state, "running", "running"]
        until(lambda: not is_live("n1"))
        act("n1", cure)
        until(lambda: is_live("n1"))
    assert [act(name, "kill") for name in ("n1", "n2", "n3")][-1] == ["killed"] * 3
    assert browser.status("/v1/status") == 503
    assert browser.get("/v1/session")["demo"]
    assert browser.send("POST", "/v1/demo/n1/kill", {})[0] == 409
    act("n2", "start")
    assert browser.get("/v1/status")["node_id"] == 2
