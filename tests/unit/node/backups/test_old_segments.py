"""The history in old segments: what it returns, when it is kept, and when it goes."""

import msgspec
import pytest

from quoit.backup.archive import Archive
from quoit.backup.place import open_place
from quoit.cluster.changes import SetSettings
from quoit.cluster.state import SECURITY_LEVEL
from quoit.data.effects import decode_effects
from quoit.node.services.history import LOG, PASS, SEEK, LogPart, Question, Start
from quoit.quorum.agreement import EFFECTS
from quoit.wire.handshake import PROTOCOL
from tests.unit.node.backups.test_history import back_up, end, lose_history, state, values, write
from tests.unit.node.harness import Client, Cluster
from tests.unit.node.splits.test_splitting import merge, split

DAY_MS = 86_400_000
GONE = "gone"
_ANSWERS = {LOG: LogPart, SEEK: Start, PASS: msgspec.Raw}


def small(size=3, *, wanted=True, **more):
    cluster = Cluster(size, segment_bytes=4096, flush_log_bytes=2_000, log_tail_entries=2, **more)
    cluster.pass_ms(100)
    if wanted:
        ask(cluster, PASS)
    return cluster


def ask(cluster, kind, after=0, shard=0):
    for _ in range(50):
        replies = []
        next(iter(cluster.members.values())).history.ask(
            Question(kind, shard, after), replies.append
        )
        cluster.run()
        if replies and replies[0].startswith(b"-GONE"):
            return GONE
        if replies and replies[0].startswith(b"$"):
            return msgspec.msgpack.decode(replies[0].split(b"\r\n", 1)[1][:-2], type=_ANSWERS[kind])
        cluster.pass_ms(100)
    raise AssertionError(replies)


def entries(cluster, after=0, shard=0):
    """All entries after this one, or GONE."""
    found = []
    while (part := ask(cluster, LOG, after + len(found), shard)) is not GONE:
        found += part.entries
        if not part.more:
            assert [one.index for one in found] == list(range(after + 1, after + 1 + len(found)))
            return found
    return GONE


def moments(found):
    return [decode_effects(one.data).moment for one in found if one.kind == EFFECTS]


def fill(cluster, count=30):
    return [write(cluster, f"{number:020}") for number in range(count)]


def old_files(cluster, number=1, ending=".old"):
    return [name for name in cluster.disks[number].list() if name.endswith(ending)]


def restart(cluster, number=1):
    cluster.power_off(number)
    cluster.start(number)
    cluster.settle()
    cluster.pass_ms(100)


@pytest.fixture
def archive(tmp_path):
    return Archive(open_place(str(tmp_path)))


def test_all_nodes_keep_segments_only_for_a_week_after_a_question():
    cluster = small(wanted=False)
    fill(cluster)
    assert not any(old_files(cluster, number) for number in cluster.nodes)
    assert entries(cluster) is GONE
    for member in cluster.members.values():
        member.retention.settings = lambda: (1 << 30, 100)
    fill(cluster)
    assert all(old_files(cluster, number) for number in cluster.nodes)
    cluster.clock.wall_shift_ms = 7 * DAY_MS + 60_000
    cluster.pass_ms(50)
    assert not any(old_files(cluster, number) for number in cluster.nodes)


def test_a_node_that_was_away_hears_that_the_history_is_wanted():
    cluster = small(wanted=False)
    away = cluster.follower()
    cluster.stop(away)
    ask(cluster, PASS)
    cluster.start(away)
    cluster.pass_ms(500)
    fill(cluster)
    assert old_files(cluster, away)


def test_every_entry_and_every_moment_is_found_after_restarts():
    cluster = small(1)
    written = fill(cluster, 15)
    restart(cluster)
    written += fill(cluster, 15)
    restart(cluster)
    assert len(old_files(cluster)) > 2
    whole = entries(cluster)
    assert moments(whole)[1:] == written
    assert ask(cluster, SEEK) == Start(0, 0, [])
    for at, moment in enumerate(written):
        assert moments(whole[ask(cluster, SEEK, moment).after :]) == written[at + 1 :]
        assert moments(whole[ask(cluster, SEEK, moment - 1).after :]) == written[at:]


