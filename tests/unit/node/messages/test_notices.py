"""Keyspace notifications in a cluster: whoever leads, subscribers of all nodes hear what was committed."""

import pytest

from quoit.data import commands as _commands  # noqa: F401 (fills the table)
from quoit.data.effects import HEAD_BYTES_MAX, encode_effects
from quoit.data.errors import BatchFull
from quoit.data.notices import observed
from quoit.data.record import STRING
from quoit.data.scripts.contracts import LEVEL
from quoit.data.table import COMMANDS, Context, ignore
from quoit.data.view import View
from quoit.shard.batch import EXEC, VERSIONS, Runner, Transaction
from quoit.shard.items import Item
from tests.known_limits import beyond
from tests.unit.data.conftest import Shard
from tests.unit.gateways.test_gone_while_blocked import Host
from tests.unit.node.harness import Client, Cluster
from tests.unit.node.held_letters import another_leaders_shard, key_in
from tests.unit.node.messages.test_channels import Subscriber


@pytest.fixture
def cluster():
    made = Cluster(shards=3)
    made.pass_ms(50)
    made.members[1].notices.choose("KEg$lshzxetd")
    made.run()
    return made


@pytest.fixture
def subscriber(cluster):
    made = Subscriber(cluster, 2, b"p__key*")
    cluster.run()
    return made


def events(subscriber):
    got, subscriber.got = subscriber.got, []
    return [(name.rsplit(b":", 1)[1], text) for _, name, text in got if b"event" in name]


def test_subscribers_hear_of_keys_in_all_shards(cluster, subscriber):
    one, other = key_in(cluster, 0), key_in(cluster, 1)
    client = Client(cluster, 3)
    client.ask("SET", one, "1")
    client.ask("MSET", one, "2", other, "2")
    cluster.run()
    assert sorted(events(subscriber)) == sorted(
        [(b"set", one.encode()), (b"set", one.encode()), (b"set", other.encode())]
    )


def test_expired_keys(cluster, subscriber):
    Client(cluster, 3).ask("SET", "a", "1", "PX", "50")
    cluster.pass_ms(1000)
    assert events(subscriber) == [(b"set", b"a"), (b"expire", b"a"), (b"expired", b"a")]


@pytest.mark.parametrize("in_script", [False, True])
def test_a_key_expires_once_although_a_command_fails_because_of_it(cluster, subscriber, in_script):
    """The failed command does not delete the key. Programs use these messages as alarm clocks."""
    client = Client(cluster, 3)
    client.ask("SET", "a", "1", "PX", "50")
    cluster.clock.us += 60_000
    rename = ["RENAME", "a", "{a}b"]
    if in_script:
        rename = ["EVAL", "return redis.pcall('RENAME', KEYS[1], KEYS[2])", "2", "a", "{a}b"]
    assert client.ask(*rename) == b"-ERR no such key\r\n"
    cluster.pass_ms(1000)
    assert events(subscriber) == [(b"set", b"a"), (b"expire", b"a"), (b"expired", b"a")]


def test_nothing_is_told_about_an_undone_script(cluster, subscriber):
    script = "redis.call('SET', KEYS[1], 1) return redis.call('INCR', KEYS[1], 5)"
    assert Client(cluster, 3).ask("EVAL", script, "1", "a")[:1] == b"-"
    cluster.run()
    assert events(subscriber) == []


def test_a_node_that_was_away_learns_the_choice(cluster, subscriber):
    away = next(number for number in (1, 3) if number != cluster.leader())
    cluster.stop(away)
    cluster.members[2].notices.choose("Ex")
    cluster.pass_ms(500)
    cluster.start(away)
    cluster.pass_ms(2000)
    assert cluster.members[away].notices.chosen.flags == "Ex"
    shard = another_leaders_shard(cluster, 2)
    Client(cluster, 2).ask("SET", key_in(cluster, shard), "1")
    cluster.run()
    assert events(subscriber) == []


def test_a_node_learns_the_choice_of_one_that_it_cannot_reach(cluster):
    cluster.disconnect(1, 3)
    cluster.members[1].notices.choose("Ex")
    cluster.run()
    assert [member.notices.chosen.flags for member in cluster.members.values()] == ["Ex"] * 3


