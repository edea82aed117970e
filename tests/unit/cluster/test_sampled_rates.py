"""The chronicle's samples count all commands, whoever else fetches the nodes' figures."""

import asyncio

import pytest

from quoit.cluster.vitals import Traffic
from quoit.runtime import chronicler
from tests.unit.node.harness import Cluster


@pytest.mark.slow
@pytest.mark.parametrize("burst_s", [2, 6])
@pytest.mark.parametrize("visitor", ["nobody", "maintenance", "status"])
def test_a_burst_of_writes_counts_once(monkeypatch, visitor, burst_s):
    monkeypatch.setattr(chronicler, "_ANSWERS_S", 0)
    cluster, writes = Cluster(), 0
    cluster.members[2].meter.follow(lambda: Traffic(writes=writes))
    asked = chronicler.Chronicler(cluster.members[1], cluster.run)

    async def main():
        nonlocal writes
        for second in range(-5, 12):
            await asked._beat()
            if second == 5 and visitor == "maintenance":
                await asked.unheard()
            if second == 5 and visitor == "status":
                asked.frame()
            writes += 1000 * (second == burst_s)
            cluster.pass_s(1)

    asyncio.run(main())
    counted = sum((one.writes or 0) * one.span for one in asked.chronicle._samples)
    assert counted == pytest.approx(1000, rel=0.01)


@pytest.mark.slow
def test_a_visitor_distorts_the_curves_of_a_far_node(monkeypatch):
    """run-a-cluster.md states this limit."""
    monkeypatch.setattr(chronicler, "_ANSWERS_S", 0)
    cluster, writes = Cluster(), 0
    cluster.members[2].meter.follow(lambda: Traffic(writes=writes))
    asked = chronicler.Chronicler(cluster.members[1], lambda: None)

    async def main():
        nonlocal writes
        for second in range(-5, 40):
            await asked._beat()
            if second == 25:
                asked.frame()
            writes += 1000 * (second == 18)
            cluster.pass_s(1)

    asyncio.run(main())
    assert 0 < sum((one.writes or 0) * one.span for one in asked.chronicle._samples) < 600
