"""The change feed and backups when a log entry is damaged that is only on the disk."""

import pytest

from quoit.backup.archive import Archive
from quoit.backup.place import open_place
from tests.known_limits import beyond
from tests.unit.node.backups.test_feed import Consumer, write
from tests.unit.node.backups.test_history import Through, back_up, restorable, state
from tests.unit.node.backups.test_limits_of_backups import is_refused
from tests.unit.node.harness import Client, Cluster

pytestmark = pytest.mark.slow

ENTRIES = 7


def fill(cluster, numbers):
    """Write entries that are too large to stay in memory."""
    client = Client(cluster, cluster.leader())
    for number in numbers:
        assert client.ask("SET", "large", f"<{number}>".ljust(300_000)) == b"+OK\r\n"
        cluster.pass_ms(10)


def damage(cluster, number):
    """Change a bit in one of those entries, on the leader's disk."""
    cluster.pass_s(5)
    disk = cluster.disks[cluster.leader()]
    logs = {one: disk.open(one).pread(0, 1 << 22) for one in disk.list() if one.endswith(".log")}
    name = [one for one in logs if b"<%d>" % number in logs[one]][-1]
    disk.flip_at(name, logs[name].index(b"<%d>" % number))


@pytest.mark.parametrize(
    ("size", "damaged"),
    [(1, ENTRIES // 2), (3, ENTRIES // 2), (1, ENTRIES - 2), (1, ENTRIES - 1)],
)
def test_a_new_consumer_is_not_stopped_by_damage_to_an_earlier_change(size, damaged):
    cluster = Cluster(size, segment_bytes=1 << 22)
    fill(cluster, range(ENTRIES))
    damage(cluster, damaged)
    consumer = Consumer(cluster, cluster.leader(), "+")
    consumer.read()
    assert write(cluster, "new", 1) == consumer.read_all()


@pytest.mark.parametrize(
    ("damaged", "forgets"),
    [(0, False), (1, False), (0, True), beyond("the entry at an ID must be readable", 1, True)],
)
def test_a_consumer_goes_on_after_damage_to_a_change_that_it_has_read(damaged, forgets):
    cluster = Cluster(1, segment_bytes=1 << 22)
    consumer = Consumer(cluster, after="+")
    consumer.read()
    fill(cluster, range(2))
    assert len(consumer.read_all()) == 2
    damage(cluster, damaged)
    if forgets:
        cluster.members[1].feed.kept.clear()
    assert write(cluster, "new", 1) == consumer.read_all()[2:]


def test_followers_make_up_for_the_damaged_last_entry_of_their_leader():
    cluster = Cluster(3, segment_bytes=1 << 22)
    consumer = Consumer(cluster, cluster.leader(), "+")
    consumer.read()
    fill(cluster, range(2))
    damage(cluster, 1)
    assert len(consumer.read_all()) == 2


def test_damage_to_the_last_entry_that_a_backup_has_copied_leaves_no_gap(tmp_path):
    cluster, archive = Cluster(1, segment_bytes=1 << 22), Archive(open_place(str(tmp_path)))
    cluster.pass_ms(100)
    back_up(cluster, archive)
    values = ["<0>"]

    def before(name, *_):
        if name == "LOG" and values:
            write(cluster, values.pop(), 1)

    back_up(cluster, archive, before=before)
    fill(cluster, [1])
    damage(cluster, 0)
    back_up(cluster, archive)
    assert len(restorable(archive)) == 1


@pytest.mark.parametrize(
    "is_damaged", [False, beyond("only the last copied entry shows the store's past", True)]
)
def test_a_backup_refuses_a_store_that_was_set_back_and_has_caught_up(tmp_path, is_damaged):
    cluster, older_copy = (Cluster(1, segment_bytes=1 << 22) for _ in range(2))
    archive = Archive(open_place(str(tmp_path)))
    for one in (cluster, older_copy):
        write(one, "old", 1)
    back_up(cluster, archive)
    write(cluster, "undone", 1)
    copied = back_up(cluster, archive).tips[0].position.index
    older_copy.pass_ms(100)
    fill(older_copy, range(state(older_copy).applied_index + 1, copied + 3))
    if is_damaged:
        damage(older_copy, copied)
    assert is_refused(Through(older_copy, 1), archive)


@pytest.mark.parametrize("start", ["0", "+"])
def test_a_consumer_does_not_skip_a_damaged_change(start):
    cluster = Cluster(1, segment_bytes=1 << 22)
    fill(cluster, [0])
    consumer = Consumer(cluster, after=start)
    if start == "+":
        consumer.read()
    fill(cluster, range(1, ENTRIES))
    damage(cluster, ENTRIES // 2)
    while isinstance(reply := consumer.read("BLOCK", "2000"), list):
        pass
    assert reply.startswith("GONE")
    assert len(consumer.seen) <= ENTRIES // 2


def test_damage_in_the_history_spares_the_later_changes_of_its_segment():
    cluster = Cluster(1, segment_bytes=1 << 22, flush_log_bytes=2_000, log_tail_entries=2)
    consumer = Consumer(cluster, after="+")
    consumer.read()
    written, ids = [], []
    for number in range(12):
        written += write(cluster, f"<{number}>".ljust(1000), 1)
        cluster.pass_ms(10)
        consumer.read_all()
        ids.append(consumer.after)
    damage(cluster, 3)
    assert cluster.nodes[1].replicas[0].core.first_index > 8
    cluster.members[1].feed.kept.clear()
    for count, after in enumerate(ids, 1):
        consumer = Consumer(cluster, after=after)
        if count <= 3:
            assert consumer.read().startswith("GONE")
        elif count > 4:
            assert consumer.read_all() == written[count:]
