"""Every command that writes is recognized when it comes again, whatever its reply looks like."""

import shlex
from hashlib import sha1

import pytest

from quoit.data.table import COMMANDS
from quoit.node.numbering import Claim, Counted
from tests.unit.node.harness import Client, Cluster

pytestmark = pytest.mark.slow

SCRIPT = "redis.call('INCR', KEYS[1])"
LIBRARY = (
    "#!lua name=%s\nredis.register_function('%s', function(k) return redis.call('INCR', k[1]) end)"
)
DATA = """FLUSHALL; SET n 1 EX 999; RPUSH l 3 1 2; SADD s a b c; HSET h f 1 g 2; HEXPIRE h 999 FIELDS 1 g;
    ZADD z 1 a 2 b; GEOADD g 1 1 a; PFADD p a; XADD x 1 f v; XADD x 2 f v; XGROUP CREATE x g 0;
    XREADGROUP GROUP g c COUNT 1 STREAMS x >"""
WRITES = f"""APPEND n 1; BITFIELD n INCRBY u8 0 1; BITOP NOT to n; BLMOVE l to LEFT LEFT 0;
    BLMPOP 0 2 to l LEFT; BLPOP to l 0; BRPOP l 0; BRPOPLPUSH l to 0; BZMPOP 0 2 to z MIN; BZPOPMAX z 0;
    BZPOPMIN to z 0; COPY n to; DECR n; DECRBY n 2; DEL n l s; DELEX n IFEQ 1; DELIFEQ n 1;
    EVAL "{SCRIPT}" 1 n; EVALSHA {sha1(SCRIPT.encode()).hexdigest()} 1 n; EXPIRE n 5; EXPIREAT n 1;
    FUNCTION LOAD "{LIBRARY % ("a", "a")}"; FCALL a 1 n; FUNCTION DELETE a; FLUSHALL; FLUSHDB; GEOADD g 2 2 b;
    GEORADIUS g 1 1 9 km STORE to; GEORADIUSBYMEMBER g a 9 km STORE to;
    GEOSEARCHSTORE to g FROMMEMBER a BYRADIUS 9 km; GETDEL n; GETEX n PERSIST; GETSET to 2; HDEL h f;
    HEXPIRE h 5 FIELDS 1 f; HEXPIREAT h 1 FIELDS 1 f; HGETDEL h FIELDS 1 f; HGETEX h EX 5 FIELDS 1 f;
    HINCRBY h f 1; HINCRBYFLOAT h f 0.5; HMSET h f 2; HPERSIST h FIELDS 1 g; HPEXPIRE h 5000 FIELDS 1 f;
    HPEXPIREAT h 1 FIELDS 1 f; HSET h f 2; HSETEX h EX 5 FIELDS 1 f 2; HSETNX h e 1; INCR n; INCRBY n 2;
    INCRBYFLOAT n 0.5; LINSERT l BEFORE 1 a; LMOVE l to LEFT LEFT; LMPOP 2 to l LEFT; LPOP l 2; LPUSH l a;
    LPUSHX l a; LREM l 1 1; LSET l 0 a; LTRIM l 0 0; MOVE n 1; MSET n 2 to 2; MSETNX a 1 b 1; PERSIST n;
    PEXPIRE n 5000; PEXPIREAT n 1; PFADD p b; PFMERGE to p; PSETEX n 5000 2; RENAME n to; RENAMENX l to;
    RESTORE to 0 DUMPED; RPOP l; RPOPLPUSH l to; RPUSH l a; RPUSHX l a; SADD s d; SDIFFSTORE to s; SET n 2;
    SET to 2 GET; SETBIT n 0 1; SETEX n 5 2; SETNX to 1; SETRANGE n 1 1; SINTERSTORE to s; SMOVE s to a;
    SORT l STORE to; SPOP s; SPOP s 2; SREM s a; SUNIONSTORE to s; UNLINK n l s; XACK x g 1; XADD x * f v;
    XAUTOCLAIM x g d 0 0; XCLAIM x g d 0 1; XDEL x 1; XGROUP DESTROY x g; XREADGROUP GROUP g c STREAMS x >;
    XREADGROUP GROUP g c BLOCK 0 STREAMS x >; XSETID x 9; XTRIM x MAXLEN 1; ZADD z INCR 1 a;
    ZDIFFSTORE to 1 z; ZINCRBY z 1 a; ZINTERSTORE to 1 z; ZMPOP 2 to z MIN; ZPOPMAX z; ZPOPMIN z 2;
    ZRANGESTORE to z 0 1; ZREM z a; ZREMRANGEBYLEX z - +; ZREMRANGEBYRANK z 0 0; ZREMRANGEBYSCORE z 0 1;
    ZUNIONSTORE to 1 z"""
RESULTS = [
    *("nil", "true", "{}", "{ok='~'}", "{double=1.5}", "{map={a=1}}", "{set={}}", "{set={a=true}}"),
    *("{big_number='1'}", "{verbatim_string={format='txt', string='a'}}"),
    *(f"{{err='{code} mine'}}" for code in ("ERR", "BUSY", "DISKFULL", "CLUSTERDOWN", "TRYAGAIN")),
    *(f"{{err='{code} mine'}}" for code in ("UNKNOWN", "NOSCRIPT", "WRONGTYPE", "MOVED")),
]
"""What scripts return: all types of RESP3, and errors that look like those of a node."""


def commands(text):
    return [shlex.split(line) for line in text.split(";")]


def test_there_is_an_example_of_every_write():
    writes = {spec.name for spec in COMMANDS.values() if spec.write}
    missing = writes - {words[0] for words in commands(WRITES)}
    assert missing == {"SQL.BEGIN", "SQL.COMMIT", "SQL.END", "SQL.SWAP"}  # See tests/sql.


@pytest.mark.parametrize("shards", [1, 4])
@pytest.mark.parametrize("proto", [2, 3])
def test_a_repetition_gets_the_same_reply_and_changes_nothing(proto, shards):
    cluster = Cluster(1, shards=shards)
    other = Client(cluster, 1)

    def stored():
        return [*cluster.engines[1].scan(b"m", b"n"), *cluster.engines[1].scan(b"s", b"t")]

    def attempt(number, words, again):
        """The reply, and whether the command has changed the data."""
        assert other.transact(*DATA.split(";")).startswith(b"*")
        dumped = other.ask("DUMP", "n").partition(b"\r\n")[2][:-2]
        before, client = stored(), Client(cluster, 1)
        client.session.proto = proto
        client.session.numbering = Counted(Claim(b"a-client", number, again=again), 1)
        reply = client.ask(*(dumped if word == "DUMPED" else word for word in words))
        return reply, stored() != before

    scripts = [["EVAL", f"{SCRIPT} return {one}", "3", "n", "l", "s"] for one in RESULTS]
    wrong = []
    for number, words in enumerate(commands(WRITES) + scripts, 1):
        first, second = attempt(number, words, 0), attempt(number, words, 1)
        if not all(first) or second != (first[0], False):
            wrong.append((words, first, second))
    assert not wrong, "\n".join(map(str, wrong))
