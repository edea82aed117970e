"""The shards of a node share the room in its log, and keep some for the transactions they have voted for."""

import pytest

from quoit.base import limits
from quoit.node.services.participant import Participant
from quoit.shard.receipts import OVERTAKEN
from tests.unit.node.disk.test_flush_on_full_disks import LIBRARY
from tests.unit.node.disk.test_full_disk import OK, fill
from tests.unit.node.harness import Client, Cluster
from tests.unit.node.held_letters import key_in
from tests.unit.node.receipts.test_late_originals import connection
from tests.unit.node.transactions.test_spanning import settled


def test_a_flush_that_just_fits_beside_many_functions_is_committed(monkeypatch):
    monkeypatch.setattr(limits, "ENTRY_BYTES_MAX", 200_000)
    cluster = Cluster(1, shards=2)
    client, home, other = Client(cluster, 1), key_in(cluster, 0), key_in(cluster, 1)
    library = (
        "#!lua name=many\nfor n = 1, 700 do redis.register_function('f' .. n, function() end) end"
    )
    assert client.ask("FUNCTION", "LOAD", library) == b"$4\r\nmany\r\n"
    assert client.ask("SET", other, "old") == OK
    for size in range(160_000, 0, -1000):
        reply = client.transact(f"GET {home}", "FLUSHALL", f"SET {other} {'x' * size}")
        if not reply.startswith(b"-ERR too much"):
            break
    assert settled(cluster)
    assert client.ask("STRLEN", other) == b":%d\r\n" % size


@pytest.mark.parametrize("shards", [1, 8])
def test_a_flush_keeps_the_libraries_without_logging_them(shards, monkeypatch):
    monkeypatch.setattr(limits, "ENTRY_BYTES_MAX", 200_000)
    cluster = Cluster(1, shards=shards)
    client, counters = Client(cluster, 1), cluster.nodes[1].counters
    keys = [key_in(cluster, shard) for shard in range(shards)]
    for name in ("one", "two"):
        library = LIBRARY.replace("one", name) + "x" * 110_000
        assert client.ask("FUNCTION", "LOAD", library).startswith(b"$3")
    for key in keys:
        assert client.ask("SET", key, "v") == OK
    before = counters["log_bytes"]
    assert client.ask("FLUSHALL") == OK
    assert settled(cluster)
    assert counters["log_bytes"] - before < 100_000
    assert client.ask("DBSIZE") == b":0\r\n"
    assert {client.ask("FCALL", "two", "1", key) for key in keys} == {b":1\r\n"}


def test_the_libraries_of_all_shards_go_into_one_log_write():
    """Nothing spreads them out, so they hold up the node. docs/reference/limits.md states this limit."""
    cluster = Cluster(1, shards=8)
    sizes, persist = [], cluster.persist
    cluster.persist = lambda node: sizes.append(len(cluster.writes[node].data)) or persist(node)
    assert Client(cluster, 1).ask("FUNCTION", "LOAD", LIBRARY + "x" * 100_000).startswith(b"$3")
    assert max(sizes) > 7 * 100_000


@pytest.fixture
def roomy(monkeypatch):
    """A node with 16 shards and a library of 500 kB, whose disk has room for ten entries of that size."""
    monkeypatch.setattr(limits, "LOG_SEGMENT_BYTES", 1 << 20)
    monkeypatch.setattr(limits, "DISK_RESERVE_BYTES", 1 << 18)
    cluster = Cluster(1, shards=16)
    client, disk = Client(cluster, 1), cluster.nodes[1].disk
    assert client.ask("FUNCTION", "LOAD", LIBRARY + "x" * 500_000).startswith(b"$3")
    assert client.ask("SET", "k", "v") == OK
    disk.compaction.want_flush()
    assert settled(cluster)
    cluster.disks[1].free_bytes = lambda: 5_000_000
    cluster.pass_ms(50)
    assert disk.space.is_ample
    return cluster


@pytest.mark.slow
def test_a_flush_works_although_the_libraries_exceed_the_free_space(roomy):
    client = Client(roomy, 1)
    assert client.ask("FLUSHALL") == OK
    assert settled(roomy)
    assert client.ask("DBSIZE") == b":0\r\n"


@pytest.mark.slow
def test_a_library_is_refused_if_its_copies_exceed_the_free_space(roomy):
    client = Client(roomy, 1)
    reply = client.ask("FUNCTION", "LOAD", "REPLACE", LIBRARY + "y" * 500_000)
    assert reply.startswith(b"-DISKFULL")
    assert settled(roomy)
    roomy.pass_ms(50)
    assert client.ask("SET", "k", "w" * 500_000) == OK


