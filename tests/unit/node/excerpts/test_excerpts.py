"""Commands on several shards get only the pages of a large collection that they need."""

import random

import msgspec
import pytest

from quoit.base import limits
from quoit.data.table import COMMANDS
from quoit.node.services.participant import Granted
from tests.unit.node.harness import Client, Cluster
from tests.unit.node.held_letters import HeldLetters, HeldReads, another_leaders_shard, key_in
from tests.unit.node.scripts.test_unneeded_keys import lose
from tests.unit.node.transactions.test_spanning import settled

JOBS = [b"job%03d" % number + b"x" * 400 for number in range(30)]
TOO_MUCH = b"-ERR too much is needed from one shard"
CONTRACT = """#!lua name=jobs
redis.register_contract{name='count', keys='queue*', callback=function(key)
  redis.call('APPEND', '{' .. key .. '}lengths', ' ' .. redis.call('LLEN', key))
end}"""


@pytest.fixture
def cluster(monkeypatch):
    monkeypatch.setattr(limits, "WHOLE_BYTES_MAX", 1000)
    return Cluster(shards=3)


@pytest.fixture
def keys(cluster):
    """A queue, and a key of a shard that is locked later and has another leader."""
    return key_in(cluster, 0, "queue"), key_in(cluster, another_leaders_shard(cluster))


@pytest.fixture
def little_room(monkeypatch):
    monkeypatch.setattr(limits, "LENT_BYTES_MAX", 5000)


@pytest.mark.slow
@pytest.mark.usefixtures("little_room")
@pytest.mark.parametrize(
    ("command", "step"), [("BLPOP", 1), ("BRPOP", -1), ("BZPOPMIN", 1), ("BZPOPMAX", -1)]
)
@pytest.mark.parametrize("place", [0, 1])
def test_a_long_queue_can_be_drained(cluster, keys, command, step, place):
    client = Client(cluster, cluster.follower())
    if command.startswith("BZ"):
        client.ask("ZADD", keys[place], *[word for job in JOBS for word in ("1", job)])
    else:
        client.ask("RPUSH", keys[place], *JOBS)
    for job in JOBS[::step]:
        assert job in client.ask(command, *keys, "0")
    assert client.ask("DBSIZE") == b":0\r\n"
    assert settled(cluster)
    assert not [one for one in cluster.engines[cluster.leader()].data if one[:1] == b"s"]


@pytest.mark.usefixtures("little_room")
@pytest.mark.parametrize(
    "line", ["BLMOVE {} {} RIGHT LEFT 0", "BRPOPLPUSH {} {} 0", "RPOPLPUSH {} {}"]
)
def test_a_job_moves_out_of_a_long_queue(cluster, keys, line):
    client = Client(cluster, cluster.follower())
    client.ask("RPUSH", keys[0], *JOBS)
    client.ask("EXPIRE", keys[0], "100")
    assert JOBS[-1] in client.ask(*line.format(*keys).split())
    assert [client.ask("LLEN", key) for key in keys] == [b":29\r\n", b":1\r\n"]
    assert client.ask("TTL", keys[0]) == b":100\r\n"


@pytest.mark.parametrize("is_deleted", [False, True])
def test_a_pop_begins_again_if_its_queue_has_changed_after_a_lost_lock(cluster, keys, is_deleted):
    worker, other = Client(cluster, cluster.leader()), Client(cluster, cluster.leader())
    other.ask("RPUSH", keys[0], *JOBS)
    other.ask("RPUSH", keys[1], "other")
    letters = HeldLetters(cluster, Granted)
    assert worker.ask("BLPOP", *keys, "0") is None
    worker.node.serving[0].locks.forget_grants()
    assert JOBS[0] in other.ask("LPOP", keys[0], "30" if is_deleted else "20")
    letters.release()
    cluster.pass_ms(100)
    assert (b"other" if is_deleted else JOBS[20]) in worker.replies[worker.ticket]


