"""Moments, and backups of clusters in one process, where the test decides what happens between questions."""

import hiredis
import pytest
import redis

from quoit.backup.archive import Archive
from quoit.backup.create import create
from quoit.backup.errors import Conflict
from quoit.backup.place import open_place
from quoit.backup.restore import replayed
from quoit.backup.source import Source
from quoit.backup.verify import survey
from quoit.cluster.state import ClusterState, encode_cluster
from quoit.data.effects import decode_effects
from quoit.data.keys import split_physical
from quoit.data.record import decode_record
from quoit.node.disk import Disk
from quoit.node.router import UNHEARD
from quoit.node.services import history
from quoit.node.services.history import BASE, LOG, PASS, Question
from quoit.quorum.agreement import EFFECTS
from quoit.shard.history_clock import HISTORY_LEVEL, HistoryClock
from quoit.storage.memory import MemoryEngine
from tests.unit.node.expiry.test_clock_errors import Cluster as SkewedCluster
from tests.unit.node.harness import Client, Cluster
from tests.unit.node.splits.test_splitting import keys, merge, split

HOUR_MS = 3_600_000


def state(cluster, shard=0):
    return cluster.nodes[cluster.leader(shard)].replicas[shard].state


def write(cluster, value):
    client = Client(cluster, cluster.leader())
    assert client.ask("MSET", *(word for key in keys(12) for word in (key, value))) == b"+OK\r\n"
    return max(node.links.history_clock.latest for node in cluster.nodes.values())


def test_a_node_that_has_heard_of_a_moment_does_not_wait_for_the_level():
    clock = HistoryClock()
    assert clock.next(5, HISTORY_LEVEL - 1) == 0
    clock.saw(7000)
    assert clock.next(5, HISTORY_LEVEL - 1) == 7001
    assert clock.next(8, HISTORY_LEVEL) == 8000


def test_below_the_level_entries_have_no_moments_and_there_is_no_history():
    cluster = Cluster(receipts=False)
    write(cluster, "v")
    log = cluster.nodes[1].replicas[0].core.log.cache
    assert {decode_effects(one.data).moment for one in log if one.kind == EFFECTS} == {0}
    with pytest.raises(redis.ResponseError, match="finish the upgrade"):
        Through(cluster, 1).execute_command("HISTORY", "PASS", 0)


@pytest.mark.slow
def test_moments_go_with_the_slots():
    cluster = Cluster()
    first = write(cluster, "v")
    split(cluster)
    assert state(cluster, 1).moment == first > 0
    Client(cluster, 1).ask("SET", "a", "in the upper half")
    last = state(cluster, 1).moment
    assert last > state(cluster).moment
    merge(cluster)
    assert state(cluster).moment == last


def test_moments_rise_after_a_restart_with_a_slow_clock():
    cluster = Cluster(1)
    first = write(cluster, "old")
    cluster.stop(1)
    cluster.clock.wall_shift_ms = -HOUR_MS
    cluster.start(1)
    cluster.settle()
    assert write(cluster, "new") > first


class Through:
    """Stands for a client of one node. `before` is called with the words of each command."""

    def __init__(self, cluster, node, before=lambda *words: None):
        self.cluster, self.node, self.before = cluster, node, before

    def execute_command(self, _, name, *numbers):
        self.before(name, *numbers)
        member = self.cluster.members[self.node]
        if name == "RECORD":
            return encode_cluster(ClusterState())
        if name == "SHARDS":
            return [one for one in member.commands.router.all_shards if one != UNHEARD]
        if name == "BASE":
            question = Question(BASE, numbers[0], cursor=numbers[1:] or None)
        else:
            question = Question(LOG if name == "LOG" else PASS, *numbers)
        replies = []
        member.history.ask(question, replies.append)
        self.cluster.run()
        while not replies or replies[0].startswith(b"-TRYAGAIN"):
            self.cluster.pass_ms(100)
            if replies:
                break
        reader = hiredis.Reader(replyError=redis.ResponseError)
        reader.feed(replies[0])
        reply = reader.gets()
        if isinstance(reply, Exception):
            raise reply
        return reply


