"""What commands on large collections cost, in pages that are read and written."""

from zlib import crc32

import pytest
from tests.known_limits import beyond
from tests.unit.data.conftest import Shard

from quoit.data.collections import tree
from quoit.data.commands import introspect
from quoit.data.view import View

MEMBERS = 100_000
PAGES = 12
"""The tree has three levels below its root, and a sorted set also finds the scores by hash."""

ON_ONE_MEMBER = """
LINDEX list 50000
LRANGE list 50000 50009
LSET list 50000 other
LINSERT list BEFORE value20 new
LPUSH list new
RPUSH list new
LLEN list
LMOVE list list LEFT RIGHT
ZSCORE zset member50000
ZRANK zset member50000
ZCOUNT zset 20000 70000
ZRANGE zset 50000 50009
ZRANGEBYSCORE zset 50000 +inf LIMIT 0 10
ZADD zset 5 new
ZINCRBY zset 20000 member50000
ZREM zset member50000
ZCARD zset
SORT list BY nosort LIMIT 50000 10
SORT list BY nosort DESC LIMIT 0 10
SORT zset BY nosort LIMIT 50000 10
SORT zset BY nosort DESC LIMIT 0 10
"""


class Engine(dict[bytes, bytes]):
    """Counts pages."""

    read = written = 0

    def get(self, key, default=None):
        self.read += key[:1] == b"s"
        return super().get(key, default)

    def __setitem__(self, key, value):
        self.written += key[:1] == b"s"
        super().__setitem__(key, value)

    def pop(self, key, default=None):
        self.written += key[:1] == b"s"
        return super().pop(key, default)


class CountingShard(Shard):
    def __init__(self) -> None:
        super().__init__()
        self.engine = Engine()
        self.view = View(self.engine.get, self.scan, 0, 16383)

    def cost(self, text: str) -> tuple[int, int]:
        """(pages read, pages written) by a command that does something."""
        self.engine.read = self.engine.written = 0
        reply = self.run(*text.split())
        assert reply[:1] != b"-" and reply not in (b"$-1\r\n", b":0\r\n", b"*0\r\n"), (text, reply)
        return self.engine.read, self.engine.written


@pytest.fixture(scope="module")
def shard():
    """With a large list and a large sorted set."""
    shard = CountingShard()
    shard.run("RPUSH", "list", *(f"value{number}" for number in range(MEMBERS)))
    scored = ((number, f"member{number}") for number in range(MEMBERS))
    shard.run("ZADD", "zset", *(part for pair in scored for part in pair))
    return shard


@pytest.mark.parametrize("command", ON_ONE_MEMBER.strip().split("\n"))
def test_a_command_on_one_member_touches_a_few_pages(shard, command):
    assert max(shard.cost(command)) <= PAGES


@pytest.mark.slow
@pytest.mark.parametrize(
    ("pop", "shorten"),
    [("LPOP list", "LTRIM list -800 -1"), ("ZPOPMIN zset", "ZREMRANGEBYRANK zset 0 -801")],
)
def test_a_queue_stays_fast_while_it_is_used_up(shard, pop, shorten):
    costs = [shard.cost(pop) for _ in range(800)]
    shard.run(*shorten.split())
    costs += [shard.cost(pop) for _ in range(800)]
    assert max(max(cost) for cost in costs) <= PAGES


@pytest.mark.slow
@pytest.mark.parametrize(
    "command",
    [
        "XREADGROUP GROUP group idle COUNT 10 STREAMS stream 0",
        "XPENDING stream group - + 10 idle",
        "XGROUP DELCONSUMER stream group idle",
    ],
)
def test_a_consumer_without_pending_entries_does_not_read_those_of_others(command):
    shard = CountingShard()
    shard.run("XGROUP", "CREATE", "stream", "group", "0", "MKSTREAM")
    shard.run("XGROUP", "CREATECONSUMER", "stream", "group", "idle")
    shard.batch(*([b"XADD", b"stream", b"*", b"f", b"v"] for _ in range(2000)))
    shard.run(*["XREADGROUP", "GROUP", "group", "busy", "STREAMS", "stream", ">"])
    shard.engine.read = 0
    shard.run(*command.split())
    assert shard.engine.read <= PAGES


@pytest.mark.parametrize(
    "command", ["BITCOUNT bits 100 200", "BITPOS bits 1 0 9", "BITPOS bits 1 99990"]
)
def test_a_part_of_a_large_bitmap_is_read_alone(command):
    shard = CountingShard()
    for bit in (5, 900, 800_000):
        shard.run("SETBIT", "bits", bit, 1)
    assert shard.cost(command)[0] <= 2


@pytest.mark.parametrize("command", ["SRANDMEMBER set 0", "SPOP set 0", "HRANDFIELD hash 0"])
def test_drawing_nothing_reads_no_pages(command):
    shard = CountingShard()
    names = [f"name{number}" for number in range(1000)]
    shard.run("SADD", "set", *names)
    shard.run("HSET", "hash", *[word for name in names for word in (name, "v")])
    shard.engine.read = 0
    assert shard.run(*command.split()) == b"*0\r\n"
    assert not shard.engine.read


