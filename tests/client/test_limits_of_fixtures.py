"""The limits of `memory:` and of the fixtures that docs/how-to/test-your-application.md states."""

import os
import signal
import subprocess
import sys
import time
from typing import Any

import pytest
import redis

from quoit.cli.processes import ProcessCluster
from quoit.client.simulated import SimulatedCluster
from quoit.client.testing import MemoryStore
from tests.client.test_memory import fail

HOUR_NS = 3600 * 10**9


@pytest.fixture(params=["quoit_memory", "quoit_cluster"])
def store(request: pytest.FixtureRequest) -> Any:
    return request.getfixturevalue(request.param)


@pytest.mark.parametrize("command", ["CLIENT PAUSE 10", "ACL SETUSER shop on"])
def test_pauses_and_changes_of_users_are_refused(store: Any, command: str) -> None:
    db = store.client()
    with pytest.raises(redis.ResponseError):
        db.execute_command(*command.split())
    assert len(db.acl_users()) == 1


def test_a_killed_subscriber_counts_until_it_is_closed(store: Any) -> None:
    db = store.client()
    with store.client().pubsub() as subscriber:
        subscriber.subscribe("news")
        assert subscriber.get_message(timeout=1)
        assert db.client_kill_filter(_type="pubsub") == 1
        assert db.publish("news", "m") == 1
        assert len(db.client_list("pubsub")) == 1
    assert db.publish("news", "m") == 0


def test_an_exception_in_a_command_resets_the_settings_of_the_slow_log(
    quoit_memory: MemoryStore,
) -> None:
    db = quoit_memory.client(decode_responses=True)
    usual = db.config_get("slowlog-*")
    db.config_set("slowlog-max-len", 5)
    assert db.config_get("slowlog-*") != usual
    with pytest.raises(MemoryError):
        fail(db, MemoryError())
    assert db.config_get("slowlog-*") == usual


def test_replacing_time_time_lets_no_key_expire(quoit_memory: MemoryStore) -> None:
    db = quoit_memory.client()
    db.set("k", "v", ex=1800)
    later = time.time() + 3600
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(time, "time", lambda: later)
        assert db.get("k") == b"v"


def test_a_date_before_1970_raises_an_overflow_error(quoit_memory: MemoryStore) -> None:
    with pytest.MonkeyPatch.context() as patch, pytest.raises(OverflowError):
        patch.setattr(time, "time_ns", lambda: -HOUR_NS)
        quoit_memory.client().set("k", "v", ex=1800)


def test_the_time_of_a_store_does_not_go_back_with_the_clock(quoit_memory: MemoryStore) -> None:
    db, now_ns = quoit_memory.client(), time.time_ns()
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(time, "time_ns", lambda: now_ns + 10 * HOUR_NS)
        db.set("first", "v")
        patch.setattr(time, "time_ns", lambda: now_ns)
        db.set("k", "v", ex=1800)
        patch.setattr(time, "time_ns", lambda: now_ns + HOUR_NS)
        assert db.get("k") == b"v"


@pytest.mark.slow
def test_an_endless_script_breaks_a_simulated_cluster(
    quoit_cluster: SimulatedCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    db = quoit_cluster.client()
    db.set("k", "v")
    monkeypatch.setattr("quoit.sim.endless._LIMIT_S", 0.2)
    with pytest.raises(RuntimeError, match="processor time"):
        db.eval("while true do end", 0)


def test_a_simulated_cluster_cancels_the_virtual_timer(quoit_cluster: SimulatedCluster) -> None:
    signal.setitimer(signal.ITIMER_VIRTUAL, 3600)
    try:
        quoit_cluster.run(0.01)
    finally:
        left = signal.setitimer(signal.ITIMER_VIRTUAL, 0)
    assert left == (0, 0)


_REGISTERS = """
import faulthandler, signal, sys, quoit
db = quoit.connect("memory:")
signal.signal(signal.SIGUSR1, lambda *facts: print("Python"))
faulthandler.register(signal.SIGUSR1, sys.stdout, all_threads=False)
signal.raise_signal(signal.SIGUSR1)
db.ping()
signal.raise_signal(signal.SIGUSR1)
"""


@pytest.mark.slow
def test_a_command_in_memory_puts_a_handler_in_python_back_over_one_in_c() -> None:
    words = [sys.executable, "-c", _REGISTERS]
    printed = subprocess.run(words, check=True, timeout=120, capture_output=True, text=True).stdout
    assert (printed.count("Stack"), printed.count("Python")) == (1, 1)


@pytest.mark.real
@pytest.mark.slow
def test_emptying_real_nodes_keeps_scripts_settings_and_connections(
    quoit_server: ProcessCluster,
) -> None:
    with redis.Redis.from_url(quoit_server.url, single_connection_client=True) as db:
        (usual,) = db.config_get("slowlog-max-len").values()
        name, number = db.script_load("return 'kept'"), db.client_id()
        db.set("k", "v")
        db.config_set("slowlog-max-len", 5)
        try:
            quoit_server.reset()
            assert (db.exists("k"), db.script_exists(name), db.client_id()) == (0, [True], number)
            assert [int(one) for one in db.config_get("slowlog-max-len").values()] == [5]
        finally:
            db.config_set("slowlog-max-len", usual)


def test_a_forked_child_pops_from_its_own_copy_of_a_simulated_cluster(quoit_cluster):
    db = quoit_cluster.client()
    db.rpush("jobs", "job")
    if not (child := os.fork()):
        try:
            os._exit(db.lpop("jobs") != b"job")
        finally:
            os._exit(2)
    assert os.waitpid(child, 0)[1] == 0
    assert db.lpop("jobs") == b"job"