@pytest.fixture
def archive(tmp_path):
    return Archive(open_place(str(tmp_path)))


def back_up(cluster, archive, node=1, **more):
    return create(Source(Through(cluster, node, **more)), archive)


def values(archive, moment):
    """The different values of the keys of `write` at a moment."""
    engine = MemoryEngine()
    backup = next(one for one in archive.moments() if one >= moment)
    replayed(archive, archive.chain(backup), engine, moment)
    found = {split_physical(key)[1].decode(): raw for key, raw in engine.scan(b"m", b"n")}
    return {decode_record(found[key]).payload for key in keys(12)}


def restorable(archive):
    return survey(archive, reads_all=True).restores


@pytest.mark.slow
@pytest.mark.parametrize(("slow", "restored"), [("leader", b"soon"), ("follower", b"before")])
def test_a_restore_includes_later_writes_only_as_far_as_the_leaders_clock_is_behind(
    archive, slow, restored
):
    """docs/how-to/back-up-and-restore.md advises to wait longer than the clocks differ."""
    cluster = SkewedCluster()
    cluster.clocks[getattr(cluster, slow)()].ahead_ms = -2_000
    write(cluster, "before")
    cluster.pass_ms(500)
    back_up(cluster, archive)
    cluster.pass_ms(3_000)
    noted_us = cluster.clock.wall_ms() * 1000
    cluster.pass_ms(1_900)
    write(cluster, "soon")
    cluster.pass_ms(200)
    write(cluster, "after the wait")
    last = back_up(cluster, archive)
    assert values(archive, noted_us) == {restored}
    assert values(archive, last.moment) == {b"after the wait"}


def end(cluster, shard):
    for node in cluster.nodes.values():
        node.shards.end_merged(lambda one: one == shard)
    cluster.run()


def lose_history(cluster, *numbers):
    """These nodes, or all, delete the entries that they have compacted."""
    cluster.pass_ms(100)
    for number in numbers or cluster.nodes:
        disk = cluster.nodes[number].disk
        disk.end_segment()
        cluster.pass_ms(10)
        disk.when_flushed(lambda now_us: None)
        cluster.pass_ms(10)
        replicas = cluster.nodes[number].replicas
        disk.forget_entries(
            replicas, {shard: disk.log.reach(shard) for shard in replicas}, waits=True
        )
        cluster.pass_ms(10)
        disk.log.old.discard()
        assert not disk.log.old.reader(0).runs


@pytest.mark.slow
def test_a_node_without_replicas_gives_every_moment_across_a_split_and_a_merge(archive):
    cluster = Cluster(4)
    outsider = next(number for number, node in cluster.nodes.items() if not node.replicas)
    cluster.pass_ms(500)
    moments = {b"0": write(cluster, "0")}
    back_up(cluster, archive, outsider)
    split(cluster)
    moments[b"1"] = write(cluster, "1")
    back_up(cluster, archive, outsider)
    moments[b"2"] = write(cluster, "2")
    cluster.pass_ms(500)
    cluster.members[cluster.leader(1)].splitting.give(1, 0, state(cluster, 1).epoch)
    cluster.pass_ms(500)
    assert state(cluster).taken == (1,)
    moments[b"3"] = write(cluster, "3")
    last = back_up(cluster, archive, outsider)
    ((first, newest),) = restorable(archive)
    assert newest == last.moment and not any(piece.base for piece in last.pieces)
    for value, moment in moments.items():
        assert values(archive, max(moment, first)) == {value}


@pytest.mark.slow
@pytest.mark.parametrize("is_idle", [True, False])
def test_a_shard_that_has_ended_leaves_a_gap_only_if_writes_of_it_are_lost(
    archive, is_idle, monkeypatch
):
    monkeypatch.setattr(Disk, "retire", lambda self, replica: self.forget(replica.id))
    cluster = Cluster()
    split(cluster)
    write(cluster, "old")
    cluster.pass_ms(500)
    first = back_up(cluster, archive)
    if not is_idle:
        write(cluster, "new")
    cluster.pass_ms(500)
    Client(cluster, 1).ask("SET", "b", "in the lower half")
    merge(cluster)
    end(cluster, 1)
    last = back_up(cluster, archive)
    assert (last.restores == [(first.moment + 1, last.moment)]) == is_idle
    for moment in (last.restores[-1][0], last.moment):
        assert values(archive, moment) == {b"old" if is_idle else b"new"}


