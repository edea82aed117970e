"""Which reads go on while a write-all replica is away."""

import pytest

from quoit.quorum.agreement import GIVE
from quoit.shard.chores import begin_chore
from quoit.wire.handshake import PROTOCOL
from tests.known_limits import beyond
from tests.unit.node.harness import Client, Cluster

pytestmark = [pytest.mark.slow, pytest.mark.only("paxos")]

ONE = b"$1\r\n1\r\n"


def test_a_key_that_expires_unread_does_not_stop_the_reads_of_other_keys():
    cluster = Cluster(quorum="all")
    client, followers = Client(cluster, cluster.leader()), cluster.followers()
    client.ask("SET", "k", "1")
    client.ask("SET", "brief", "1", "PX", "1000")
    for follower in followers:
        cluster.stop(follower)
        cluster.pass_s(2)
    assert client.ask("GET", "k") == ONE
    for follower in followers:
        cluster.start(follower)
    cluster.pass_s(3)
    assert not cluster.members[client.number].expiry.has_due(cluster.clock.wall_ms())


@pytest.mark.xfail(strict=True, reason="a parked read joins the batch of a later write")
def test_a_read_does_not_fail_with_a_later_write_of_its_connection():
    cluster = Cluster(quorum="all")
    client = Client(cluster, cluster.leader())
    client.ask("SET", "k", "1")
    cluster.stop(cluster.follower())
    client.send("SCAN", "0")
    ticket = client.send("GET", "k")
    client.send("SET", "other", "1")
    cluster.pass_s(5)
    assert client.replies[ticket] == ONE


def with_a_receipt():
    """Returns a write-all cluster in which `k` is 1, its leader, a follower, and the other one's client."""
    cluster = Cluster(quorum="all")
    leader, (follower, survivor) = cluster.leader(), cluster.followers()
    client = Client(cluster, survivor)
    client.ask("SET", "k", "1")
    client.ask("GETSET", "k", "1")
    cluster.pass_s(1)
    return cluster, leader, follower, client


def read_without(cluster, leader, client):
    """The reply to `GET k` after the leader has died, too."""
    cluster.pass_s(1)
    cluster.stop(leader)
    ticket = client.send("GET", "k")
    cluster.pass_s(7)
    return client.replies[ticket]


def test_old_receipts_open_no_write_while_a_replica_is_away():
    """Each node calls `drop_replies` once a minute, so this needs no client and no operator."""
    cluster, leader, away, client = with_a_receipt()
    cluster.stop(away)
    cluster.pass_s(1)
    assert cluster.nodes[leader].replicas[0].drop_replies(0, cluster.clock.us)
    assert read_without(cluster, leader, client) == ONE

    cluster.start(leader)
    cluster.start(away)
    cluster.pass_s(3)
    replica = cluster.nodes[cluster.leader()].replicas[0]
    assert replica.drop_replies(0, cluster.clock.us)
    cluster.pass_ms(100)
    assert not replica.drop_replies(0, cluster.clock.us)


@pytest.mark.parametrize("drops", [False, True])
def test_old_receipts_open_no_write_while_a_disk_hangs(drops):
    cluster, leader, slow, client = with_a_receipt()
    cluster.held = {slow}
    cluster.pass_s(1)
    if drops:
        cluster.nodes[leader].replicas[0].drop_replies(0, cluster.clock.us)
    assert read_without(cluster, leader, client) == ONE


def test_wrong_counts_open_no_write_while_a_replica_is_away():
    cluster, leader, away, client = with_a_receipt()
    cluster.stop(away)
    cluster.pass_s(1)
    cluster.nodes[leader].replicas[0].correct_counts({0: 1}, cluster.clock.us)
    assert read_without(cluster, leader, client) == ONE


