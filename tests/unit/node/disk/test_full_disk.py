"""What nodes do while their disks are full: no new writes, but reads and deletions."""

import msgspec
import pytest

from quoit.base import limits
from quoit.cli.status import sentence
from quoit.cluster.overview import frame_of
from quoit.gateways.admin.health import leaderless, losses
from quoit.storage.segments import size_of
from tests.unit.node.harness import Client, Cluster
from tests.unit.node.held_letters import key_in

OK = b"+OK\r\n"


def fill(cluster, *numbers):
    for number in numbers or cluster.nodes:
        cluster.disks[number].full()
    cluster.pass_ms(50)


@pytest.mark.slow
@pytest.mark.parametrize("shards", [1, 4])
def test_a_cluster_whose_disks_are_all_full_can_still_delete(shards):
    cluster = Cluster(shards=shards)
    client = Client(cluster, 1)
    names = [f"k{number}" for number in range(12)]
    for name in names:
        assert client.ask("SET", name, "v") == OK
    fill(cluster)
    for words in (["SET", "k0", "w"], ["MSET", *names], ["EVAL", "return 1", "0"]):
        assert client.ask(*words).startswith(b"-DISKFULL")
    assert client.ask("GET", "k0") == b"$1\r\nv\r\n"
    assert client.ask("EXPIRE", "k0", "100") == b":1\r\n"
    assert client.ask("DEL", *names[:4]) == b":4\r\n"
    assert client.ask("UNLINK", "k5") == b":1\r\n"
    assert client.ask("DBSIZE") == b":7\r\n"
    assert client.ask("FLUSHALL") == OK
    assert client.ask("DBSIZE") == b":0\r\n"
    for disk in cluster.disks.values():
        disk.full(False)
    cluster.pass_ms(3_000)
    assert client.ask("SET", "k0", "w") == OK
    assert cluster.idle()


def test_a_follower_whose_disk_is_full_leaves_out_entries_and_gets_them_later():
    """Without that its log would be full in the end, and the node would stop."""
    cluster = Cluster(segment_bytes=1 << 18)
    client = Client(cluster, cluster.leader())
    follower = cluster.follower()
    fill(cluster, follower)
    for number in range(40):
        assert client.ask("SET", f"k{number}", "v" * 20_000) == OK
    core = cluster.nodes[follower].replicas[0].core
    leader = cluster.nodes[cluster.leader()].replicas[0].core
    assert core.last_index < leader.last_index
    cluster.disks[follower].full(False)
    cluster.pass_s(5)
    assert core.commit_index == leader.commit_index


@pytest.mark.slow
def test_a_follower_that_takes_no_entries_does_not_get_them_all_again_and_again():
    """It may be full for days, and its leader has other things to send."""
    cluster = Cluster(segment_bytes=1 << 18)
    leader, follower = cluster.leader(), cluster.follower()
    fill(cluster, follower)
    client = Client(cluster, leader)
    for number in range(60):
        assert client.ask("SET", f"k{number}", "v" * 20_000) == OK
    cluster.pass_ms(1_000)
    sent = []

    def count(source, target, frame):
        if target == follower:
            appends = [getattr(message, "entries", ()) for _, message in frame.core]
            sent.extend(len(entry.data) for entries in appends for entry in entries)
        return frame

    cluster.edit = count
    cluster.pass_ms(1_500)
    assert sum(sent) <= 2 * limits.APPEND_BYTES_MAX
    cluster.edit = None
    cluster.disks[follower].full(False)
    cluster.pass_ms(4_000)
    cores = [cluster.nodes[node].replicas[0].core for node in (leader, follower)]
    assert cores[0].commit_index == cores[1].commit_index


def test_the_engine_is_flushed_while_the_disk_still_has_room_for_it():
    cluster = Cluster()
    client = Client(cluster, cluster.leader())
    assert client.ask("SET", "a", "v") == OK
    flushes = cluster.nodes[1].counters["flushes"]
    cluster.disks[1].free_bytes = lambda: limits.DISK_RESERVE_BYTES - 1
    cluster.pass_ms(50)
    assert not cluster.nodes[1].disk.space.has_room
    assert cluster.nodes[1].counters["flushes"] == flushes + 1
    cluster.pass_s(5)
    assert cluster.nodes[1].counters["flushes"] <= flushes + 2, "nothing was written since"
    del cluster.disks[1].free_bytes
    cluster.pass_ms(50)
    assert cluster.nodes[1].disk.space.has_room


