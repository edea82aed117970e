"""A read-only script runs as a transaction if it names keys of several shards, or if its user has limited
rights. Its client still takes it for a read."""

import pytest
from msgspec.structs import replace

from quoit.client.kinds import READS, depth_of
from quoit.data.rights import rights_of
from quoit.data.table import COMMANDS
from quoit.data.users import Selector, User
from quoit.node.dispatcher import UNKNOWN
from quoit.shard import forgetting
from tests.unit.gateways.harness import encode
from tests.unit.gateways.test_gone_while_blocked import Host
from tests.unit.node.blocking.test_delayed_pops import hand_over
from tests.unit.node.harness import Cluster

_GET = ("EVAL_RO", "return redis.call('GET', KEYS[1])", 1, "b")
_READ = ("EVAL_RO", "return redis.call('LLEN', KEYS[1])")


def limited(host):
    """A client whose user lacks one right."""
    client = host.client()
    user = User(
        selectors=(Selector(commands=("+@all", "-flushall"), keys=("~*",), channels=("&*",)),)
    )
    client.connection.welcome("shop", rights_of("shop", user))
    return client


def _host(leader):
    host = Host(Cluster(shards=2))
    hand_over(host.cluster, leader)
    host.client().run("RPUSH", "b", "one", "two", "three")
    return host


def _send(client, commands, *again, number=1):
    depth = depth_of([command[0] for command in commands])
    claim = ("CLIENT", "ONCE", "a-worker", number, "BATCH", depth, "QUIET", *again)
    client.connection.data_received(b"".join(encode(*one) for one in (claim, *commands)))


@pytest.mark.parametrize("leader", [1, 2])
@pytest.mark.parametrize("pops", [1, 2])
@pytest.mark.parametrize(("connect", "keys"), [(limited, "b"), (Host.client, "ba")])
def test_a_script_at_the_end_of_a_pipeline_keeps_the_receipts_of_its_writes(
    leader, pops, connect, keys
):
    host = _host(leader)
    commands = [("LPOP", "b")] * pops + [(*_READ, len(keys), *keys)]
    again = ("AGAIN", len(commands), 1)
    replies = []
    for options in ((), again, again):
        client = connect(host)
        _send(client, commands, *options)
        host.turn()
        replies.append(client.taken())
    assert replies[0].startswith(b"$3\r\none\r\n") and replies[0].endswith(b":%d\r\n" % (3 - pops))
    assert replies == replies[:1] * 3


def test_a_node_repeats_a_pipeline_with_scripts_at_the_next_leader():
    host = _host(2)
    client = limited(host)
    host.cluster.cut = {(2, 1)}
    _send(client, [("LPOP", "b"), *[(*_READ, 1, "b")] * 2])
    host.turn()
    hand_over(host.cluster, 3)
    host.cluster.pass_s(1)
    host.turn()
    assert client.taken() == b"$3\r\none\r\n:2\r\n:2\r\n"


def test_the_receipts_of_a_connections_scripts_do_not_pile_up():
    host = _host(1)
    client = limited(host)
    client.run("CLIENT", "ONCE", "a-worker", 1)
    for _ in range(10):
        client.connection.data_received(encode("INCR", "{b}n") + encode(*_READ, 1, "b"))
        host.turn()
    assert len(host.member.node.replicas[0].receipts._applied) == 1


def _reads():
    """Each data command that the client takes for a read, with keys of one shard and of two."""
    for name, spec in COMMANDS.items():
        if spec.name in READS:
            for words in (["b", "a"], ["b", "1"], ["2", "b", "a"]):
                count = spec.arity - 1 if spec.arity > 0 else max(-spec.arity - 1, len(words))
                yield name, *(words + ["1"] * count)[:count]
    for keys in ("", "b", "ba"):
        yield "EVAL_RO", "return redis.call('EXISTS', 'a', 'b')", len(keys), *keys
        yield "EVALSHA_RO", "0" * 40, len(keys), *keys
        yield "FCALL_RO", "missing", len(keys), *keys
    lines = (
        "SORT_RO b ALPHA BY w* GET v*|KEYS *|SCAN 0|SCRIPT LOAD return|SCRIPT FLUSH|SCRIPT EXISTS x|"
        "XREAD STREAMS {b}s a 0 0|OBJECT HELP|OBJECT ENCODING b|MEMORY USAGE b|XINFO HELP|INFO keyspace"
    )
    yield from map(str.split, lines.split("|"))


