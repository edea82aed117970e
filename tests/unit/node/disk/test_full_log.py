"""On a disk that others have filled, receipts do not use up the room that the log keeps for deletions."""

import pytest

from quoit.base import limits
from quoit.gateways.admin.health import losses
from quoit.node.dispatcher import UNKNOWN
from quoit.node.services.participant import Prepare, run_step
from quoit.shard.intents import ABORT, Change, Intent
from quoit.shard.receipts import UNCHANGED
from quoit.storage.api import ShardUpdate
from quoit.storage.log import Log
from tests.known_limits import beyond
from tests.unit.node.blocking.test_large_pops import JOB
from tests.unit.node.disk.test_full_disk import fill
from tests.unit.node.harness import Client, Cluster
from tests.unit.node.held_letters import HeldLetters, another_leaders_shard, key_in
from tests.unit.node.receipts.test_receipts import count


@pytest.mark.parametrize("size", [1, 3])
def test_large_jobs_can_be_taken_on_a_full_disk(size):
    cluster = Cluster(size=size)
    worker = Client(cluster, cluster.leader())
    for _ in range(8):
        worker.ask("RPUSH", "queue", JOB)
    fill(cluster)
    count(worker, 1)
    for _ in range(4):
        assert len(worker.ask("LPOP", "queue") or b"") > len(JOB)


def test_the_receipts_of_a_pipeline_fit_into_the_log_of_a_full_disk():
    cluster = Cluster(size=1, segment_bytes=1 << 17)
    worker = Client(cluster, 1)
    for _ in range(40):
        worker.ask("RPUSH", "queue", "x" * 20_000)
    cluster.pass_s(1)
    fill(cluster)
    count(worker, 1, depth=40)
    tickets = [worker.send("LPOP", "queue") for _ in range(40)]
    cluster.pass_ms(100)
    assert {worker.replies[ticket][:6] for ticket in tickets} == {b"$20000"}


def test_queued_deletions_leave_room_for_elections(monkeypatch):
    monkeypatch.setattr(Log, "scarce_bytes", 1 << 14)
    cluster = Cluster(size=1, segment_bytes=1 << 16)
    client = Client(cluster, 1)
    keys = [f"key{number}" for number in range(1500)]
    for first in range(0, len(keys), 100):
        client.ask("MSET", *(word for key in keys[first : first + 100] for word in (key, "x")))
    cluster.pass_s(1)
    fill(cluster)
    count(client, 1, depth=len(keys))
    tickets = [client.send("DEL", key) for key in keys]
    cluster.pass_ms(100)
    assert {client.replies[ticket][:4] for ticket in tickets} == {b":1\r\n", b"-DIS"}
    log = cluster.nodes[1].disk.log
    assert log.left_bytes >= log.scarce_bytes * 3 // 4


def test_the_reads_of_pipelines_leave_the_log_of_a_full_disk_alone():
    cluster = Cluster(size=1)
    client = Client(cluster, 1)
    client.ask("SET", "value", "x" * 100)
    fill(cluster)
    left = cluster.nodes[1].disk.log.left_bytes
    count(client, 1, depth=100)
    tickets = [client.send("GET", "value") for _ in range(99)] + [client.send("SET", "a", "b")]
    cluster.pass_ms(10)
    assert [client.replies[ticket][:4] for ticket in tickets] == [b"$100"] * 99 + [b"-DIS"]
    assert cluster.nodes[1].disk.log.left_bytes > left - 5000


