"""The work of a difference grows with the sum of its sources, not with their product."""

import pytest

from quoit.data.collections import Map

MEMBERS = 1000


@pytest.mark.parametrize("exist", [True, False])
def test_small_sources_do_not_pass_over_the_whole_first_set(shard, monkeypatch, exist):
    class Name(bytes):
        hashed = 0

        def __hash__(self):
            Name.hashed += 1
            return super().__hash__()

    shard.run("SADD", "large", *range(MEMBERS))
    others = range(40)
    removed = others if exist else ()
    for number in removed:
        shard.run("SADD", number, number)
    items = Map.items
    monkeypatch.setattr(Map, "items", lambda self: ((Name(one), b"") for one, _ in items(self)))
    assert shard.run("SDIFF", "large", *others).count(b"$") == MEMBERS - len(removed)
    assert MEMBERS <= Name.hashed < 10 * MEMBERS
