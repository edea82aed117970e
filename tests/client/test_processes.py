"""The part of the pytest plugin that starts real nodes."""

import asyncio
import contextlib
import subprocess
import sys
import time

import pytest
import redis
from redis.backoff import NoBackoff
from redis.retry import Retry

import quoit
from quoit.cli.cluster import LocalCluster
from quoit.cli.processes import ProcessCluster
from quoit.runtime.pulse import FROZEN_US
from tests.client.fake import shorten_time_out
from tests.real.nodes import PATIENCE_S, sure, until
from tests.sleeping import replace_sleep

pytestmark = pytest.mark.real


def test_every_redis_client_understands_the_url_of_the_server(quoit_server: ProcessCluster) -> None:
    with redis.Redis.from_url(quoit_server.url, socket_timeout=PATIENCE_S) as db:
        assert db.incr("visits") == 1


def test_the_server_is_empty_again_in_the_next_test(quoit_server: ProcessCluster) -> None:
    assert quoit_server.client().incr("visits") == 1


def _set(cluster: ProcessCluster, value: int) -> None:
    """A busy machine may elect another leader at any time, and SET may be repeated."""
    while True:
        try:
            cluster.client(cluster.leader("a")).set("a", value)
            return
        except quoit.OutcomeUnknown:
            continue


@pytest.mark.slow
def test_real_nodes_can_be_killed_paused_and_cut_off(quoit_processes: ProcessCluster) -> None:
    cluster = quoit_processes
    killed = cluster.leader("a")
    cluster.kill(killed)
    assert cluster.leader("a") != killed
    _set(cluster, 1)
    cluster.restart(killed)

    paused = cluster.leader("a")
    cluster.pause(paused)
    assert cluster.leader("a") != paused
    _set(cluster, 2)
    cluster.resume(paused)

    lonely = cluster.leader("a")
    cluster.partition(lonely)
    cluster.run(0.05)
    until(lambda: cluster.leader("a") != lonely, "another leader")
    _set(cluster, 3)
    with pytest.raises((redis.ConnectionError, redis.TimeoutError)):
        cluster.client(lonely, socket_timeout=1, retry=Retry(NoBackoff(), 0)).get("a")
    cluster.heal()
    assert cluster.client(lonely).get("a") == b"3"


@pytest.mark.long
@pytest.mark.parametrize("role", ["leader", "follower"])
def test_a_frozen_node_does_not_run_old_writes_when_it_wakes_up(
    quoit_processes: ProcessCluster, role: str
) -> None:
    cluster = quoit_processes
    _set(cluster, 1)
    leader = cluster.leader("a")
    frozen = leader if role == "leader" else leader % 3 + 1
    client = cluster.client(frozen, socket_connect_timeout=1, retry=Retry(NoBackoff(), 0))
    assert sure(lambda: client.get("a")) == b"1"
    for connection in client.connection_pool._available_connections:
        shorten_time_out(connection)
    cluster.pause(frozen)
    until_s = time.monotonic() + 1.5 * FROZEN_US / 1e6
    with pytest.raises(quoit.OutcomeUnknown):
        client.set("a", 2)
    _set(cluster, 3)
    time.sleep(max(0, until_s - time.monotonic()))
    cluster.resume(frozen)
    fresh = cluster.client(frozen)
    for _ in range(10):
        # The old SET would have run before one of these.
        with contextlib.suppress(quoit.OutcomeUnknown):
            fresh.set("b", 1)
    assert fresh.get("a") == b"3"


@pytest.mark.slow
def test_the_next_test_gets_all_nodes_again(quoit_processes: ProcessCluster) -> None:
    quoit_processes.kill(1)
    quoit_processes.pause(2)
    quoit_processes.reset()
    assert [quoit_processes.client(node).dbsize() for node in (1, 2, 3)] == [0, 0, 0]


@pytest.mark.slow
def test_the_next_test_gets_no_libraries_and_no_users(quoit_server: ProcessCluster) -> None:
    with quoit_server.client() as db:
        users = db.acl_list()
        db.function_load("#!lua name=a\nredis.register_function('f', function() return 1 end)")
        db.execute_command("ACL", "SETUSER", "shop", "on", ">secret")
    quoit_server.reset()
    with quoit_server.client() as db:
        assert (db.function_list(), db.acl_list()) == ([], users)


@pytest.mark.slow
@pytest.mark.parametrize("rules", [">secret", "-@all", "off"])
def test_the_next_test_needs_no_password(quoit_server: ProcessCluster, rules: str) -> None:
    with quoit_server.client() as db:
        db.set("a", 1)
        db.execute_command("ACL", "SETUSER", "default", rules)
    quoit_server.reset()
    with quoit_server.client() as db:
        assert db.incr("a") == 1


KILLED = """
import os, pathlib, sys
from quoit.cli.processes import ProcessCluster
cluster = ProcessCluster(pathlib.Path(sys.argv[1]), 2)
cluster.pause(2)
os.kill(os.getpid(), 9)
"""


@pytest.mark.slow
def test_the_nodes_end_if_the_process_of_the_tests_is_killed(tmp_path) -> None:
    ended = subprocess.run([sys.executable, "-c", KILLED, tmp_path], check=False)
    left = LocalCluster(tmp_path)
    try:
        assert ended.returncode == -9 and len(left.nodes) == 2
        until(lambda: not any(map(left.running, left.nodes)), "the nodes end")
    finally:
        left.stop_all()


@pytest.mark.slow
@pytest.mark.parametrize("pipelined", [False, True])
@pytest.mark.parametrize("kind", ["client", "async_client"])
def test_a_user_is_changed_although_the_idle_connection_was_closed(quoit_server, kind, pipelined):
    with contextlib.closing(asyncio.new_event_loop()) as loop, quoit_server.client() as other:
        wait = loop.run_until_complete if kind == "async_client" else lambda result: result
        db = getattr(quoit_server, kind)(single_connection_client=not pipelined)
        assert other.client_kill_filter(_id=wait(db.client_id())) == 1
        other.set("time", "for the node to close the socket")
        if pipelined:
            wait(db.pipeline(transaction=False).incr("n").acl_setuser("shop").execute())
        else:
            wait(db.acl_setuser("shop"))
        assert "shop" in other.acl_users()
        wait(db.aclose() if kind == "async_client" else db.close())


def test_a_user_is_changed_without_poll(quoit_server, monkeypatch) -> None:
    """Eventlet removes select.poll, and leaves its constants."""
    with quoit_server.client(single_connection_client=True) as db, monkeypatch.context() as patch:
        patch.delattr("select.poll")
        db.acl_setuser("shop")
        assert "shop" in db.acl_users()


def test_a_user_is_changed_after_a_hang_up_that_poll_does_not_report(quoit_server, monkeypatch):
    monkeypatch.setattr("quoit.client.rule.select", object())
    with quoit_server.client(single_connection_client=True) as db, quoit_server.client() as other:
        assert other.client_kill_filter(_id=db.client_id()) == 1
        assert db.connection._sock.recv(1) == b""
        db.acl_setuser("shop")
        assert "shop" in other.acl_users()


def test_run_can_replace_sleep_as_with_a_simulated_cluster(quoit_server, monkeypatch) -> None:
    replace_sleep(monkeypatch, quoit_server.run)
    began = time.monotonic()
    time.sleep(0.02)
    assert time.monotonic() - began >= 0.01