@pytest.mark.slow
@pytest.mark.parametrize("reserves", [True, False])
def test_transactions_that_run_out_of_log_leave_no_keys_locked(monkeypatch, reserves):
    if not reserves:  # Others can take the reserved room, and an ABORT must still fit.
        monkeypatch.setattr("quoit.node.space.Space.reserve_commit", lambda space, size: True)
        monkeypatch.setattr("quoit.node.space.Space._count_owed", lambda space, replicas: None)
    monkeypatch.setattr(Log, "scarce_bytes", 1 << 14)
    cluster = Cluster(size=1, shards=2, segment_bytes=1 << 16)
    client = Client(cluster, 1)
    tags = [key_in(cluster, shard) for shard in (0, 1)]
    pairs = [[f"{{{tag}}}{number}" for tag in tags] for number in range(300)]
    for keys in zip(*pairs, strict=True):
        for first in range(0, len(keys), 50):
            client.ask("MSET", *(word for key in keys[first : first + 50] for word in (key, "x")))
    cluster.pass_s(1)
    fill(cluster)
    deleters = [Client(cluster, 1) for _ in pairs]
    for deleter, pair in zip(deleters, pairs, strict=True):
        deleter.send("DEL", *pair)
    cluster.pass_s(2)
    refused = sum(deleter.replies[1].startswith(b"-DISKFULL") for deleter in deleters)
    assert refused
    assert client.ask("DBSIZE") == b":%d\r\n" % (2 * refused)


def test_deletions_that_find_nothing_leave_room_for_elections(monkeypatch):
    monkeypatch.setattr(Log, "scarce_bytes", 1 << 14)
    cluster = Cluster(size=1, segment_bytes=1 << 16)
    client = Client(cluster, 1)
    fill(cluster)
    count(client, 1, depth=2000)
    tickets = [client.send("DEL", "missing") for _ in range(2000)]
    cluster.pass_ms(100)
    assert {client.replies[ticket][:4] for ticket in tickets} == {b":0\r\n", b"-DIS"}
    log = cluster.nodes[1].disk.log
    assert log.left_bytes >= log.scarce_bytes // 3


def test_the_reads_of_a_repeated_pipeline_leave_the_log_of_a_full_disk_alone():
    cluster = Cluster(size=1, segment_bytes=1 << 16)
    Client(cluster, 1).ask("SET", "value", "x")
    fill(cluster)
    left = cluster.nodes[1].disk.log.left_bytes
    for again, read in ((0, b"$1\r\nx\r\n"), (600, UNCHANGED)):
        client = Client(cluster, 1)
        count(client, 1, depth=600, again=again)
        tickets = [client.send("GET", "value") for _ in range(599)] + [client.send("DEL", "value")]
        cluster.pass_ms(10)
        assert [client.replies[ticket] for ticket in tickets] == [read] * 599 + [b":1\r\n"]
    assert cluster.nodes[1].disk.log.left_bytes > left - 5000


@pytest.mark.parametrize("size", [1, 3])
def test_a_repeated_read_on_a_full_disk_does_not_see_a_later_deletion(size):
    cluster = Cluster(size=size, shards=2)
    home, other = key_in(cluster, 0), key_in(cluster, 1)
    Client(cluster, 1).ask("SET", other, "job")
    fill(cluster)
    for again, read in ((0, b"$3\r\njob\r\n"), (2, UNCHANGED)):
        client = Client(cluster, 1)
        count(client, 1, depth=2, again=again)
        tickets = [client.send("GET", other), client.send("DEL", home, other)]
        cluster.pass_ms(50)
        assert [client.replies[ticket] for ticket in tickets] == [read, b":1\r\n"]


def test_a_read_on_a_full_disk_does_not_displace_the_receipt_of_a_later_write():
    cluster = Cluster(size=1, shards=2)
    home, other = key_in(cluster, 0), key_in(cluster, 1)
    client = Client(cluster, 1)
    client.ask("RPUSH", other, "a", "b")
    fill(cluster)
    count(client, 1, depth=2)
    client.ask("LLEN", other)
    count(client, 3)
    assert client.ask("LPOP", other) == b"$1\r\na\r\n"
    assert Client(cluster, 1).ask("DEL", home, key_in(cluster, 1, "missing")) == b":0\r\n"
    count(client, 3, again=1)
    assert client.ask("LPOP", other) == b"$1\r\na\r\n"