@pytest.mark.slow
def test_entries_beyond_the_end_of_a_merged_shard_are_gone():
    """The node that is asked has dropped the shard, and asks one that still leads it."""
    cluster = Cluster()
    split(cluster)
    merge(cluster)
    asked, beyond = cluster.follower(1), state(cluster, 1).applied_index + 1
    cluster.nodes[asked].shards.end_merged(lambda one: one == 1)
    cluster.run()
    with pytest.raises(redis.ResponseError, match="GONE"):
        Through(cluster, asked).execute_command("HISTORY", "LOG", 1, beyond)


@pytest.mark.slow
def test_a_compacted_log_leads_to_a_new_base_and_a_gap(archive):
    cluster = Cluster(flush_log_bytes=2_000, log_tail_entries=8)
    write(cluster, "old")
    first = back_up(cluster, archive)
    lost = write(cluster, "lost")
    for number in range(40):
        write(cluster, f"{number}")
    lose_history(cluster)
    last = back_up(cluster, archive)
    assert last.previous == first.moment and any(piece.base for piece in last.pieces)
    assert not any(low <= lost <= high for low, high in restorable(archive))
    assert values(archive, first.moment) == {b"old"}
    assert values(archive, last.moment) == {b"39"}


def test_a_base_begins_again_if_its_node_dies(archive, monkeypatch):
    monkeypatch.setattr(history, "_PART_RECORDS", 5)
    cluster = Cluster()
    write(cluster, "old")
    leader, asked = cluster.leader(), cluster.follower()

    def before(name, *numbers):
        if name == "BASE" and len(numbers) > 1 and leader in cluster.nodes:
            cluster.stop(leader)
            cluster.settle()
            write(cluster, "new")

    assert values(archive, back_up(cluster, archive, asked, before=before).moment) == {b"new"}


def test_an_interrupted_run_keeps_its_bases(archive):
    cluster = Cluster(shards=2)
    write(cluster, "old")
    copied = []

    def before(name, *numbers):
        if name == "BASE":
            copied.append(numbers[0])
            if len(copied) == 2:
                raise KeyboardInterrupt

    with pytest.raises(KeyboardInterrupt):
        back_up(cluster, archive, before=before)
    assert archive.moments() == []
    write(cluster, "new")
    assert values(archive, back_up(cluster, archive, before=before).moment) == {b"new"}
    assert copied == [0, 1, 1]


def test_a_base_is_not_kept_if_the_store_was_set_back_since(archive):
    cluster, older_copy = Cluster(), Cluster()
    for one in (cluster, older_copy):
        write(one, "old")
    assert state(cluster).origin == state(older_copy).origin
    write(cluster, "undone")

    def before(name, *numbers):
        if name == "LOG":
            raise KeyboardInterrupt

    with pytest.raises(KeyboardInterrupt):
        back_up(cluster, archive, before=before)
    older_copy.pass_ms(100)
    write(older_copy, "new")
    assert Client(older_copy, 1).ask("SET", "other", "v") == b"+OK\r\n"
    assert values(archive, back_up(older_copy, archive).moment) == {b"new"}


def test_a_base_is_not_kept_if_another_past_has_the_same_moments(archive):
    cluster, older_copy = Cluster(1, skipped_versions=100), Cluster(1, skipped_versions=200)
    for one, value in ((cluster, "undone"), (older_copy, "new")):
        one.clock.wall_shift_ms = HOUR_MS
        write(one, "old")
        # From now on, moments only count the entries.
        one.clock.wall_shift_ms = 0
        one.stop(1)
        one.start(1)
        one.settle()
        write(one, value)

    def before(name, *numbers):
        if name == "LOG":
            raise KeyboardInterrupt

    with pytest.raises(KeyboardInterrupt):
        back_up(cluster, archive, before=before)
    for _ in range(5):
        assert Client(older_copy, 1).ask("SET", "other", "v") == b"+OK\r\n"
    assert values(archive, back_up(older_copy, archive).moment) == {b"new"}


