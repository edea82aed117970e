"""The end of a follower's log is gone, although it had been synced. The follower becomes whole again."""

import random

import pytest

from quoit.sim.disk import SimDisk
from quoit.storage import log_format as form
from quoit.storage.log import Log, Write
from quoit.storage.recovery import segment_numbers
from tests.seeds import seeds
from tests.unit.node.harness import Client, Cluster

OK = b"+OK\r\n"


def note_late(log: Log) -> None:
    """As with the kernel's writes, a record counts before its mark is written, and the next one after it."""
    late: list[Write] = []
    commit, note = log.commit, log.note

    def first_note(write: Write) -> None:
        while late:
            note(late.pop())
        commit(write)

    log.commit = first_note  # type: ignore[method-assign]
    log.note = late.append  # type: ignore[method-assign]


def cut(disk: SimDisk, rng: random.Random) -> None:
    name = form.segment_name(segment_numbers(disk)[-1])
    file = disk.open(name)
    end = len(file.pread(0, file.size()).rstrip(b"\0"))
    # If only the last record is lost, whose mark was not written, nothing but the peers can notice that.
    file.truncate(rng.randrange(end // 2))


@pytest.mark.slow
@pytest.mark.parametrize("seed", seeds(3, 8))
def test_a_follower_whose_log_was_cut_becomes_whole(seed: int) -> None:
    rng = random.Random(seed)
    cluster = Cluster(flush_log_bytes=rng.choice([2_000, 1 << 20]), log_tail_entries=3)
    number = cluster.follower()
    note_late(cluster.nodes[number].disk.log)
    client = Client(cluster, cluster.leader())
    for step in range(rng.randrange(5, 60)):
        assert client.ask("SET", f"k{step % 20}", f"{step}") == OK
    known = cluster.nodes[number].links.synced
    cluster.stop(number)
    cluster.disks[number].kill()
    cut(cluster.disks[number], rng)
    if rng.random() < 0.5:
        assert client.ask("SET", "k1", "later") == OK
    cluster.start(number)
    own = cluster.nodes[number].links.guard.own
    assert own.began >= known, "its peers would refuse it for ever"
    cluster.pass_ms(3000)
    replica = cluster.nodes[number].replicas[0]
    assert not (replica.core.damaged or replica.core.incomplete)
    assert (
        replica.state.applied_index
        == cluster.nodes[cluster.leader()].replicas[0].state.applied_index
    )
