"""A peer that knows less than it said before is refused, and nobody else is."""

import random

import pytest

from quoit.base.errors import DiskFault, DiskFull
from quoit.node.links import Links
from quoit.node.rollback_guard import RollbackGuard, Standing
from quoit.sim.disk import SimDisk
from quoit.storage.log import Log
from quoit.storage.peer_marks import PeerMark, PeerMarks, read_peer_marks, write_peer_marks
from tests.unit.node.harness import Client, Cluster

OWN = Standing(1, 1, 0)


def told(*steps: tuple[int, int, int, int]) -> RollbackGuard:
    """Peer 2 connected with (directory, life, began) and then said `synced`, several times."""
    guard = RollbackGuard(OWN, {})
    for directory, life, began, synced in steps:
        assert guard.refusal(2, Standing(directory, life, began)) == ""
        guard.met(2, Standing(directory, life, began))
        guard.heard(2, synced)
    return guard


@pytest.mark.parametrize(
    ("standing", "words"),
    [
        (Standing(7, 2, 30), ""),
        (Standing(7, 2, 31), ""),
        (
            Standing(7, 2, 29),
            "restored from an older copy: its log ends at record 29, but had reached record 30",
        ),
        (Standing(7, 2, 0), "has lost its log, or was restored"),
        (Standing(8, 2, 900), "emptied or replaced"),
        (Standing(7, 1, 10), ""),
        (Standing(7, 1, 10, 30), ""),
        (Standing(7, 1, 10, 29), "set back: its log ends at record 29, but had reached record 30"),
    ],
)
def test_a_node_must_have_what_it_said_before(standing: Standing, words: str) -> None:
    guard = told((7, 1, 10, 30))
    refusal = guard.refusal(2, standing)
    assert words in refusal
    assert bool(words) == bool(refusal)


def test_a_refusal_says_what_is_left_without_a_majority() -> None:
    refusal = told((7, 1, 10, 30)).refusal(2, Standing(8, 2, 900))
    assert "majority" in refusal and "quoit backup restore" in refusal


def test_late_frames_and_reconnections_of_one_process_take_nothing_back() -> None:
    guard = told((7, 1, 10, 30), (7, 1, 10, 12))
    assert guard.known[2].synced == 30
    assert guard.refusal(2, Standing(7, 2, 29))


def test_who_was_never_met_is_welcome_and_remembered() -> None:
    guard = RollbackGuard(OWN, {})
    guard.heard(3, 5)
    assert guard.known == {}
    assert not guard.changed
    guard.met(3, Standing(4, 5, 6))
    assert guard.changed
    assert guard.marks_to_save().marks == {3: PeerMark(4, 5, 6)}
    assert not guard.changed


def test_everybody_is_told_when_there_is_news() -> None:
    links = Links(RollbackGuard(OWN, {}))
    links.connected = {2: 0, 3: 0}
    links.tick(1_000_000)
    assert not links.frames
    links.synced = 4
    links.tick(1_000_000)
    assert list(links.frames) == [2, 3]
    frames, _ = links.drain()
    assert len(frames) == 2
    links.tick(9_000_000)
    assert not links.frames


def test_what_was_said_survives_a_power_cut_and_damage_is_found() -> None:
    disk = SimDisk(random.Random(1))
    assert read_peer_marks(disk) is None
    marks = PeerMarks({2: PeerMark(7, 1, 30)}, refused="by all")
    write_peer_marks(disk, marks)
    disk.crash()
    assert read_peer_marks(disk) == marks
    disk.flip_at("peers.json", 12)
    assert read_peer_marks(disk) is None


def test_a_full_disk_is_told() -> None:
    disk = SimDisk(random.Random(1))
    disk.full(True)
    with pytest.raises(DiskFull):
        write_peer_marks(disk, PeerMarks({1: PeerMark(1, 2, 3)}))


def test_marks_that_the_disk_cannot_read_do_not_stop_the_node(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    disk = SimDisk(random.Random(1))
    write_peer_marks(disk, PeerMarks({2: PeerMark(7, 1, 30)}))

    def fail(name: str, **options: bool) -> None:
        raise DiskFault("Input/output error")

    monkeypatch.setattr(disk, "open", fail)
    assert read_peer_marks(disk) is None


@pytest.mark.parametrize("size", [1, 400, 3000])
def test_a_node_may_return_after_the_power_failed_while_it_wrote_a_block(size: int) -> None:
    """The block has several acknowledged records. Peers repair that, so they must not refuse the node."""
    cluster = Cluster(3)
    client, follower = Client(cluster, cluster.leader()), cluster.follower()
    for number in range(20):
        assert client.ask("SET", f"k{number}", "v" * size) == b"+OK\r\n"
    cluster.pass_ms(300)
    guard, own = client.node.links.guard, cluster.nodes[follower].links.guard.own
    guard.met(follower, own)
    guard.heard(follower, own.synced)
    cluster.power_off(follower)
    cluster.disks[follower].lose(*cluster.disks[follower].written_pages("log")[-1])
    cluster.start(follower)
    assert cluster.nodes[follower].replicas[0].core.damaged
    assert guard.refusal(follower, cluster.nodes[follower].links.guard.own) == ""


@pytest.mark.slow
def test_an_old_copy_is_refused_however_often_its_node_started_without_its_peers() -> None:
    """A machine that was restored often starts again and again until somebody has repaired its network."""
    cluster = Cluster(3)
    client, follower = Client(cluster, cluster.leader()), cluster.follower()
    assert client.ask("SET", "k", "old") == b"+OK\r\n"
    cluster.pass_ms(300)
    copy = cluster.disks[follower].image()
    for number in range(5):
        assert client.ask("SET", "k", f"new{number}") == b"+OK\r\n"
    guard, own = client.node.links.guard, cluster.nodes[follower].links.guard.own
    guard.met(follower, own)
    guard.heard(follower, own.synced)
    cluster.stop(follower)
    cluster.disks[follower].restore(copy)
    for _ in range(20):
        log, _ = Log.open(cluster.disks[follower], cluster.segment_bytes)
        cluster.disks[follower].crash()
    assert log.sequence > own.synced
    cluster.start(follower)
    refusal = guard.refusal(follower, cluster.nodes[follower].links.guard.own)
    assert "restored from an older copy" in refusal
    assert refusal.index("rebalance off") < refusal.index("--join") < refusal.index("rebalance on")


@pytest.mark.slow
def test_a_node_may_return_as_often_as_it_likes() -> None:
    cluster = Cluster(3)
    client, follower = Client(cluster, cluster.leader()), cluster.follower()
    guard = client.node.links.guard
    for number in range(5):
        own = cluster.nodes[follower].links.guard.own
        assert guard.refusal(follower, own) == ""
        guard.met(follower, own)
        assert client.ask("SET", "k", str(number)) == b"+OK\r\n"
        cluster.pass_ms(300)
        guard.heard(follower, own.synced)
        cluster.power_off(follower)
        Log.open(cluster.disks[follower], cluster.segment_bytes)
        cluster.disks[follower].crash()
        cluster.start(follower)