@pytest.mark.slow
def test_an_entry_that_was_replaced_is_never_returned():
    cluster = small()
    old, others = cluster.leader(), cluster.followers()
    for other in others:
        cluster.cut |= {(old, other), (other, old)}
    Client(cluster, old).send("SET", "key", "never committed")
    cluster.run()
    assert b"never committed" in cluster.nodes[old].replicas[0].core.log.cache[-1].data
    cluster.stop(old)
    cluster.settle()
    write(cluster, "instead")
    cluster.start(old)
    cluster.pass_ms(500)
    fill(cluster)
    whole = entries(cluster)
    restart(cluster, old)
    lose_history(cluster, *others)
    assert entries(cluster)[: len(whole)] == whole
    assert not any(b"never committed" in entry.data for entry in whole)


def test_entries_are_not_gone_while_their_compaction_is_written():
    cluster = small(1)
    cluster.still.add(1)
    fill(cluster, 10)
    cluster.held.add(1)
    cluster.flush(1)
    assert cluster.nodes[1].replicas[0].core.first_index > 1
    replies = []
    cluster.members[1].history.ask(Question(LOG, 0, 0), replies.append)
    cluster.run()
    assert replies[0].startswith(b"-TRYAGAIN")


@pytest.mark.slow
def test_a_backup_has_no_gap_after_compactions_a_merge_and_restarts(archive):
    cluster = small()
    split(cluster)
    first = back_up(cluster, archive)
    written = fill(cluster)
    merge(cluster)
    end(cluster, 1)
    cluster.pass_ms(50)
    for number in list(cluster.nodes):
        restart(cluster, number)
    end(cluster, 1)
    last = back_up(cluster, archive)
    assert last.restores == [(first.moment + 1, last.moment)]
    assert not any(piece.base for piece in last.pieces)
    assert values(archive, written[7]) == {b"%020d" % 7}
    assert ask(cluster, SEEK, written[7]).ended == [1]
    assert ask(cluster, SEEK, last.moment).ended == []
    whole = entries(cluster, 1, shard=1)
    later = entries(cluster, ask(cluster, SEEK, written[7], shard=1).after, shard=1)
    assert moments(later) == [one for one in moments(whole) if one > written[7]] != []


def test_history_bytes_removes_the_oldest_entries_and_the_gap_is_reported():
    cluster = small(1)
    cluster.members[1].retention.settings = lambda: (10_000, 7)
    cluster.pass_ms(10)
    written = fill(cluster, 60)
    sizes = [cluster.disks[1].open(name).size() for name in old_files(cluster)]
    assert 0 < sum(sizes) <= 10_000
    assert entries(cluster) is ask(cluster, SEEK, written[0]) is GONE
    oldest = ask(cluster, SEEK)
    assert ask(cluster, SEEK, oldest.moment) == oldest
    assert moments(entries(cluster, oldest.after)) == [
        one for one in written if one > oldest.moment
    ]
    assert ask(cluster, LOG, oldest.after - 1) is GONE


def test_a_quiet_shard_without_entries_lacks_nothing_after_its_last_write():
    cluster = small(1)
    last = write(cluster, "old")
    lose_history(cluster)
    cluster.pass_ms(100)
    new = write(cluster, "new")
    assert moments(entries(cluster, ask(cluster, SEEK, last + 5).after)) == [new]
    assert ask(cluster, SEEK, last - 1) is GONE


@pytest.mark.parametrize(("ending", "offset"), [(".old", 2000), (".index", 14), (".index", -1)])
def test_damage_is_a_gap_and_stops_nothing(ending, offset):
    cluster = small(1)
    written = fill(cluster)
    disk, name = cluster.disks[1], old_files(cluster, ending=ending)[1]
    disk.flip_at(name, offset % disk.open(name).size())
    restart(cluster)
    assert entries(cluster) is GONE
    assert moments(entries(cluster, ask(cluster, SEEK, written[-8]).after)) == written[-7:]
    assert write(cluster, "more") == state(cluster).moment


def test_the_history_goes_before_a_write_is_refused(monkeypatch):
    cluster = small(1)
    fill(cluster)
    disk = cluster.disks[1]
    assert old_files(cluster)
    monkeypatch.setattr(type(disk), "free_bytes", lambda self: 0 if old_files(cluster) else 1 << 26)
    cluster.nodes[1].disk.look_for_room(cluster.nodes[1].replicas, cluster.clock.now_us())
    assert cluster.nodes[1].disk.space.has_room and not old_files(cluster)
    assert entries(cluster) is GONE


