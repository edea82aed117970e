"""Random commands of all types, for the clients in commanders.py.

`FORMS` is a table of templates. A word in braces stands for random arguments; `Mixer` has a method for each:

    {s} {n} {l} {t} {h} {z} {x} {b} {p} {g}   a key: string, number, list, set, hash, sorted set, stream,
                                              bitmap, HyperLogLog, geo
    {any} {pair}                              any key; two keys of one type

Each client has two keys of each type in one slot (*near*), and two whose slots differ (*wide*). Only near
keys expire during a run: their shard has one clock, so checkers/replies.py can follow it.
"""

import random
from collections.abc import Callable

from quoit.sim.clock import START_MS

__all__ = ["FAMILIES", "FORMS", "LIBRARY", "Mixer"]

KINDS = "snlthzxbpg"
_KEYS = 2
_FEW = (1, 1, 3, 10)
_MANY = 1500
_ELEMENTS = 40
_PREFIX_BYTES = 330
"""More than a third of a page. Separators of such elements fill the inner pages of a tree."""
_DUMPS_MAX = 8
_FAMILIES_USED = 6
"""With fewer families, more commands meet data of earlier ones."""
DAY_MS = 86_400_000

LIBRARY = b"""#!lua name=sim
redis.register_function('move_first', function(keys, argv)
    local first = redis.call('LPOP', keys[1])
    if first then redis.call('SADD', keys[2], first) end
    return first
end)
redis.register_function{function_name='lengths', flags={'no-writes'}, callback=function(keys, argv)
    return {redis.call('LLEN', keys[1]), redis.call('SCARD', keys[2])}
end}
"""
"""The functions that clients call with FCALL."""

_SCRIPTS = {
    "set_and_push": b"redis.call('SET', KEYS[1], ARGV[1]); return redis.call('RPUSH', KEYS[2], ARGV[1])",
    "fail_late": b"redis.call('SET', KEYS[1], ARGV[1]); return redis.call('RPUSH', KEYS[1], ARGV[1])",
    "catch": b"redis.call('RPUSH', KEYS[2], ARGV[1]); return redis.pcall('INCR', KEYS[2]).err",
    "undeclared": b"redis.call('SET', ARGV[2], ARGV[1]); return redis.call('STRLEN', ARGV[2])",
    "loop": b"for i = 1, 50 do redis.call('ZADD', KEYS[2], i % 5, ARGV[1] .. i) end "
    b"return redis.call('ZCARD', KEYS[2])",
    "as_set": b"return {set = {[redis.call('RPUSH', KEYS[1], ARGV[1])] = true}}",
    "look": b"return {redis.call('GET', KEYS[1]), redis.call('LRANGE', KEYS[2], 0, 3)}",
}