def test_a_disk_of_64_mb_gets_out_of_being_full():
    """The log takes a third of it, so that 32 MB are never free beside a few data."""
    cluster = Cluster(1)
    cluster.stop(1)
    disk = cluster.disks[1]
    disk.free_bytes = lambda: 30 << 20
    cluster.start(1)
    for free, has_room in ((30, True), (15, False), (17, False), (22, True), (17, True)):
        disk.free_bytes = lambda free=free: free << 20
        cluster.pass_ms(2_000)
        assert cluster.nodes[1].disk.space.has_room == has_room, free


def test_large_changes_on_full_disks_do_not_prevent_deletions():
    """If the followers had no room for an entry, all later ones would wait behind it."""
    cluster = Cluster()
    client = Client(cluster, cluster.leader())
    for key in "abcd":
        assert client.ask("SET", key, "v" * 130_000) == OK
    fill(cluster)
    replies = [client.ask("EXPIRE", key, "100") for key in "abcd"]
    assert replies[-1].startswith(b"-DISKFULL")
    assert client.ask("DEL", *"abcd") == b":4\r\n"


@pytest.mark.slow
def test_a_full_cluster_answers_until_nothing_more_can_be_deleted():
    cluster = Cluster(shards=4)
    client = Client(cluster, cluster.leader())
    keys = [f"{number:05}" + "k" * 395 for number in range(2_000)]
    for key in keys:
        client.send("SET", key, "v")
    cluster.run()
    fill(cluster)
    tickets = [client.send("DEL", *keys[at : at + 100]) for at in range(0, 2_000, 100)]
    cluster.pass_ms(1_000)
    replies = {client.replies[ticket][:9] for ticket in tickets}
    assert replies <= {b":100\r\n", b"-DISKFULL"}
    assert b":100\r\n" in replies


@pytest.mark.parametrize("before", [0, 14])
def test_a_full_follower_counts_what_waits_for_its_log(before):
    """All of it becomes one record, which needs room in one segment."""
    cluster = Cluster(segment_bytes=1 << 18)
    clients = [Client(cluster, cluster.leader()) for _ in range(30)]
    follower = cluster.follower()
    for number in range(before):
        assert clients[0].ask("SET", f"k{number}", "v" * 10_000) == OK
    fill(cluster, follower)
    cluster.held.add(follower)
    for number in range(60):
        clients[number % 30].send("SET", f"k{number}", "v" * 10_000)
        cluster.run()
    cluster.held.clear()
    cluster.pass_ms(50)
    assert cluster.nodes[follower].disk.log.left_bytes > 0


def test_a_node_without_followers_keeps_no_old_log_on_a_full_disk():
    """On a small disk, only that makes room for new writes."""
    cluster = Cluster(size=1, segment_bytes=1 << 18)
    client = Client(cluster, 1)
    for _ in range(30):
        assert client.ask("SET", "k", "v" * 20_000) == OK
    fill(cluster)
    cluster.pass_ms(3_000)
    segments = [name for name in cluster.disks[1].list() if name.endswith(".log")]
    assert len(segments) == 1


def test_a_small_disk_takes_only_entries_for_which_the_log_has_room():
    """Its segments are small, and the node would stop if an entry did not fit."""
    cluster = Cluster(size=1)
    client = Client(cluster, 1)
    assert client.ask("SET", "k", "v" * 5_000_000) == OK
    log = cluster.nodes[1].disk.log
    keep = cluster.nodes[1].disk.compaction.unflushed_bytes + limits.DISK_RESERVE_BYTES
    cluster.disks[1].free_bytes = lambda: keep + 8_000_000
    cluster.pass_ms(50)
    assert cluster.nodes[1].disk.space.has_room
    assert log.left_bytes < 2_000_000
    assert client.ask("SET", "k", "v" * 5_000_000).startswith(b"-DISKFULL")
    assert client.ask("SET", "k", "v" * 1_000_000) == OK


def test_large_values_on_a_small_disk_wait_only_until_the_engine_is_flushed():
    cluster = Cluster(size=1)
    client = Client(cluster, 1)
    flushes = cluster.nodes[1].counters["flushes"]
    assert client.ask("SET", "k", "v" * 5_000_000) == OK
    cluster.disks[1].free_bytes = lambda: limits.DISK_RESERVE_BYTES + 12_000_000
    cluster.pass_ms(50)
    assert cluster.nodes[1].disk.space.has_room
    assert cluster.nodes[1].counters["flushes"] > flushes