def test_an_older_write_beside_an_intent_does_not_displace_the_receipt_of_a_read():
    """The client has given up its first write, whose place the pipeline behind it uses again."""
    cluster = Cluster(shards=4)
    shard = another_leaders_shard(cluster)
    home, other = key_in(cluster, 0), key_in(cluster, shard)
    Client(cluster, 1).ask("SET", other, "job")
    fill(cluster)
    held = HeldLetters(cluster, Prepare)
    first, older, second = (
        Client(cluster, 1),
        Client(cluster, cluster.leader(shard)),
        Client(cluster, 1),
    )
    count(older, 1)
    count(first, 2, depth=2)
    count(second, 2, depth=2, again=2)
    first.send("GET", other)
    first.ask("DEL", home, other)
    [prepare] = held.held
    cluster.edit = None
    cluster.deliver(*prepare)
    older.ask("DEL", key_in(cluster, shard, "missing"))
    second.send("GET", other)
    second.ask("DEL", home, other)
    assert second.replies == {1: UNCHANGED, 2: b":1\r\n"}


def test_the_reads_of_a_pipeline_share_a_batch_when_the_log_has_no_room(monkeypatch):
    cluster = Cluster(size=1)
    client = Client(cluster, 1)
    fill(cluster)
    commands = cluster.nodes[1].commands
    monkeypatch.setattr(commands, "entry_bytes_max", lambda ends: 0)
    before = commands.counters["batches"]
    count(client, 1, depth=51)
    tickets = [client.send("GET", "value") for _ in range(50)]
    cluster.pass_ms(10)
    assert [client.replies[ticket] for ticket in tickets] == [b"$-1\r\n"] * 50
    assert commands.counters["batches"] == before + 1


@pytest.mark.slow
def test_a_follower_leaves_out_small_entries_before_its_log_overflows():
    cluster = Cluster(segment_bytes=1 << 16)
    client, follower = Client(cluster, cluster.leader()), cluster.follower()
    fill(cluster, follower)
    for number in range(900):
        assert client.ask("SET", f"key{number}", "v" * 20) == b"+OK\r\n"
    log = cluster.nodes[follower].disk.log
    assert 0 < log.left_bytes < log.scarce_bytes


@pytest.mark.slow
def test_a_log_without_room_for_an_election_waits_for_room():
    cluster = Cluster(segment_bytes=1 << 13)
    client = Client(cluster, 1)
    client.ask("SET", "key", "x")
    fill(cluster)
    for _ in range(100):
        for node in cluster.nodes.values():
            for replica in node.serving.values():
                replica.core.transfer(node.config.node_id % 3 + 1, cluster.clock.us)
                replica.wake()
        cluster.pass_ms(100, tick_ms=50)
    assert any(node.disk.is_withheld for node in cluster.nodes.values())
    for disk in cluster.disks.values():
        disk.full(False)
    cluster.pass_s(3)
    assert client.ask("APPEND", "key", "y") == b":2\r\n"


def test_a_single_node_whose_log_is_used_up_answers_and_recovers():
    cluster = Cluster(size=1, segment_bytes=1 << 13)
    client = Client(cluster, 1)
    client.ask("SET", "key", "x")
    fill(cluster)
    node = cluster.nodes[1]
    for _ in range(300):
        node.disk.append(ShardUpdate(0, None, [], None, (0, 0)))
        cluster.pass_ms(50, tick_ms=50)
    assert node.disk.is_withheld
    assert node.disk.log.left_bytes == 0
    assert client.ask("GET", "key") == b"$1\r\nx\r\n"
    assert client.ask("DEL", "key").startswith(b"-DISKFULL")
    cluster.disks[1].full(False)
    cluster.pass_s(2)
    assert client.ask("APPEND", "key", "y") == b":2\r\n"
    cluster.power_off(1)
    cluster.start(1)
    cluster.settle()
    assert Client(cluster, 1).ask("GET", "key") == b"$2\r\nxy\r\n"