@pytest.mark.slow
def test_the_writes_of_all_shards_share_the_free_space(roomy):
    clients = [Client(roomy, 1) for _ in range(16)]
    sent = [
        (client, client.send("SET", key_in(roomy, shard), "v" * 500_000))
        for shard, client in enumerate(clients)
    ]
    roomy.pass_ms(500)
    assert {client.replies.get(ticket, b"")[:9] for client, ticket in sent} == {OK, b"-DISKFULL"}


def full_of_keys(shards, count):
    """A node that has room only for deletions, a client, and its keys besides `big`."""
    cluster = Cluster(1, shards=shards)
    cluster.pass_ms(500)
    client, keys = Client(cluster, 1), [f"{number:0100}" for number in range(count)]
    assert client.ask("MSET", *[word for key in keys for word in (key, "v")]) == OK
    assert client.ask("SET", "big", "v" * 50_000) == OK
    assert settled(cluster)
    fill(cluster)
    while client.ask("EXPIRE", "big", "1000") == b":1\r\n":
        cluster.pass_ms(10)
    return cluster, client, keys


@pytest.mark.parametrize("count", range(200, 1000, 80))
def test_a_deletion_on_many_shards_of_a_full_disk_leaves_no_locks(count):
    cluster, client, keys = full_of_keys(16, count)
    reply = client.ask("DEL", *keys)
    is_refused = reply.startswith(b"-DISKFULL") and count > 200
    assert is_refused or reply == b":%d\r\n" % count
    assert settled(cluster)
    assert client.ask("DBSIZE") == b":%d\r\n" % (1 + count * is_refused)
    cluster.pass_ms(50)
    assert client.ask("FLUSHALL") == OK


@pytest.mark.slow
def test_other_commands_leave_the_room_for_a_commit(monkeypatch):
    cluster, client, keys = full_of_keys(4, 2000)
    with monkeypatch.context() as patch:
        patch.setattr(Participant, "_commit", lambda *_: None)
        assert client.ask("DEL", *keys[:300]) == b":300\r\n"
        cluster.pass_ms(50)
        assert any(client.ask("DEL", key).startswith(b"-DISKFULL") for key in keys[300:])
    cluster.pass_s(3)
    assert client.ask("EXISTS", *keys[:300]) == b":0\r\n"


def test_a_commit_that_has_lost_its_room_does_not_prevent_deletions(monkeypatch):
    """Only deletions can make room for it again."""
    cluster = Cluster(1, shards=3)
    client = Client(cluster, 1)
    home, large, other = (key_in(cluster, shard) for shard in range(3))
    assert client.ask("SET", other, "v") == OK
    with monkeypatch.context() as patch:
        patch.setattr(Participant, "_commit", lambda *_: None)
        assert client.ask("MSET", home, "v", large, "v" * 600_000) == OK
        fill(cluster)
    cluster.pass_s(3)
    assert cluster.nodes[1].replicas[1].locks.intents
    assert client.ask("DEL", other) == b":1\r\n"
    cluster.disks[1].full(False)
    cluster.pass_s(3)
    assert client.ask("STRLEN", large) == b":600000\r\n"


@pytest.mark.slow
def test_a_follower_without_room_for_a_commit_serves_its_own_shards(monkeypatch):
    monkeypatch.setattr(limits, "DISK_RESERVE_BYTES", 1 << 18)
    cluster = Cluster(3, shards=3)
    small = cluster.leader(2)
    assert small not in (cluster.leader(0), cluster.leader(1))
    client, node = Client(cluster, small), cluster.nodes[small]
    home, large, other = (key_in(cluster, shard) for shard in range(3))
    with monkeypatch.context() as patch:
        patch.setattr(Participant, "_commit", lambda *_: None)
        assert client.ask("MSET", home, "v", large, "v" * 3_000_000) == OK
        cluster.pass_ms(200)
        node.disk.compaction.want_flush()
        cluster.pass_ms(200)
        cluster.disks[small].free_bytes = lambda: 2_000_000
        cluster.pass_ms(50)
    cluster.pass_s(3)
    assert node.disk.space.has_room
    assert node.replicas[1].locks.intents
    assert client.ask("SET", other, "v") == OK


