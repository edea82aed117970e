"""A node has lost its log and its mark. Then a record of its new log decays."""

import msgspec
import pytest

from quoit.base import limits
from quoit.quorum.members import Members
from quoit.storage import log_format as form
from quoit.storage.recovery import segment_numbers
from quoit.storage.segment_reader import SegmentReader
from tests.known_limits import beyond
from tests.unit.node.damage.test_only_voter_without_log import (
    NEW,
    OK,
    Client,
    Cluster,
    begin,
    catch_up_while_alone,
    finish,
    flush,
    ruin,
)


def decay(disk, kind, *, last=False):
    """Change a bit in the first or last record of the newest segment that has an item of this kind."""
    segment, places, at = segment_numbers(disk)[-1], [], 0
    with SegmentReader(disk, segment, None) as reader:
        while (record := reader.record(at)) is not None:
            if any(item[0] == kind for item in form.items(record[2], 0)):
                places.append(at)
            at += form.RECORD_HEAD + len(record[2])
    disk.flip_at(form.segment_name(segment), places[-1 if last else 0] + form.RECORD_HEAD + 3)


def restart(cluster, decayed_kind, *, last=False):
    """Restart node 1. Unless the kind is None, a record with such an item decays meanwhile."""
    cluster.stop(1)
    if decayed_kind is not None:
        decay(cluster.disks[1], decayed_kind, last=last)
    cluster.start(1)
    cluster.pass_s(2)


def catching_up(monkeypatch, writes=8, *, changes_term=False):
    """Node 1 has lost its log, and has got some of the entries from the time when it was the only voter."""
    monkeypatch.setattr(limits, "APPEND_BYTES_MAX", 200)
    cluster = Cluster(3, founders=(1,))
    operation = begin(cluster, "add-replica", 2)
    while not cluster.nodes[2].counters["snapshots_installed"]:
        cluster.pass_ms(10)
    cluster.nodes[1].disk.compaction.want_flush()
    cluster.run()
    cluster.still = {1}
    if changes_term:
        cluster.stop(1)
        cluster.start(1)
        cluster.settle()
        operation = begin(cluster, "add-replica", 2)
    for _ in range(writes):
        assert Client(cluster, 1).ask("SET", "b", "old" * 70) == OK
    finish(cluster, operation)
    finish(cluster, begin(cluster, "add-replica", 3))
    finish(cluster, begin(cluster, "leader", 2))
    assert Client(cluster, 1).ask("SET", "b", "new") == OK
    ruin(cluster, 1, cluster.engines[1].crash(0))
    cluster.still = set()
    catch_up_while_alone(cluster)
    return cluster


@pytest.mark.parametrize("kind", [None, beyond("it leads alone with old data", form.DAMAGED)])
def test_a_former_only_voter_that_still_catches_up_does_not_lead(monkeypatch, kind):
    cluster = catching_up(monkeypatch)
    for _ in range(2):
        cluster.step()
    restart(cluster, kind)
    assert [Client(cluster, node).ask("GET", "b") for node in (1, 2, 3)] == [NEW] * 3


def catch_up_to(cluster, index):
    """Node 1 gets the entries up to this one, and no later ones."""

    def without_later_entries(source, target, frame):
        frame.core[:] = [(shard, cut(one)) for shard, one in frame.core if not is_later(one)]
        return frame

    def is_later(message):
        return getattr(message, "entries", ()) and message.prev_index >= index

    def cut(message):
        entries = [one for one in getattr(message, "entries", ()) if one.index <= index]
        return msgspec.structs.replace(message, entries=entries) if entries else message

    cluster.edit = without_later_entries
    cluster.pass_ms(500)
    core = cluster.nodes[1].replicas[0].core
    assert core.applied_index >= index and core.members.voters == (1,)


def test_it_does_not_lead_if_the_record_of_a_compaction_decays(monkeypatch):
    cluster = catching_up(monkeypatch)
    catch_up_to(cluster, 6)
    cluster.settings["log_tail_entries"] = 0
    restart(cluster, None)
    flush(cluster, 1)
    disk = cluster.nodes[1].disk
    disk.forget_entries({}, {}, waits=False)  # The next write removes the older segments.
    cluster.pass_ms(100)
    assert segment_numbers(cluster.disks[1]) == [disk.log.segment]
    cluster.edit = None
    restart(cluster, form.COMPACTED, last=True)
    assert [Client(cluster, node).ask("GET", "b") for node in (1, 2, 3)] == [NEW] * 3


