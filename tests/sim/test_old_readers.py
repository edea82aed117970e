"""The simulator's clients that accept old data must not make the check OLD fail by themselves."""

import random
from types import SimpleNamespace

import pytest

from quoit.sim.old_readers import old_readers
from quoit.sim.options import Options
from tests.unit.node.harness import Cluster


@pytest.mark.parametrize("is_disconnected", [False, True])
def test_an_idle_client_whose_connection_breaks_sends_one_pipeline_at_a_time(is_disconnected):
    cluster, timers, requests = Cluster(), [], []
    follower = cluster.follower()

    def request(node, client):
        requests.append(node)
        client.arrive(cluster.nodes[node], 1)

    place = SimpleNamespace(
        now_us=0,
        after=lambda delay_us, call, *args: timers.append((call, args)),
        request=request,
        up_nodes=lambda: [follower],
    )
    options = Options(seed=1, old_readers=1)
    workload = SimpleNamespace(options=options, place=place, rng=random.Random(1), stopped=False)
    client = old_readers(workload, cluster.members.get, pytest.fail)[-1]
    client.act()
    cluster.run()
    assert not client.busy
    if is_disconnected:
        client.lost()
    requests.clear()
    for call, args in list(timers):
        call(*args)
    assert requests == [follower]