def test_a_large_receipt_is_not_written_again_into_a_full_log():
    cluster = Cluster(size=1, segment_bytes=1 << 17)
    worker = Client(cluster, 1)
    worker.ask("RPUSH", "queue", "x" * 50_000)
    count(worker, 1)
    job = worker.ask("BLPOP", "queue", "0")

    def repeat():
        again = Client(cluster, 1)
        count(again, 1, again=1)
        return again.ask("BLPOP", "queue", "0")

    fill(cluster)
    assert [repeat() for _ in range(4)] == [UNKNOWN] * 4
    assert Client(cluster, 1).ask("DEL", "missing") == b":0\r\n"
    cluster.disks[1].full(False)
    cluster.pass_s(2)
    assert repeat() == job


@pytest.mark.slow
def test_deletions_behind_the_end_of_a_transaction_leave_room_for_elections(monkeypatch):
    monkeypatch.setattr(Log, "scarce_bytes", 1 << 14)
    cluster = Cluster(size=1, shards=2, segment_bytes=1 << 16)
    client = Client(cluster, 1)
    other = key_in(cluster, 1)
    keys = [f"{{{other}}}{number}".ljust(60, "x") for number in range(1500)]
    for first in range(0, len(keys), 100):
        client.ask("MSET", *(word for key in keys[first : first + 100] for word in (key, "x")))
    fill(cluster)
    node = cluster.nodes[1]
    replica = node.replicas[1]
    for number, key in enumerate(keys):
        if number % 100 == 0:
            step = Change(1, (0, 1, number), Intent([], [], {}))
            run_step(node.commands, replica, ABORT, step, lambda reply: None)
        client.send("DEL", key)
    cluster.pass_ms(100)
    assert node.disk.log.left_bytes >= node.disk.log.scarce_bytes // 3


@pytest.mark.slow
def test_two_full_followers_still_elect_a_leader_that_serves_reads(monkeypatch):
    monkeypatch.setattr(Log, "scarce_bytes", 1 << 14)
    cluster = Cluster(segment_bytes=1 << 15)
    leader, followers = cluster.leader(), cluster.followers()
    client = Client(cluster, leader)
    client.ask("SET", "a", "b")
    fill(cluster, *followers)
    assert not all(client.ask("SET", f"key{number}", "v") for number in range(2000))
    cluster.stop(leader)
    cluster.pass_s(3)
    assert Client(cluster, followers[0]).ask("GET", "a") == b"$1\r\nb\r\n"


@pytest.mark.slow
@pytest.mark.parametrize(
    "gets_room", [True, beyond("a new leader cannot commit its first entry", False)]
)
def test_reads_survive_an_election_whose_quorum_needs_a_full_follower_that_is_behind(gets_room):
    cluster = Cluster(segment_bytes=1 << 18)
    leader, (full, other) = cluster.leader(), cluster.followers()
    client = Client(cluster, leader)
    client.ask("SET", "a", "b")
    fill(cluster, full)
    for number in range(40):
        client.ask("SET", f"key{number}", "v" * 20_000)
    cluster.stop(leader)
    cluster.pass_s(5)
    cluster.disks[full].full(not gets_room)
    cluster.pass_s(5)
    assert Client(cluster, other).ask("GET", "a") == b"$1\r\nb\r\n"


def test_digests_leave_room_for_elections(monkeypatch):
    monkeypatch.setattr(Log, "scarce_bytes", 1 << 12)
    cluster = Cluster(size=1, shards=8, segment_bytes=1 << 14, digest_interval_us=100_000)
    fill(cluster)
    cluster.pass_s(10)
    disk = cluster.nodes[1].disk
    assert disk.log.left_bytes > 1 << 11
    assert not disk.is_withheld