@pytest.mark.slow
@pytest.mark.parametrize("leader", [1, 2])
@pytest.mark.parametrize("connect", [limited, Host.client])
def test_no_read_at_the_end_of_a_pipeline_replaces_the_receipt_of_its_write(leader, connect):
    host = _host(leader)
    reads, harmful = list(_reads()), []
    assert len(reads) > 200
    for number, read in enumerate(reads, 1):
        for options in ((), ("AGAIN", 2, 1)):
            client = connect(host)
            _send(client, [("INCR", "{b}n"), read], *options, number=2 * number)
            host.turn()
            if not client.taken().startswith(b":%d\r\n" % number):
                harmful.append(read)
            client.lost()
    assert not harmful


def _lose_replies(first, second):
    """The replies to two commands that the node repeats. Only the second one can have a receipt, because it
    shares its batch with another client's DEL."""
    host = _host(2)
    client, other = limited(host), host.client()
    other.run("SET", "b", "old")
    host.cluster.cut = {(2, 1)}
    _send(client, [first])
    host.turn()
    client.connection.data_received(encode(*second))
    other.connection.data_received(encode("DEL", "b"))
    host.turn()
    hand_over(host.cluster, 3)
    host.cluster.pass_s(1)
    host.turn()
    return client.taken()


def test_a_repeated_script_sees_the_repeated_write_before_it():
    assert _lose_replies(("SETNX", "b", "new"), _GET) == b":1\r\n$3\r\nnew\r\n"


def test_two_scripts_run_again_together():
    assert _lose_replies(_GET, _GET) == b"$-1\r\n" * 2


def test_a_repeated_script_does_not_see_a_later_write_of_a_pipeline_that_was_not_announced():
    read = (*_GET[:3], "{b}k")
    assert b"later" not in _lose_replies(read, ("SET", "{b}k", "later"))


@pytest.mark.slow
def test_a_single_script_runs_again_at_the_next_leader():
    assert _lose_replies(("PING",), _GET) == b"+PONG\r\n$-1\r\n"


def test_a_pipeline_of_scripts_displaces_no_job_of_another_client(monkeypatch):
    monkeypatch.setattr(forgetting, "LARGE_BYTES_MAX", 10_000)
    host = _host(1)
    reader, writer = limited(host), host.client()
    writer.run("SET", "b", "x" * 2000)
    writer.run("RPUSH", "{b}jobs", "one", "two" * 600)
    reader.run("CLIENT", "ONCE", "a-reader", 1)
    for options in ((), ("AGAIN", 2, 1)):
        worker = host.client()
        _send(worker, [("LPOP", "{b}jobs")] * 2, *options)
        reader.connection.data_received(encode(*_GET) * 10)
        host.turn()
        assert worker.taken().endswith(b"two\r\n")
        writer.run("INCR", "{b}n")


@pytest.mark.parametrize("claim", [("a-worker", 3), ("new-name", 1)])
@pytest.mark.parametrize("reads", [1, 2])
def test_a_repeated_script_takes_no_number_from_a_later_claim(claim, reads):
    host = _host(2)
    client = limited(host)
    client.run("SET", "b", "old")
    host.cluster.cut = {(2, 1)}
    _send(client, [("INCR", "{b}n")])
    for command in (*[_GET] * reads, ("CLIENT", "ONCE", *claim, "QUIET"), ("SET", "a", 1)):
        host.turn()
        client.connection.data_received(encode(*command))
    host.turn()
    hand_over(host.cluster, 3)
    host.cluster.pass_s(1)
    host.turn()
    assert client.taken() == b":1\r\n" + b"$3\r\nold\r\n" * reads + b"+OK\r\n"


