"""A writer whose node answers, but cannot reach the database's leader."""

import sqlite3
import time
from concurrent.futures import ThreadPoolExecutor

import pytest

import quoit.sql
from quoit.client.simulated import SimulatedCluster
from quoit.client.sql import session, shared
from tests.known_limits import beyond
from tests.sql.conftest import column


@pytest.fixture
def cluster(monkeypatch: pytest.MonkeyPatch) -> SimulatedCluster:
    """Its virtual time also counts for the writer's timeout."""
    cluster = SimulatedCluster()
    for module in (session, shared):
        monkeypatch.setattr(module, "real_s", lambda: cluster.now)
    return cluster


def _connect(cluster: SimulatedCluster, timeout_s: float) -> quoit.sql.Connection:
    con = quoit.sql.connect(cluster.client(), "shop", timeout_s, isolation_level=None)
    con.execute("create table t(x)")
    return con


def test_a_writer_leaves_a_node_that_is_cut_off(cluster: SimulatedCluster) -> None:
    con = _connect(cluster, 5)
    [node] = [node for node, served in cluster.served.items() if served.pipes]
    cluster.partition(node)
    cluster.run(2)
    con.execute("insert into t values(1)")
    assert column(con) == [1]


def test_hasty_writers_that_overlap_leave_a_node_that_is_cut_off(
    cluster: SimulatedCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    client, writers = cluster.client(), 6
    idle = [
        quoit.sql.connect(client, "shop", 1, isolation_level=None, check_same_thread=False)
        for _ in range(writers)
    ]
    idle[0].execute("create table t(x)")
    database = shared.shared_for(client, b"shop")
    [node] = [node for node, served in cluster.served.items() if served.pipes]
    cluster.partition(node)
    cluster.run(2)
    begin, inserts = database.remote.begin, []

    def start_next() -> None:
        inserts.append(threads.submit(idle.pop().execute, "insert into t values(1)"))

    def begin_and_let_another_come(*arguments):
        news = begin(*arguments)
        if news is None and idle and len(database._turns) == 1:
            start_next()
            while len(database._turns) == 1:
                time.sleep(0.001)
        return news

    monkeypatch.setattr(database.remote, "begin", begin_and_let_another_come)
    with ThreadPoolExecutor(writers) as threads:
        start_next()
        # The list grows until a writer gets the lock.
        errors = [insert.exception() for insert in inserts]
    assert errors[-1] is None and len(errors) <= 3, errors


@pytest.mark.slow
def test_a_writer_waits_for_a_quorum_until_its_timeout(cluster: SimulatedCluster) -> None:
    con = _connect(cluster, 60)
    cluster.partition(1, 2, 3)
    cluster.run(2)
    cluster.after(30, cluster.heal)
    con.execute("insert into t values(1)")
    assert column(con) == [1]


@pytest.mark.slow
def test_without_a_quorum_the_database_is_locked(cluster: SimulatedCluster) -> None:
    con = _connect(cluster, 5)
    cluster.partition(1, 2, 3)
    cluster.run(2)
    began = cluster.now
    with pytest.raises(sqlite3.OperationalError, match="database is locked"):
        con.execute("insert into t values(1)")
    assert cluster.now - began < 25


@pytest.mark.parametrize(
    "timeout_s", [5, beyond("an election counts as a wait", 0.1, raises=sqlite3.OperationalError)]
)
def test_a_writer_that_begins_during_a_failover_gets_the_lock(
    cluster: SimulatedCluster, timeout_s: float
) -> None:
    """There is no other writer (docs/how-to/sql.md)."""
    con = _connect(cluster, timeout_s)
    cluster.kill(cluster.leader("shop"))
    con.execute("insert into t values(1)")
    assert column(con) == [1]
