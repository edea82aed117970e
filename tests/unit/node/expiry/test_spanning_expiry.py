"""Keys and fields that expire while a transaction over several shards has locked them."""

import msgspec
import pytest

from quoit.base.slots import slot_of
from quoit.node.services.participant import End, Lock, Prepare, Vote
from quoit.storage.buffered import BufferedEngine
from tests.unit.node.harness import Client, Cluster
from tests.unit.node.held_letters import HeldLetters, HeldReads, another_leaders_shard, key_in

OK = b"+OK\r\n"
NIL = b"$-1\r\n"


class Scene:
    """A transaction between its lock and its decision.

    home, other  a key of the home, and one of the other shard
    """

    def __init__(self, cluster=None):
        self.cluster = cluster = cluster or Cluster(shards=4)
        self.home = key_in(cluster, 0)
        self.other = key_in(cluster, another_leaders_shard(cluster))
        self.writer, self.reader = (Client(cluster, cluster.leader(0)) for _ in range(2))

    def begin(self, held, *lines):
        self.letters = HeldLetters(self.cluster, held)
        self.exec = self.writer.send_exec(*lines)
        self.cluster.run()
        assert self.letters.held

    def end(self):
        self.letters.release()
        self.cluster.pass_ms(100)
        return self.writer.replies[self.exec]


@pytest.fixture
def scene():
    return Scene()


@pytest.mark.parametrize("command", ["PERSIST {}", "PEXPIRE {} 100000", "GETEX {} PX 100000"])
@pytest.mark.parametrize("at_home", [True, False])
def test_nobody_hears_that_a_key_is_gone_which_a_transaction_keeps(scene, command, at_home):
    key, other = (scene.home, scene.other) if at_home else (scene.other, scene.home)
    scene.reader.ask("SET", key, "old", "PX", "300")
    scene.begin(Vote if at_home else Prepare, command.format(key), f"SET {other} new")
    scene.cluster.pass_ms(400)
    reads = [scene.reader.send("GET", key), scene.reader.send("EXISTS", key)]
    scene.cluster.run()
    assert not any(read in scene.reader.replies for read in reads)
    assert scene.end().endswith(OK)
    assert [scene.reader.replies[read] for read in reads] == [b"$3\r\nold\r\n", b":1\r\n"]


@pytest.mark.parametrize("fill", ["RPUSH", "SADD"])
def test_a_large_collection_that_a_transaction_keeps_has_all_its_pages(scene, fill):
    key = scene.home
    scene.reader.ask(fill, key, *[f"e{number:04}" for number in range(1000)])
    scene.reader.ask("PEXPIRE", key, "300")
    scene.begin(Vote, f"PERSIST {key}", f"SET {scene.other} new")
    scene.cluster.pass_ms(400)
    scene.reader.send("EXISTS", key)
    scene.end()
    read = ("LRANGE", key, "0", "-1") if fill == "RPUSH" else ("SMEMBERS", key)
    assert scene.reader.ask(*read).startswith(b"*1000\r\n")


def test_a_repeated_request_for_a_lock_deletes_nothing_that_the_transaction_keeps(scene):
    """The key has expired since the first request."""
    cluster, key = scene.cluster, scene.other
    scene.reader.ask("RPUSH", key, *[f"e{number:04}" for number in range(1000)])
    scene.reader.ask("PEXPIRE", key, "300")
    scene.begin(Prepare, f"PERSIST {key}", f"SET {scene.home} new")
    cluster.pass_ms(400)
    shard = cluster.nodes[1].commands.router.slot_to_shard[slot_of(key.encode())]
    leader = cluster.leader(shard)
    [transaction] = cluster.nodes[leader].replicas[shard].locks.grants
    again = msgspec.msgpack.encode(Lock(shard, transaction, [(0, key.encode())], None))
    cluster.members[leader].participant.received(cluster.leader(0), again, cluster.clock.us)
    cluster.run()
    assert scene.end() == b"*2\r\n:1\r\n" + OK
    assert scene.reader.ask("LRANGE", key, "0", "-1").startswith(b"*1000\r\n")


