"""A rescue gets the intact directory of one node, and older copies of those of the two others."""

import errno
import os

import pytest

from quoit.backup import rescue
from quoit.backup.errors import Incomplete
from quoit.data.keys import physical_key
from quoit.data.record import decode_record
from quoit.node.rollback_guard import RollbackGuard, Standing
from quoit.runtime.disk import RealDisk
from quoit.runtime.nodes_file import completed, view_of, write_view
from quoit.storage.memory import MemoryEngine
from quoit.storage.peer_marks import PeerMark, PeerMarks, write_peer_marks
from tests.known_limits import beyond
from tests.sleeping import replace_sleep
from tests.unit.node.damage.test_survivors import KEYS, flush, mset, survivor, write
from tests.unit.node.harness import Client, Cluster
from tests.unit.node.splits.test_splitting import HALF, split

pytestmark = pytest.mark.slow

RESTORED, INTACT = (1, 2), 3


def copy_disks(cluster, numbers):
    return {one: (cluster.disks[one].image(), cluster.engines[one].crash(0)) for one in numbers}


def put_back(cluster, copies):
    """Stop these nodes, and start them from their copies."""
    for one in copies:
        cluster.power_off(one)
    for one, (image, engine) in copies.items():
        cluster.disks[one].restore(image)
        cluster.engines[one] = engine
        cluster.start(one)


def depose(cluster):
    """Returns the leader as a survivor whose log ends with uncommitted writes. Its successor writes, too."""
    old = cluster.leader()
    cluster.cut.update((old, other) for other in cluster.followers())
    for _ in range(4):
        Client(cluster, old).send(*mset("never committed"))
        cluster.run()
    deposed = survivor(cluster, old)
    cluster.settle()
    write(cluster, "new")
    return deposed


def restore_two_copies(cluster, *, is_flushed=True, is_stopped=False):
    """The copies elect a leader before the third node refuses them. Returns what each node has noted.
    With `is_stopped`, the cluster stops while they are made."""
    write(cluster, "old")
    flush(cluster)
    stopped = (*RESTORED, INTACT) if is_stopped else ()
    for one in stopped:
        cluster.power_off(one)
    copies = copy_disks(cluster, RESTORED)
    for one in stopped:
        cluster.start(one)
    if is_stopped:
        cluster.pass_ms(2_000)
    for _ in range(20):
        write(cluster, "new")
    if is_flushed:
        flush(cluster)
    owns = {one: cluster.members[one].links.guard.own for one in RESTORED}
    known = {one: PeerMark(own.directory, own.life, own.synced) for one, own in owns.items()}
    cluster.power_off(INTACT)
    put_back(cluster, copies)
    cluster.pass_ms(2_000)
    guard = RollbackGuard(Standing(0, 0, 0), known)
    refusals = {one: guard.refusal(one, cluster.members[one].links.guard.own) for one in RESTORED}
    return {INTACT: PeerMarks(known)} | {one: PeerMarks(refused=refusals[one]) for one in RESTORED}


@pytest.fixture
def cluster(request):
    size = getattr(request, "param", 3)
    return Cluster(size=size, replication_factor=size)


@pytest.fixture
def rescued(cluster, tmp_path, monkeypatch):
    """Rescues survivors with their notes, and returns the values of all keys."""
    config = completed(cluster.nodes[1].config, None)

    def run(noted, *, accept_loss=True):
        nodes, engine = {}, MemoryEngine()
        for node, marks in noted:
            node.name = str(tmp_path / node.name)
            nodes[tmp_path / node.name] = node
            write_view(RealDisk(node.name), view_of(config, config.nodes))
            write_peer_marks(RealDisk(node.name), marks)
        monkeypatch.setattr(rescue, "_open", lambda path, view, opened: nodes[path])
        monkeypatch.setattr(rescue, "build_store", lambda into, fill, moment, record: fill(engine))
        rescue.rescue(list(nodes), tmp_path / "new", accept_loss=accept_loss)
        return {decode_record(engine.get(physical_key(0, key.encode()))).payload for key in KEYS}

    return run


def stop_all(cluster, marks):
    """Returns each survivor with its notes."""
    noted = [(survivor(cluster, one), marks[one]) for one in RESTORED]
    cluster.start(INTACT)
    return [*noted, (survivor(cluster, INTACT), marks[INTACT])]


