"""Commands end, and stay cheap, whatever the sizes of the members are."""

from itertools import count

import pytest
from tests.unit.data.conftest import NOW_MS, Shard

from quoit.data.collections import buckets
from quoit.data.collections.pages import Pages
from quoit.data.collections.tree import Tree
from quoit.data.keys import physical_key
from quoit.wire import resp

PAGES_MAX = 2_000
"""No command in this file needs more new pages. A loop that creates pages for ever fails here."""


@pytest.fixture(autouse=True)
def few_pages(monkeypatch: pytest.MonkeyPatch) -> None:
    adopt = Tree._adopt
    calls = count()

    def counted(*args: object) -> None:
        assert next(calls) < PAGES_MAX, "the tree grows without end"
        adopt(*args)

    monkeypatch.setattr(Tree, "_adopt", counted)


def names(number: int, common: int) -> list[str]:
    """Names in ascending order that begin with the same bytes."""
    return ["p" * common + f"{one:03}" for one in range(number)]


def pages(shard: Shard) -> int:
    return sum(key[:1] == b"s" for key in shard.engine)


@pytest.mark.parametrize("common", [245, 330, 5_000])
@pytest.mark.parametrize("number", [3, 5, 40])
def test_a_sorted_set_takes_members_with_a_long_common_beginning(
    shard: Shard, number: int, common: int
) -> None:
    members = names(number, common)
    scored = [word for member in members for word in ("1", member)]
    assert shard.run("ZADD", "z", *scored) == resp.integer(number)
    assert shard.run("ZADD", "z", *scored) == resp.integer(0)
    assert shard.run("ZADD", "z", "1", members[0] + "new") == resp.integer(1)
    assert shard.run("ZREM", "z", members[0] + "new") == resp.integer(1)
    found = resp.array([resp.bulk(member.encode()) for member in members])
    assert shard.run("ZRANGE", "z", 0, -1) == found
    assert shard.run("ZRANGEBYLEX", "z", "-", "+") == found
    assert shard.run("ZRANK", "z", members[-1]) == resp.integer(number - 1)
    for left in range(number, 0, -1):
        assert shard.run("ZCARD", "z") == resp.integer(left)
        shard.run("ZREM", "z", members[left - 1])
    assert not pages(shard)


@pytest.mark.parametrize("common", [245, 330, 5_000])
def test_fields_with_a_long_common_beginning_can_expire_together(shard: Shard, common: int) -> None:
    fields = names(20, common)
    shard.run("HSET", "h", "stays", "1", *[word for field in fields for word in (field, "v")])
    for later_ms in (2_000, 1_000):
        found = shard.run("HPEXPIREAT", "h", NOW_MS + later_ms, "FIELDS", len(fields), *fields)
        assert found == resp.array([resp.integer(1)] * len(fields))
    shard.now_ms += 1_001
    assert shard.run("HKEYS", "h") == resp.array([resp.bulk(b"stays")])


@pytest.mark.parametrize(
    "write", [("RPUSH", "k"), ("SADD", "k"), ("XADD", "k", "*"), ("HSET", "k"), ("ZADD", "k", "1")]
)
def test_one_huge_member_has_a_page_for_itself(shard: Shard, write: tuple[str, ...]) -> None:
    huge = ["x" * 100_000] * (1 if write[0] in ("RPUSH", "SADD", "ZADD") else 2)
    small = ["small"] * len(huge)
    for words in (huge, small, huge, small):
        assert not shard.run(*write, *words).startswith(b"-")
    assert shard.run("DEL", "k") == resp.integer(1)
    assert not pages(shard)


class Sliced(bytes):
    """Counts how often somebody copies a part of it."""

    copies = 0

    def __getitem__(self, part):  # type: ignore[no-untyped-def]
        Sliced.copies += 1
        return super().__getitem__(part)


def test_the_separator_of_two_long_entries_is_found_in_a_few_steps(shard: Shard) -> None:
    shard.view.begin_batch(NOW_MS, 0, {})
    tree = Tree(Pages(shard.view, physical_key(0, b"z"), 0), 1, sorted_=True)
    common = b"p" * 100_000
    tree.splice(0, 0, [common + b"1", common + b"2"])
    tree.pack(512)
    Sliced.copies = 0
    tree.add(Sliced(common + b"34"))
    assert Sliced.copies < 50
    assert [tree.rank(common + end) for end in (b"1", b"2", b"3", b"34", b"4")] == [0, 1, 2, 2, 3]


@pytest.fixture
def one_page(monkeypatch: pytest.MonkeyPatch) -> None:
    """All names have the same CRC32, as a client can arrange. So one page contains all of them."""
    monkeypatch.setattr(buckets, "crc32", lambda name: 0)
    loads = count()
    unlimited = buckets.LinearHash._load

    def load(table, number):  # type: ignore[no-untyped-def]
        assert next(loads) < 100_000, "the command looks for a random name without end"
        return unlimited(table, number)

    monkeypatch.setattr(buckets.LinearHash, "_load", load)


@pytest.mark.usefixtures("one_page")
@pytest.mark.parametrize("drawn", [("SRANDMEMBER", 90), ("SRANDMEMBER", -90), ("SPOP", 90)])
def test_random_members_are_found_though_all_are_in_one_page(
    shard: Shard, drawn: tuple[str, int]
) -> None:
    shard.run("SADD", "s", *range(3_000))
    assert shard.run(drawn[0], "s", drawn[1]).startswith(b"*90\r\n")


@pytest.mark.usefixtures("one_page")
def test_each_field_of_an_unusually_full_page_can_be_drawn(shard: Shard) -> None:
    shard.run("HSET", "h", *[part for name in range(33) for part in (name, "v" * 100)])
    assert len({shard.run("HRANDFIELD", "h") for _ in range(300)}) == 33