class Buffered(Cluster):
    """Each node has its write buffer in front of its engine."""

    def start(self, number):
        inner = self.engines[number]
        self.engines[number] = BufferedEngine(inner, 50_000, 20_000)
        super().start(number)
        self.engines[number] = inner


def test_replicas_store_the_same_whenever_they_flush():
    scene = Scene(Buffered(shards=4))
    cluster, key = scene.cluster, scene.home
    scene.reader.ask("RPUSH", key, *[f"e{number:04}" for number in range(1000)])
    scene.reader.ask("PEXPIRE", key, "300")
    scene.begin(Vote, f"PERSIST {key}", f"RPUSH {key} last", f"SET {scene.other} new")
    cluster.pass_ms(400)
    scene.reader.send("EXISTS", key)
    cluster.pass_ms(150)
    follower = next(node for node in cluster.nodes if node != cluster.leader(0))
    cluster.nodes[follower].disk.when_flushed(lambda now_us: None)
    cluster.pass_ms(50)
    assert scene.end().endswith(OK)
    cluster.pass_ms(200)
    first, *others = [dict(node.replicas[0].records()) for node in cluster.nodes.values()]
    assert len(first) > 10
    assert others == [first, first]


@pytest.mark.parametrize("fields", [10, 1000])
def test_nobody_hears_that_a_field_is_gone_which_a_transaction_keeps(scene, fields):
    key = scene.home
    names = [f"f{number}" for number in range(fields)]
    scene.reader.ask("HSET", key, *[word for name in names for word in (name, "v")])
    scene.reader.ask("HPEXPIRE", key, "300", "FIELDS", "2", "f1", "f2")
    scene.begin(Vote, f"HPERSIST {key} FIELDS 1 f1", f"SET {scene.other} new")
    scene.cluster.pass_ms(400)
    read = scene.reader.send("HGET", key, "f1")
    scene.cluster.run()
    assert read not in scene.reader.replies
    scene.end()
    assert scene.reader.replies[read] == b"$1\r\nv\r\n"
    assert scene.reader.ask("HLEN", key) == b":%d\r\n" % (fields - 1)
    assert scene.reader.ask("HKEYS", key).startswith(b"*%d\r\n" % (fields - 1))


@pytest.mark.parametrize("options", [(), ("PX", "60000")])
def test_reads_of_living_keys_do_not_wait_for_a_transaction(scene, options):
    scene.reader.ask("SET", scene.home, "old", *options)
    scene.begin(Vote, f"SET {scene.home} new", f"SET {scene.other} new")
    assert scene.reader.ask("GET", scene.home) == b"$3\r\nold\r\n"
    # A read after a write of its connection joins a batch, and does not wait either.
    more = key_in(scene.cluster, 0, "more")
    scene.reader.send("SET", more, "v")
    assert scene.reader.ask("GET", scene.home) == b"$3\r\nold\r\n"
    scene.end()
    assert scene.reader.ask("GET", scene.home) == b"$3\r\nnew\r\n"


def test_reads_of_all_keys_wait_only_if_a_locked_key_has_expired(scene):
    scene.reader.ask("SET", scene.home, "old", "PX", "300")
    gone = key_in(scene.cluster, 0, "gone")
    scene.reader.ask("SET", gone, "v", "PX", "100")
    scene.begin(Prepare, f"PERSIST {scene.home}", f"SET {scene.other} new")
    scene.cluster.clock.us += 150_000
    assert scene.reader.ask("KEYS", "*") == b"*1\r\n$%d\r\n%s\r\n" % (
        len(scene.home), scene.home.encode(),
    )  # fmt: skip
    scene.cluster.clock.us += 200_000
    read = scene.reader.send("KEYS", "*")
    scene.cluster.run()
    assert read not in scene.reader.replies
    scene.end()
    assert scene.home.encode() in scene.reader.replies[read]