@pytest.mark.slow
def test_two_full_followers_stop_writes_only_until_one_has_room(monkeypatch):
    """The errors do not name the full disks, but the cluster's health does."""
    monkeypatch.setattr(Log, "scarce_bytes", 1 << 14)
    cluster = Cluster(segment_bytes=1 << 15)
    leader, followers = cluster.leader(), cluster.followers()
    client = Client(cluster, leader)
    client.ask("SET", "kept", "v")
    fill(cluster, *followers)
    assert "disk full" in losses(cluster.members[leader].status(), needs_room=True)[0]
    acknowledged = 0
    while client.ask("RPUSH", "list", "x" * 500):
        acknowledged += 1
        assert acknowledged < 1000
    cluster.pass_s(12)
    assert client.replies[max(client.replies)].startswith(b"-UNKNOWN")
    ticket = client.send("DEL", "kept")
    cluster.pass_s(5)
    assert client.replies[ticket].startswith(b"-CLUSTERDOWN")
    assert client.ask("GET", "kept") == b"$1\r\nv\r\n"
    cluster.disks[followers[0]].full(False)
    cluster.pass_s(5)
    assert client.ask("LLEN", "list") == b":%d\r\n" % (acknowledged + 1)
    assert client.ask("DEL", "kept") == b":1\r\n"


@pytest.mark.parametrize(
    "renew",
    [
        lambda client, seconds: client.ask("EXPIRE", "session", seconds),
        lambda client, seconds: client.ask("GETEX", "session", "EX", seconds),
        lambda client, seconds: client.transact("GET session", f"EXPIRE session {seconds}"),
    ],
)
def test_renewed_expiry_times_leave_room_for_deletions(monkeypatch, renew):
    monkeypatch.setattr(Log, "scarce_bytes", 1 << 13)
    cluster = Cluster(size=1, segment_bytes=1 << 16)
    client = Client(cluster, 1)
    client.ask("SET", "session", "x" * 300)
    cluster.disks[1].free_bytes = lambda: limits.DISK_RESERVE_BYTES - 1
    refused = []
    for seconds in range(1_000, 1_500):
        cluster.pass_ms(10)
        refused.append(renew(client, str(seconds)).startswith(b"-DISKFULL"))
    assert not refused[5]
    assert refused[-1]
    assert client.ask("DEL", "session") == b":1\r\n"
    del cluster.disks[1].free_bytes
    cluster.pass_s(3)
    assert not renew(client, "10").startswith(b"-")


def renew_until_refused(monkeypatch, command: str) -> Client:
    """A client of a full node that has repeated the command, with a new time for `{}`, until DISKFULL."""
    monkeypatch.setattr(Log, "scarce_bytes", 1 << 13)
    cluster = Cluster(size=1, segment_bytes=1 << 16)
    client = Client(cluster, 1)
    client.ask("SET", "session", "x" * 300)
    client.ask("HSET", "hash", "field", "x" * 300)
    cluster.disks[1].free_bytes = lambda: limits.DISK_RESERVE_BYTES - 1
    for seconds in range(1_000, 1_500):
        cluster.pass_ms(10)
        if client.ask(*command.format(seconds).split()).startswith(b"-DISKFULL"):
            return client
    raise AssertionError("the command was never refused")


def test_renewed_fields_leave_room_for_deletions(monkeypatch):
    client = renew_until_refused(monkeypatch, "HGETEX hash EX {} FIELDS 1 field")
    assert client.ask("DEL", "hash") == b":1\r\n"


@pytest.mark.parametrize(
    "command",
    [
        "EXPIRE session 0",
        "PEXPIRE session -1 LT",
        "EXPIREAT session 1",
        "PEXPIREAT session 1",
        "GETEX session pxat 1",
        "HGETEX hash EX 0 FIELDS 1 field",
    ],
)
def test_a_time_in_the_past_deletes_although_renewals_are_refused(monkeypatch, command):
    client = renew_until_refused(monkeypatch, "EXPIRE session {}")
    assert not client.ask(*command.split()).startswith(b"-")
    assert client.ask("EXISTS", "session", "hash") == b":1\r\n"