def test_the_history_leaves_most_of_a_small_disk_free(monkeypatch):
    cluster = small(1)
    fill(cluster, 60)
    cluster.pass_ms(50)  # Until its next tick, the node keeps room for writes that it has flushed.
    old = cluster.nodes[1].disk.log.old
    before = old.bytes_used
    needed = 2 * cluster.nodes[1].disk.log._segments.keep_free
    monkeypatch.setattr(
        type(cluster.disks[1]), "free_bytes", lambda self: needed + before - old.bytes_used
    )
    cluster.pass_ms(50)
    assert 0 < old.bytes_used <= before // 4 and len(old_files(cluster)) == len(old.segments)


class PowerCut(BaseException):
    """Nothing in the node may catch it."""


@pytest.mark.parametrize("done", range(6))
def test_a_power_cut_while_a_segment_becomes_an_old_one_leaves_no_gap(done):
    cluster = small(1)
    written = fill(cluster, 10)
    disk, steps = cluster.disks[1], []

    def cut(step, name):
        if steps or name.endswith(".index"):
            steps.append(step)
            if len(steps) > done:
                raise PowerCut

    disk.on_step = cut
    with pytest.raises(PowerCut):
        for number in range(50):
            written.append(write(cluster, f"{number:020}"))
    disk.on_step = lambda step, name: None
    restart(cluster)
    written += fill(cluster, 10)
    assert set(written) <= set(moments(entries(cluster)))
    assert len(old_files(cluster)) == len(old_files(cluster, ending=".index"))


def test_a_damaged_entry_of_the_live_log_is_a_gap_and_stops_no_node():
    cluster = Cluster(1)
    cluster.pass_ms(100)
    fill(cluster, 10)
    cluster.nodes[1].replicas[0].core.log.cache_bytes_max = 100
    fill(cluster, 3)
    disk = cluster.disks[1]
    name = [one for one in disk.list() if one.endswith(".log")][-1]
    disk.flip_at(name, disk.open(name).pread(0, 1 << 16).index(b"%020d" % 3))
    fill(cluster, 3)
    assert ask(cluster, LOG, 0) == GONE


def test_the_history_stays_if_the_time_of_the_last_question_cannot_be_read():
    cluster = small(1)
    written = fill(cluster)
    file = cluster.disks[1].open("history.wanted")
    file.pwrite(0, bytes(8))
    file.sync()
    restart(cluster)
    assert old_files(cluster)
    assert moments(entries(cluster))[-len(written) :] == written


def test_an_unreadable_time_of_the_last_question_costs_no_history_long_after_erasure():
    def erase_rarely():
        retention = cluster.members[1].retention
        retention.settings = lambda: (1 << 30, 30)
        retention.erased_ms = lambda: cluster.clock.wall_ms() - 10 * DAY_MS
        cluster.pass_ms(100)

    cluster = small(1)
    erase_rarely()
    fill(cluster)
    kept = set(old_files(cluster))
    cluster.disks[1].open("history.wanted").pwrite(0, bytes(8))
    cluster.stop(1)
    cluster.start(1)
    erase_rarely()
    assert kept and kept <= set(old_files(cluster))


def test_a_start_without_the_copy_of_the_record_keeps_a_long_history():
    cluster = small(1, meta_shard=True, sealed=PROTOCOL)
    record = cluster.members[1].cluster
    assert record.state.level >= SECURITY_LEVEL
    settings = msgspec.structs.replace(record.state.settings, erase_after_days=30)
    record.propose(SetSettings(settings), lambda outcome: None)
    cluster.members[1].retention.erased_ms = lambda: cluster.clock.wall_ms() - 10 * DAY_MS
    cluster.pass_ms(100)
    fill(cluster)
    kept = set(old_files(cluster))
    restart(cluster)
    assert kept and kept <= set(old_files(cluster))


@pytest.mark.parametrize("days", [-8, 8])
def test_a_clock_that_is_briefly_wrong_by_days_costs_the_history(days):
    """The manual states this limit."""
    cluster = small(1)
    fill(cluster)
    assert old_files(cluster)
    for cluster.clock.wall_shift_ms in (days * DAY_MS, 0):
        cluster.pass_ms(100)
    assert not old_files(cluster)
    assert entries(cluster) is GONE


def test_a_shortened_time_of_the_last_question_costs_the_history():
    """The manual states this limit."""
    cluster = small(1)
    fill(cluster)
    assert old_files(cluster)
    file = cluster.disks[1].open("history.wanted")
    file.truncate(5)
    file.sync()
    restart(cluster)
    assert not old_files(cluster)
    assert entries(cluster) is GONE
