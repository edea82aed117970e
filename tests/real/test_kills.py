"""Three real nodes under load: leaders are killed and stopped, then all nodes are killed at once. What the
clients saw must be linearizable, and every acknowledged write must be there. `make chaos` does more of it."""

import signal

import pytest

from tests.real.load import Load, check_all
from tests.real.nodes import Cluster, port_of

pytestmark = pytest.mark.real

STEP = 100
"""Operations between two faults."""


@pytest.mark.parametrize("kills", [1, pytest.param(3, marks=pytest.mark.long)])
def test_kills_and_pauses_of_leaders_lose_nothing(cluster: Cluster, kills: int) -> None:
    ports = [port_of(node) for node in cluster.nodes]
    with Load(ports) as load:
        for _ in range(kills):
            load.progress(STEP)
            node = cluster.leading()
            cluster.kill(node)
            load.progress(STEP)
            cluster.launch(node)
            cluster.wait_ready([node["name"]])
            load.rotate_keys()
        node = cluster.leading()
        cluster.signal(node, signal.SIGSTOP)
        # The others answer only after an election. Then the old leader must not believe in its lease.
        load.progress(STEP)
        cluster.signal(node, signal.SIGCONT)
        load.progress(STEP)
        load.rotate_keys()
        for node in cluster.nodes:
            cluster.kill(node)
        cluster.revive()
        load.progress(STEP)
    check_all(load, ports)