@pytest.mark.slow
def test_a_transaction_that_nobody_completes_does_not_keep_other_keys_from_expiring(scene):
    cluster = scene.cluster
    shard = another_leaders_shard(cluster)
    scene.reader.ask("SET", scene.other, "old", "PX", "100")
    scene.begin(End, f"APPEND {scene.other} x", f"SET {scene.home} new")
    assert cluster.nodes[cluster.leader(shard)].replicas[shard].locks.intents
    for number in range(5):
        scene.reader.ask("SET", key_in(cluster, shard, f"more{number}-"), "v", "PX", "150")
        cluster.pass_ms(250)
        assert cluster.nodes[cluster.leader(shard)].replicas[shard].state.counts[0] == 1
    scene.end()
    cluster.pass_ms(400)
    assert scene.reader.ask("DBSIZE") == b":1\r\n"


@pytest.mark.parametrize("slow", [b"MATCHING", b"HELD"])
def test_a_slow_shard_does_not_change_the_expiry_times_that_a_script_sets(scene, slow):
    cluster, client = scene.cluster, scene.writer
    near, far = key_in(cluster, 0, "z"), key_in(cluster, another_leaders_shard(cluster), "z")
    client.ask("MSET", scene.home, near, scene.other, far, near, "v", far, "v")
    source = """
        local found = redis.call('KEYS', 'k*')
        for _, key in ipairs(found) do
            redis.call('PEXPIREAT', key, ARGV[1])
            redis.call('PEXPIREAT', redis.call('GET', key), ARGV[1])
        end
        return #found"""
    reads = HeldReads(cluster, slow)
    ticket = client.send("EVAL", source, "0", "1800000000000")
    cluster.run()
    assert reads.held
    cluster.pass_ms(1_500, tick_ms=50)
    reads.release()
    assert client.replies[ticket] == b":2\r\n"
    for key in (scene.home, scene.other, near, far):
        assert client.ask("PEXPIRETIME", key) == b":1800000000000\r\n"


@pytest.mark.parametrize("slow", [b"EXCERPTS", b"RECHECK"])
def test_a_slow_shard_does_not_change_the_expiry_times_that_a_read_returns(scene, slow):
    client = scene.reader
    for key in (scene.home, scene.other):
        client.ask("SET", key, "v", "PXAT", "1800000000000")
    reads = HeldReads(scene.cluster, slow)
    ticket = client.send_exec(f"PEXPIRETIME {scene.home}", f"PEXPIRETIME {scene.other}")
    scene.cluster.run()
    assert reads.held
    scene.cluster.pass_ms(1_500, tick_ms=50)
    reads.release()
    assert client.replies[ticket] == b"*2\r\n" + b":1800000000000\r\n" * 2


@pytest.mark.parametrize("command", ["INCR {}", "DEL {}"])
@pytest.mark.parametrize("waited_ms", [100, 400])
def test_exec_fails_if_a_watched_key_expires_while_other_keys_are_locked(scene, command, waited_ms):
    """INCR would otherwise create the key anew, and it would never expire."""
    scene.reader.ask("SET", scene.home, "5", "PX", "300")
    scene.writer.watch(scene.home.encode(), key_in(scene.cluster, 0, "absent").encode())
    scene.begin(Lock, command.format(scene.home), f"DEL {scene.other}")
    scene.cluster.pass_ms(waited_ms)
    assert scene.end().startswith(b"*-1" if waited_ms > 300 else b"*2")
    scene.cluster.pass_ms(200)
    assert scene.reader.ask("EXISTS", scene.home) == b":0\r\n"


@pytest.mark.parametrize("lists_keys", [False, True])
def test_a_busy_coordinator_does_not_change_the_expiry_times_that_a_transaction_sets(lists_keys):
    cluster = Cluster(size=1, shards=2)
    client, keys = Client(cluster, 1), [key_in(cluster, shard) for shard in (0, 1)]
    coordinator = cluster.members[1].coordinator
    granted = coordinator._granted

    def after_a_long_command(message, running):
        if message.shard == 1 and bool(running.item.args.patterns) == lists_keys:
            cluster.clock.us += 1_500_000
            coordinator._granted = granted
        granted(message, running)

    coordinator._granted = after_a_long_command
    lines = [f"SET {key} v PXAT 1800000000000" for key in keys]
    assert client.transact(*["KEYS x*"] * lists_keys, *lines).endswith(OK * 2)
    for key in keys:
        assert client.ask("PEXPIRETIME", key) == b":1800000000000\r\n"