@pytest.mark.slow
def test_no_node_leads_while_its_disk_is_full_and_others_have_room():
    """Neither its preferred leader gets a shard back, nor does one keep what it has won in an election."""
    cluster = Cluster(give_back_after_us=100_000)
    cluster.pass_ms(1_500)
    full = cluster.leader()
    client = Client(cluster, cluster.follower())
    cluster.disks[full].free_bytes = lambda: limits.DISK_RESERVE_BYTES - 1
    cluster.pass_ms(50)
    for step in range(100):
        cluster.clock.us += 90_000
        cluster.pass_ms(10)
        assert client.ask("SET", "k", f"{step}") == OK
    core = cluster.nodes[cluster.leader()].replicas[0].core
    core.transfer(full, cluster.clock.us)
    cluster.pass_ms(100)
    assert cluster.leader() == full
    cluster.pass_ms(1_200)
    assert cluster.leader() != full
    assert client.ask("SET", "k", "v") == OK
    del cluster.disks[full].free_bytes
    for _ in range(100):
        cluster.clock.us += 90_000
        cluster.pass_ms(10)
    assert cluster.leader() == full


def test_every_node_says_that_no_other_may_stop_beside_one_with_a_full_disk():
    cluster = Cluster()
    full, other = cluster.followers()
    fill(cluster, full)
    for member in cluster.members.values():
        status = member.status()
        assert losses(status) == losses(status, without=full) == {}
        assert losses(status, without=other)[0].endswith(f"(disk full: n{full})")
        assert [node.id for node in frame_of(member, status).nodes if node.may_stop] == [full]
        is_healthy, text = sentence(msgspec.to_builtins(status))
        assert not is_healthy
        assert f"you can lose no more nodes. No room for writes on n{full}" in text
        assert "or delete keys" in text


@pytest.mark.parametrize("size", [255_000, 300_000])
def test_the_log_has_its_reserve_right_after_a_write_that_fills_a_segment(size):
    """No other write may follow before another program fills the disk."""
    cluster = Cluster(1, segment_bytes=1 << 18)
    client = Client(cluster, 1)
    assert client.ask("SET", "k", "v" * size) == OK
    fill(cluster)
    assert client.ask("DEL", "k") == b":1\r\n"


@pytest.mark.parametrize("size", [1, 3])
def test_what_was_replayed_after_a_crash_is_flushed_while_there_is_room(size, monkeypatch):
    monkeypatch.setattr(limits, "DISK_RESERVE_BYTES", 50_000)
    cluster = Cluster(size=size)
    for number in range(4):
        assert Client(cluster, 1).ask("SET", f"k{number}", "v" * 100_000) == OK
    cluster.power_off(1)
    cluster.start(1)
    cluster.pass_s(2)
    counters = cluster.nodes[1].counters
    assert counters["flushes"] == 0
    monkeypatch.setattr(type(cluster.disks[1]), "free_bytes", lambda disk: 600_000)
    cluster.pass_s(1)
    assert counters["flushes"] == 1


def test_a_small_disk_gets_the_room_of_old_segments_without_another_write():
    cluster = Cluster(size=1, segment_bytes=1 << 18)
    client, disk = Client(cluster, 1), cluster.disks[1]
    room = limits.DISK_RESERVE_BYTES + 8_000_000
    disk.free_bytes = lambda: room - sum(size_of(disk, name) for name in disk.list())
    cluster.pass_ms(50)
    assert client.ask("SET", "k", "v" * 1_300_000) == OK
    assert client.ask("FLUSHALL") == OK
    cluster.nodes[1].disk.compaction.want_flush()
    cluster.pass_s(2)
    assert client.ask("SET", "k", "v" * 1_300_000) == OK


@pytest.mark.slow
def test_deletions_do_not_reach_a_full_follower_that_has_left_out_entries():
    """This is a documented limit: the follower keeps the deleted data until it gets room by other means."""
    cluster = Cluster(segment_bytes=1 << 18)
    client = Client(cluster, cluster.leader())
    follower = cluster.follower()

    def has_value():
        return any(b"early" in value for _, value in cluster.engines[follower].scan(b"", b"\xff"))

    assert client.ask("SET", "k", "early") == OK
    fill(cluster, follower)
    for number in range(40):
        assert client.ask("SET", f"k{number}", "v" * 20_000) == OK
    assert client.ask("FLUSHALL") == OK
    cluster.pass_s(15)
    assert has_value()
    _, text = sentence(msgspec.to_builtins(cluster.members[cluster.leader()].status()))
    assert f"No room for writes on n{follower}: free some disk space." in text
    cluster.disks[follower].full(False)
    cluster.pass_s(5)
    assert not has_value()


