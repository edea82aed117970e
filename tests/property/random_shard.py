"""Random commands of every type on one shard, with batches in flight, and some of them lost.

A template has one word for each argument. `a|b` chooses one of several words, and a word in angle brackets
stands for one or more random arguments (`Words`)."""

import random
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from importlib import import_module
from unittest.mock import patch

from quoit.data import commands
from quoit.data.deletions import Deletions
from quoit.data.effects import Effects, decode_effects, encode_effects
from quoit.data.view import View
from quoit.node.session import Pipeline
from quoit.shard.batch import EXEC, Runner, Transaction, find
from quoit.shard.items import Item
from quoit.shard.state import ShardState
from quoit.storage.buffered import BufferedEngine
from quoit.storage.memory import MemoryEngine

_ = commands  # importing the package fills the table

BEGIN_MS = 1_700_000_000_000
PROTO = 2

TEMPLATES = {
    "string": """
        SET <string> <value>
        SET <string> v PX <soon>
        SET <string> v KEEPTTL
        APPEND <string> <value>
        SETRANGE <string> <offset> abc
        SETBIT <string> <offset> 0|1
        GETEX <string> PX <soon>
        GETEX <string> PERSIST
        GETDEL <string>
        BITOP XOR <string> <string> <string>
    """,
    "list": """
        RPUSH <list> <members>
        LPUSH <list> <members>
        LPOP <list> 1|2|5|9
        RPOP <list>
        LMOVE <list> <list> LEFT|RIGHT LEFT|RIGHT
        LREM <list> 0|1|-2 <member>
        LTRIM <list> 0|1|2 5|-1|-3|30
        LINSERT <list> BEFORE <member> <member>
        LSET <list> 0|1|2|3 <member>
    """,
    "set": """
        SADD <set> <members>
        SREM <set> <members>
        SPOP <set> 1|3|20
        SMOVE <set> <set> <member>
        SUNIONSTORE <set> <set> <set>
        SDIFFSTORE <set> <set> <set>
    """,
    "hash": """
        HSET <hash> <pairs>
        HDEL <hash> <members>
        HINCRBY <hash> number 1
        HPEXPIRE <hash> <soon> <fields>
        HPEXPIREAT <hash> <time> NX|XX|GT|LT <fields>
        HPERSIST <hash> <fields>
        HSETEX <hash> PX <soon> FIELDS 1 <member> v
        HSETEX <hash> KEEPTTL FIELDS 1 <member> v
        HGETEX <hash> PX <soon> <fields>
        HGETDEL <hash> <fields>
        HGETALL <hash>
    """,
    "zset": """
        ZADD <zset> <scored>
        ZADD <zset> <tied>
        ZREM <zset> <members>
        ZINCRBY <zset> 3 <member>
        ZPOPMIN <zset> 1|4|30
        ZPOPMAX <zset>
        ZUNIONSTORE <zset> 2 <zset> <zset>
        ZRANGESTORE <zset> <zset> 0 3|40
        ZREMRANGEBYRANK <zset> 0|1|2 3|30
        ZREMRANGEBYSCORE <zset> 3 7
    """,
    "stream": """
        XADD <stream> * field <member>
        XADD <stream> * field <member>
        XADD <stream> MAXLEN 3|20 * field <member>
        XGROUP CREATE <stream> g1|g2 0|$ MKSTREAM
        XGROUP CREATE <stream> g1|g2 0|$ MKSTREAM
        XGROUP DESTROY <stream> g1|g2
        XGROUP DELCONSUMER <stream> g1|g2 one|two
        XREADGROUP GROUP g1|g2 one|two|three COUNT 1|30 STREAMS <stream> >
        XREADGROUP GROUP g1|g2 one|two|three STREAMS <stream> >
        XREADGROUP GROUP g1 one STREAMS <stream> 0
        XAUTOCLAIM <stream> g1 two 0 0 COUNT 2|50
        XACK <stream> g1 <ids>
        XDEL <stream> <ids>
        XTRIM <stream> MAXLEN 0|5
    """,
    "any": """
        DEL <any> <any>
        RENAME <any> <any>
        COPY <any> <any> REPLACE
        COPY <any> <any> DB 0|1|2 REPLACE
        MOVE <any> 0|1|2
        PEXPIRE <any> <soon>
        PEXPIREAT <any> 1|500|<time>
        PERSIST <any>
        SORT <list> ALPHA STORE <any>
        EXISTS <any> <any>
        KEYS *
        DBSIZE
    """,
    "flush": """
        FLUSHDB
        FLUSHALL
    """,
    "script": """
        EVAL <script> 0 <any> <any> <any>
    """,
}
TYPES = ("string", "list", "set", "hash", "zset", "stream")
SCRIPT_LINES = (
    "redis.call('DEL', ARGV[1])",
    "redis.call('RENAME', ARGV[1], ARGV[2])",
    "redis.pcall('COPY', ARGV[1], ARGV[3], 'REPLACE')",
    "redis.pcall('RPUSH', ARGV[2], string.rep('a', 50), 'b', string.rep('c', 50))",
    "redis.pcall('SADD', ARGV[3], string.rep('a', 50), 'b', string.rep('c', 50), 'd')",
    "redis.pcall('SORT', 'list0', 'ALPHA', 'STORE', ARGV[1])",
    "redis.pcall('SET', ARGV[1], 'v', 'PX', 400)",
    "redis.pcall('PEXPIRE', ARGV[1], 200)",
    "redis.pcall('PERSIST', ARGV[2])",
    "redis.call('FLUSHDB')",
    "redis.call('INCR', 'list0')",
    "error('stop')",
)