@pytest.mark.parametrize("place", ["$", "+"])
def test_a_reader_of_changes_opens_no_write_while_a_replica_is_away(place):
    cluster = Cluster(quorum="all", meta_shard=True, sealed=PROTOCOL)
    cluster.pass_s(3)
    leader, (away, survivor) = cluster.leader(), cluster.followers()
    client = Client(cluster, survivor)
    client.ask("SET", "k", "1")
    cluster.pass_s(1)
    cluster.stop(away)
    cluster.pass_s(3)
    client.send("XREAD", "STREAMS", "__keyspace@0__:*", place)
    cluster.pass_s(12)
    cluster.stop(leader)
    ticket = client.send("GET", "k")
    cluster.pass_s(8)
    assert client.replies[ticket] == ONE


@pytest.mark.parametrize(
    "write_ms", [900, beyond("the two log writes of a mark outlast the feed's patience", 1500)]
)
def test_a_reader_of_changes_gets_its_place_on_slow_disks(write_ms):
    cluster = Cluster(quorum="all", meta_shard=True, sealed=PROTOCOL)
    cluster.pass_s(3)
    client = Client(cluster, cluster.follower())
    client.ask("SET", "k", "1")
    cluster.held, begun_ms = set(cluster.nodes), {}
    ticket = client.send("XREAD", "STREAMS", "__keyspace@0__:*", "+")
    for now_ms in range(0, 10_000, 50):
        cluster.pass_ms(50, tick_ms=50)
        for number in list(cluster.writes):
            if now_ms - begun_ms.setdefault(number, now_ms) >= write_ms:
                cluster.persist(number)
                del begun_ms[number]
    assert b"progress" in client.replies[ticket]


@pytest.mark.parametrize("merges", [False, True])
def test_a_merge_opens_no_write_while_a_replica_of_the_giver_is_away(merges):
    cluster = Cluster(size=5, shards=5, quorum="all")
    leader = cluster.leader(1)
    voters = cluster.nodes[leader].replicas[1].core.members.voters
    takers = cluster.nodes[cluster.leader(0)].replicas[0].core.members.voters
    away = next(one for one in voters if one != leader and one not in takers)
    survivor = next(one for one in voters if one not in (leader, away))
    router = cluster.nodes[leader].shards.router
    key = next(key for key in map(str, range(99)) if router.shard(0, key.encode()) == 1)
    client = Client(cluster, survivor)
    client.ask("SET", key, "1")
    cluster.pass_s(1)
    cluster.stop(away)
    cluster.pass_s(3)
    if merges:
        cluster.members[leader].splitting.give(1, 0, 0)
    cluster.pass_s(3)
    cluster.stop(leader)
    ticket = client.send("GET", key)
    cluster.pass_s(8)
    assert client.replies[ticket] == ONE


def test_a_key_that_expires_just_after_a_death_opens_no_write():
    cluster, leader, away, client = with_a_receipt()
    client.ask("SET", "brief", "1", "PX", "100")
    cluster.pass_ms(90)
    cluster.stop(away)
    assert read_without(cluster, leader, client) == ONE


@pytest.mark.parametrize("line", ["GET brief", "SCAN 0 MATCH k", "KEYS *", "RANDOMKEY"])
def test_a_command_that_comes_across_an_expired_key_leaves_its_deletion_open(line):
    cluster, leader, away, client = with_a_receipt()
    for number in ("", *range(20)):
        client.ask("SET", f"brief{number}", "1", "PX", "500")
    cluster.stop(away)
    cluster.pass_s(2)
    ticket = client.send(*line.split())
    cluster.pass_s(12)
    assert client.replies[ticket].startswith(b"-CLUSTERDOWN")
    reader = Client(cluster, client.number)
    assert reader.ask("GET", "k") == ONE
    assert read_without(cluster, leader, reader).startswith(b"-CLUSTERDOWN")