def test_a_contract_that_is_loaded_just_before_a_pop_gets_all_values(cluster, keys):
    worker, other = Client(cluster, cluster.leader()), Client(cluster, cluster.leader())
    other.ask("RPUSH", keys[0], *JOBS)
    lengths = f"{{{keys[0]}}}lengths"
    other.ask("SET", lengths, "30")
    letters = HeldLetters(cluster, Granted)
    assert other.ask("FUNCTION", "LOAD", CONTRACT) is None
    assert worker.ask("BLPOP", *keys, lengths, "0") is None
    letters.release()
    cluster.pass_ms(100)
    assert JOBS[0] in worker.replies[worker.ticket]
    assert other.ask("GET", lengths) == b"$5\r\n30 29\r\n"


@pytest.mark.usefixtures("little_room")
def test_celery_and_rq_use_a_long_queue_without_further_round_trips(cluster, monkeypatch):
    monkeypatch.setattr(limits, "FETCH_ROUNDS_MAX", 0)
    client = Client(cluster, 1)
    client.ask("RPUSH", "celery", *JOBS * 10)
    lists = ["celery", *(f"celery\x06\x16{priority}" for priority in (3, 6, 9))]
    assert client.transact(*(f"LLEN {key}" for key in lists)).startswith(b"*4\r\n:300\r\n")
    assert JOBS[-1] in client.ask("BRPOP", *lists, "1")
    lines = [
        line for job in range(200) for line in (f"HSET job{job} a b", f"RPUSH celery job{job}")
    ]
    assert client.transact(*lines).endswith(b":499\r\n")


@pytest.mark.usefixtures("little_room")
def test_other_commands_scripts_and_contracts_need_whole_values(cluster, keys):
    client = Client(cluster, 1)
    client.ask("RPUSH", keys[0], *JOBS)
    assert client.transact(f"LREM {keys[0]} 1 a", f"DEL {keys[1]}").startswith(TOO_MUCH)
    assert client.ask("EVAL", "return redis.call('LLEN', KEYS[1])", "2", *keys).startswith(TOO_MUCH)
    client.ask("FUNCTION", "LOAD", CONTRACT)
    assert client.ask("BLPOP", *keys, "0").startswith(TOO_MUCH)


@pytest.mark.usefixtures("little_room")
def test_taskiq_claims_jobs_of_a_long_stream_beside_a_script(cluster, keys):
    client, (stream, lock) = Client(cluster, 1), keys
    for job in JOBS:
        client.ask("XADD", stream, "*", "data", job)
    client.ask("XGROUP", "CREATE", stream, "g", "0")
    client.ask("XREADGROUP", "GROUP", "g", "dead", "COUNT", "1", "STREAMS", stream, ">")
    assert JOBS[0] in client.transact(
        f"SET {lock} 1 NX",
        f"XAUTOCLAIM {stream} g c 0 0-0 COUNT 100",
        f"EVAL return(redis.call('DEL',KEYS[1])) 1 {lock}",
    )


@pytest.mark.parametrize("first", ["LLEN", "INCR"])
@pytest.mark.parametrize("call", ["redis.call(", "redis.pcall(", "pcall(redis.call,"])
@pytest.mark.parametrize("further", ["", "redis.call('GET','unnamed');"])
def test_a_script_can_use_the_excerpt_of_another_command(cluster, keys, first, call, further):
    client = Client(cluster, 1)
    client.ask("RPUSH", keys[0], *JOBS)
    script = f"{further}return{{{call}'LINDEX',ARGV[1],15)}}"
    reply = client.transact(
        f"{first} {keys[1]}", f"LLEN {keys[0]}", f"EVAL_RO {script} 0 {keys[0]}"
    )
    assert reply.startswith(b"*3\r\n:%d\r\n" % (first == "INCR")) and JOBS[15] in reply
    assert settled(cluster)