PAGED_MODULES = [
    "quoit.data.chunks",
    *(
        f"quoit.data.collections.{name}"
        for name in (
            "buckets",
            "hash",
            "list",
            "map",
            "pages",
            "sorted_set",
            "stream",
            "text",
            "tree",
        )
    ),
]


@contextmanager
def tiny_pages(page_bytes: int) -> Iterator[None]:
    """Collections use many pages although they are small, and strings have chunks of 50 bytes."""
    sizes = {"PAGE_BYTES": page_bytes, "INLINE_BYTES": page_bytes, "_NAMES_PER_PAGE": 2,
             "_WHOLE_BYTES_MAX": 100, "CHUNK_BYTES": 50}  # fmt: skip
    with ExitStack() as stack:
        for module in map(import_module, PAGED_MODULES):
            for name, size in sizes.items():
                if hasattr(module, name):
                    stack.enter_context(patch.object(module, name, size))
        yield


class Words:
    """Random arguments. Each method is a word in angle brackets.

    now_ms  the shard's time
    common  what all members begin with
    """

    def __init__(self, rng: random.Random) -> None:
        self.rng = rng
        self.now_ms = BEGIN_MS
        self.common = rng.choice(("", "", "", "p" * 60, "p" * 400))

    def fill(self, template: str) -> list[str]:
        """The command that a template describes."""
        words: list[str] = []
        for part in template.split():
            word = self.rng.choice(part.split("|"))
            if word in {f"<{kind}>" for kind in TYPES}:
                words.append(f"{word[1:-1]}{self.rng.randrange(3)}")
            elif word[0] == "<":
                made = getattr(self, word[1:-1])()
                words += [made] if isinstance(made, str) else made
            else:
                words.append(word)
        return words

    def any(self) -> str:
        return f"{self.rng.choice(TYPES)}{self.rng.randrange(3)}"

    def value(self) -> str:
        return "v" * self.rng.choice((1, 30, 300))

    def offset(self) -> str:
        return str(self.rng.randrange(700))

    def soon(self) -> str:
        return str(self.rng.choice((1, 30, 200, 1_000, 100_000)))

    def time(self) -> str:
        return str(self.now_ms + int(self.soon()))

    def member(self) -> str:
        ending = "y" * self.rng.choice((0, 0, 0, 12, 60))
        return f"{self.common}{self.rng.randrange(60):02}{ending}"

    def members(self) -> list[str]:
        return [self.member() for _ in range(self.rng.choice((1, 2, 3, 25)))]

    def pairs(self) -> list[str]:
        return [word for name in self.members() for word in (name, self.member())]

    def scored(self) -> list[str]:
        return [word for name in self.members() for word in (str(self.rng.randrange(20)), name)]

    def tied(self) -> list[str]:
        return [word for name in self.members() for word in ("5", name)]

    def fields(self) -> list[str]:
        names = [*dict.fromkeys(self.members())]
        return ["FIELDS", str(len(names)), *names]

    def ids(self) -> list[str]:
        """IDs of entries that were added lately. XADD uses the shard's time."""
        first = max(self.now_ms - 300, BEGIN_MS)
        return [f"{ms}-0" for ms in range(first, self.now_ms + 1) if self.rng.random() < 0.3] or [
            "1"
        ]

    def script(self) -> str:
        return "; ".join(self.rng.choices(SCRIPT_LINES, k=self.rng.randrange(1, 6)))