def test_a_store_that_was_set_back_to_earlier_moments_is_refused(archive):
    cluster, older_copy = Cluster(), Cluster()
    for one in (cluster, older_copy):
        write(one, "old")
    back_up(cluster, archive)
    cluster.clock.wall_shift_ms = HOUR_MS
    write(cluster, "undone")
    back_up(cluster, archive)
    older_copy.pass_ms(100)
    for _ in range(10):
        write(older_copy, "new")
    with pytest.raises(Conflict):
        back_up(older_copy, archive)


def test_a_base_is_kept_although_its_last_entry_has_no_moment(archive):
    cluster, copied = Cluster(), []
    write(cluster, "old")

    def before(name, *numbers):
        if name == "BASE":
            cluster.move_leader()
        elif name == "LOG":
            raise KeyboardInterrupt

    with pytest.raises(KeyboardInterrupt):
        back_up(cluster, archive, before=before)
    backup = back_up(cluster, archive, before=lambda name, *numbers: copied.append(name))
    assert values(archive, backup.moment) == {b"old"} and "BASE" not in copied


def test_the_next_run_closes_the_chain_that_an_interrupted_one_has_left_open(archive):
    cluster = Cluster()
    write(cluster, "old")
    back_up(cluster, archive)
    between = write(cluster, "between")
    write(cluster, "new")

    def before(*words):
        if len(archive.moments()) > 1:
            raise KeyboardInterrupt

    with pytest.raises(KeyboardInterrupt):
        create(Source(Through(cluster, 1, before)), archive, full=True)
    assert len(restorable(archive)) == 2
    back_up(cluster, archive)
    assert len(restorable(archive)) == 1
    assert values(archive, between) == {b"between"}


def test_a_split_after_an_interrupted_full_backup_leaves_no_gap(archive):
    cluster = Cluster()
    write(cluster, "old")
    back_up(cluster, archive)

    def before(name, *numbers):
        if name == "LOG":
            raise KeyboardInterrupt

    with pytest.raises(KeyboardInterrupt):
        create(Source(Through(cluster, 1, before)), archive, chain_s=0)
    split(cluster)
    between = write(cluster, "between")
    write(cluster, "new")
    create(Source(Through(cluster, 1)), archive, chain_s=0)
    assert len(restorable(archive)) == 1
    assert values(archive, between) == {b"between"}


def test_two_runs_at_the_same_time_both_count(archive):
    cluster = Cluster(shards=2)
    write(cluster, "0")
    back_up(cluster, archive)
    inner = []

    def before(name, *numbers):
        if name == "LOG" and not inner:
            write(cluster, "2")
            inner.append(back_up(cluster, Archive(archive.place), 2))

    write(cluster, "1")
    outer = back_up(cluster, archive, before=before)
    write(cluster, "3")
    last = back_up(cluster, archive)
    assert outer.previous == inner[0].previous and len(restorable(archive)) == 1
    found = [values(archive, one.moment) for one in (outer, inner[0], last)]
    assert found == [{b"1"}, {b"2"}, {b"3"}]


@pytest.mark.slow
def test_every_moment_of_a_transaction_with_a_flush_has_all_of_it_or_nothing(archive):
    cluster = Cluster(shards=3)
    client = Client(cluster, 1)
    write(cluster, "old")
    client.ask("SET", "flushed", "v")
    first = back_up(cluster, archive)
    client.transact("FLUSHALL", *(f"SET {key} new" for key in keys(12)))
    cluster.pass_ms(500)
    last = back_up(cluster, archive)
    logs = [replica.core.log.cache for replica in cluster.nodes[1].replicas.values()]
    moments = [
        decode_effects(one.data).moment for log in logs for one in log if one.kind == EFFECTS
    ]
    seen = set()
    for moment in [one for one in moments if first.moment <= one <= last.moment]:
        engine = MemoryEngine()
        replayed(archive, archive.chain(last.moment), engine, moment)
        seen.add(tuple(sorted(decode_record(raw).payload for _, raw in engine.scan(b"m", b"n"))))
    assert seen == {(b"old",) * 12 + (b"v",), (b"new",) * 12}