def _waiting_for_pages(cluster, keys, first):
    """A client whose transaction reads the middle of a list in another node's shard, and what holds it up."""
    client = Client(cluster, cluster.leader())
    client.ask("RPUSH", keys[1], *JOBS)
    reads = HeldReads(cluster, b"PAGES")
    assert (
        client.transact(f"{first} {keys[0]}", f"LINDEX {keys[1]} 10", f"LINDEX {keys[1]} 20")
        is None
    )
    assert reads.held
    return client, reads


@pytest.mark.parametrize("first", ["LLEN", "INCR"])
def test_pages_of_a_newer_version_are_not_used(cluster, keys, first):
    client, reads = _waiting_for_pages(cluster, keys, first)
    shard = another_leaders_shard(cluster)
    other = Client(cluster, cluster.leader(shard))
    other.node.serving[shard].locks.forget_grants()
    other.ask("LPOP", keys[1], "12")
    reads.release()
    cluster.pass_ms(100)
    assert client.replies[client.ticket].endswith(JOBS[22] + b"\r\n$-1\r\n")


@pytest.mark.parametrize("first", ["LLEN", "INCR"])
@pytest.mark.parametrize("room", [5000, 50_000])
def test_late_pages_fail_nothing(cluster, keys, monkeypatch, first, room):
    monkeypatch.setattr(limits, "LENT_BYTES_MAX", room)
    client, reads = _waiting_for_pages(cluster, keys, first)
    cluster.pass_ms(700)
    reads.release()
    cluster.pass_ms(200)
    reply = client.replies[client.ticket]
    assert reply.startswith(b"*3\r\n:%d\r\n" % (first == "INCR"))
    assert JOBS[10] in reply and JOBS[20] in reply
    assert settled(cluster)


_FORMS = (
    "RPUSH l{k} {e}", "LPUSH l{k} {e}", "LPOP l{k} {n}", "RPOP l{k}", "LINDEX l{k} {i}", "LSET l{k} {i} {e}",
    "LRANGE l{k} {n} {i}", "LTRIM l{k} {n} -{n}", "LMOVE l0 l1 LEFT RIGHT", "LREM l{k} 1 {e}", "LLEN l{k}",
    "HSET h{k} {e} {i}", "HDEL h{k} {e}", "HGET h{k} {e}", "HINCRBY h{k} {e} 1",
    "SADD s{k} {e}", "SREM s{k} {e}", "SMOVE s0 s1 {e}", "SISMEMBER s{k} {e}", "SINTERCARD 2 s0 s1",
    "ZADD z{k} {i} {e}", "ZREM z{k} {e}", "ZPOPMIN z{k} {n}", "ZRANK z{k} {e}", "ZRANGE z{k} {n} {i}",
    "ZREMRANGEBYSCORE z{k} {i} {i}", "ZCOUNT z{k} {n} {i}", "SORT l{k} BY nosort GET h0->a LIMIT 0 1",
    "XADD x{k} MAXLEN 190 1-* a {e}", "XRANGE x{k} 1-{i} + COUNT {n}", "XDEL x{k} 1-{i}", "XACK x{k} g 1-{n}",
    "XREADGROUP GROUP g c COUNT {n} STREAMS x0 x1 > >", "XREAD COUNT {n} STREAMS x0 x1 1-{i} 1-{n}",
)  # fmt: skip


@pytest.mark.slow
@pytest.mark.parametrize("rounds", [2, 32])
def test_random_transactions_answer_as_in_one_shard(cluster, monkeypatch, rounds):
    monkeypatch.setattr(limits, "FETCH_ROUNDS_MAX", rounds)
    rng = random.Random(rounds)
    spread, together = Client(cluster, 1), Client(cluster, 1)
    together.session.db = 1

    def compare(*lines):
        reply = spread.transact(*lines)
        assert reply[:1] == b"*" and reply == together.transact(*lines), lines

    elements = [f"{number:0100}" for number in range(300)]
    fill = (
        "RPUSH l{} {}",
        "HSET h{} {} 1",
        "SADD s{} {}",
        "ZADD z{} 100.5 {}",
        "XADD x{} 1-* a {}",
    )
    for k in (0, 1):
        lines = [form.format(k, one) for form in fill for one in elements[:200]]
        compare(*lines, f"XGROUP CREATE x{k} g 0")
    for _ in range(150):
        compare(*[
            form.format(k=rng.randrange(2), e=rng.choice(elements), n=rng.randint(1, 6), i=rng.randrange(200))
            for form in rng.choices(_FORMS, k=rng.randint(2, 5))
        ])  # fmt: skip
    compare(*[f"DUMP {kind}{k}" for kind in "lhsz" for k in (0, 1)], "XREAD STREAMS x0 x1 0 0")


