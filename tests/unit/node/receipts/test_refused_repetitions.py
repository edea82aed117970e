"""A repetition has not run, and its original is still on its way. That must not undo later commands."""

import pytest

from quoit.base.errors import Overloaded
from quoit.data.effects import HEAD_BYTES_MAX
from quoit.node.services.participant import End
from tests.unit.node.disk.test_full_disk import fill
from tests.unit.node.harness import Client, Cluster
from tests.unit.node.held_letters import HeldLetters, key_in
from tests.unit.node.receipts.test_late_originals import UNCHANGED, connection
from tests.unit.node.splits.test_merging import lead
from tests.unit.node.splits.test_splitting import merge, split

OK = b"+OK\r\n"
NIL = b"$-1\r\n"


def attempt(cluster, node, lines, again=2):
    """Send a pipeline of two commands as `quoit.connect` does. Returns the replies so far."""
    client = connection(cluster, node, depth=2, again=again)
    tickets = [client.send(*line.split()) for line in lines]
    cluster.run()
    return [client.replies.get(ticket) for ticket in tickets]


def finish(cluster, lines):
    """The original arrives, and then the client's last attempt. Returns the replies to that."""
    attempt(cluster, cluster.followers()[1], lines, again=0)
    return attempt(cluster, cluster.leader(), lines)


def test_a_key_stays_deleted_if_the_repetition_of_its_write_has_found_the_disk_full():
    cluster = Cluster()
    lines = "SET key value", "DEL key"
    fill(cluster)
    assert attempt(cluster, cluster.follower(), lines)[0].startswith(b"-UNKNOWN")
    for disk in cluster.disks.values():
        disk.full(False)
    cluster.pass_s(3)
    assert finish(cluster, lines) == [OK, b":1\r\n"]
    assert Client(cluster, 1).ask("GET", "key") == NIL
    assert cluster.idle()


@pytest.mark.parametrize("is_forwarded", [False, True])
def test_a_key_stays_deleted_if_the_repetition_of_its_write_did_not_fit_into_the_log(
    monkeypatch, is_forwarded
):
    cluster = Cluster()
    lines = f"SET key {'x' * (HEAD_BYTES_MAX + 5000)}", "DEL key"
    node = cluster.follower() if is_forwarded else cluster.leader()
    with monkeypatch.context() as patch:
        commands = cluster.nodes[cluster.leader()].commands
        patch.setattr(commands, "entry_bytes_max", lambda ends: HEAD_BYTES_MAX + 2000)
        assert attempt(cluster, node, lines)[0].startswith(b"-UNKNOWN")
    assert finish(cluster, lines) == [OK, b":1\r\n"]
    assert cluster.idle()


def test_a_value_stays_if_the_repetition_of_an_earlier_deletion_has_found_the_leader_busy():
    cluster = Cluster()
    lines = "DEL key", "SET key value"
    commands = cluster.nodes[cluster.leader()].commands

    def refuse_one(*_):
        del commands.receive
        raise Overloaded("too many commands wait on this node")

    commands.receive = refuse_one
    assert attempt(cluster, cluster.follower(), lines)[0].startswith(b"-UNKNOWN")
    assert finish(cluster, lines) == [b":0\r\n", OK]
    assert Client(cluster, 1).ask("GET", "key") == b"$5\r\nvalue\r\n"
    assert cluster.idle()


@pytest.mark.parametrize("is_forwarded", [False, True])
def test_a_value_stays_if_the_repetition_of_an_earlier_deletion_has_waited_for_a_lock(is_forwarded):
    cluster = Cluster(shards=2, outcome_wait_us=400_000)
    lead(cluster, 1, cluster.follower())
    key, locked = key_in(cluster, 0), key_in(cluster, 0, "locked")
    lines = f"DEL {key} {locked}", f"SET {key} value"
    letters = HeldLetters(cluster, End)
    Client(cluster, cluster.leader(1)).ask("MSET", key_in(cluster, 1), "1", locked, "1")
    node = cluster.follower() if is_forwarded else cluster.leader()
    client = connection(cluster, node, depth=2, again=2)
    for line in lines:
        client.send(*line.split())
        cluster.pass_ms(200)
    assert client.replies[1].startswith(b"-UNKNOWN")
    letters.release()
    assert finish(cluster, lines)[1] == OK
    assert Client(cluster, 1).ask("GET", key) == b"$5\r\nvalue\r\n"
    assert cluster.idle()


@pytest.mark.slow
def test_a_forwarded_write_does_not_run_after_its_client_was_told_that_it_changed_nothing():
    """A merge brings the receipt of a later write. The original reaches its leader when that leads again."""
    cluster = Cluster()
    split(cluster)
    old = cluster.leader()
    own, new = cluster.followers()
    lead(cluster, 1, new)
    key, client = key_in(cluster, 0), Client(cluster, own)
    cluster.slow = {(own, old)}
    delete = client.send("DEL", key)
    assert client.ask("SET", key_in(cluster, 1), "1") == OK
    merge(cluster)
    lead(cluster, 0, new)
    assert client.replies[delete].startswith(UNCHANGED)
    other = Client(cluster, new)
    assert other.ask("SET", key, "value") == OK
    lead(cluster, 0, old)
    cluster.release()
    cluster.run()
    assert other.ask("GET", key) == b"$5\r\nvalue\r\n"
    assert cluster.idle()