class RandomShard:
    """A shard that runs random batches.

    engine     what is stored, behind a buffer and a cache
    in_flight  effects of batches that are not applied yet
    flushed    whether a batch has deleted a whole database, which leaves entries in the expiry index
    failed     commands that raised an unexpected exception
    """

    def __init__(self, rng: random.Random) -> None:
        self.rng = rng
        self.words = Words(rng)
        self.engine = MemoryEngine()
        self.buffered = BufferedEngine(self.engine, 3_000, 2_000)
        self.state = ShardState(slot_low=0, slot_high=16383)
        self.deletions = Deletions(0)
        over = self.buffered
        room = rng.choice((1 << 20, 1 << 20, 6_000))
        self.runner = Runner(
            View(over.get, over.walk, 0, 16383, self.deletions, 1 << 20, over.get_many, room),
            self._trace,
        )
        self.in_flight: list[Effects] = []
        self.flushed = False
        self.failed: list[object] = []
        self.client = Pipeline()
        favourite = rng.choice((*TYPES, ""))
        kinds = [*TYPES, "any", "script"] * 2 if not favourite else [favourite] * 12 + ["any"]
        self.templates = [TEMPLATES[kind].strip().split("\n") for kind in kinds]

    def _trace(self, event: str, /, **facts: object) -> None:
        if event == "command_failed":
            self.failed.append(facts)

    def step(self) -> None:
        """Run a batch. Then apply some of the batches in flight, or lose them with their leader."""
        rng = self.rng
        self._run([self._item() for _ in range(rng.choice((1, 1, 2, 5)))])
        self.words.now_ms += rng.choice((0, 1, 10, 100))
        chance = rng.random()
        if chance < 0.05:
            self.in_flight.clear()
        elif chance < 0.8 or len(self.in_flight) > 3:
            self.apply(rng.choice((1, 9, 9)))

    def _command(self) -> list[bytes]:
        lines = self.rng.choice(self.templates)
        if self.rng.random() < 0.002:
            lines = TEMPLATES["flush"].strip().split("\n")
        return [word.encode() for word in self.words.fill(self.rng.choice(lines))]

    def _item(self) -> tuple[object, ...]:
        db = self.rng.choice((0, 0, 0, 1))
        if self.rng.random() < 0.1:
            queued = [self._command() for _ in range(3)]
            transaction = Transaction({}, [(db, find(args[0]), args) for args in queued])
            return Item(self.client, 0, EXEC, transaction, db, PROTO)
        args = self._command()
        return Item(self.client, 0, find(args[0]), args, db, PROTO)

    def _run(self, items: list) -> None:
        seq, counts = self.state.seq, dict(self.state.counts)
        for effects in self.in_flight:
            effects.count_into(counts)
            seq = effects.seq
        while items:
            below = self.in_flight.copy()
            effects, replies = self.runner.batch(items, self.words.now_ms, seq, counts, below)
            items = items[len(replies) :]
            if effects is not None:
                self.in_flight.append(effects)
                effects.count_into(counts)
                seq = effects.seq

    def apply(self, count: int) -> None:
        """Apply the oldest batches in flight."""
        for effects in self.in_flight[:count]:
            copy = decode_effects(encode_effects(effects))
            self.state.seq = copy.seq
            copy.count_into(self.state.counts)
            self.deletions.note(copy)
            self.flushed = self.flushed or bool(copy.ranges)
            outdated = copy.outdated_index(self.buffered.get)
            self.buffered.write([([], outdated), *copy.groups()])
            if self.rng.random() < 0.2:
                self.buffered.settle(self.rng.choice((1, 5, 1_000)))
        del self.in_flight[:count]

    def stored(self) -> dict[bytes, bytes]:
        """Apply everything, and return what is stored."""
        self.apply(len(self.in_flight))
        return dict(self.buffered.scan(b"!", b"~"))
