"""The harness of `make chaos` finds what is wrong, and does not pass without having done anything."""

import asyncio
from pathlib import Path

import pytest

from quoit.sim.history import OK, SET
from tests.chaos.cluster import Cluster, Failure
from tests.chaos.judge import OK_MIN, judge
from tests.chaos.scenario import Run, Scenario, Tools, run
from tests.chaos.traffic import Traffic
from tests.chaos.wire import Connection
from tests.real.nodes import PATIENCE_S

pytestmark = [pytest.mark.real, pytest.mark.slow]


def _written(traffic: Traffic) -> list[bytes]:
    """The registers that certainly have a value."""
    return [
        one.key
        for one in traffic.history.operations
        if one.key.startswith(b"register:") and (one.kind, one.outcome) == (SET, OK)
    ]


async def _forge(directory: Path) -> str:
    """A correct run, then a value that nobody recorded is written behind the recorder's back."""
    cluster = Cluster(directory, 1, "raft")
    traffic = Traffic(cluster.addresses)
    try:
        await cluster.start()
        traffic.start()
        # The judge wants some operations, and a value must be there that can get lost.
        async with asyncio.timeout(PATIENCE_S):
            while traffic.history.count(OK) < OK_MIN or not _written(traffic):
                await asyncio.sleep(0.05)
        await traffic.stop()
        await judge(cluster, traffic)
        key = _written(traffic)[0]
        connection = await Connection.open(cluster.node(1).host, cluster.node(1).resp)
        await connection.call((b"DEL", key), timeout_s=PATIENCE_S)
        connection.close()
        try:
            await judge(cluster, traffic)
        except Failure as failure:
            return str(failure)
        return ""
    finally:
        cluster.kill_all()
        await traffic.abandon()


@pytest.fixture(autouse=True)
def patient_harness(monkeypatch: pytest.MonkeyPatch) -> None:
    """`make chaos` has the machine to itself, and these tests do not."""
    monkeypatch.setattr("tests.chaos.scenario.RECOVER_S", PATIENCE_S)
    monkeypatch.setattr("tests.chaos.judge.TIMEOUT_S", PATIENCE_S)


def test_a_lost_write_is_found(tmp_path: Path) -> None:
    assert "register:" in asyncio.run(_forge(tmp_path / "one"))


async def _nothing(run: Run) -> int:
    return 0


def test_a_scenario_whose_fault_hits_nothing_does_not_pass(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("tests.chaos.scenario.STEADY_S", 0)
    result = asyncio.run(run(Scenario("idle", _nothing, nodes=1), "raft", Tools(), tmp_path))
    assert "no fault hit anything" in result.problem
    assert (tmp_path / "raft-idle" / "history.txt").exists()