def test_a_read_begins_again_if_its_list_has_become_a_string(cluster, keys):
    client = Client(cluster, cluster.leader())
    client.ask("RPUSH", keys[1], *JOBS)
    reads = HeldReads(cluster, b"ABOUT_BYTES")
    assert (
        client.transact(f"LLEN {keys[0]}", f"LINDEX {keys[1]} 10", f"LINDEX {keys[1]} 20") is None
    )
    Client(cluster, 1).ask("SET", keys[1], "text")
    reads.release()
    assert client.replies[client.ticket].startswith(b"*3\r\n:0\r\n-WRONGTYPE")


def test_a_script_renames_all_pages_of_an_excerpt_that_was_completed(cluster, keys, monkeypatch):
    monkeypatch.setattr("quoit.node.fetching.Fetching.should_copy", lambda *_: True)
    client = Client(cluster, cluster.leader())
    for key in keys:
        client.ask("RPUSH", key, *JOBS)
    rename = f"EVAL return(redis.call('RENAME',ARGV[1],KEYS[1])) 1 second {keys[1]}"
    assert client.transact(f"RENAME {keys[0]} first", f"LLEN {keys[1]}", rename).endswith(
        b"+OK\r\n"
    )
    assert client.ask("LRANGE", "second", "0", "-1") == client.ask("LRANGE", "first", "0", "-1")


def test_a_read_of_two_large_entries_does_not_fetch_their_neighbours(cluster, keys, monkeypatch):
    monkeypatch.setattr(limits, "LENT_BYTES_MAX", 2_000_000)
    client, value = Client(cluster, 1), b"x" * 600_000
    for _ in range(10):
        client.ask("XADD", keys[0], "1-*", "a", value)
    assert client.ask("XREAD", "COUNT", "2", "STREAMS", *keys, "0", "0").count(value) == 2


def test_slow_commands_do_not_run_again_for_each_page(cluster, keys, monkeypatch):
    client = Client(cluster, cluster.leader())
    client.ask("RPUSH", keys[1], *JOBS)
    monkeypatch.setattr(limits, "FETCH_US_MAX", 0)  # The first run takes all the time.
    reads = HeldReads(cluster, b"PAGES")
    reply = client.transact(f"INCR {keys[0]}", f"LINDEX {keys[1]} 10")
    assert not reads.held and JOBS[10] in reply


@pytest.mark.slow
@pytest.mark.parametrize("read", ["XREAD COUNT 2", "XREADGROUP GROUP g c COUNT 2"])
def test_a_small_entry_can_be_read_before_many_large_ones(monkeypatch, read):
    monkeypatch.setattr(limits, "LENT_BYTES_MAX", 6_000_000)
    cluster = Cluster(size=1, shards=2)
    client, keys = Client(cluster, 1), [key_in(cluster, shard) for shard in (0, 1)]
    values = [b"small", *[bytes([letter]) * 700_000 for letter in b"abcdefghijkl"]]
    for key in keys:
        client.ask("XGROUP", "CREATE", key, "g", "0", "MKSTREAM")
    for value in values:
        client.ask("XADD", keys[0], "1-*", "a", value)
    after = ">" if "GROUP" in read else "0"
    reply = client.ask(*read.split(), "STREAMS", *keys, after, after)
    assert [value in reply for value in values[:3]] == [True, True, False]
    reply = client.ask("XREAD", "COUNT", "8", "STREAMS", *keys, "0", "0")
    assert [value in reply for value in values] == [True] * 8 + [False] * 5