@pytest.mark.parametrize(
    "is_slow", [False, beyond("CONFIG SET answers before the other nodes know the setting", True)]
)
def test_a_write_at_another_node_is_told_after_the_reply_to_config_set(is_slow):
    cluster = Cluster()
    leader = cluster.move_leader() if cluster.leader() == 1 else cluster.leader()
    subscriber = Subscriber(cluster, leader, b"p__key*")
    cluster.run()
    cluster.slow = {(1, 2), (1, 3)} if is_slow else set()
    reply = Host(cluster).client().run("CONFIG", "SET", "notify-keyspace-events", "E$")
    assert Client(cluster, leader).ask("SET", "a", "1") == b"+OK\r\n"
    cluster.release()
    cluster.run()
    assert (is_slow and not reply) or events(subscriber) == [(b"set", b"a")]


@pytest.mark.parametrize(
    "waits", [True, beyond("a node that has just started shows no flags", False)]
)
def test_a_node_shows_the_flags_of_its_peers_after_a_restart(cluster, waits):
    cluster.stop(1)
    cluster.settle()
    cluster.slow = {(2, 1), (3, 1)}
    cluster.start(1)
    if waits:
        client = Client(cluster, 1)
        client.send("DBSIZE")
        cluster.pass_ms(100)
        assert not client.replies
        cluster.release()
        for _ in range(300):
            if client.replies:
                break
            cluster.pass_ms(10)
        assert client.replies
    assert b"AKE" in Host(cluster).client().run("CONFIG", "GET", "notify-keyspace-events")


def test_a_value_is_not_taken_for_an_option(cluster, subscriber):
    Client(cluster, 3).ask("SET", "a", "EX")
    cluster.run()
    assert events(subscriber) == [(b"set", b"a")]


def test_a_command_whose_messages_do_not_fit_tells_nothing():
    view = View({}.get, lambda low, high: iter(()), 0, 16383)
    view.begin_batch(0, 0, {})
    context = Context(notify="KE$")
    keep_room = view.keep_room
    calls = []

    def run(view, args, context):
        for key in args[1::2]:
            view.put(0, key, STRING, b"1")
        return b"+OK\r\n"

    def full(size):
        calls.append(size)
        if len(calls) > 2:
            raise BatchFull
        keep_room(size)

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(View, "keep_room", lambda self, size: full(size))
        with pytest.raises(BatchFull):
            observed(run, view, COMMANDS[b"MSET"], [b"MSET", b"a", b"1", b"b", b"1"], context)
    assert context.messages == []


def test_the_events_of_many_keys_do_not_each_look_at_all_arguments():
    looks = []

    class Word(bytes):
        def upper(self):
            looks.append(self)
            return super().upper()

    args = [b"MSET", *[Word(b"%d" % number) for number in range(200)]]
    view, context, spec = View({}.get, lambda low, high: (), 0, 16383), Context(), COMMANDS[b"MSET"]
    context.notify = "E$"
    view.begin_batch(1, 0, {})
    observed(spec.handler, view, spec, args, context)
    assert len(context.messages) == 100
    assert len(looks) <= len(args)