FORMS: dict[str, tuple[str, ...]] = {
    "strings": (
        "SET {s} {v}", "SET {s} {v} PXAT {soon}", "SET {s} {v} KEEPTTL GET", "SETNX {s} {v}", "GET {s}",
        "GETDEL {s}", "GETSET {s} {v}", "GETEX {s} PXAT {soon}", "GETEX {s} PERSIST", "APPEND {s} {v}",
        "SETRANGE {s} {i} {v}", "GETRANGE {s} {i} -1", "STRLEN {s}", "MGET {s} {s} {n} {l}",
        "MSET {s} {v} {s} {v} {n} {i}", "MSETNX {s} {v} {n} {i}", "INCR {n}", "DECRBY {n} {i}",
        "INCRBYFLOAT {n} 0.5", "SET {n} {i}", "LCS {s} {s}",
    ),
    "lists": (
        "RPUSH {l} {es}", "RPUSH {l} {es}", "LPUSH {l} {es}", "LPUSHX {l} {e}", "LPOP {l}", "LPOP {l} {i}",
        "RPOP {l}", "RPOPLPUSH {l} {l}", "LMOVE {l} {l} LEFT RIGHT", "LMPOP 2 {l} {l} LEFT COUNT {i}",
        "LLEN {l}", "LRANGE {l} 0 -1", "LINDEX {l} {i}", "LPOS {l} {e}", "LSET {l} {i} {e}",
        "LINSERT {l} BEFORE {e} {e}", "LREM {l} 0 {e}", "LTRIM {l} 1 -2",
    ),
    "sets": (
        "SADD {t} {es}", "SADD {t} {es}", "SREM {t} {es}", "SMOVE {t} {t} {e}", "SMEMBERS {t}", "SCARD {t}",
        "SMISMEMBER {t} {es}", "SUNION {t} {t}", "SINTER {t} {t}", "SDIFF {t} {t}",
        "SUNIONSTORE {t} {t} {t}", "SINTERSTORE {t} {t} {t}", "SDIFFSTORE {t} {t} {t}",
        "SINTERCARD 2 {t} {t}",
    ),
    "hashes": (
        "HSET {h} {pairs}", "HSET {h} {pairs}", "HSETNX {h} {e} {v}", "HDEL {h} {es}",
        "HINCRBY {h} count {i}", "HINCRBYFLOAT {h} float 0.5", "HGET {h} {e}", "HMGET {h} {es}",
        "HGETALL {h}", "HKEYS {h}", "HVALS {h}", "HLEN {h}", "HSTRLEN {h} {e}", "HEXISTS {h} {e}",
    ),
    "expiring_fields": (
        "HPEXPIREAT {h} {soon} FIELDS {fields}", "HPEXPIREAT {h} {soon} FIELDS {fields}",
        "HPEXPIREAT {h} {far} FIELDS {fields}", "HPERSIST {h} FIELDS {fields}",
        "HPEXPIRETIME {h} FIELDS {fields}", "HTTL {h} FIELDS {fields}",
        "HGETEX {h} PXAT {soon} FIELDS {fields}", "HGETDEL {h} FIELDS {fields}", "HLEN {h}", "HGETALL {h}",
    ),
    "sorted_sets": (
        "ZADD {z} {scored}", "ZADD {z} {scored}", "ZADD {z} GT CH {scored}", "ZINCRBY {z} 1.5 {e}",
        "ZREM {z} {es}", "ZCARD {z}", "ZSCORE {z} {e}", "ZRANK {z} {e}", "ZRANGE {z} 0 -1 WITHSCORES",
        "ZRANGE {z} -inf 2 BYSCORE LIMIT 0 {i}", "ZRANGEBYLEX {z} - +", "ZCOUNT {z} 0 1",
        "ZREMRANGEBYRANK {z} 0 {i}", "ZREMRANGEBYSCORE {z} 1 1", "ZPOPMIN {z} {i}", "ZPOPMAX {z}",
        "ZMPOP 2 {z} {z} MAX", "ZUNIONSTORE {z} 2 {z} {z}", "ZINTERSTORE {z} 2 {z} {z} WEIGHTS 2 1",
        "ZDIFFSTORE {z} 2 {z} {z}", "ZRANGESTORE {z} {z} 0 {i}", "ZUNION 2 {z} {t} WITHSCORES",
    ),
    "streams": (
        "XADD {x} {id} {e} {v}", "XADD {x} {id} {e} {v}", "XADD {x} {id} {e} {v}",
        "XADD {x} MAXLEN 20 {id} {e} {v}", "XLEN {x}", "XRANGE {x} - +", "XREVRANGE {x} + - COUNT {i}",
        "XTRIM {x} MAXLEN 10", "XDEL {x} {oldid}", "XREAD COUNT {i} STREAMS {x} 0",
        "XGROUP CREATE {x} group 0 MKSTREAM", "XGROUP CREATE {x} group 0 MKSTREAM",
        "XREADGROUP GROUP group one COUNT {i} STREAMS {x} >",
        "XREADGROUP GROUP group two COUNT {i} STREAMS {x} >", "XACK {x} group {oldid}",
        "XPENDING {x} group", "XCLAIM {x} group two 0 {oldid} JUSTID",
        "XAUTOCLAIM {x} group one 0 0 COUNT {i} JUSTID", "XGROUP DESTROY {x} group",
        "XGROUP DELCONSUMER {x} group two",
    ),
    "bitmaps": (
        "SETBIT {b} {bit} 1", "SETBIT {b} {bit} 0", "GETBIT {b} {bit}", "BITCOUNT {b}", "BITPOS {b} 1",
        "BITOP XOR {b} {b} {b}", "BITFIELD {b} INCRBY u8 {i} 100 GET u4 0",
    ),
    "hyperloglog": (
        "PFADD {p} {es}", "PFADD {p} {es}", "PFCOUNT {p} {p}", "PFMERGE {p} {p}",
    ),
    "geo": (
        "GEOADD {g} {place} {e}", "GEOADD {g} {place} {e}", "GEOPOS {g} {e}", "GEODIST {g} {e} {e}",
        "GEOHASH {g} {e}", "GEOSEARCH {g} FROMLONLAT {place} BYRADIUS 500 km ASC",
        "GEOSEARCHSTORE {g} {g} FROMLONLAT {place} BYBOX 900 900 km",
    ),
    "expiry": (
        "PEXPIREAT {any} {soon}", "PEXPIREAT {any} {soon}", "PEXPIREAT {any} {far} GT",
        "PEXPIREAT {any} {far} NX", "EXPIRE {any} {days}", "PERSIST {any}", "PTTL {any}", "TTL {any}",
        "PEXPIRETIME {any}", "EXPIRE {any} -1",
    ),
    "keys": (
        "DEL {any} {any}", "UNLINK {any}", "EXISTS {any} {any} {any}", "TYPE {any}", "TOUCH {any} {any}",
        "RENAME {pair}", "RENAMENX {pair}", "COPY {pair}", "COPY {pair} REPLACE",
    ),
    "sort": (
        "SORT {l} ALPHA", "SORT {t} ALPHA DESC LIMIT 0 {i}", "SORT {l} ALPHA STORE {l}",
        "SORT {z} BY nosort GET #", "RPUSH {l} 1 0 1", "SORT {l} BY {pattern} ALPHA GET # GET {pattern}",
        "SORT_RO {t} ALPHA",
    ),
    "dumps": (
        "DUMP {dumped}", "RESTORE {payload} REPLACE", "RESTORE {payload}",
    ),
    "scripts": (
        "EVAL {set_and_push} 2 {s} {l} {v}", "EVAL {fail_late} 1 {s} {v}", "EVAL {catch} 2 {s} {l} {v}",
        "EVAL {undeclared} 0 {v} {s}", "EVAL {loop} 2 {s} {z} {v}", "EVAL_RO {look} 2 {s} {l}",
        "EVAL {as_set} 1 {l} {v}",
    ),
    "functions": (
        "FCALL move_first 2 {l} {t}", "FCALL_RO lengths 2 {l} {t}",
    ),
}  # fmt: skip
"""Family -> templates. A template that occurs twice is used twice as often."""