def _lose_large_reply(first, *, logged):
    """The replies to `first` and to a script behind it. Only the first one is lost, and another client
    deletes the key before the node repeats it. `logged` says which share a batch with a write."""
    host = _host(2)
    cluster, client, other = host.cluster, limited(host), host.client()
    other.run("SET", "b", "x" * 2000)
    client.run("CLIENT", "ONCE", "a-worker", 1)
    cluster.cut = {(2, 1)}
    for index, command in enumerate(
        (first, ("EVAL_RO", "return redis.call('STRLEN', 'b')", 1, "b"))
    ):
        client.connection.data_received(encode(*command))
        if index in logged:
            other.connection.data_received(encode("INCR", "{b}n"))
        host.turn()
    cluster.cut = set()
    cluster.nodes[2].on_peer(1, False)
    cluster.nodes[2].on_peer(1, True)
    host.client().run("DEL", "b")
    cluster.pass_s(5)
    host.turn()
    return client.taken()


@pytest.mark.slow
@pytest.mark.parametrize("logged", [[], [0], [0, 1]])
def test_a_script_does_not_run_again_after_a_later_one_was_answered(logged):
    replies = _lose_large_reply(_GET, logged=logged)
    assert replies.startswith(UNKNOWN) and replies.endswith(b":2000\r\n")


@pytest.mark.slow
def test_a_write_that_changed_nothing_can_run_again_after_a_later_script():
    """docs/explanation/what-acknowledged-means.md states this limit."""
    write = ("SET", "b", "new", "NX", "GET")
    assert _lose_large_reply(write, logged=[1]) == b"$-1\r\n:2000\r\n"


def test_a_script_does_not_see_a_later_write_after_an_earlier_one_was_repeated():
    host = _host(2)
    client = limited(host)
    client.run("CLIENT", "ONCE", "a-worker", 1)
    client.run(*_READ, 1, "b")
    host.cluster.cut = {(2, 1)}
    client.connection.data_received(encode("INCR", "a") + encode(*_READ, 1, "b"))
    host.turn()
    client.connection.data_received(encode("DEL", "b"))
    host.turn()
    hand_over(host.cluster, 3)
    host.cluster.pass_s(1)
    host.turn()
    assert client.taken() == b":1\r\n" + UNKNOWN + b":1\r\n"


@pytest.mark.parametrize(("connect", "keys"), [(limited, "b"), (Host.client, "ba")])
def test_a_script_whose_reply_is_lost_publishes_twice(connect, keys):
    """docs/reference/commands.md states this limit."""
    host = _host(2)
    cluster, client, listener = host.cluster, connect(host), host.client()
    listener.run("SUBSCRIBE", "news")
    cluster.pass_ms(300)
    cluster.edit = lambda source, target, frame: replace(frame, replies=[])
    _send(client, [("EVAL_RO", "return redis.call('PUBLISH', 'news', 'hello')", len(keys), *keys)])
    host.turn()
    cluster.edit = None
    hand_over(cluster, 3)
    cluster.pass_s(1)
    host.turn()
    assert client.taken() == b":1\r\n"
    assert listener.taken().count(b"hello") == 2


@pytest.mark.slow
def test_a_script_gets_unknown_if_its_leader_commits_nothing_for_four_seconds():
    """docs/how-to/errors.md states this limit."""
    host = _host(2)
    cluster, client = host.cluster, limited(host)
    cluster.held = {1, 2, 3}
    host.client().connection.data_received(encode("SET", "b", "new"))
    cluster.pass_s(2)
    _send(client, [_GET])
    cluster.pass_ms(2500)
    cluster.held = set()
    cluster.pass_s(1)
    host.turn()
    assert client.taken() == UNKNOWN


@pytest.mark.slow
@pytest.mark.parametrize("read", [("LLEN", "b"), (*_READ, 1, "b"), (*_READ, 2, "b", "a")])
def test_a_read_behind_an_answered_write_gets_clusterdown_at_a_node_that_is_cut_off(read):
    """docs/how-to/errors.md states this limit."""
    host = _host(2)
    client = limited(host)
    _send(client, [("INCR", "a")])
    host.turn()
    host.cluster.cut = {(1, 2), (2, 1), (1, 3), (3, 1)}
    client.connection.data_received(encode(*read))
    host.cluster.pass_s(8)
    host.turn()
    assert client.taken().startswith(b":1\r\n-CLUSTERDOWN")
