"""The change feed when an entry is damaged that its replica still keeps, but only on the disk."""

import pytest

from tests.known_limits import beyond
from tests.unit.node.backups.test_feed import Consumer, write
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
    name = [one for one in disk.list() if one.endswith(".log")][-1]
    disk.flip_at(name, disk.open(name).pread(0, 1 << 22).index(b"<%d>" % number))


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


@pytest.mark.parametrize("damaged", [0, beyond("the entry at an ID must be readable", 1)])
def test_a_consumer_goes_on_after_damage_to_a_change_that_it_has_read(damaged):
    cluster = Cluster(1, segment_bytes=1 << 22)
    consumer = Consumer(cluster, after="+")
    consumer.read()
    fill(cluster, range(2))
    assert len(consumer.read_all()) == 2
    damage(cluster, damaged)
    assert write(cluster, "new", 1) == consumer.read_all()[2:]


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
