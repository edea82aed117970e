"""Connections that always have a read under way, as when all tasks of a program share one."""

import pytest

from tests.unit.node.harness import Client, Cluster

pytestmark = pytest.mark.slow

ONE = b"$1\r\n1\r\n"


def keep_reading(client, count):
    """Send a read every 20 ms, each before the previous one has its reply. Returns the tickets."""
    cluster, tickets = client.cluster, []
    for _ in range(count):
        tickets.append(client.send("GET", "k"))
        cluster.step()
        cluster.clock.us += 20_000
        for node in cluster.nodes.values():
            node.tick()
    return tickets


@pytest.mark.only("paxos")
@pytest.mark.parametrize("own_write", ["acknowledged", "open"])
def test_reads_recover_while_a_write_all_follower_is_away(own_write):
    cluster = Cluster(quorum="all")
    near, away = cluster.followers()
    client = Client(cluster, near)
    client.send("SET", "k", "1")
    keep_reading(client, 10)
    cluster.stop(away)
    writer = client if own_write == "open" else Client(cluster, cluster.leader())
    writer.send("SET", "other", "1")
    keep_reading(client, 500)
    tickets = keep_reading(client, 20)
    cluster.pass_ms(100)
    assert {client.replies[ticket] for ticket in tickets} == {ONE}
    assert cluster.idle()


@pytest.mark.only("paxos")
def test_a_parked_write_all_read_sees_the_parked_write_before_it():
    cluster = Cluster(quorum="all")
    client = Client(cluster, cluster.follower())
    client.send_watch("other")
    client.send("SET", "k", "1")
    assert client.ask("GET", "k") == ONE
    assert cluster.idle()


@pytest.mark.only("paxos")
def test_write_all_reads_keep_their_order_when_the_write_before_them_is_answered():
    cluster = Cluster(quorum="all")
    reader, writer = Client(cluster, cluster.leader()), Client(cluster, cluster.leader())
    reader.send("SET", "k", "0")
    tickets = []
    for _ in range(10):
        writer.send("INCR", "k")
        tickets += keep_reading(reader, 1)
    cluster.run()
    values = [int(reader.replies[ticket].split()[1]) for ticket in tickets]
    assert values == sorted(values)


@pytest.mark.xfail(strict=True, reason="a read follows an unanswered one to the leader")
def test_old_reads_become_local_although_their_connection_never_pauses():
    cluster = Cluster()
    client = Client(cluster, cluster.follower())
    client.node.commands.old_reads.accept(client.session, 1000)
    keep_reading(client, 100)
    forwards = client.node.counters["forwards"]
    keep_reading(client, 20)
    assert client.node.counters["forwards"] == forwards


@pytest.mark.xfail(strict=True, reason="a read follows an unanswered one into the batches")
def test_reads_leave_the_batches_after_a_write_although_they_overlap():
    cluster = Cluster()
    client = Client(cluster, cluster.follower())
    counters = cluster.nodes[cluster.leader()].counters
    client.send("SET", "k", "1")
    keep_reading(client, 100)
    batched = counters["batch_commands"]
    keep_reading(client, 20)
    assert counters["batch_commands"] == batched


@pytest.mark.only("paxos")
@pytest.mark.parametrize("writes", [False, True])
def test_dropped_write_all_reads_do_not_delay_the_last_write_of_a_client_that_has_left(writes):
    """The write would replace what the program has written since on another connection."""
    cluster = Cluster(quorum="all")
    client = Client(cluster, cluster.follower())
    client.send("SET", "other", "1")
    for _ in range(100):
        client.send("GET", "other")
        if writes:
            client.send("INCR", "other")
    client.send("SET", "k", "1")
    client.node.commands.close_session(client.session)
    # The leader hands over, and sends the pipeline back.
    cluster.nodes[cluster.leader()].begin_stop()
    keep_reading(Client(cluster, client.number), 30)
    assert not client.session.waiting
    assert Client(cluster, client.number).ask("GET", "k") == ONE
    assert cluster.idle()


@pytest.mark.only("paxos")
@pytest.mark.xfail(strict=True, reason="a refused write-all read holds up its whole connection")
@pytest.mark.parametrize("later_writes", ["own", "another client's"])
def test_a_refused_write_all_read_does_not_delay_writes_to_other_shards(later_writes):
    cluster = Cluster(4, shards=4, replication_factor=3, quorum="all", pipelined_commands_min=4)
    cluster.pass_ms(500, tick_ms=50)
    member = cluster.members[1]
    shard_of, members_of = member.commands.router.shard, member.announcements.members_of
    leader = cluster.leader(shard_of(0, b"k"))
    away = min(set(members_of(shard_of(0, b"k")).voters) - {leader})
    keys = map(str, range(50))
    healthy = next(key for key in keys if away not in members_of(shard_of(0, key.encode())).voters)
    cluster.stop(away)
    client = Client(cluster, leader)
    writer = client if later_writes == "own" else Client(cluster, leader)
    client.send("SET", "{k}other", "1")
    keep_reading(client, 150)
    for _ in range(6):
        writer.send("SET", "{k}other", "1")
        ticket = client.send("INCR", healthy)
        keep_reading(client, 25)
        assert ticket in client.replies