@pytest.mark.parametrize(
    ("before", "line", "wanted"),
    [
        ("SET a 1", "COPY a b DB 1", [b"1__:copy_to b"]),
        ("SET a 1", "COPY a a DB 1 REPLACE db 2", [b"2__:copy_to a"]),
        ("SET a 1", "COPY a b", [b"0__:copy_to b"]),
        ("SET a 1", "COPY gone b DB 1", []),
        ("RPUSH a x", "RPOPLPUSH a a", [b"0__:lpush a", b"0__:rpop a"]),
        ("RPUSH a x y", "BLMOVE a a LEFT RIGHT 0", [b"0__:rpush a", b"0__:lpop a"]),
        ("RPUSH right x y", "BLMPOP 0 1 right LEFT", [b"0__:lpop right"]),
        ("ZADD max 1 x 2 y", "ZMPOP 2 gone max MIN", [b"0__:zpopmin max"]),
        ("ZADD a 1 x", "ZADD a XX incr 1 x", [b"0__:zincr a"]),
        ("ZADD a 1 x", "ZADD a CH CH CH CH CH CH INCR 1 x", [b"0__:zincr a"]),
        ("ZADD a 1 x", "ZADD a 1 incr", [b"0__:zadd a"]),
        ("SET a 1", "BITOP AND a gone", [b"0__:del a"]),
        ("XGROUP CREATE a g 0 MKSTREAM", "XGROUP DELCONSUMER a g nobody", []),
        ("SET a EX", "SET a 1 IFEQ EX", [b"0__:set a"]),
        ("SET a 1", "SET a 2 ifne px GET EX 9", [b"0__:set a", b"0__:expire a"]),
        ("HSET a f v", "HSETEX a FXX ex 9 FIELDS 1 f v", [b"0__:hset a", b"0__:hexpire a"]),
        ("HSET a f v", "HSETEX a FIELDS 1 EX 0", [b"0__:hset a"]),
        ("HSET a f v g v", "HSETEX a PXAT 1 FIELDS 1 f v", [b"0__:hset a", b"0__:hdel a"]),
        ("HSET a f v g v", "HEXPIRE a 0 FIELDS 1 f", [b"0__:hdel a"]),
        ("HSET a f v", "HPEXPIRE a 9000 FIELDS 1 f", [b"0__:hexpire a"]),
        ("HSET a f v", "HEXPIREAT a 4000000000 FIELDS 1 f", [b"0__:hexpire a"]),
        ("HSET a f v", "HPEXPIREAT a 4000000000 FIELDS 1 f", [b"0__:hdel a", b"0__:del a"]),
        ("HSET a f v", "HGETEX a EX 9 FIELDS 1 f", [b"0__:hexpire a"]),
        ("HSET a f v g v", "HGETEX a EXAT 9 FIELDS 1 f", [b"0__:hdel a"]),
        ("HSETEX a EX 9 FIELDS 1 f v", "HGETEX a persist FIELDS 1 f", [b"0__:hpersist a"]),
    ],
)
def test_events_say_what_has_happened_to_each_key(cluster, subscriber, before, line, wanted):
    client = Client(cluster, 3)
    client.ask(*before.split())
    subscriber.got.clear()
    assert client.ask(*line.split())[:1] != b"-"
    heard = [(name.partition(b"__keyevent@")[2], key) for _, name, key in subscriber.got]
    assert [name + b" " + key for name, key in heard if name] == wanted


@pytest.mark.parametrize("value", ["v", "v" * 2000], ids=["small", "with pages"])
@pytest.mark.parametrize(
    "command",
    ["HSETNX h stays w", "HDEL h missing", "HGET h stays", "EVAL redis.call('HLEN',KEYS[1]) 1 h"],
)
def test_a_command_that_meets_expired_fields_tells_only_of_them(
    cluster, subscriber, command, value
):
    client = Client(cluster, 3)
    client.ask("HSET", "h", "stays", value)
    client.ask("HSETEX", "h", "PX", "50", "FIELDS", "1", "goes", "v")
    events(subscriber)
    cluster.clock.us += 60_000
    client.ask(*command.split())
    assert events(subscriber) == [(b"hexpired", b"h")]


def test_a_hash_that_ends_with_its_last_field_is_deleted(cluster, subscriber):
    Client(cluster, 3).ask("HSETEX", "h", "PX", "50", "FIELDS", "1", "goes", "v")
    events(subscriber)
    cluster.pass_ms(500)
    assert events(subscriber) == [(b"hexpired", b"h"), (b"del", b"h")]


@pytest.mark.parametrize(
    "command",
    [
        "DUMP {h}1",
        "OBJECT ENCODING {h}1",
        "SORT {h}list BY nosort GET {h}*->goes",
        "EVAL redis.call('DUMP',KEYS[1]) 1 {h}1",
    ],
)
def test_any_command_that_removes_expired_fields_tells_of_them(cluster, subscriber, command):
    client = Client(cluster, 3)
    client.ask("RPUSH", "{h}list", "1")
    client.ask("HSETEX", "{h}1", "PX", "50", "FIELDS", "1", "goes", "v")
    events(subscriber)
    cluster.clock.us += 60_000
    client.ask(*command.split())
    cluster.pass_ms(500)
    assert events(subscriber) == [(b"hexpired", b"{h}1"), (b"del", b"{h}1")]


class Told(Shard):
    """A shard with notifications."""

    def __init__(self):
        super().__init__()
        self.runner = Runner(self.view, ignore, self.scripts)
        self.runner.context.level = LEVEL
        self.runner.notify("Eg$hx")

    def tell(self, *commands):
        """Run a batch of lines and items. Returns its last reply and its events."""
        items = [one if isinstance(one, Item) else item(*one.split()) for one in commands]
        effects, replies = self.runner.batch(items, self.now_ms, self.seq, self.counts)
        if effects is not None and effects.items:
            self.apply(encode_effects(effects))
        told = [name.split(b":")[1] + b" " + key for name, key in self.runner.published()]
        return replies[-1], told


