"""A rescue gets the intact directory of one node, and older copies of those of the two others."""

import pytest

from quoit.backup import rescue
from quoit.data.keys import physical_key
from quoit.data.record import decode_record
from quoit.node.rollback_guard import RollbackGuard, Standing
from quoit.runtime.disk import RealDisk
from quoit.runtime.nodes_file import completed, view_of, write_view
from quoit.storage.memory import MemoryEngine
from quoit.storage.peer_marks import PeerMark, PeerMarks, write_peer_marks
from tests.known_limits import beyond
from tests.unit.node.damage.test_survivors import KEYS, flush, survivor, write
from tests.unit.node.harness import Cluster

RESTORED, INTACT = (1, 2), 3


def restore_two_copies(cluster):
    """The copies elect a leader before the third node refuses them. Returns what each node has noted."""
    write(cluster, "old")
    flush(cluster)
    copies = {one: (cluster.disks[one].image(), cluster.engines[one].crash(0)) for one in RESTORED}
    for _ in range(20):
        write(cluster, "new")
    flush(cluster)
    owns = {one: cluster.members[one].links.guard.own for one in RESTORED}
    known = {one: PeerMark(own.directory, own.life, own.synced) for one, own in owns.items()}
    for one in (*RESTORED, INTACT):
        cluster.power_off(one)
    for one, (image, engine) in copies.items():
        cluster.disks[one].restore(image)
        cluster.engines[one] = engine
        cluster.start(one)
    cluster.pass_ms(2_000)
    guard = RollbackGuard(Standing(0, 0, 0), known)
    refusals = {one: guard.refusal(one, cluster.members[one].links.guard.own) for one in RESTORED}
    return {INTACT: PeerMarks(known)} | {one: PeerMarks(refused=refusals[one]) for one in RESTORED}


@pytest.mark.slow
@pytest.mark.parametrize(
    "named", [(INTACT,), beyond("the later term of a refused copy wins", (*RESTORED, INTACT))]
)
def test_a_refused_copy_does_not_displace_the_writes_of_an_intact_directory(
    tmp_path, monkeypatch, named
):
    cluster = Cluster()
    marks = restore_two_copies(cluster)
    if not all("older copy" in marks[one].refused for one in RESTORED):
        pytest.fail(f"the copies were not refused: {marks}")
    config = completed(cluster.nodes[1].config, None)
    nodes = {tmp_path / f"n{one}": survivor(cluster, one) for one in RESTORED}
    cluster.start(INTACT)
    nodes[tmp_path / f"n{INTACT}"] = survivor(cluster, INTACT)
    for one, (path, node) in enumerate(nodes.items(), 1):
        node.name = str(path)
        write_view(RealDisk(node.name), view_of(config, config.nodes))
        write_peer_marks(RealDisk(node.name), marks[one])

    engine = MemoryEngine()
    monkeypatch.setattr(rescue, "_open", lambda path, view, opened: nodes[path])
    monkeypatch.setattr(rescue, "build_store", lambda into, fill, moment, record: fill(engine))
    rescue.rescue([tmp_path / f"n{one}" for one in named], tmp_path / "new", accept_loss=True)

    assert decode_record(engine.get(physical_key(0, KEYS[0].encode()))).payload == b"new"