def test_it_does_not_lead_if_the_record_of_a_new_term_decays_with_the_mark(monkeypatch):
    cluster = catching_up(monkeypatch, writes=60, changes_term=True)
    catch_up_to(cluster, 6)
    cluster.power_off(1)
    disk = cluster.disks[1]
    decay(disk, form.HARD, last=True)
    for name, page in disk.written_pages("mark"):
        disk.lose(name, page)
    cluster.start(1)
    catch_up_to(cluster, cluster.nodes[1].replicas[0].core.must_reach)
    cluster.edit = None
    restart(cluster, None)
    assert [Client(cluster, node).ask("GET", "b") for node in (1, 2, 3)] == [NEW] * 3


@pytest.mark.parametrize("kind", [None, beyond("it waits for a leader for ever", form.HEALED)])
def test_a_replica_that_has_healed_and_become_the_only_voter_leads(kind):
    cluster = Cluster(3)
    finish(cluster, begin(cluster, "leader", 2))
    assert Client(cluster, 2).ask("SET", "b", "old") == OK
    ruin(cluster, 1)
    cluster.pass_s(2)
    for change, node in [("leader", 1), ("remove-replica", 2), ("remove-replica", 3)]:
        finish(cluster, begin(cluster, change, node))
    assert Client(cluster, 1).ask("SET", "b", "new") == OK
    flush(cluster, 1)
    restart(cluster, kind)
    assert Client(cluster, 1).ask("GET", "b") == NEW


def catching_up_after_a_snapshot(monkeypatch):
    """Node 1 has lost its mark and the part of its log with a snapshot. The lost bytes cannot have held as
    many entries as that has skipped. Also returns the last index from the time when it was the only voter."""
    monkeypatch.setattr(limits, "APPEND_BYTES_MAX", 200)
    cluster = Cluster(3, log_tail_entries=8)
    finish(cluster, begin(cluster, "leader", 2))
    client = Client(cluster, 2)
    assert client.ask("SET", "b", "x" * 4096) == OK  # The first page is full.
    cluster.disconnect(1, 2)
    for _ in range(380):
        assert client.ask("SET", "b", "old") == OK
    flush(cluster, 2)
    cluster.connect(1, 2)
    cluster.pass_s(1)
    assert cluster.nodes[1].counters["snapshots_installed"]
    cluster.still = {1}
    finish(cluster, begin(cluster, "leader", 1))
    finish(cluster, begin(cluster, "remove-replica", 3))
    # A learner keeps the entries that node 1 will need.
    cluster.nodes[1].replicas[0].core.change(Members((1,), (2,)), cluster.clock.us)
    for _ in range(40):
        assert Client(cluster, 1).ask("SET", "b", "old") == OK
    alone_until = cluster.nodes[1].replicas[0].core.commit_index
    for kind, node in [("add-replica", 2), ("add-replica", 3), ("leader", 2)]:
        finish(cluster, begin(cluster, kind, node))
        cluster.pass_s(1)
    assert Client(cluster, 1).ask("SET", "b", "new") == OK

    ruin(cluster, 1, cluster.engines[1].crash(0), cluster.disks[1].written_pages("log")[:1])
    cluster.still = set()
    return cluster, alone_until


@pytest.mark.parametrize("more", [0, 8])
def test_it_does_not_lead_if_the_lost_part_of_its_log_had_a_snapshot(monkeypatch, more):
    cluster, alone_until = catching_up_after_a_snapshot(monkeypatch)
    end = min(cluster.nodes[1].replicas[0].core.must_reach + more, alone_until)
    catch_up_to(cluster, end - 8 - more)
    flush(cluster, 1)
    catch_up_to(cluster, end)
    cluster.power_off(1)
    cluster.edit = lambda source, target, frame: None if target == 1 else frame
    cluster.start(1)
    cluster.pass_s(2)
    assert not cluster.nodes[1].serving
    cluster.edit = None
    cluster.pass_s(2)
    assert [Client(cluster, node).ask("GET", "b") for node in (1, 2, 3)] == [NEW] * 3