def item(*words):
    args = [word.encode() for word in words]
    return Item(None, 0, VERSIONS if words[0] == "WATCH" else COMMANDS[args[0]], args, 0, 2)


@pytest.mark.parametrize(
    ("commands", "wanted"),
    [
        (["WATCH a"], [b"expired a"]),
        ([Item(None, 0, EXEC, Transaction({(0, b"a"): 1}, []), 0, 2)], [b"expired a"]),
        (["SET ruled 1"], [b"set ruled", b"expired a"]),
        (["WATCH a", "SET ruled bad"], [b"expired a"]),
        (["SET ruled bad"], []),
    ],
    ids=["WATCH", "EXEC", "contract", "before a refusal", "refusal"],
)
def test_the_batch_that_deletes_an_expired_key_tells_of_it(commands, wanted):
    """The next batch may never come."""
    shard = Told()
    source = """#!lua name=rules
        redis.register_contract{name='rule', keys='ruled', callback=function(key, old, new)
          redis.call('GET', 'a')
          if new == 'bad' then return redis.error_reply('no') end
        end}"""
    shard.tell(item("FUNCTION", "LOAD", source), "SET a 1 PX 5")
    shard.now_ms += 6
    assert shard.tell(*commands)[1] == wanted
    assert shard.tell("GET a")[1] == ([] if wanted else [b"expired a"])


def test_a_key_that_is_set_with_a_past_time_ends_once():
    shard = Told()
    shard.tell("SET a 1")
    assert shard.tell("SET a 2 PXAT 1", "GET a")[1] == [b"set a", b"expire a", b"expired a"]


def test_a_busy_hash_tells_of_its_expired_fields():
    shard = Told()
    shard.tell("HSET h stays " + "v" * 2000, "HSETEX h PX 5 FIELDS 1 goes v")
    shard.now_ms += 6
    _, told = shard.tell("EXPIRE h 100", "HSETEX h PX 5 FIELDS 1 next v")
    assert told == [b"expire h", b"hexpired h", b"hset h", b"hexpire h"]


def test_a_read_deletes_only_as_many_expired_keys_as_it_has_room_to_tell_of():
    shard = Told()
    shard.tell(*[f"SET {number} 1 PX 5" for number in range(100)])
    shard.now_ms += 6
    shard.view.bytes_max = HEAD_BYTES_MAX + 2_000  # The disk is nearly full.
    told = []
    for _ in range(15):
        reply, more = shard.tell("KEYS *")
        assert reply == b"*0\r\n"
        told += more
    assert sorted(told) == sorted([b"expired %d" % number for number in range(100)])


@pytest.mark.parametrize("write", ["SET a 2", "RENAME b a", "COPY b a"])
def test_a_write_does_not_replace_an_expired_key_untold_in_a_full_batch(write):
    shard = Told()
    shard.runner.notify("Ex")
    shard.tell("SET a 1 PX 5", "SET b 1")
    shard.now_ms += 6
    shard.view.bytes_max = HEAD_BYTES_MAX + 380
    assert shard.tell("SET other " + "v" * 100, write)[1] == []
    assert shard.tell(write)[1] == [b"expired a"]


def test_a_transaction_does_not_replace_an_expired_key_that_its_shard_had_no_room_to_delete(
    cluster, subscriber
):
    """Nobody would tell of the key, or ever delete its pages."""
    cluster.members[1].notices.choose("Ex")
    one, other = key_in(cluster, 0), key_in(cluster, 1)
    client = Client(cluster, 3)
    client.ask("HSET", one, "field", "secret" * 500)
    client.ask("PEXPIRE", one, "50")
    events(subscriber)
    cluster.clock.us += 60_000
    with pytest.MonkeyPatch.context() as patch:
        for node in cluster.nodes.values():
            patch.setattr(node.commands, "entry_bytes_max", lambda ends: HEAD_BYTES_MAX + 300)
        client.ask("MSET", one, "1", other, "1")
    assert client.ask("MSET", one, "1", other, "1") == b"+OK\r\n"
    cluster.pass_ms(100)
    pages = [page for _, page in cluster.engines[cluster.leader(0)].scan(b"s", b"t")]
    assert not any(b"secret" in page for page in pages)
    assert events(subscriber) == [(b"expired", one.encode())]