FAMILIES = tuple(FORMS)


class Mixer:
    """Makes random commands for one set of keys.

    name       part of all keys, which no other set has
    bulk       whether some commands have thousands of elements
    families   those whose commands it makes
    prefix     how all elements begin
    deadlines  the times in the near future at which keys or fields expire
    dumps      (key, payload) from earlier DUMPs
    counter    makes values and stream IDs unique
    """

    def __init__(self, rng: random.Random, name: str, *, bulk: bool) -> None:
        self.rng = rng
        self.name = name
        self.bulk = bulk
        self.families = rng.sample(FAMILIES, _FAMILIES_USED)
        self.prefix = b"/" * rng.choice((0, 0, _PREFIX_BYTES))
        self.deadlines: dict[int, None] = {}
        self.dumps: list[tuple[bytes, bytes]] = []
        self.counter = 0
        self.near = False
        self.now_ms = 0
        self._words: dict[str, Callable[[], list[bytes]]] = {
            "any": lambda: [self._key(rng.choice(KINDS))],
            "pair": self._pair,
            "dumped": lambda: [self._key(rng.choice(KINDS.replace("x", "")))],
            "pattern": lambda: [self._name("s", 0).replace(b"s0", b"s*")],
            "payload": self._payload,
            "v": lambda: [b"v%d" % self._next()],
            "i": lambda: [b"%d" % rng.randrange(1, 12)],
            "bit": lambda: [b"%d" % rng.choice((3, 77, 5_000, 100_000))],
            "e": lambda: [self._element(rng.randrange(_ELEMENTS))],
            "es": self._elements,
            "pairs": lambda: [word for one in self._elements() for word in (one, b"v%d" % self._next())],
            "scored": lambda: [
                word for one in self._elements() for word in (rng.choice((b"0", b"0", b"1", b"2.5")), one)
            ],
            "fields": self._fields,
            "place": lambda: [b"%d" % rng.randrange(-9, 9), b"%d" % rng.randrange(-9, 9)],
            "id": lambda: [b"%d-1" % self._next()],
            "oldid": lambda: [b"%d-1" % rng.randrange(max(1, self.counter - 30), self.counter + 2)],
            "soon": self._soon,
            "far": lambda: [b"%d" % (START_MS + DAY_MS * rng.choice((15, 25, 35)))],
            "days": lambda: [b"%d" % (DAY_MS // 1000 * rng.choice((10, 20, 30)))],
        }  # fmt: skip

    def next(self, now_ms: int, *, functions: bool) -> tuple[str, list[bytes]]:
        """A random command and its family. `now_ms` is the Unix time, and `functions` says whether LIBRARY
        has been loaded."""
        rng = self.rng
        family = rng.choice(self.families)
        if family == "functions" and not functions:
            family = "scripts"
        form = rng.choice(FORMS[family])
        self.near = "{soon}" in form or rng.random() < 0.5
        self.now_ms = now_ms
        words: list[bytes] = []
        for word in form.split():
            words += self._expand(word[1:-1]) if word[0] == "{" else [word.encode()]
        return family, words

    def all_keys(self) -> list[tuple[str, bytes]]:
        """All keys, with the letters of their types."""
        found = []
        for self.near in (False, True):
            found += [(kind, self._name(kind, number)) for kind in KINDS for number in range(_KEYS)]
        return found

    def keep(self, key: bytes, payload: bytes) -> None:
        """Remember the payload of a DUMP for later RESTOREs."""
        self.dumps = [*self.dumps[1 - _DUMPS_MAX :], (key, payload)]

    def _expand(self, word: str) -> list[bytes]:
        if word in _SCRIPTS:
            return [_SCRIPTS[word]]
        return self._words[word]() if word in self._words else [self._key(word)]

    def _key(self, kind: str) -> bytes:
        return self._name(kind, self.rng.randrange(_KEYS))

    def _name(self, kind: str, number: int) -> bytes:
        form = f"{{{self.name}}}{kind}{number}" if self.near else f"{kind}{number}.{self.name}"
        return form.encode()

    def _pair(self) -> list[bytes]:
        kind = self.rng.choice(KINDS)
        return [self._key(kind), self._key(kind)]

    def _payload(self) -> list[bytes]:
        key, payload = self.rng.choice(self.dumps or [(self._key("s"), b"no payload")])
        if self.rng.random() < 0.3:
            payload = payload[:-1] + b"?"
        return [key, b"0", payload]

    def _next(self) -> int:
        self.counter += 1
        return self.counter

    def _element(self, number: int) -> bytes:
        return self.prefix + b"e%d" % number

    def _elements(self) -> list[bytes]:
        rng = self.rng
        if self.bulk and rng.random() < 0.05:
            count = _MANY // 10 if self.prefix else _MANY
            return [self._element(number) for number in range(count)]
        return [self._element(rng.randrange(_ELEMENTS)) for _ in range(rng.choice(_FEW))]

    def _fields(self) -> list[bytes]:
        fields = list(dict.fromkeys(self._elements()))
        return [b"%d" % len(fields), *fields]

    def _soon(self) -> list[bytes]:
        deadline = (self.now_ms // 500 + self.rng.choice((1, 2, 4))) * 500
        self.deadlines[deadline] = None
        return [b"%d" % deadline]
