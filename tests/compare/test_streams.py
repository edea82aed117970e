"""Streams and consumer groups."""

import hiredis
import pytest

from tests.compare.real import SEEDS, Connection, commands, compare, random_commands, same

TOP = (1 << 64) - 1
FAR_MS = 9_000_000_000_000
"""Later than any clock, so that IDs from the clock come after it on both sides."""

SCRIPT = f"""
XADD | XADD s | XADD s 1-1 | XADD s 1-1 f | XADD s 1-1 f v | XADD s 1-1 f v | XADD s 1-0 f v
XADD s 0-0 f v | XADD s 1-* f v | XADD s 1-* f v g w | XADD s 2 f v | XADD s 2-* f v | XADD s 1-* f v
XADD s x f v | XADD s 5-x f v | XADD s - f v | XADD s + f v | XADD s 3-1 f v g | XADD s 5-5 f v f w
XADD s -1 f v | XADD s 6- f v | XADD s 07-01 f v | XADD s +8-+1 f v | XADD s 18446744073709551616-1 f v
XADD s 1-1-1 f v | XADD new 0-* f v | XRANGE new - + | XADD new2 0-0 f v | EXISTS new2
XADD new3 NOMKSTREAM 1-1 f v | EXISTS new3 | XLEN new3 | XADD new NOMKSTREAM 1-1 f v
XADD new nomkstream 1-2 f v g w h x | XLEN new | XLEN | XLEN s | XLEN s s | XADD end {TOP}-{TOP} f v
XADD end * f v | XADD end {TOP}-* f v | XADD end2 5-{TOP} f v | XADD end2 5-* f v | XADD end2 5-{TOP} f v
XADD end2 6-* f v | XADD new MAXLEN 1 2-2 f v | XLEN new | XADD new MAXLEN = 0 2-3 f v | XLEN new
EXISTS new | TYPE new | XADD new MAXLEN ~ 0 2-4 f v | XLEN new | XADD new MAXLEN -1 3-1 f v
XADD new MAXLEN x 3-1 f v | XADD new MAXLEN 5 MINID 1 3-1 f v | XADD new MINID 1 MINID 1 3-1 f v
XADD new LIMIT 5 3-1 f v | XADD new LIMIT 0 3-1 f v | XADD new MAXLEN 5 LIMIT 5 3-1 f v | XADD new MAXLEN
XADD new MAXLEN ~ 5 LIMIT -1 3-1 f v | XADD new MAXLEN ~ 5 LIMIT x 3-1 f v
XADD new MAXLEN ~ 5 LIMIT 0 3-2 f v | XADD new MAXLEN 5 NOMKSTREAM 3-3 f | XADD new NOMKSTREAM MAXLEN 5 4-4
XADD new MAXLEN 4-4 f v | XADD new MINID x 5 f v | XADD new MINID 3-2 5-1 f v | XRANGE new - +
XADD new MINID = 5 5-2 f v | XRANGE new - + | XADD new MINID ~ 9 5-3 f v | XADD new MINID - 5-9 f v
XADD new MAXLEN ~ 5 5-10 | XADD new FOO 5-10 f v | XLEN new | SET str 1 | XADD str 1-1 f v | XLEN str
XRANGE str - + | XTRIM str MAXLEN 0 | XDEL str 1 | XDEL str x | XREAD STREAMS str 0 | XSETID str 1-1
XINFO STREAM str | XGROUP CREATE str g 0 | XACK str g 1 | XPENDING str g | XCLAIM str g c 0 1
XAUTOCLAIM str g c 0 0 | XREADGROUP GROUP g c STREAMS str > | XADD str 0-0 f v | XADD str NOMKSTREAM 1-1 f v
XTRIM s | XTRIM s MAXLEN | XTRIM s MAXLEN x | XTRIM s MAXLEN 100 | XTRIM s MAXLEN ~ 1 | XTRIM s MINID 1-2
XTRIM s FOO 1 | XTRIM s MAXLEN 5 FOO | XTRIM s LIMIT 5 MAXLEN 5 | XTRIM s LIMIT 5 | XTRIM s LIMIT 0
XTRIM s MAXLEN ~ 5 LIMIT 100 | XTRIM gone MAXLEN 1 | XTRIM s MAXLEN 1 MINID 1 | XTRIM s MINID ~ 2
XTRIM s MINID = 1-3 | XTRIM s NOMKSTREAM MAXLEN 1 | XTRIM s MAXLEN = | XTRIM s MAXLEN ~ | XTRIM s MINID = +
XRANGE s - + | XRANGE s | XRANGE s - | XRANGE s 1 2 | XRANGE s 1 1 | XRANGE s 1-3 2-0 | XRANGE s (1-3 +
XRANGE s (1-3 (2-1 | XRANGE s ( + | XRANGE s (- + | XRANGE s - (+ | XRANGE s (0 (1 | XRANGE s - (0-0
XRANGE s ({TOP}-{TOP} + | XRANGE s 5 1 | XRANGE s x + | XRANGE s - x | XRANGE s + - | XRANGE s - + COUNT
XRANGE s - + COUNT 1 | XRANGE s - + COUNT 0 | XRANGE s - + COUNT -5 | XRANGE s - + COUNT x
XRANGE s - + FOO 1 | XRANGE s - + COUNT 1 COUNT 2 | XRANGE gone - + COUNT 0 | XRANGE gone - +
XRANGE s - + COUNT 1 FOO | XREVRANGE s + - | XREVRANGE s 2 1 | XREVRANGE s - + | XREVRANGE s + - COUNT 2
XREVRANGE s (2-1 (1-2 | XREVRANGE s x 1 | XREVRANGE s 1 x | XREVRANGE gone + - | XREVRANGE s + - COUNT 0
XREVRANGE s 2 | XREAD | XREAD STREAMS s | XREAD STREAMS s 0 | XREAD STREAMS s 0 0
XREAD COUNT 1 STREAMS s 0 | XREAD COUNT 0 STREAMS s 0 | XREAD COUNT -1 STREAMS s 0
XREAD COUNT x STREAMS s 0 | XREAD STREAMS s new 0 0 | XREAD STREAMS s gone 0 0 | XREAD STREAMS gone 0
XREAD STREAMS s $ | XREAD STREAMS s + | XREAD STREAMS gone $ + | XREAD STREAMS gone $ | XREAD STREAMS gone +
XREAD STREAMS s > | XREAD STREAMS s - | XREAD STREAMS s x | XREAD STREAMS s 99 | XREAD STREAMS s 1-3
XREAD FOO 1 STREAMS s 0 | XREAD GROUP g c STREAMS s 0 | XREAD NOACK STREAMS s 0
XREAD COUNT 1 COUNT 2 STREAMS s 0 | XREAD STREAMS s s 0 1-3 | XREAD STREAMS s str 0 0 | XREAD COUNT 1 s 0
XREAD STREAMS end 0 | XREAD STREAMS end {TOP}-{TOP} | XREAD COUNT 2 FOO STREAMS | XDEL s | XDEL s 1-3 1-3
XDEL s 9-9 | XDEL s x | XDEL gone x | XDEL s 1-2 x | XDEL gone 1 | XDEL s 2 | XRANGE s - + | XINFO STREAM s
XINFO STREAM gone | XINFO STREAM s FULL | XINFO STREAM new | XINFO STREAM s FOO | XINFO STREAM s FULL COUNT
XINFO STREAM s FULL FOO 1 | XINFO STREAM s FULL COUNT x | XINFO STREAM s FULL COUNT 1
XINFO STREAM s FULL COUNT -1 | XINFO STREAM s FULL COUNT 0 | XINFO | XINFO FOO s | XINFO STREAM
XINFO GROUPS s | XINFO GROUPS gone | XINFO GROUPS | XINFO CONSUMERS s | XINFO CONSUMERS s g
XINFO CONSUMERS gone g | XINFO GROUPS s x | XINFO STREAM s FULL COUNT 1 x | XSETID s | XSETID s 3
XSETID s 100-5 | XADD s 100-* f v | XSETID gone 1 | XSETID s x | XSETID s 200 ENTRIESADDED
XSETID s 200 ENTRIESADDED 1 | XSETID s 200 ENTRIESADDED -1 | XSETID s 200 ENTRIESADDED x
XSETID s 200 ENTRIESADDED 50 | XSETID s 200 MAXDELETEDID 300 | XSETID s 200 MAXDELETEDID 150 | XSETID s 149
XSETID s 200 FOO 1 | XINFO STREAM s | XSETID s 200 MAXDELETEDID 0 ENTRIESADDED 60 | XINFO STREAM s
XSETID s $ | XSETID s + | XGROUP | XGROUP FOO | XGROUP CREATE | XGROUP CREATE q g | XGROUP CREATE q g 0
XGROUP CREATE q g 0 MKSTREAM | XLEN q | XGROUP CREATE q g 0 | XGROUP CREATE q g 0 MKSTREAM
XGROUP CREATE q g2 $ | XGROUP CREATE q g3 x | XGROUP CREATE q g4 0 FOO | XGROUP CREATE q g5 0 ENTRIESREAD 5
XGROUP CREATE q g6 0 ENTRIESREAD -1 | XGROUP CREATE q g7 0 ENTRIESREAD -2
XGROUP CREATE q g7 0 ENTRIESREAD x | XGROUP CREATE q g7 0 ENTRIESREAD | XGROUP CREATE q g7 -
XINFO GROUPS q | XINFO STREAM q | XGROUP CREATE gone2 g x MKSTREAM | EXISTS gone2
XGROUP CREATE gone2 g $ MKSTREAM | XGROUP DESTROY gone2 g | EXISTS gone2 | XGROUP SETID q g
XGROUP SETID q g 5 | XGROUP SETID q g $ | XGROUP SETID q g x | XGROUP SETID q nog 5 | XGROUP SETID gone g 5
XGROUP SETID q g 5 MKSTREAM | XGROUP SETID q g - | XGROUP SETID q g 0 ENTRIESREAD 3 | XINFO GROUPS q
XGROUP DESTROY q | XGROUP DESTROY q g5 | XGROUP DESTROY q g5 | XGROUP DESTROY gone g | XGROUP DESTROY q g6 x
XGROUP CREATECONSUMER q g c1 | XGROUP CREATECONSUMER q g c1 | XGROUP CREATECONSUMER q nog c1
XGROUP CREATECONSUMER gone g c | XGROUP CREATECONSUMER q g | XGROUP DELCONSUMER q g c1
XGROUP DELCONSUMER q g c1 | XGROUP DELCONSUMER q nog c | XGROUP DELCONSUMER gone g c | XGROUP SETID q g 0
XADD q 1-1 a 1 | XADD q 1-2 b 2 | XADD q 1-3 c 3 | XADD q 2-1 d 4 | XADD q 3-1 e 5 | XINFO GROUPS q
XREADGROUP | XREADGROUP GROUP g c STREAMS q | XREADGROUP GROUP g c STREAMS q gone >
XREADGROUP GROUP g c STREAMS gone > | XREADGROUP GROUP nog c STREAMS q >
XREADGROUP GROUP g c COUNT 2 STREAMS q > | XINFO GROUPS q | XINFO CONSUMERS q g
XREADGROUP GROUP g c STREAMS q 0 | XREADGROUP GROUP g c STREAMS q 1-1 | XREADGROUP GROUP g d STREAMS q 0
XREADGROUP GROUP g c STREAMS q $ | XREADGROUP GROUP g c STREAMS q + | XREADGROUP GROUP g c STREAMS q x
XREADGROUP COUNT 1 STREAMS q q > > | XREADGROUP GROUP g c COUNT x STREAMS q >
XREADGROUP GROUP g c FOO STREAMS q > | XREADGROUP GROUP g c NOACK COUNT 1 STREAMS q > | XPENDING q g
XREADGROUP GROUP g d COUNT 1 STREAMS q > | XPENDING q g | XINFO STREAM q FULL | XDEL q 1-2
XREADGROUP GROUP g c STREAMS q 0 | XREADGROUP GROUP g c COUNT 1 STREAMS q 0
XREADGROUP GROUP g c STREAMS q q > > | XREADGROUP GROUP g c STREAMS q > | XREADGROUP GROUP g c STREAMS q 99
XREADGROUP GROUP g c STREAMS q q > 0 | XINFO GROUPS q | XREADGROUP GROUP g c STREAMS q {TOP}-{TOP}
XPENDING | XPENDING q | XPENDING gone g | XPENDING q nog | XPENDING q g - | XPENDING q g - +
XPENDING q g - + 10 | XPENDING q g - + 1 | XPENDING q g - + 0 | XPENDING q g - + -1 | XPENDING q g - + x
XPENDING q g - + 10 c | XPENDING q g - + 10 d | XPENDING q g - + 10 nobody | XPENDING q g (1-1 + 10
XPENDING q g 1 1 10 | XPENDING q g x + 10 | XPENDING q g - x 10 | XPENDING q g IDLE 0 - + 10
XPENDING q g IDLE 100000 - + 10 | XPENDING q g IDLE x - + 10 | XPENDING q g IDLE 0 - +
XPENDING q g IDLE 0 - + 10 c | XPENDING q g IDLE 0 - + 10 c x | XPENDING q g - + 10 c x | XPENDING q g2
XPENDING q g (0-0 (0-0 10 | XPENDING q g 1 2 3 4 5 6 7 | XCLAIM q g d | XCLAIM q g d 0 | XCLAIM q g d 0 1-1
XCLAIM q g d 0 1-1 JUSTID | XCLAIM q g d 0 1-2 | XCLAIM q g d 100000 1-1 | XCLAIM q g d x 1-1
XCLAIM q g d -1 1-1 | XCLAIM q g d 0 9-9 FORCE | XCLAIM q g d 0 1-3 | XCLAIM q g d 0 1-3 FORCE
XPENDING q g - + 10 | XCLAIM q g e 0 1-1 2-1 9-9 RETRYCOUNT 7 | XCLAIM q g e 0 1-1 RETRYCOUNT x
XCLAIM q g e 0 1-1 IDLE x | XCLAIM q g e 0 1-1 TIME x | XCLAIM q g e 0 1-1 IDLE 50000
XCLAIM q g e 0 1-1 TIME 5 | XCLAIM q g e 0 1-1 IDLE | XCLAIM q g e 0 1-1 FOO | XCLAIM q g e 0 x
XCLAIM q g e 0 1-1 LASTID 50-5 | XCLAIM q g e 0 1-1 LASTID x | XINFO GROUPS q | XCLAIM gone g c 0 1
XCLAIM q nog c 0 1 | XCLAIM q g f 0 8-8 | XCLAIM q g e 0 1-1 JUSTID RETRYCOUNT 0
XCLAIM q g e 0 1-1 RETRYCOUNT -5 | XINFO STREAM q FULL | XAUTOCLAIM q g | XAUTOCLAIM q g a 0 0
XAUTOCLAIM q g a 0 0 COUNT 1 | XAUTOCLAIM q g b 0 0 COUNT 2 JUSTID | XAUTOCLAIM q g b 0 (1-1
XAUTOCLAIM q g b 0 (1-1 COUNT 0 | XAUTOCLAIM q g b 0 0 COUNT x | XAUTOCLAIM q g b x 0 | XAUTOCLAIM q g b 0 x
XAUTOCLAIM q g b 0 0 FOO | XAUTOCLAIM q g b 100000 0 | XAUTOCLAIM q g b 0 99 | XAUTOCLAIM gone g b 0 0
XAUTOCLAIM q nog b 0 0 | XAUTOCLAIM q g b 0 - COUNT 1 | XDEL q 1-1 2-1 | XAUTOCLAIM q g b 0 0 COUNT 1
XAUTOCLAIM q g b 0 0 | XPENDING q g | XINFO STREAM q FULL COUNT 1 | XACK q g | XACK q g 1-3
XACK q g 3-1 3-1 9-9 | XACK q g x | XACK q nog x | XACK gone g x | XPENDING q g | XINFO CONSUMERS q g
XGROUP DELCONSUMER q g b | XGROUP DELCONSUMER q g nobody | XINFO CONSUMERS q g | XTRIM q MAXLEN 0
XINFO STREAM q FULL | XLEN q | XADD clock * f v | XADD clock {FAR_MS}-3 f v | XADD clock * f v
XADD clock * f v | XRANGE clock {FAR_MS} + | XREVRANGE clock + - COUNT 2 | XREAD BLOCK x STREAMS s 0
XDEL end {TOP}-{TOP} | XINFO STREAM end | XREAD STREAMS end + | COPY q q2 | XINFO STREAM q2 FULL
RENAME q2 q3 | XINFO STREAM q3 FULL | XADD q3 50 f v | XREADGROUP GROUP g c STREAMS q3 > | DEL q3
XINFO STREAM q3 | XADD gap 1-0 f v | XADD gap 2-0 f v | XADD gap 3-0 f v | XADD gap 4-0 f v
XGROUP CREATE gap g 1-0 | XDEL gap 2-0 | XREADGROUP GROUP g c COUNT 1 STREAMS gap > | XINFO GROUPS gap
XREADGROUP GROUP g c STREAMS gap > | XINFO GROUPS gap | XADD gap 5-0 f v | XADD gap 6-0 f v
XTRIM gap MINID 6 | XINFO GROUPS gap | XADD gap 7-0 f v | XREADGROUP GROUP g c COUNT 1 STREAMS gap >
XINFO GROUPS gap
"""

