"""HRANDFIELD on a large hash that still stores expired fields."""

import pytest
from tests.unit.data.test_collection_cost import CountingShard

FIELDS = 10_000


def with_expired(count: int) -> CountingShard:
    """A shard with the hash `h`. Its fields are numbers, and those below `count` have expired."""
    shard = CountingShard()
    shard.run("HSET", "h", *[word for number in range(FIELDS) for word in (number, "value")])
    shard.run("HPEXPIRE", "h", 1, "FIELDS", count, *range(count))
    shard.now_ms += 2
    return shard


@pytest.mark.parametrize("expired", [1, FIELDS // 2])
@pytest.mark.parametrize("count", ["", "3", "-3 WITHVALUES"])
def test_expired_fields_do_not_make_a_draw_read_the_whole_hash(expired, count):
    removal, _ = with_expired(expired).cost("HLEN h")
    read, _ = with_expired(expired).cost(f"HRANDFIELD h {count}")
    assert read - removal < 200


@pytest.mark.slow
@pytest.mark.parametrize("living", [30, 700, FIELDS // 2])
@pytest.mark.parametrize("count", [1, 20, -20])
def test_a_draw_returns_as_many_living_fields_as_it_was_asked_for(living, count):
    reply = with_expired(FIELDS - living).run("HRANDFIELD", "h", count)
    drawn = [int(name) for name in reply.split(b"\r\n")[2::2]]
    assert len(set(drawn) if count > 0 else drawn) == abs(count)
    assert min(drawn) >= FIELDS - living
