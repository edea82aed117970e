"""What fetching the pages of excerpts costs if round trips are slow or keys are busy."""

import pytest

from quoit.base import limits
from quoit.data.collections.list import List
from tests.unit.node.harness import Client
from tests.unit.node.held_letters import HeldReads, another_leaders_shard
from tests.unit.node.receipts.test_receipts import count
from tests.unit.node.transactions.test_spanning import settled
from tests.unit.node.transactions.test_spanning_far import (
    commits,
    far_cluster,
    forwarding_client,
    pass_slowly,
)

JOBS = [b"job%03d" % number + b"x" * 400 for number in range(100)]
UNNAMED = "EVAL return(redis.call('INCR','u')) 0"


def far_list():
    """A cluster, a client of the first shard's leader, a key there, and a list of 40 KB on another node."""
    cluster, keys = far_cluster(3)
    client, far = Client(cluster, cluster.leader()), keys[another_leaders_shard(cluster)]
    client.ask("RPUSH", far, *JOBS)
    return cluster, client, keys[0], far


def scattered(key):
    """Commands that each need another page."""
    return [f"LINDEX {key} {rank}" for rank in range(10, 90, 10)]


@pytest.mark.slow
@pytest.mark.parametrize("rounds", [2, 32])
def test_a_repetition_that_lacks_pages_is_not_committed_long_after_its_reply(monkeypatch, rounds):
    """The client waits a second after UNKNOWN, finds that nothing has changed, and sends it again."""
    monkeypatch.setattr(limits, "FETCH_ROUNDS_MAX", rounds)
    cluster, _, near, far = far_list()
    client = forwarding_client(cluster)
    cluster.slow = {(client.number, cluster.leader())}
    ticket = client.send_exec(f"INCR {near}", *scattered(far))
    cluster.run()
    cluster.waiting.clear()  # The original is lost, and the repetition arrives just before the reply.
    cluster.pass_ms(4_800, tick_ms=50)
    pass_slowly(cluster, 100, 1_000, lambda: ticket in client.replies)
    assert client.replies[ticket].startswith(b"-UNKNOWN")
    pass_slowly(cluster, 100, 1_000)
    cluster.release()
    seen = Client(cluster, cluster.leader())
    seen.send("GET", near)
    cluster.pass_ms(1_000, tick_ms=50)
    assert seen.ask("GET", near) == seen.replies[1]


def transact_slowly(cluster, client, delay_ms, *lines):
    """The reply to a transaction, and for how many round trips the client has waited."""
    began_us, ticket = cluster.clock.us, client.send_exec(*lines)
    pass_slowly(cluster, delay_ms, 10_000, lambda: ticket in client.replies)
    cluster.release()
    return client.replies[ticket], (cluster.clock.us - began_us) // (2_000 * delay_ms)


@pytest.mark.parametrize(("first", "most"), [("LLEN", 5), ("INCR", 6)])
def test_a_small_collection_is_copied_after_one_slow_round_trip(first, most):
    cluster, client, near, far = far_list()
    reply, trips = transact_slowly(cluster, client, 10, f"{first} {near}", *scattered(far))
    assert reply.endswith(b"".join(b"$406\r\n%s\r\n" % job for job in JOBS[10:90:10]))
    assert trips <= most
    assert settled(cluster)


@pytest.mark.parametrize("popped", [12, 100])
def test_a_copy_of_a_newer_version_is_not_used(popped):
    cluster, client, near, far = far_list()
    reads = HeldReads(cluster, b"PAGES")
    client.transact(f"INCR {near}", f"LINDEX {far} 10", f"LINDEX {far} 90")
    cluster.pass_ms(20)
    cluster.frames += reads.held
    reads = HeldReads(cluster, b"HELD")
    cluster.run()
    assert reads.held
    shard = another_leaders_shard(cluster)
    other = Client(cluster, cluster.leader(shard))
    other.node.serving[shard].locks.forget_grants()
    other.ask("LPOP", far, str(popped))
    reads.release()
    cluster.pass_ms(100)
    tenth = JOBS[22] if popped == 12 else b"$-1"
    assert client.replies[client.ticket].endswith(tenth + b"\r\n$-1\r\n")
    assert settled(cluster)