TIMES = {b"idle", b"inactive", b"seen-time", b"active-time"}
NODES = {b"radix-tree-keys", b"radix-tree-nodes", b"lag"}
"""We have no radix tree, and theirs depends on the entries' sizes and on what was deleted. We count the lag
of a group, and they estimate it."""


def plain(args, reply):
    """A reply without what depends on the clock."""
    reader = hiredis.Reader(replyError=str)
    reader.feed(reply)
    return _plain(reader.gets(), args[0].upper() == b"XPENDING" and len(args) > 3)


def _plain(value, pending=False):
    if isinstance(value, dict):
        value = [part for pair in value.items() for part in pair]
    if isinstance(value, list):
        if pending and value and isinstance(value[0], list):
            value = [[*row[:2], row[2] >= 0, row[3]] for row in value]
        known = [None, *value]
        return [
            (part >= 0 if before in TIMES else 0 if before in NODES else _plain(part))
            if isinstance(before, bytes) and before in TIMES | NODES
            else _plain(part)
            for before, part in zip(known, value, strict=False)
        ]
    # What is left are the delivery times of pending entries.
    return "a time" if isinstance(value, int) and value > 10**11 else value


def judge(args, ours, theirs):
    name = args[0].upper()
    if name == b"XADD" and b"*" in args and ours[:1] == theirs[:1] == b"$" and ours[5:8] != b"900":
        return True
    if name in (b"XPENDING", b"XINFO"):
        return plain(args, ours) == plain(args, theirs)
    return same(args, ours, theirs)