def test_deletions_do_not_reach_a_full_follower_that_needs_a_snapshot():
    """This is a documented limit, too."""
    cluster = Cluster(flush_log_bytes=1 << 14, log_tail_bytes=1 << 14)
    client = Client(cluster, cluster.leader())
    follower, other = cluster.followers()

    def has_value():
        return any(b"early" in value for _, value in cluster.engines[follower].scan(b"", b"\xff"))

    assert client.ask("SET", "k", "early") == OK
    cluster.pass_ms(100)
    fill(cluster, follower)
    for peer in (client.number, other):
        cluster.disconnect(follower, peer)
    assert client.ask("FLUSHALL") == OK
    for _ in range(8):
        assert client.ask("SET", "k", "v" * 10_000) == OK
    for peer in (client.number, other):
        cluster.connect(follower, peer)
    cluster.pass_s(5)
    assert has_value()
    cluster.disks[follower].full(False)
    cluster.pass_s(5)
    assert not has_value()


@pytest.mark.parametrize(("shards", "size"), [(2, 1_500_000), (4, 500_000)])
def test_entries_without_a_quorum_are_written_again_only_if_they_fit(monkeypatch, shards, size):
    """A log write without room would wait for ever, and so would the other shards of the node."""
    monkeypatch.setattr(limits, "DISK_RESERVE_BYTES", 1 << 16)
    cluster = Cluster(shards=shards, flush_log_bytes=30_000, segment_bytes=1 << 16)
    number = cluster.leader(1)
    for shard in range(2, shards):
        if (leader := cluster.leader(shard)) != number:
            cluster.nodes[leader].replicas[shard].core.transfer(number, cluster.clock.us)
            cluster.pass_ms(100)
    cluster.edit = lambda source, target, frame: msgspec.structs.replace(
        frame, core=[one for one in frame.core if one[0] == 0]
    )
    for shard in range(1, shards):
        Client(cluster, number).send("SET", key_in(cluster, shard), "v" * size)
    cluster.run()
    disk, node = cluster.disks[number], cluster.nodes[number]
    client = Client(cluster, cluster.leader())

    def used_bytes():
        return sum(size_of(disk, name) for name in disk.list())

    def write(count):
        for _ in range(count):
            assert client.ask("SET", key_in(cluster, 0), "v" * 20_000) == OK
            cluster.pass_ms(10)
            assert not node.disk.is_withheld

    room = used_bytes() + 1_400_000
    disk.free_bytes = lambda: max(0, room - used_bytes())
    write(25)
    room += 10_000_000
    write(5)
    assert node.disk.log.segments <= 6


def test_an_entry_must_fit_into_the_present_segment_or_into_a_new_one(monkeypatch):
    """Both together would have room for it. Its log write would wait for ever, and so would deletions."""
    monkeypatch.setattr(limits, "DISK_RESERVE_BYTES", 1 << 16)
    monkeypatch.setattr(limits, "LOG_SEGMENT_BYTES", 1 << 20)
    cluster = Cluster(1)
    client, disk = Client(cluster, 1), cluster.disks[1]
    assert client.ask("SET", "k", "v" * 400_000) == OK
    cluster.nodes[1].disk.compaction.want_flush()
    cluster.pass_ms(50)
    disk.free_bytes = lambda: 600_000
    cluster.pass_ms(50)
    reply = client.ask("SET", "large", "v" * 700_000)
    assert not cluster.nodes[1].disk.is_withheld
    assert reply.startswith(b"-DISKFULL")
    assert client.ask("DEL", "k") == b":1\r\n"


def hold_up(monkeypatch):
    """Only the leader has room for a large write. Returns the cluster, the writer and the followers."""
    monkeypatch.setattr(limits, "DISK_RESERVE_BYTES", 1 << 16)
    monkeypatch.setattr(limits, "LOG_SEGMENT_BYTES", 1 << 18)
    cluster = Cluster(segment_bytes=1 << 18)
    client, followers = Client(cluster, cluster.leader()), cluster.followers()
    assert client.ask("SET", "k", "v" * 100_000) == OK
    for number in followers:
        cluster.nodes[number].disk.compaction.want_flush()
    cluster.pass_ms(50)
    for number in followers:
        cluster.disks[number].free_bytes = lambda: 100_000
    cluster.pass_ms(50)
    client.send("SET", "large", "v" * 200_000)
    cluster.pass_s(12)
    return cluster, client, followers


@pytest.mark.slow
def test_a_large_write_that_holds_up_a_restarted_leader_shows_in_the_status(monkeypatch):
    cluster, client, followers = hold_up(monkeypatch)
    cluster.stop(client.number)
    cluster.start(client.number)
    cluster.pass_s(8)
    assert not any(are_healthy(cluster))
    for number in followers:
        del cluster.disks[number].free_bytes
    cluster.pass_s(3)
    assert all(are_healthy(cluster))