@pytest.mark.parametrize(
    "is_full", [False, beyond("an empty entry may use the last room of a follower's log", True)]
)
def test_keys_that_expire_open_no_write_while_a_followers_disk_is_full(is_full):
    cluster = Cluster(quorum="all", segment_bytes=1 << 16)
    leader, (follower, survivor) = cluster.leader(), cluster.followers()
    writer = Client(cluster, leader)
    writer.ask("SET", "k", "1")
    for number in range(8):
        writer.ask("SET", f"brief{number}", "1", "PX", str(500 + 200 * number))
    if is_full:
        cluster.disks[follower].full()
        cluster.pass_ms(100)
        log = cluster.nodes[follower].disk.log
        while not log.is_scarce:
            assert writer.ask("SET", "filler", "x" * (log.left_bytes // 4)) == b"+OK\r\n"
    cluster.pass_s(2)
    assert read_without(cluster, leader, Client(cluster, survivor)) == ONE


def test_a_split_waits_for_a_hanging_disk_without_opening_a_write():
    cluster, leader, slow, client = with_a_receipt()
    cluster.held = {slow}
    assert cluster.members[leader].splitting.begin(0, 0, 1, 0) == ""
    cluster.pass_s(15)
    assert read_without(cluster, leader, client) == ONE


def test_a_refused_merge_opens_no_write_while_a_replica_is_away():
    cluster, leader, away, client = with_a_receipt()
    cluster.stop(away)
    cluster.pass_s(1)
    cluster.members[leader].splitting.give(0, 1, epoch=1)
    assert read_without(cluster, leader, client) == ONE


def test_a_long_outage_costs_one_empty_entry_and_the_key_is_deleted_afterwards():
    cluster, leader, away, client = with_a_receipt()
    client.ask("SET", "brief", "1", "PX", "500")
    cluster.stop(away)
    core = cluster.nodes[leader].replicas[0].core
    index = core.last_index
    cluster.pass_s(30)
    assert core.last_index == index + 1
    cluster.start(away)
    cluster.pass_s(3)
    assert not cluster.members[leader].expiry.has_due(cluster.clock.wall_ms())


def outcomes_of_a_chore(replica):
    """Begins a chore, and returns the list in which it notes how it ends."""
    outcomes = []
    begin_chore(replica, lambda: outcomes.append("ran"), lambda: outcomes.append("given up"))
    return outcomes


def test_a_chore_waits_on_if_one_voter_leaves_before_another_one_returns():
    cluster, leader, slow, client = with_a_receipt()
    cluster.held = {slow}
    outcomes = outcomes_of_a_chore(cluster.nodes[leader].replicas[0])
    cluster.pass_ms(100)
    cluster.stop(client.number)
    cluster.pass_s(2)
    cluster.held = set()
    cluster.persist(slow)
    cluster.pass_s(10)
    assert outcomes == ["given up"]


def test_a_chore_is_given_up_when_the_epoch_of_the_slots_changes():
    cluster, leader, _, _ = with_a_receipt()
    replica = cluster.nodes[leader].replicas[0]
    replica.core.propose(b"0", cluster.clock.us, GIVE)
    outcomes = outcomes_of_a_chore(replica)
    cluster.pass_ms(100)
    assert outcomes == ["given up"]


def test_a_chore_is_given_up_with_the_leadership():
    cluster, leader, away, client = with_a_receipt()
    cluster.stop(away)
    cluster.stop(client.number)
    outcomes = outcomes_of_a_chore(cluster.nodes[leader].replicas[0])
    cluster.pass_s(2)
    assert outcomes == ["given up"]


def test_a_write_with_an_unknown_outcome_applies_when_the_replica_is_back():
    """docs/how-to/errors.md lists this among the causes of late writes."""
    cluster = Cluster(quorum="all")
    client, away = Client(cluster, cluster.leader()), cluster.follower()
    client.ask("SET", "k", "1")
    cluster.stop(away)
    ticket = client.send("SET", "k", "2")
    cluster.pass_s(30)
    assert client.replies[ticket].startswith(b"-UNKNOWN")
    cluster.start(away)
    cluster.pass_s(5)
    assert client.ask("GET", "k") == b"$1\r\n2\r\n"