def refused_by(witness, cluster, number, *, last=100, heard=101):
    """A witness that has `heard` of a record of this node, and the node, whose log was set back to `last`."""
    guard = RollbackGuard(Standing(0, 0, 0), {number: PeerMark(1, 1, last + 1)})
    return [
        (witness, PeerMarks({number: PeerMark(1, 1, heard)})),
        (survivor(cluster, number), PeerMarks(refused=guard.refusal(number, Standing(1, 2, last)))),
    ]


@pytest.mark.parametrize("then", ["nothing", "no flush", "writes", "a split", "one refusal"])
def test_a_refused_copy_does_not_displace_the_writes_of_an_intact_directory(cluster, rescued, then):
    marks = restore_two_copies(cluster, is_flushed=then != "no flush")
    assert all("older copy" in marks[one].refused for one in RESTORED)
    if then == "writes":
        for _ in range(30):
            write(cluster, "forked")
    elif then == "a split":
        split(cluster)
    elif then == "one refusal":
        marks[2] = PeerMarks()
    noted = stop_all(cluster, marks)
    assert rescued(noted) == rescued(noted[::-1]) == {b"new"}
    with pytest.raises(
        Incomplete, match=r"n1 may have gone on from an older copy.*leave out \S*n3"
    ):
        rescued(noted, accept_loss=False)


def test_a_read_error_that_passes_does_not_hide_a_refusal(cluster, rescued, monkeypatch):
    def pread(fd, size, offset, real=os.pread):
        if os.readlink(f"/proc/self/fd/{fd}").endswith(f"n{INTACT}/peers.json") and not pauses:
            raise OSError(errno.EIO, os.strerror(errno.EIO))
        pauses.clear()
        return real(fd, size, offset)

    noted, pauses = stop_all(cluster, restore_two_copies(cluster)), []
    replace_sleep(monkeypatch, pauses.append)
    monkeypatch.setattr(os, "pread", pread)
    assert rescued(noted) == {b"new"}


@pytest.mark.parametrize("fault", ["damaged", "unreadable"])
def test_a_rescue_says_if_it_cannot_know_of_refusals(cluster, rescued, monkeypatch, fault):
    def pread(fd, size, offset, real=os.pread):
        if not os.readlink(f"/proc/self/fd/{fd}").endswith("n1/peers.json"):
            return real(fd, size, offset)
        if fault == "unreadable":
            raise OSError(errno.EIO, os.strerror(errno.EIO))
        return bytes(size)

    noted = stop_all(cluster, restore_two_copies(cluster) | {2: PeerMarks()})
    replace_sleep(monkeypatch, lambda _: None)
    monkeypatch.setattr(os, "pread", pread)
    with pytest.raises(Incomplete, match=r"n1/peers.json cannot be read"):
        rescued(noted, accept_loss=False)
    assert rescued(noted) == {b"old"}


def test_copies_that_reach_the_same_term_do_not_displace_an_intact_directory(cluster, rescued):
    marks = restore_two_copies(cluster, is_stopped=True)
    for _ in range(30):
        write(cluster, "forked")
    noted = stop_all(cluster, marks)
    assert rescued(noted) == rescued(noted[::-1]) == {b"new"}


def test_a_refused_node_that_is_ahead_of_its_witness_counts(cluster, rescued):
    write(cluster, "old")
    behind = survivor(cluster, cluster.follower())
    write(cluster, "new")
    assert rescued(refused_by(behind, cluster, cluster.leader())) == {b"new"}


def test_a_leader_that_was_deposed_before_the_copy_was_made_does_not_count(cluster, rescued):
    deposed = depose(cluster)
    assert rescued(refused_by(deposed, cluster, cluster.leader(), heard=100)) == {b"new"}


@pytest.mark.parametrize("log", ["deleted", "set back"])
def test_a_deposed_leader_does_not_displace_a_node_that_has_lost_only_its_log(
    cluster, rescued, log
):
    images = {one: disk.image() for one, disk in cluster.disks.items()}
    deposed = depose(cluster)
    flush(cluster)
    number = cluster.leader()
    for one in sorted(cluster.nodes):
        cluster.power_off(one)
    cluster.disks[number].restore(images[number])
    for name in cluster.disks[number].list() if log == "deleted" else ():
        cluster.disks[number].remove(name)
    cluster.start(number)
    cluster.pass_ms(500)
    last = cluster.members[number].links.guard.own.began
    assert rescued(refused_by(deposed, cluster, number, last=last, heard=last + 1)) == {b"new"}


