"""A SCAN goes on at its cursor, although the cursor's slot moves to another shard while it is on its way."""

from types import SimpleNamespace

import pytest

from quoit.base.slots import slot_of
from quoit.gateways.resp.slot_keys import SlotKeys
from quoit.wire import resp
from tests.unit.node.harness import Client, Cluster
from tests.unit.node.splits.test_splitting import HALF, keys, merge, split

SLOT = slot_of(b"a")


@pytest.fixture(params=[split, merge])
def moving(request):
    """A client, and a function that moves the slot of "a" before the client's commands arrive. More than a
    page of keys lie before that slot, and move with it."""
    cluster = Cluster()
    earlier = [f"{{d}}{key}" for key in keys(1100)]
    assert HALF < slot_of(b"d") < SLOT
    Client(cluster, 1).ask("MSET", *[word for key in ["a", *earlier] for word in (key, "v")])
    if request.param is merge:
        split(cluster)
    shard = cluster.nodes[1].commands.router.slot_to_shard[SLOT]
    client = Client(cluster, cluster.follower(shard))

    def move():
        cluster.slow = {(client.number, cluster.leader(shard))}
        cluster.run()
        late, cluster.waiting, cluster.slow = cluster.waiting, [], set()
        assert late
        request.param(cluster)
        cluster.frames += late
        cluster.pass_ms(200)
        assert cluster.idle()

    return client, move


def test_a_scan_does_not_return_keys_before_its_cursor(moving):
    client, move = moving
    ticket = client.send("SCAN", str(SLOT << 32))
    later = client.send("DEL", "a")
    move()
    assert client.replies[ticket] == resp.array([resp.bulk(b"0"), resp.bulk_array([b"a"])])
    assert client.replies[later] == resp.ONE


@pytest.mark.parametrize(("limit", "wanted"), [(-1, resp.ONE), (10, resp.bulk_array([b"a"]))])
def test_a_slot_does_not_look_empty(moving, limit, wanted):
    """CLUSTER COUNTKEYSINSLOT and GETKEYSINSLOT end at a cursor outside of their slot."""
    client, move = moving
    host = SimpleNamespace(commands=client.node.commands, kick=lambda: None)
    replies = []
    connection = SimpleNamespace(session=client.session, host=host, rights=None)
    SlotKeys(connection, SLOT, limit).start(replies.append)
    move()
    assert replies == [wanted]