@pytest.mark.slow
def test_a_leader_that_is_held_up_shows_in_the_status_although_a_spare_voter_is_away(monkeypatch):
    cluster, client, followers = hold_up(monkeypatch)
    cluster.stop(followers[0])
    cluster.stop(client.number)
    cluster.start(client.number)
    cluster.pass_s(8)
    assert leaderless(cluster.members[client.number].status())
    del cluster.disks[followers[1]].free_bytes
    cluster.pass_s(3)
    assert not any(leaderless(member.status()) for member in cluster.members.values())


def test_a_voter_that_lacks_the_first_entry_of_a_serving_leader_still_names_it():
    cluster = Cluster()
    leader, late = cluster.leader(), cluster.follower()

    def drop_entries(source, target, frame):
        if target == late:
            frame.core[:] = [one for one in frame.core if not getattr(one[1], "entries", ())]
        return frame

    cluster.edit = drop_entries
    assert Client(cluster, leader).ask("SET", "k", "v") == OK
    cluster.stop(leader)
    cluster.start(leader)
    announcements = cluster.members[late].announcements
    # After a split, an announcement does not prove that the leader serves.
    announcements._has_served = lambda replica: False
    cluster.pass_s(6)
    assert announcements.is_stuck(0)
    assert not any(leaderless(member.status()) for member in cluster.members.values())


@pytest.mark.only("paxos")
def test_with_write_all_a_leader_whose_disk_hangs_shows_in_the_status():
    cluster = Cluster(quorum="all")
    client = Client(cluster, cluster.leader())
    client.ask("SET", "k", "v")
    cluster.held.add(client.number)
    client.send("SET", "k", "w")
    cluster.pass_s(8)
    assert not any(are_healthy(cluster))
    cluster.held.clear()
    cluster.pass_s(3)
    assert all(are_healthy(cluster))


def are_healthy(cluster):
    return [sentence(msgspec.to_builtins(one.status()))[0] for one in cluster.members.values()]


@pytest.mark.slow
def test_a_large_write_holds_up_its_shard_if_only_the_leader_has_room_for_it(monkeypatch):
    """This is a documented limit. The followers' disks do not count as full, but they count as behind."""
    cluster, client, followers = hold_up(monkeypatch)
    deleting = Client(cluster, client.number)
    ticket = deleting.send("DEL", "k")
    cluster.pass_s(12)
    assert deleting.replies[ticket].startswith(b"-CLUSTERDOWN")
    assert all(node.disk.space.has_room for node in cluster.nodes.values())
    for member in cluster.members.values():
        assert "still catching up" in losses(member.status())[0]
        is_healthy, text = sentence(msgspec.to_builtins(member.status()))
        assert not is_healthy
        assert "accepts no writes" in text
    del cluster.disks[followers[0]].free_bytes
    cluster.pass_s(2)
    assert deleting.ask("DEL", "k") == b":1\r\n"
    assert not any(losses(member.status()) for member in cluster.members.values())


def test_groups_and_consumers_can_be_created_on_a_full_disk():
    """This is a documented difference: Redis refuses both when its memory is full."""
    cluster = Cluster(1)
    client = Client(cluster, 1)
    fill(cluster)
    assert client.ask("XADD", "s", "*", "a", "b").startswith(b"-DISKFULL")
    assert client.ask("XGROUP", "CREATE", "s", "g", "0", "MKSTREAM") == OK
    assert client.ask("XGROUP", "CREATECONSUMER", "s", "g", "c") == b":1\r\n"


@pytest.mark.slow
def test_the_status_suggests_no_deletions_if_the_quorum_has_no_room_for_them():
    """Writes stop at once, so the full follower does not seem to lag."""
    cluster = Cluster(2, segment_bytes=1 << 18)
    client, follower = Client(cluster, cluster.leader()), cluster.follower()
    assert client.ask("SET", "k", "v") == OK
    fill(cluster, follower)
    assert any(client.ask("SET", f"k{number}", "v" * 20_000) != OK for number in range(40))
    cluster.pass_s(15)
    assert Client(cluster, follower).ask("DEL", "k") != b":1\r\n"
    _, text = sentence(msgspec.to_builtins(cluster.members[follower].status()))
    assert "free some disk space. Writes are failing" in text
    cluster.disks[follower].full(False)
    cluster.pass_s(5)
    assert Client(cluster, follower).ask("SET", "k", "v") == OK
