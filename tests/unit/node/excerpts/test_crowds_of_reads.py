"""Reads on several shards that are slow because there are many must not all copy their collections."""

import pytest

from quoit.base import limits
from quoit.node.moment import _Read
from tests.unit.node.excerpts.test_excerpts import JOBS, cluster, keys
from tests.unit.node.harness import Client
from tests.unit.node.held_letters import HeldReads

__all__ = ["cluster", "keys"]


@pytest.mark.parametrize("delay_ms", [50, 600])
def test_a_slow_crowd_goes_on_fetching_pages(cluster, keys, monkeypatch, delay_ms):
    monkeypatch.setattr(limits, "LENT_BYTES_MAX", 6 * sum(map(len, JOBS)))
    clients = [Client(cluster, cluster.leader()) for _ in range(20)]
    clients[0].ask("RPUSH", keys[1], *JOBS)
    pages = HeldReads(cluster, b"PAGES")
    for client in clients:
        client.transact(f"LLEN {keys[0]}", f"LINDEX {keys[1]} 10", f"LINDEX {keys[1]} 20")
    cluster.pass_ms(delay_ms)
    assert not any(client.ticket in client.replies for client in clients)
    copies = []
    monkeypatch.setattr(_Read, "_read_whole", lambda read, **why: copies.append(read))
    pages.release()
    cluster.pass_ms(100)
    assert not copies
    assert all(JOBS[20] in client.replies[client.ticket] for client in clients)
