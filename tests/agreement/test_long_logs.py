"""Followers that need entries which the leader has no longer in memory."""

import pytest

from quoit.base import limits
from quoit.paxos.messages import Ask

from .cluster import Cluster, T

ENTRIES = 100


def with_a_long_log(protocol):
    """The leader has all entries on its disk but few in memory, and replica 3 has none of them."""
    cluster = Cluster(3, protocol=protocol, append_bytes_max=50, cache_bytes_max=200)
    leader = cluster.elect(1)
    for _ in range(ENTRIES):
        cluster.propose(1, b"x" * 50)
        cluster.settle(1, 2)
    assert leader.log.cache_first > ENTRIES // 2
    return cluster, leader


def appends(cluster):
    """How many messages with entries are on their way to replica 3."""
    return sum(1 for _, to, body in cluster.bus if to == 3 and getattr(body, "entries", ()))


@pytest.mark.parametrize("protocol", ["raft", "paxos"])
@pytest.mark.parametrize("lossy", [False, True])
def test_a_leader_reads_little_of_its_log_at_once(protocol, lossy):
    """Reading blocks the node, which has to send heartbeats in time."""
    cluster, leader = with_a_long_log(protocol)
    most = rounds = 0
    while cluster.core(3).last_index < leader.last_index:
        rounds += 1
        assert rounds < 2_000
        if not cluster.bus:
            cluster.now_us += T // 5
            cluster.tick(1)
        before = appends(cluster)
        if lossy and before and rounds % 60 == 0:
            cluster.bus = []
            continue
        cluster.deliver(cluster.bus.pop(0))
        most = max(most, appends(cluster) - before)
        for number in cluster.replicas:
            cluster.persist(number)
    assert 1 < most <= 8


@pytest.mark.parametrize("protocol", ["raft", "paxos"])
def test_a_follower_that_returns_is_served_at_once(protocol):
    """Many appends to it were lost, and the leader has no longer in memory what comes after them."""
    cluster = Cluster(3, protocol=protocol, append_bytes_max=50, cache_bytes_max=200)
    leader = cluster.elect(1)
    cluster.run(100_000)
    for _ in range(ENTRIES):
        cluster.propose(1, b"x" * 50)
        cluster.settle(1, 2)
    assert len(leader.progress[3].inflight) > 8
    cluster.now_us += T // 5
    cluster.tick(1)
    cluster.settle()
    assert cluster.core(3).last_index == leader.last_index


@pytest.mark.parametrize("protocol", ["raft", "paxos"])
def test_appends_that_wait_for_a_slow_connection_are_not_sent_again(protocol):
    """Heartbeats overtake them, so their answers say nothing about the appends. Too many would break the
    connection. A large entry counts as several appends."""
    cluster = Cluster(3, protocol=protocol, append_bytes_max=50, inflight_appends_max=8)
    cluster.elect(1)
    cluster.run(100_000)
    waiting = []

    def waits(message):
        entries = getattr(message[2], "entries", None)
        if message[1] == 3 and entries is not None:
            waiting.extend(entries)
            return True
        return False

    cluster.lost = waits
    for _ in range(20):
        cluster.propose(1, b"x" * 150)
        cluster.run(T // 5)
    assert len(waiting) == 2
    cluster.lost = lambda message: False
    cluster.run(T)
    assert cluster.core(3).last_index == cluster.core(1).last_index


@pytest.mark.parametrize("protocol", ["raft", "paxos"])
def test_only_entries_that_a_follower_lacks_fill_the_cache(protocol):
    cluster = Cluster(3, protocol=protocol, cache_bytes_max=8_000)
    leader = cluster.elect(1)

    def write(*connected):
        for _ in range(ENTRIES):
            cluster.propose(1, b"x" * 50)
            cluster.settle(*connected)

    write(1, 2, 3)
    assert max(cluster.core(number).log.cache_bytes for number in (1, 2, 3)) <= 1_000
    assert leader.log_bytes() == 50 * ENTRIES
    write(1, 2)
    assert not leader.log.on_disk(cluster.core(3).last_index + 1)
    assert cluster.core(2).log.cache_bytes <= 1_000
    write(1, 2)
    assert leader.log.cache_bytes <= 8_000


@pytest.mark.parametrize(("cache", "room"), [(8_000, 20_000), (8_000, 5_000), (200, 5_000)])
def test_an_acceptor_reads_no_entries_to_say_that_it_would_promise(monkeypatch, cache, room):
    """Reading blocks the node, and the candidate asks again meanwhile. But the entries have to fit."""
    cluster = Cluster(3, protocol="paxos", cache_bytes_max=cache)
    cluster.elect(1)
    for _ in range(ENTRIES):
        cluster.propose(1, b"x" * 50)
        cluster.settle(1, 2)
    monkeypatch.setattr(limits, "FRAME_BYTES_MAX", limits.FRAME_HEAD_BYTES_MAX + room)
    acceptor, fits = cluster.core(2), room > 50 * ENTRIES
    if fits:
        acceptor.log.reader = None
    acceptor.step(3, Ask(cluster.core(3).next_ballot(), 1, 1, acceptor.term), cluster.now_us + T)
    assert acceptor.after[-1][1].granted == fits


@pytest.mark.parametrize("fits", [True, False])
def test_an_acceptor_measures_a_backlog_only_once(monkeypatch, fits):
    """It has too few sizes in memory, as after a restart."""
    cluster, _ = with_a_long_log("paxos")
    room = 20_000 if fits else 5_000
    monkeypatch.setattr(limits, "FRAME_BYTES_MAX", limits.FRAME_HEAD_BYTES_MAX + room)
    acceptor = cluster.core(2)

    def would_promise(commit):
        ask = Ask(cluster.core(3).next_ballot(), commit, commit, acceptor.term)
        acceptor.step(3, ask, cluster.now_us + T)
        return acceptor.after[-1][1].granted

    assert would_promise(1) == fits
    with monkeypatch.context() as patch:
        patch.setattr(acceptor.log, "reader", None)
        assert would_promise(1) == fits
    assert would_promise(ENTRIES // 2), "the candidate lacks less now"
    cluster.propose(1, b"x" * room)
    cluster.settle(1, 2)
    assert not would_promise(ENTRIES // 2), "the log has grown"
