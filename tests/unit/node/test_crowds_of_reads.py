"""Pins a limit of limits.md: nothing bounds how many late reads on several shards copy at once."""

from quoit.base import limits
from tests.unit.node.harness import Client
from tests.unit.node.held_letters import HeldReads
from tests.unit.node.test_excerpts import JOBS, cluster, keys

__all__ = ["cluster", "keys"]


def test_all_late_reads_copy_their_collection_at_the_same_time(cluster, keys, monkeypatch):
    clients = [Client(cluster, cluster.leader()) for _ in range(20)]
    clients[0].ask("RPUSH", keys[1], *JOBS)
    lines = f"LLEN {keys[0]}", f"LINDEX {keys[1]} 10"
    copies = HeldReads(cluster, b"SHOW")
    assert JOBS[10] in clients[0].transact(*lines)
    monkeypatch.setattr(limits, "FETCH_US_MAX", 0)
    assert [client.transact(*lines) for client in clients] == [None] * len(clients)
    copies.release()
    cluster.pass_ms(100)
    assert all(JOBS[10] in client.replies[client.ticket] for client in clients)
