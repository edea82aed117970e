"""How long a command that needs many pages keeps its keys locked."""

import pytest

from quoit.base import limits
from tests.unit.node.excerpts.test_excerpts import TOO_MUCH
from tests.unit.node.excerpts.test_many_long_streams import FILL, FIRST
from tests.unit.node.harness import Client
from tests.unit.node.held_letters import another_leaders_shard
from tests.unit.node.transactions.test_spanning_far import far_cluster, pass_slowly


def read_streams(monkeypatch, *, here, there, room, delay_ms=10):
    """The reply to an XREADGROUP of so many streams of 40 KB in two shards, and the microseconds for it."""
    monkeypatch.setattr(limits, "WHOLE_BYTES_MAX", 1000)
    monkeypatch.setattr(limits, "FETCH_ROUNDS_MAX", 2)
    monkeypatch.setattr(limits, "LENT_BYTES_MAX", room)
    cluster, keys = far_cluster(3)
    client = Client(cluster, cluster.leader())
    tags = [keys[0]] * here + [keys[another_leaders_shard(cluster)]] * there
    streams = [f"{{{tag}}}{number}" for number, tag in enumerate(tags)]
    for stream in streams:
        client.ask("EVAL", FILL, "1", stream, "40")
        client.ask("XGROUP", "CREATE", stream, "g", "20")
    began_us = cluster.clock.us
    ticket = client.send("XREADGROUP", "GROUP", "g", "c", "STREAMS", *streams, *">" * len(streams))
    pass_slowly(cluster, delay_ms, 8_000, lambda: ticket in client.replies)
    return client.replies[ticket], cluster.clock.us - began_us


@pytest.mark.slow
@pytest.mark.parametrize("here", [1, 15])
def test_streams_that_their_shards_can_lend_are_copied_soon(monkeypatch, here):
    reply, took_us = read_streams(monkeypatch, here=here, there=15, room=1_000_000)
    assert reply.count(FIRST) == here + 15
    assert took_us < limits.FETCH_US_MAX


@pytest.mark.slow
@pytest.mark.parametrize("delay_ms", [10, 20, 30])
def test_a_read_that_needs_too_much_fetches_for_half_a_second_only_once(monkeypatch, delay_ms):
    reply, took_us = read_streams(monkeypatch, here=1, there=20, room=700_000, delay_ms=delay_ms)
    assert reply.startswith(TOO_MUCH)
    assert limits.FETCH_US_MAX < took_us < 2 * limits.FETCH_US_MAX


@pytest.mark.slow
@pytest.mark.parametrize("is_even", [True, False])
def test_a_stream_whose_few_large_entries_escape_the_estimate_gets_no_further_round_trips(
    monkeypatch, is_even
):
    """limits.md states this limit, and compatibility.md what it means for taskiq."""
    monkeypatch.setattr(limits, "WHOLE_BYTES_MAX", 1000)
    monkeypatch.setattr(limits, "LENT_BYTES_MAX", 800_000)
    cluster, (stream, lock, _) = far_cluster(3)
    client = Client(cluster, 1)
    client.ask("EVAL", FILL, "1", stream, "900" if is_even else "500")
    if not is_even:
        client.ask("XADD", stream, "*", "job", "x" * 400_000)
    client.ask("XGROUP", "CREATE", stream, "g", "0")
    client.ask("XREADGROUP", "GROUP", "g", "c", "COUNT", "100", "STREAMS", stream, ">")
    reply = client.transact(f"SET {lock} 1 NX", f"XAUTOCLAIM {stream} g c 600000 0-0")
    assert reply.startswith(b"*2\r\n+OK\r\n*3" if is_even else TOO_MUCH)
