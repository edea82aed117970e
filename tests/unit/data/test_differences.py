"""The work of a difference grows with the sum of its sources, not with their product."""

import pytest

from quoit.data.collections import Hash, Map

MEMBERS = 1000


@pytest.mark.parametrize("command", ["SDIFF", "ZDIFF 41"])
@pytest.mark.parametrize("exist", [True, False])
def test_small_sources_do_not_pass_over_the_whole_first_set(shard, monkeypatch, exist, command):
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
    names = Map.names
    monkeypatch.setattr(Map, "names", lambda self: map(Name, names(self)))
    assert shard.run(*command.split(), "large", *others).count(b"$") == MEMBERS - len(removed)
    assert MEMBERS <= Name.hashed < 10 * MEMBERS


@pytest.mark.parametrize("size", [1, 2_000])
def test_the_names_of_a_map_leave_out_expired_ones(shard, size):
    shard.run("HSET", "h", "stays", bytes(size), "goes", "v")
    shard.run("HPEXPIRE", "h", 1, "FIELDS", 1, "goes")
    shard.view.begin_read(lambda: shard.now_ms + 2)
    assert list(Hash(shard.view, 0, b"h").names()) == [b"stays"]