def test_getex_without_a_time_reads_although_renewals_are_refused(monkeypatch):
    client = renew_until_refused(monkeypatch, "EXPIRE session {}")
    assert client.ask("GETEX", "session").startswith(b"$300")
    assert client.ask("HGETEX", "hash", "fields", "1", "field").startswith(b"*1\r\n$300")
    assert client.transact("GETEX session", "EXPIRE session 9").startswith(b"-DISKFULL")
    for command in (
        "EXPIREAT session 9000000000",
        "EXPIRE session soon",
        "GETEX session EX",
        "GETEX session PERSIST",
        "PERSIST session",
    ):
        assert client.ask(*command.split()).startswith(b"-DISKFULL")


@pytest.mark.slow
def test_a_waiting_move_ends_on_a_full_disk_when_its_leader_changes():
    cluster = Cluster()
    mover, popper = Client(cluster, cluster.follower()), Client(cluster, cluster.follower())
    mover.ask("BLMOVE", "jobs", "taken", "LEFT", "LEFT", "0")
    popper.ask("BLPOP", "jobs", "0")
    for disk in cluster.disks.values():
        disk.free_bytes = lambda: limits.DISK_RESERVE_BYTES - 1
    cluster.pass_s(2)
    cluster.move_leader()
    cluster.pass_s(1)
    assert mover.replies[1].startswith(b"-DISKFULL")
    assert not popper.replies


def expire_without_room(cluster, monkeypatch):
    """Use up the log's room for deletions, and let 200 seconds pass on the wall clock."""
    fill(cluster)
    monkeypatch.setattr(Log, "scarce_bytes", 1 << 30)
    cluster.pass_s(2)
    cluster.clock.wall_shift_ms = 200_000
    cluster.pass_ms(300)


def test_a_key_that_expired_in_a_full_log_returns_after_a_start_with_an_earlier_clock(monkeypatch):
    """The manual states this limit."""
    cluster = Cluster(size=1)
    Client(cluster, 1).ask("SET", "a", "v", "EX", "100")
    with monkeypatch.context() as patch:
        expire_without_room(cluster, patch)
        assert Client(cluster, 1).ask("GET", "a") == b"$-1\r\n"
        cluster.power_off(1)
    cluster.disks[1].full(False)
    cluster.clock.wall_shift_ms = 0
    cluster.start(1)
    cluster.settle()
    assert Client(cluster, 1).ask("GET", "a") == b"$1\r\nv\r\n"


@pytest.mark.parametrize(
    "line", ["HGET hash stays", "XREAD BLOCK 10 STREAMS a b 0 0", "SORT_RO list BY weight-*"]
)
def test_reads_that_remove_fields_or_lock_keys_need_room_in_the_log(monkeypatch, line):
    """The manual states this limit."""
    cluster = Cluster(size=1, shards=2)
    client = Client(cluster, 1)
    client.transact("HSET hash stays v", "HSETEX hash EX 100 FIELDS 1 ends v")
    client.transact("XADD a 1 f v", "XADD b 1 f v", "RPUSH list 1 2 3 4")
    assert not client.ask(*line.split()).startswith(b"-")
    expire_without_room(cluster, monkeypatch)
    assert client.ask(*line.split()).startswith(b"-DISKFULL")


@pytest.mark.parametrize("count", [2, beyond("the last page moves into the key's record", 1)])
def test_a_queue_of_large_jobs_can_be_drained(count):
    cluster = Cluster(size=1)
    client = Client(cluster, 1)
    for _ in range(4):
        client.ask("RPUSH", "queue", JOB)
    cluster.pass_s(1)
    fill(cluster)
    for _ in range(4 // count):
        client.ask("LPOP", "queue", str(count))
    assert client.ask("LLEN", "queue") == b":0\r\n"