@pytest.mark.parametrize(
    "has_tail", [False, beyond("an uncommitted write looks like a later one", True)]
)
def test_a_deposed_leader_does_not_displace_a_copy_that_was_refused_at_once(
    cluster, rescued, has_tail
):
    """The deposed leader still hears the copied node, but not the new leader, whose disk is then lost."""
    write(cluster, "old")
    old = cluster.leader()
    for other in cluster.followers():
        cluster.disconnect(old, other)
    if has_tail:
        Client(cluster, old).send(*mset("never committed"))
    cluster.pass_ms(2_000)
    number = next(one for one in cluster.followers() if one != old)
    write(cluster, "new")
    copies = copy_disks(cluster, [number])
    assert Client(cluster, cluster.leader()).ask("SET", "later", "v") == b"+OK\r\n"
    guard = cluster.members[old].links.guard
    guard.met(number, cluster.members[number].links.guard.own)
    cluster.connect(old, number)
    cluster.pass_ms(2_000)
    cluster.power_off(cluster.leader())
    deposed = survivor(cluster, old)
    put_back(cluster, copies)
    refusal = guard.refusal(number, cluster.members[number].links.guard.own)
    assert "older copy" in refusal
    noted = [
        (deposed, guard.marks_to_save()),
        (survivor(cluster, number), PeerMarks(refused=refusal)),
    ]
    assert rescued(noted) == {b"new"}


@pytest.mark.parametrize("cluster", [5], indirect=True)
@pytest.mark.parametrize("is_named", [False, beyond("a copy counts last for all its slots", True)])
def test_an_outdated_survivor_does_not_displace_a_copy_where_the_witness_has_no_data(
    cluster, rescued, is_named
):
    write(cluster, "outdated")
    outdated = survivor(cluster, cluster.follower())
    write(cluster, "old")
    *restored, witness = cluster.nodes
    copies = copy_disks(cluster, restored)
    split(cluster)
    for key in KEYS:
        assert Client(cluster, cluster.leader()).ask("SET", key, "new") == b"+OK\r\n"
    flush(cluster)
    intact = survivor(cluster, witness)
    intact.states[1].removed = True  # The new half has moved to other nodes.
    put_back(cluster, copies)
    cluster.pass_ms(2_000)
    noted = refused_by(intact, cluster, restored[0])
    if is_named:
        noted.append((outdated, PeerMarks()))
    assert b"old" in rescued(noted)


@pytest.mark.parametrize("takes_writes", [False, True])
@pytest.mark.parametrize(
    "at", [HALF - 50, beyond("the two new halves begin with the same entries", HALF)]
)
def test_a_split_of_the_copies_does_not_displace_an_intact_half_without_writes(
    cluster, rescued, at, takes_writes
):
    write(cluster, "old")
    copies = copy_disks(cluster, RESTORED)
    write(cluster, "new")
    split(cluster)
    intact = survivor(cluster, INTACT)
    put_back(cluster, copies)
    cluster.pass_ms(2_000)
    split(cluster, at=at)
    for key in KEYS if takes_writes else ():
        assert Client(cluster, cluster.leader()).ask("SET", key, "forked") == b"+OK\r\n"
    assert rescued(refused_by(intact, cluster, RESTORED[0])) == {b"new"}


@pytest.mark.parametrize("cluster", [5], indirect=True)
@pytest.mark.parametrize("back_ms", [0, 60_000])
def test_copies_whose_clocks_are_behind_do_not_displace_a_newer_survivor(cluster, rescued, back_ms):
    write(cluster, "old")
    copies = copy_disks(cluster, cluster.nodes)
    write(cluster, "later")
    third = survivor(cluster, cluster.follower())
    *restored, witness = cluster.nodes
    split(cluster)
    cluster.clock.wall_shift_ms = 120_000
    for key in KEYS * 3:
        assert Client(cluster, cluster.leader()).ask("SET", key, "new") == b"+OK\r\n"
    flush(cluster)
    intact = survivor(cluster, witness)
    intact.states[1].removed = True  # The new half has moved to other nodes.
    cluster.settings["log_tail_entries"] = 0
    cluster.clock.wall_shift_ms -= back_ms
    put_back(cluster, {one: copies[one] for one in restored})
    cluster.pass_ms(2_000)
    write(cluster, "forked")
    flush(cluster)
    cluster.move_leader()  # A log without entries would not show the fork.
    cluster.pass_ms(200)
    noted = [*refused_by(intact, cluster, restored[0]), (third, PeerMarks())]
    assert rescued(noted) == {b"new", b"later"}