def test_a_read_of_a_small_list_that_changes_now_and_then_locks_nothing():
    cluster, client, near, far = far_list()
    writer = Client(cluster, cluster.leader(another_leaders_shard(cluster)))
    ticket = client.send_exec(f"LLEN {near}", *scattered(far))
    for _ in range(8):
        writer.send("RPUSH", far, "job")
        pass_slowly(cluster, 10, 100)
    assert JOBS[80] in client.replies[ticket]
    assert not commits(cluster)


@pytest.mark.slow
@pytest.mark.parametrize("first", ["LLEN", "INCR"])
@pytest.mark.parametrize(("delay_ms", "start"), [(50, b"*9\r\n"), (140, b"-CLUSTERDOWN")])
def test_a_collection_that_cannot_be_copied_gets_more_time(monkeypatch, first, delay_ms, start):
    monkeypatch.setattr(limits, "LENT_BYTES_MAX", 20_000)
    cluster, client, near, far = far_list()
    reply, _ = transact_slowly(cluster, client, delay_ms, f"{first} {near}", *scattered(far))
    assert reply.startswith(start)
    assert settled(cluster)


def test_a_collection_that_is_larger_than_it_seems_is_fetched_in_pages(monkeypatch):
    monkeypatch.setattr(limits, "LENT_BYTES_MAX", 20_000)
    monkeypatch.setattr(List, "about_bytes", lambda _: 100)
    cluster, client, near, far = far_list()
    for first in ("LLEN", "INCR"):
        reply, _ = transact_slowly(cluster, client, 10, f"{first} {near}", *scattered(far))
        assert JOBS[80] in reply


def test_a_key_that_expires_under_the_lock_delays_nothing():
    cluster, client, near, far = far_list()
    client.ask("PEXPIRE", far, "35")
    reply, trips = transact_slowly(cluster, client, 10, f"INCR {near}", *scattered(far))
    assert reply.startswith(b"*9\r\n:1\r\n") and trips <= 6


@pytest.mark.slow
@pytest.mark.parametrize("first", ["LLEN", "INCR"])
@pytest.mark.parametrize("after_ms", [30, 50])
def test_the_leader_may_stop_between_two_round_trips(first, after_ms):
    cluster, client, near, far = far_list()
    ticket = client.send_exec(f"{first} {near}", *scattered(far))
    pass_slowly(cluster, 10, after_ms)
    cluster.stop(cluster.leader(another_leaders_shard(cluster)))
    cluster.release()
    cluster.pass_s(5)
    assert client.replies[ticket].startswith(b"*9\r\n:%d\r\n" % (first == "INCR"))
    assert JOBS[80] in client.replies[ticket]
    assert settled(cluster)


@pytest.mark.slow
@pytest.mark.parametrize("block", [[], ["BLOCK", "0"]])
def test_streams_that_cannot_be_copied_are_read_in_small_steps(monkeypatch, block):
    monkeypatch.setattr(limits, "LENT_BYTES_MAX", 400_000)
    cluster, keys = far_cluster(2)
    client = Client(cluster, 1)
    for key in keys:
        client.transact(*[f"XADD {key} 1-* a {'x' * 1000}"] * 600)
    streams = [*block, "STREAMS", *keys, "1-100", "1-100"]
    assert client.ask("XREAD", "COUNT", "100", *streams).count(b"x" * 1000) == 200
    assert client.ask("XREAD", "COUNT", "400", *streams).startswith(b"-ERR too much is needed")


@pytest.mark.slow
def test_a_repeated_script_with_an_unnamed_key_is_committed_beside_an_excerpt():
    cluster, keys = far_cluster(6)
    client = Client(cluster, cluster.follower())
    Client(cluster, 1).ask("RPUSH", keys[1], *JOBS)
    count(client, 1, again=1)
    lines = f"EXISTS {' '.join(keys)}", f"RPUSH {keys[1]} job", UNNAMED
    reply, _ = transact_slowly(cluster, client, 70, *lines)
    assert reply == b"*3\r\n:1\r\n:101\r\n:1\r\n"
    assert settled(cluster)


def test_an_unnamed_key_fails_at_once_beside_a_collection_that_cannot_be_copied(monkeypatch):
    monkeypatch.setattr(limits, "LENT_BYTES_MAX", 20_000)
    cluster, client, near, far = far_list()
    assert client.transact(f"INCR {near}", f"LLEN {far}", UNNAMED).startswith(b"-ERR too much")
    assert settled(cluster)