@pytest.mark.parametrize("room", (50, 60, 70))
def test_a_read_deletes_only_as_many_expired_keys_as_it_has_room_for_with_their_pages(room):
    shard = Told()
    shard.runner.notify("")
    for key in "abcde":
        shard.tell(f"HSET {key} field " + "v" * 2000, f"PEXPIRE {key} 5")
    shard.now_ms += 6
    shard.view.bytes_max = HEAD_BYTES_MAX + room
    assert [shard.tell("EXISTS a b c d e")[0] for _ in range(5)] == [b":0\r\n"] * 5
    assert not shard.live()


@pytest.mark.parametrize(("flags", "wanted"), [("El", [b"sortstore b"]), ("Eg", [])])
def test_sortstore_is_an_event_of_lists(flags, wanted):
    shard = Told()
    shard.runner.notify(flags)
    shard.tell("RPUSH a 2 1")
    assert shard.tell("SORT a STORE b")[1] == wanted


@pytest.mark.parametrize(
    "line",
    [
        "XREADGROUP GROUP g c STREAMS a >",
        "XREADGROUP GROUP g c STREAMS a 0",
        "XREADGROUP GROUP g c STREAMS a b > >",
        "XAUTOCLAIM a g c 0 0",
        "XCLAIM a g c 0 1-1",
    ],
)
def test_a_known_consumer_that_gets_nothing_causes_no_event(cluster, subscriber, line):
    """Otherwise a program that looks after each event would wake itself for ever."""
    client = Client(cluster, 3)
    event = (line.split()[0].lower().encode(), b"a")

    def look():
        cluster.pass_ms(10)
        events(subscriber)
        client.ask(*line.split())
        return events(subscriber)

    for key in "ab":
        client.ask("XGROUP", "CREATE", key, "g", "$", "MKSTREAM")
    assert event in look()  # It has created the consumer.
    assert look() == []
    client.transact(line, "XADD a 1-1 field value")
    assert events(subscriber) == [(b"xadd", b"a")]
    if ">" not in line:
        client.ask("XREADGROUP", "GROUP", "g", "c", "STREAMS", "a", ">")
    assert event in look()


@pytest.mark.parametrize("rest", ["1-1", "2-2 LASTID 3-3"])
def test_an_empty_xclaim_that_changes_its_group_causes_an_event(cluster, subscriber, rest):
    client = Client(cluster, 3)
    client.transact("XADD a 1-1 field value", "XGROUP CREATE a g 0")
    client.transact("XREADGROUP GROUP g c STREAMS a >", "XDEL a 1-1")
    events(subscriber)
    assert client.ask(*f"XCLAIM a g c 0 {rest}".split()) == b"*0\r\n"
    assert events(subscriber) == [(b"xclaim", b"a")]


@pytest.mark.parametrize("other", ["b", "{a}b"])
@pytest.mark.parametrize("after", [">", "0"])
def test_xreadgroup_causes_events_only_for_the_streams_that_it_changes(
    cluster, subscriber, other, after
):
    client = Client(cluster, 3)

    def read(streams):
        cluster.pass_ms(10)
        events(subscriber)
        client.ask(*f"XREADGROUP GROUP g c STREAMS {streams}".split())
        return events(subscriber)

    for key in ("a", other):
        client.ask("XGROUP", "CREATE", key, "g", "$", "MKSTREAM")
    client.ask("XGROUP", "CREATECONSUMER", other, "g", "c")
    assert read(f"a {other} > {after}") == [(b"xreadgroup", b"a")]  # It has created the consumer.
    for streams in (f"a {other} > {after}", f"{other} a {after} >", "a a > 9999999999999"):
        client.ask("XADD", "a", "*", "field", "value")
        assert read(streams) == [(b"xreadgroup", b"a")]


def test_reading_only_deleted_pending_entries_causes_no_event(cluster, subscriber):
    client = Client(cluster, 3)
    client.ask("XGROUP", "CREATE", "a", "g", "$", "MKSTREAM")
    for id_ in ("1", "2"):
        client.ask("XADD", "a", id_, "field", "value")
    client.ask("XREADGROUP", "GROUP", "g", "c", "STREAMS", "a", ">")
    for id_, expected in (("2", [(b"xreadgroup", b"a")]), ("1", [])):
        client.ask("XDEL", "a", id_)
        cluster.pass_ms(10)
        events(subscriber)
        assert b"2-0" in client.ask("XREADGROUP", "GROUP", "g", "c", "STREAMS", "a", "0")
        assert events(subscriber) == expected