@pytest.mark.parametrize(("part", "reply"), [(5, b"-DISKFULL"), (7, OK)])
def test_the_changes_for_one_other_shard_need_six_times_their_size(part, reply):
    """docs/explanation/storage-and-damage.md states this limit."""
    cluster, room = Cluster(1, shards=2), 10_000_000
    cluster.disks[1].free_bytes = lambda: limits.DISK_RESERVE_BYTES + room
    cluster.pass_ms(50)
    words = key_in(cluster, 0), "v", key_in(cluster, 1), "v" * (room // part)
    assert Client(cluster, 1).ask("MSET", *words).startswith(reply)
    assert settled(cluster)


def test_small_writes_are_refused_while_a_transaction_that_just_fits_ends():
    """Its COMMITs count both as reserved and as written. The same document states this limit."""
    cluster = Cluster(1, shards=16)
    free, counters = limits.DISK_RESERVE_BYTES + 5_000_000, cluster.nodes[1].counters
    cluster.disks[1].free_bytes = lambda: free - counters["log_bytes"]
    cluster.pass_ms(50)
    client, other = Client(cluster, 1), Client(cluster, 1)
    words = [word for shard in range(16) for word in (key_in(cluster, shard), "v" * 80_000)]
    ticket = client.send("MSET", *words)
    for _ in range(40):
        other.send("SET", "small", "v")
        cluster.step()
    assert settled(cluster)
    assert client.replies[ticket] == OK
    assert any(reply.startswith(b"-DISKFULL") for reply in other.replies.values())
    cluster.pass_ms(50)
    assert other.ask("SET", "small", "v") == OK


@pytest.mark.slow
def test_a_write_gets_diskfull_at_once_if_only_another_shards_leader_is_full():
    """That leader cannot hand over. Further attempts would keep the keys of the first shard locked."""
    cluster = Cluster(2, shards=2, replication_factor=1)
    cluster.pass_ms(300)
    client, near, far = Client(cluster, cluster.leader(0)), key_in(cluster, 0), key_in(cluster, 1)
    assert cluster.leader(0) != cluster.leader(1)
    assert client.ask("MSET", near, "old", far, "old") == OK
    fill(cluster, cluster.leader(1))
    assert (client.ask("MSET", near, "new", far, "new") or b"").startswith(b"-DISKFULL")
    assert client.ask("SET", near, "new", "GET") == b"$3\r\nold\r\n"
    assert client.ask("DEL", near, far) == b":2\r\n"
    assert settled(cluster)


@pytest.mark.slow
def test_a_write_waits_for_another_shards_full_leader_that_is_handing_over():
    cluster = Cluster(3, shards=2)
    client, full = Client(cluster, cluster.leader(0)), cluster.leader(1)
    assert client.number != full
    cluster.slow = {(full, other) for other in cluster.followers(1)}
    fill(cluster, full)
    ticket = client.send("MSET", key_in(cluster, 0), "v", key_in(cluster, 1), "v")
    cluster.run()
    cluster.release()
    cluster.pass_ms(100)
    assert client.replies[ticket] == OK
    assert settled(cluster)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("wait", "write"),
    [("BRPOP A B 1", "RPUSH B job"), ("XREAD BLOCK 1000 STREAMS A B $ $", "XADD B * job 1")],
)
def test_waiting_for_keys_of_several_shards_leaves_the_room_for_deletions(wait, write):
    """Idle workers send such commands all the time."""
    cluster = Cluster(1, shards=2)
    keys = {"A": key_in(cluster, 0), "B": key_in(cluster, 1)}
    worker, counters = Client(cluster, 1), cluster.nodes[1].counters
    fill(cluster)
    before = counters["log_bytes"]
    assert worker.ask(*[keys.get(word, word) for word in wait.split()]) is None
    assert counters["log_bytes"] == before
    cluster.disks[1].full(False)
    cluster.pass_ms(100)
    Client(cluster, 1).ask(*[keys.get(word, word) for word in write.split()])
    assert b"job" in worker.replies[1]
    assert settled(cluster)


@pytest.mark.slow
def test_a_repeated_pop_that_finds_nothing_on_a_full_disk_still_stops_its_original():
    cluster = Cluster(1, shards=2)
    first, second = key_in(cluster, 0), key_in(cluster, 1)
    fill(cluster)
    assert connection(cluster, 1, again=1).ask("BRPOP", first, second, "0") is None
    cluster.nodes[1].commands.close_session(cluster.clients[-1].session)
    cluster.disks[1].full(False)
    cluster.pass_ms(100)
    assert Client(cluster, 1).ask("RPUSH", second, "job") == b":1\r\n"
    assert connection(cluster, 1).ask("BRPOP", first, second, "0") == OVERTAKEN