@pytest.mark.slow
@pytest.mark.parametrize("key", ["set", "hash", "zset", "list", "stream"])
def test_the_size_of_a_large_value_is_estimated_from_a_few_pages(key, monkeypatch):
    """Browsers ask for the size of each key that they show."""
    shard = CountingShard()
    names = [f"name{number}" + number % 30 * "x" for number in range(3000)]
    shard.run("SADD", "set", *names)
    shard.run("RPUSH", "list", *names)
    shard.run("HSET", "hash", *[word for name in names for word in (name, "v")])
    shard.run("HEXPIRE", "hash", 100, "FIELDS", 2000, *names[:2000])
    shard.run("ZADD", "zset", *[word for name in names for word in (len(name), name)])
    shard.batch(*[[b"XADD", b"stream", b"*", b"field", name.encode()] for name in names])
    counted = int(shard.run("MEMORY", "USAGE", key)[1:])
    monkeypatch.setattr(introspect, "_COUNTED_BYTES_MAX", 10_000)
    monkeypatch.setattr(shard.view, "_engine_scan", None)
    shard.engine.read = 0
    for options in ((), ("SAMPLES", 0)):
        estimated = int(shard.run("MEMORY", "USAGE", key, *options)[1:])
        assert 0.9 < estimated / counted < 1.1
    assert shard.engine.read <= 4 * 70


def test_members_that_end_with_their_own_crc32_share_one_page():
    """docs/reference/limits.md states this limit."""
    frames = [b"frame%04d" % number for number in range(500)]
    names = [frame + crc32(frame).to_bytes(4, "little") for frame in frames]
    raw, encoded = CountingShard(), CountingShard()
    raw.run("SADD", "set", *names)
    encoded.run("SADD", "set", *(name.hex() for name in names))
    assert raw.engine.written == 1
    assert encoded.engine.written > 30


@pytest.mark.parametrize("command", ["EXPIRE key 200", "PERSIST key", "GETEX key EX 200"])
def test_a_new_expiry_time_writes_a_whole_string_again(command):
    """docs/reference/commands.md states this difference from Redis."""
    shard = Shard()
    shard.run("SET", "key", bytes(100_000), "EX", 100)
    shard.view.begin_batch(shard.now_ms, shard.seq, shard.counts)
    shard.handle(command.encode().split())
    assert shard.view.size > 100_000


@pytest.mark.parametrize(("option", "ttl"), [("EX 200", 200), ("PERSIST", -1)])
def test_getex_leaves_the_chunks_of_a_string_alone(option, ttl):
    shard = Shard()
    shard.run("APPEND", "key", b"x" * 100_000)
    shard.run("EXPIRE", "key", 100)
    value, chunks = shard.run("GET", "key"), list(shard.scan(b"s", b"t"))
    shard.view.bytes_max = 10_000
    assert shard.run("GETEX", "key", *option.split()) == value
    assert list(shard.scan(b"s", b"t")) == chunks
    assert shard.run("GET", "key") == value
    assert shard.run("TTL", "key") == b":%d\r\n" % ttl


def test_a_scan_passes_few_pages_that_an_earlier_scan_has_emptied(monkeypatch):
    """Deleting what a scan returns empties the first pages, and the next scan begins there."""
    monkeypatch.setattr("quoit.data.collections.buckets._EMPTY_PAGES_MAX", 20, raising=False)
    shard = CountingShard()
    names = sorted([b"name%d" % number for number in range(3000)], key=crc32)
    shard.run("SADD", "set", *names)
    shard.run("SREM", "set", *names[:2000])
    cursor, found = b"", []
    while cursor != b"0":
        shard.engine.read = 0
        _, _, cursor, _, *members = shard.run("SSCAN", "set", cursor or 0).split()
        found += members[1::2]
        assert shard.engine.read < 40
    assert sorted(found) == sorted(names[2000:])


def test_memory_usage_reads_a_whole_list_if_the_samples_miss_its_large_elements():
    """docs/reference/commands.md states this limit."""
    shard = CountingShard()
    shard.run("RPUSH", "list", *["small"] * 1000, *[bytes(1 << 20)] * 3)
    counted = sum(len(key) + len(page) for key, page in shard.engine.items())
    assert abs(int(shard.run("MEMORY", "USAGE", "list")[1:]) - counted) < 100


def test_the_work_of_a_long_zadd_is_proportional_to_its_members(monkeypatch):
    """The root gets a child for each new page until the command ends."""
    added = []

    def counted_sum(numbers):
        added.append(len(numbers := list(numbers)))
        return sum(numbers)

    def work(count):
        shard = Shard()
        pairs = [part for number in range(20 + count) for part in (number, b"%0300d" % number)]
        shard.run("ZADD", "zset", *pairs[:40])
        added.clear()
        assert shard.run("ZADD", "zset", *pairs[40:]) == b":%d\r\n" % count
        return sum(added)

    monkeypatch.setattr(tree, "sum", counted_sum, raising=False)
    assert work(800) < 3 * work(400)


@pytest.mark.parametrize("left", [200, beyond("a root is divided only when the command ends", 1)])
def test_a_long_zadd_inserts_into_short_pages(left, monkeypatch):
    """An insertion moves the later entries of its page, which takes long if there are 100,000s."""
    shard = Shard()
    pairs = [part for number in range(1200) for part in (number * 7919 % 1200, f"member{number}")]
    shard.run("ZADD", "zset", *pairs[:400])
    shard.run("ZREM", "zset", "missing", *pairs[2 * left + 1 : 400 : 2])
    lengths, keep = [], tree.Tree._keep

    def measured(self, path, page, *rest):
        lengths.append(len(page.entries))
        keep(self, path, page, *rest)

    monkeypatch.setattr(tree.Tree, "_keep", measured)
    shard.run("ZADD", "zset", *pairs[400:])
    assert max(lengths) < 100
