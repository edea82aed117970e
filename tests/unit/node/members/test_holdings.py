"""Who needs the data of each slot on a node."""

from types import SimpleNamespace

import pytest

from quoit.node.holdings import Holdings
from quoit.placement.shard_map import ShardRange


def replica(shard, low, high, *, epoch=0, given=None, children=()):
    return SimpleNamespace(
        id=shard,
        range=ShardRange(shard, low, high, (1,)),
        state=SimpleNamespace(epoch=epoch, given=given),
        children=[SimpleNamespace(place=place) for place in children],
    )


def holdings(*replicas, unborn=()):
    return Holdings({one.id: one for one in replicas}, {one.id: one for one in unborn})


CHILD = ShardRange(2, 50, 99, (1,))


@pytest.mark.parametrize(
    "found",
    [
        holdings(replica(0, 0, 49, epoch=1, children=[CHILD])),
        holdings(replica(0, 0, 49, epoch=1), unborn=[CHILD]),
    ],
    ids=["in the turn of the split", "until its replica begins"],
)
def test_a_new_shard_needs_its_slots_before_it_has_a_replica(found):
    assert found.unneeded((40, 120), 9, 0) == [(40, 49), (100, 120)]
    assert found.are_free((50, 99), 1, CHILD.id), "its own slots are free for itself"


def test_a_gift_is_needed_until_somebody_has_the_slots_in_a_later_epoch():
    found = holdings(replica(1, 50, 49, epoch=2, given=(0, 50, 99)))
    assert not found.are_free((50, 99), 2, 0)
    assert found.are_free((50, 99), 3, 0)


def test_the_slots_of_a_replica_are_needed_in_every_epoch():
    found = holdings(replica(1, 50, 99))
    assert not found.are_free((50, 99), 5, 0)