@pytest.mark.slow
@pytest.mark.parametrize("leader_changes", [False, True])
def test_a_late_read_sees_a_later_deletion_on_a_full_disk_only_if_the_leader_changes(
    leader_changes,
):
    """Only the leader knows of reads that have got no receipt. This limit is in storage-and-damage.md."""
    cluster = Cluster()
    lines = "GET key", "DEL key"
    Client(cluster, 1).ask("SET", "key", "value")
    fill(cluster)
    assert attempt(cluster, cluster.follower(), lines) == [b"$5\r\nvalue\r\n", b":1\r\n"]
    for disk in cluster.disks.values():
        disk.full(False)
    cluster.pass_s(3)
    if leader_changes:
        cluster.move_leader()
    read, deleted = finish(cluster, lines)
    assert read.startswith(NIL if leader_changes else UNCHANGED)
    assert deleted == b":1\r\n"


@pytest.mark.parametrize("is_forwarded", [False, True])
def test_a_read_sees_an_earlier_write_whose_repetition_has_found_no_room_for_a_receipt(
    monkeypatch, is_forwarded
):
    cluster = Cluster()
    lines = "SET key value", "GET key"
    node = cluster.follower() if is_forwarded else cluster.leader()
    with monkeypatch.context() as patch:
        patch.setattr(cluster.nodes[cluster.leader()].commands, "entry_bytes_max", lambda ends: 0)
        assert attempt(cluster, node, lines)[0].startswith(b"-UNKNOWN")
    assert finish(cluster, lines) == [OK, b"$5\r\nvalue\r\n"]
    assert cluster.idle()


def repeat_before_deletion(cluster, writes, value):
    """An ordinary client's node has to repeat so many writes and a deletion. Returns the reply to the
    deletion after 100 ms, and how many bursts there were."""
    link = cluster.follower(), cluster.leader()
    client = Client(cluster, link[0])
    cluster.cut = {link}
    for _ in range(writes):
        client.send("SET", "other", value)
    deletion = client.send("DEL", "key")
    cluster.run()
    cluster.disconnect(*link)
    cluster.connect(*link)
    cluster.pass_ms(100)
    return client.replies.get(deletion), client.session.burst


def test_a_deletion_soon_follows_many_repetitions_that_do_not_fit_into_the_log():
    cluster = Cluster()
    Client(cluster, 1).ask("SET", "key", "value")
    cluster.nodes[cluster.leader()].commands.entry_bytes_max = lambda ends: HEAD_BYTES_MAX + 2000
    assert repeat_before_deletion(cluster, 50, "x" * (HEAD_BYTES_MAX + 5000))[0] == b":1\r\n"
    assert cluster.idle()


def full_cluster():
    """A cluster that has "key", and whose disks are full."""
    cluster = Cluster()
    Client(cluster, 1).ask("SET", "key", "value")
    fill(cluster)
    return cluster


def test_each_repetition_that_finds_the_disk_full_delays_a_deletion_by_a_round_trip():
    """This limit is in storage-and-damage.md."""
    cluster = full_cluster()
    reply, bursts = repeat_before_deletion(cluster, 50, "x")
    assert reply == b":1\r\n"
    assert 50 < bursts < 55
    assert cluster.idle()


def test_a_repeated_pipeline_ends_at_the_write_that_finds_the_disk_full():
    """This limit is in storage-and-damage.md."""
    cluster = full_cluster()
    for node in cluster.nodes:
        assert attempt(cluster, node, ["SET other value", "DEL key"])[1].startswith(b"-UNKNOWN")
    assert Client(cluster, 1).ask("DEL", "key") == b":1\r\n"


def test_a_late_read_does_not_see_a_later_deletion_in_its_own_batch():
    cluster = full_cluster()
    repetition = connection(cluster, cluster.leader(), depth=2, again=2)
    assert repetition.ask("GET", "key") == b"$5\r\nvalue\r\n"
    for disk in cluster.disks.values():
        disk.full(False)
    cluster.pass_s(3)
    repetition.send("DEL", "key")
    lines = "GET key", "DEL key"
    attempt(cluster, cluster.leader(), lines, again=0)
    read, deleted = attempt(cluster, cluster.leader(), lines)
    assert read.startswith(UNCHANGED)
    assert deleted == b":1\r\n"


def test_a_late_read_does_not_see_a_later_deletion_if_its_pipeline_arrives_in_parts():
    cluster = full_cluster()
    original, second = (connection(cluster, 1, depth=3, again=again) for again in (0, 3))
    second.ask("GET", "other")
    second.ask("GET", "key")
    original.ask("GET", "other")
    assert second.ask("DEL", "key") == b":1\r\n"
    for disk in cluster.disks.values():
        disk.full(False)
    cluster.pass_s(3)
    original.ask("GET", "key")
    third = connection(cluster, 1, depth=3, again=3)
    third.ask("GET", "other")
    assert third.ask("GET", "key").startswith(UNCHANGED)


def test_a_repeated_read_does_not_see_a_deletion_on_several_shards_by_an_original_that_is_ahead():
    cluster = Cluster(shards=2)
    key, other, far = key_in(cluster, 0), key_in(cluster, 0, "other"), key_in(cluster, 1)
    Client(cluster, 1).ask("SET", key, "value")
    fill(cluster)
    original, repetition = (connection(cluster, 1, depth=3, again=again) for again in (0, 3))
    original.ask("GET", other)
    original.ask("GET", key)
    repetition.ask("GET", other)
    assert original.ask("DEL", far, key) == b":1\r\n"
    assert repetition.ask("GET", key).startswith(UNCHANGED)