@pytest.mark.parametrize("proto", [2, 3])
def test_script(shard, real_port, proto):
    real = Connection(real_port, proto)
    shard.proto = proto
    for args in commands(SCRIPT):
        compare(shard, real, args, judge)


IDS = [b"%d-%d" % (ms, number) for ms in (1, 2, 3, 700, 900) for number in (0, 1, 300)]
POOLS = {
    "k": [b"k1", b"k2"],
    "i": IDS,
    "a": [b"0", b"-", b"(1-1", b"2", b"500-0", *IDS[:3]],
    "z": [b"+", b"(2-1", b"700", *IDS[-3:]],
    "n": [b"1", b"2", b"5", b"50"],
    "g": [b"g1", b"g2"],
    "c": [b"c1", b"c2", b"c3"],
    "v": [b"", b"value", b"x" * 150],
    "f": [b"f", b"field"],
    "m": [b"%d-*" % ms for ms in (1, 5, 700, 900, 901, 902, 903, 904)],
}
TEMPLATES = """
XADD k m f v | XADD k m f v f v | XADD k m f v | XADD k m f v | XADD k m f v | XADD k i f v
XADD k MAXLEN 40 m f v | XADD k MINID i m f v | XADD k MAXLEN ~ 5 m f v | XLEN k | XRANGE k a z
XRANGE k a z COUNT n | XREVRANGE k z a | XREVRANGE k z a COUNT n | XREAD STREAMS k k i i
XREAD COUNT n STREAMS k i | XDEL k i | XDEL k i i | XTRIM k MAXLEN 30 | XTRIM k MINID i
XGROUP CREATE k g i MKSTREAM | XGROUP CREATE k g $ | XGROUP CREATE k g 0 | XGROUP DESTROY k g
XGROUP SETID k g i | XGROUP CREATECONSUMER k g c | XGROUP DELCONSUMER k g c
XREADGROUP GROUP g c COUNT n STREAMS k > | XREADGROUP GROUP g c COUNT n STREAMS k >
XREADGROUP GROUP g c STREAMS k k > > | XREADGROUP GROUP g c COUNT n STREAMS k i
XREADGROUP GROUP g c NOACK COUNT n STREAMS k > | XACK k g i | XACK k g i i i | XPENDING k g
XPENDING k g a z n | XPENDING k g a z n c | XCLAIM k g c 0 i i | XCLAIM k g c 0 i i FORCE
XCLAIM k g c 0 i JUSTID RETRYCOUNT n | XAUTOCLAIM k g c 0 a COUNT n | XAUTOCLAIM k g c 0 a JUSTID
XINFO STREAM k | XINFO STREAM k FULL COUNT n | XINFO GROUPS k | XINFO CONSUMERS k g | COPY k k REPLACE
RENAME k k
"""


@pytest.mark.slow
@pytest.mark.parametrize("seed", SEEDS)
def test_random_commands(shard, real_port, seed):
    real = Connection(real_port, 2 + seed % 2)
    shard.proto = 2 + seed % 2
    for key in (b"k1", b"k2"):
        for number in range(seed * 100):
            compare(shard, real, [b"XADD", key, b"1-%d" % (number + 2), b"f", b"%d" % number])
    for args in random_commands(TEMPLATES, POOLS, seed, 700):
        compare(shard, real, args, judge)
    for key in (b"k1", b"k2"):
        compare(shard, real, [b"XTRIM", key, b"MAXLEN", b"0"])
        for group in POOLS["g"]:
            compare(shard, real, [b"XGROUP", b"DESTROY", key, group])
    assert not [address for address in shard.engine if address[:1] == b"s"], "pages were left"
