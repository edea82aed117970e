"""Keyspace notifications: which event each command causes."""

import contextlib

import redis

import quoit
from tests.compare.real import commands

SCRIPT = """
SET s 1 | SET s 2 EX 1000 | SETNX s 3 | SETNX n 1 | SETEX s 1000 v | PSETEX s 1000000 v | GETSET s 5
APPEND s x | SET c 5 | INCR c | DECR c | INCRBY c 3 | DECRBY c 8 | INCRBYFLOAT c 1.5 | SETRANGE s 0 yy
SETBIT b 1 1 | BITFIELD b SET u8 0 1 | BITOP NOT d b | MSET a 1 b 2 | MSETNX a 1 z 2 | MSETNX y 1 z 2
GETDEL y | GETDEL gone | GETEX z EX 1000 | GETEX z PERSIST | GETEX z | DEL a b gone | UNLINK z
EXPIRE s 1000 | EXPIRE gone 5 | PEXPIRE s 100000 | PERSIST s | PERSIST s | EXPIRE s -1 | SET k v
RENAME k k2 | RENAMENX k2 k3 | COPY k3 k4 | COPY k3 k4 | RPUSH l a b c d | LPUSH l z | LPUSHX l y
RPUSHX gone x | LPOP l | RPOP l | LSET l 0 q | LINSERT l BEFORE q p | LREM l 0 p | LREM l 0 nothing
LTRIM l 0 5 | LTRIM l 0 0 | RPOPLPUSH l l2 | LMOVE l2 l LEFT RIGHT | LMPOP 2 gone l LEFT | RPUSH l a a
LREM l 0 a | SADD t a b c | SADD t a | SREM t a | SREM t q | SMOVE t u b | SPOP t | SUNIONSTORE v u
SINTERSTORE v u t | SDIFFSTORE v u t | HSET h f 1 | HSET h f 1 g 2 | HSETNX h f 1 | HSETNX h i 1
HINCRBY h f 1 | HINCRBYFLOAT h f 1.5 | HDEL h f | HDEL h f | HDEL h g i | ZADD w 1 a 2 b 3 c
ZINCRBY w 1 a | ZREM w a | ZREM w a | ZPOPMIN w | ZADD w 1 a 2 b 3 c | ZREMRANGEBYRANK w 0 0
ZREMRANGEBYSCORE w 2 2 | ZPOPMAX w | ZADD w 1 a 2 b 3 c | ZUNIONSTORE w2 1 w | ZINTERSTORE w2 1 w
ZDIFFSTORE w2 2 w gone | ZRANGESTORE w3 w 0 0 | ZMPOP 1 w MIN | ZREMRANGEBYLEX w - + | XADD x 1-1 f v
XADD x 2-1 f v | XTRIM x MAXLEN 1 | XDEL x 2-1 | XSETID x 9-9 | XGROUP CREATE x g 0 | XGROUP SETID x g 5
XGROUP DESTROY x g | PFADD p a | PFADD p a | PFMERGE q p | RPUSH o 3 1 2 | SORT o STORE o2
SORT gone STORE o2 | GEOADD e 1 1 m | GEOSEARCHSTORE e2 e FROMMEMBER m BYRADIUS 1 m | SET s 1 GET
SET s 1 NX | SADD s x | SET move 1 | MOVE move 3
"""
DIFFERENT = (b"EXPIRE s -1", b"LTRIM l 0 5")
"""Valkey calls a key expired that Redis calls deleted. Here, a command that changes nothing tells nothing."""
EVAL = "redis.call('SET', KEYS[1], 1); redis.call('DEL', KEYS[1])"


def heard(db: redis.Redis, lines: list[list[bytes]]) -> list[tuple[bytes, list[tuple[str, str]]]]:
    """Each command, and the events and keys that its client hears of."""
    db.flushall()
    db.config_set("notify-keyspace-events", "KEA")
    found = []
    with db.pubsub() as events:
        events.psubscribe("__keyevent@0__:*")
        assert events.get_message(timeout=120)["type"] == "psubscribe"
        for line in lines:
            with contextlib.suppress(redis.ResponseError):
                db.execute_command(*line)
            db.publish("__keyevent@0__:end", "end")
            got = []
            while True:
                message = events.get_message(timeout=120)
                assert message is not None, f"the events of {line} do not end"
                name = message["channel"].decode().split(":", 1)[1]
                if name == "end":
                    break
                got.append((name, message["data"].decode()))
            found.append((b" ".join(line), got))
    return found


def test_the_same_events_as_a_real_server(real_port: int) -> None:
    lines = [*commands(SCRIPT), [b"EVAL", EVAL.encode(), b"1", b"i"]]
    ours = heard(quoit.connect("memory:").client(), lines)
    theirs = heard(redis.Redis(port=real_port).client(), lines)
    different = [
        (one, other)
        for one, other in zip(ours, theirs, strict=True)
        if one != other and one[0] not in DIFFERENT
    ]
    assert not different, "\n".join(map(str, different))