@pytest.fixture
def runs(monkeypatch):
    """Each run of STRLEN is added to this list."""
    runs, spec = [], COMMANDS[b"STRLEN"]

    def run(view, args, context):
        runs.append(args)
        return spec.handler(view, args, context)

    monkeypatch.setitem(COMMANDS, b"STRLEN", msgspec.structs.replace(spec, handler=run))
    return runs


@pytest.mark.usefixtures("little_room")
@pytest.mark.parametrize(
    "lines", [["EVAL return(redis.call('STRLEN',KEYS[1])) 1 {}"], ["STRLEN {}", *["INCR {}"] * 300]]
)
def test_scripts_and_long_transactions_run_once_if_pages_are_missing(cluster, keys, runs, lines):
    """Two runs of three seconds would be committed well after the client has got UNKNOWN."""
    client, (queue, other) = Client(cluster, cluster.leader()), keys
    client.ask("RPUSH", queue, *JOBS)
    last = f"LPUSH {queue} a b c", f"LINDEX {queue} 13", f"LPOP {queue} 6"
    reply = client.transact(*[line.format(other) for line in lines], *last)
    assert JOBS[10] in reply and reply.endswith(JOBS[2] + b"\r\n")
    assert len(runs) == 1
    assert client.ask("LLEN", queue) == b":27\r\n"


def test_all_commands_run_again_if_hundreds_use_the_excerpt(cluster, keys, runs):
    client, (queue, other) = Client(cluster, cluster.leader()), keys
    client.ask("RPUSH", queue, *JOBS)
    pushes = [f"RPUSH {queue} a"] * 300
    assert JOBS[10] in client.transact(f"STRLEN {other}", *pushes, f"LINDEX {queue} 10")
    assert len(runs) == 2


@pytest.mark.usefixtures("little_room")
def test_a_pop_beside_a_script_needs_pages_of_a_queue_that_it_does_not_reach(cluster, keys):
    client, (queue, urgent) = Client(cluster, cluster.leader()), keys
    client.ask("RPUSH", queue, *JOBS)
    pop = f"LMPOP 2 {urgent} {queue} LEFT COUNT 25"
    reply = client.transact(f"EVAL return(redis.call('RPUSH',KEYS[1],'now')) 1 {urgent}", pop)
    assert reply.startswith(TOO_MUCH)
    assert [client.ask("LLEN", key) for key in keys] == [b":30\r\n", b":0\r\n"]
    assert client.transact(f"RPUSH {urgent} now", pop).endswith(b"*1\r\n$3\r\nnow\r\n")


@pytest.mark.usefixtures("little_room")
@pytest.mark.parametrize("kind", ["RPUSH", "SADD", "HSET"])
def test_mget_returns_nil_for_a_collection_of_any_size(cluster, keys, kind):
    client = Client(cluster, cluster.follower())
    client.ask("SET", keys[0], "a")
    client.ask(kind, keys[1], *JOBS)
    values = b"*2\r\n$1\r\na\r\n$-1\r\n"
    assert client.ask("MGET", *keys) == values
    assert client.transact("MGET {} {}".format(*keys), "INCR n") == b"*2\r\n%b:1\r\n" % values


@pytest.mark.usefixtures("little_room")
def test_mget_needs_a_whole_collection_beside_a_get_in_its_shard(cluster, keys):
    """This is a documented limit."""
    client = Client(cluster, cluster.follower())
    client.ask("SADD", keys[1], *JOBS)
    assert client.transact("MGET {} {}".format(*keys), f"GET {{{keys[1]}}}x").startswith(TOO_MUCH)


def test_mget_does_not_return_nil_for_a_lost_key(cluster, keys):
    client = Client(cluster, cluster.follower())
    lose(cluster, keys[1])
    assert client.ask("MGET", *keys).startswith(b"-LOST")
    assert client.transact("MGET {} {}".format(*keys), "INCR n").startswith(b"-LOST")
    assert settled(cluster)
