"""A transaction over several shards fails before its decision. No other attempt may succeed then."""

import pytest

from quoit.base import limits
from quoit.base.slots import slot_of
from quoit.data.errors import DISK_FULL, TOO_MUCH, CommandError
from quoit.node.dispatcher import Dispatcher
from quoit.node.search import TOO_LATE
from quoit.node.services import coordinator
from quoit.shard import intents
from quoit.shard.receipts import OVERTAKEN, UNCHANGED
from tests.unit.node.harness import Client, Cluster
from tests.unit.node.held_letters import HeldReads, another_leaders_shard, key_in
from tests.unit.node.receipts.test_receipts import count
from tests.unit.node.splits.test_splitting import split

NIL = b"$-1\r\n"


def attempts(cluster, is_forwarded=False, **more):
    """The connections of the original and of its repetition."""
    first = Client(cluster, cluster.follower())
    second = Client(cluster, cluster.followers()[1] if is_forwarded else cluster.leader())
    count(first, 1, **more)
    count(second, 1, again=more.get("depth", 1), **more)
    return first, second


@pytest.mark.parametrize("is_forwarded", [False, True])
def test_an_original_does_not_run_after_its_repetition_found_a_key_too_large(
    monkeypatch, is_forwarded
):
    monkeypatch.setattr(limits, "LENT_BYTES_MAX", 1000)
    cluster = Cluster(shards=4)
    counter, large = key_in(cluster, 0), key_in(cluster, another_leaders_shard(cluster))
    script = "EVAL", "return redis.call('INCR', KEYS[1])", "2", counter, large
    first, second = attempts(cluster, is_forwarded)
    other = Client(cluster, 1)
    other.ask("SET", large, "x" * 2000)
    assert b"nothing was changed" in second.ask(*script)
    other.ask("DEL", large)
    assert first.ask(*script) == OVERTAKEN
    assert other.ask("GET", counter) == NIL
    assert cluster.idle()


@pytest.mark.parametrize("held", [b"MATCHING", b"HELD"])
def test_an_original_does_not_run_after_its_repetition_was_too_late(monkeypatch, held):
    monkeypatch.setattr(limits, "TRANSACTION_US", 300_000)
    cluster = Cluster(shards=2)
    counter, names, far = key_in(cluster, 0), key_in(cluster, 1, "names"), key_in(cluster, 1)
    source = (
        "for _, key in ipairs(redis.call('KEYS', 'names*')) do redis.call('GET', redis.call('GET', key)) end "
        "return redis.call('INCR', KEYS[1])"
    )
    script = "EVAL", source, "1", counter
    first, second = attempts(cluster)
    other = Client(cluster, 1)
    other.ask("SET", names, far)
    HeldReads(cluster, held)
    ticket = second.send(*script)
    cluster.pass_ms(400)
    assert second.replies[ticket] == TOO_LATE
    cluster.edit = None
    assert first.ask(*script) == OVERTAKEN
    assert other.ask("GET", counter) == NIL


def test_an_original_does_not_run_after_a_shard_could_not_prepare_its_repetition(monkeypatch):
    cluster = Cluster(shards=4)
    far = another_leaders_shard(cluster)
    counter, key = key_in(cluster, 0), key_in(cluster, far)
    lines = f"INCR {counter}", f"SET {key} 1"
    first, second = attempts(cluster)
    renumbered = intents._renumbered

    def too_much(view, items):
        if view.owns(0, key.encode()):
            raise CommandError(TOO_MUCH)
        return renumbered(view, items)

    with monkeypatch.context() as patch:
        patch.setattr(intents, "_renumbered", too_much)
        assert second.transact(*lines).startswith(b"-ERR too much would change")
    assert first.transact(*lines) == OVERTAKEN
    assert Client(cluster, 1).ask("GET", counter) == NIL


@pytest.mark.parametrize("is_forwarded", [False, True])
def test_a_command_that_failed_does_not_run_after_later_ones_when_its_pipeline_comes_again(
    monkeypatch, is_forwarded
):
    """The later one has its receipt in another shard. The union would lack the members that it deletes."""
    monkeypatch.setattr(limits, "LENT_BYTES_MAX", 1000)
    cluster = Cluster(shards=4)
    union, large = key_in(cluster, 0), key_in(cluster, another_leaders_shard(cluster))
    other = Client(cluster, 1)
    other.ask("SADD", union, "kept")
    other.ask("SADD", large, "x" * 2000)
    pipeline = [("SUNIONSTORE", union, large), ("DEL", large)]
    first, second = attempts(cluster, is_forwarded, depth=2)
    replies = [first.ask(*command) for command in pipeline]
    assert b"nothing was changed" in replies[0]
    assert [second.ask(*command) for command in pipeline] == replies
    assert other.ask("SCARD", union) == b":1\r\n"
    assert cluster.idle()


@pytest.mark.slow
def test_the_error_of_a_repetition_is_kept_in_the_shard_that_has_split_off_its_first_key(
    monkeypatch,
):
    monkeypatch.setattr(coordinator, "_SEARCH_US", 400_000)
    cluster = Cluster(shards=2)
    counter = next(key for key in map(str, range(99)) if 4096 <= slot_of(key.encode()) < 8192)
    source = "".join(f"redis.call('GET', '{key_in(cluster, 1, name)}') " for name in "yz")
    script = "EVAL", source + "return redis.call('INCR', KEYS[1])", "1", counter
    first, second = attempts(cluster)
    reads = HeldReads(cluster, b"SHOW")
    ticket = second.send(*script)
    cluster.run()
    assert reads.held
    split(cluster, 0, 4096, 2)
    cluster.pass_ms(1_000)
    assert second.replies[ticket] == TOO_LATE
    reads.release()
    assert first.ask(*script) == OVERTAKEN


@pytest.mark.parametrize("is_forwarded", [False, True])
def test_a_write_without_room_does_not_revive_a_key_that_its_pipeline_deletes_over_shards(
    monkeypatch, is_forwarded
):
    cluster = Cluster(shards=4)
    key, far = key_in(cluster, 0), key_in(cluster, another_leaders_shard(cluster))
    pipeline = [("SET", key, "1"), ("DEL", far, key)]
    first, second = attempts(cluster, is_forwarded, depth=2)
    with monkeypatch.context() as patch:
        patch.setattr(cluster.nodes[cluster.leader()].commands, "has_room", False)
        tickets = [first.send(*command) for command in pipeline]
        cluster.run()
        assert first.replies[tickets[0]].startswith(b"-DISKFULL")
        assert first.replies[tickets[1]].startswith(b"-DISKFULL an earlier command")
        assert Client(cluster, 1).ask("DEL", far, key) == b":0\r\n"
    assert [second.ask(*command) for command in pipeline] == [b"+OK\r\n", b":1\r\n"]
    assert cluster.idle()


@pytest.mark.parametrize("is_forwarded", [False, True])
@pytest.mark.parametrize("full", ["home", "other"])
def test_a_command_without_room_does_not_run_after_later_ones_when_its_pipeline_comes_again(
    monkeypatch, is_forwarded, full
):
    cluster = Cluster(shards=4)
    union, source = key_in(cluster, 0), key_in(cluster, another_leaders_shard(cluster))
    other = Client(cluster, 1)
    other.ask("SADD", union, "kept")
    other.ask("SADD", source, "x")
    pipeline = [("SUNIONSTORE", union, source), ("DEL", source)]
    first, second = attempts(cluster, is_forwarded, depth=2)
    renumbered = intents._renumbered

    def no_room(view, items):
        if view.owns(0, source.encode()):
            raise CommandError(DISK_FULL)
        return renumbered(view, items)

    with monkeypatch.context() as patch:
        if full == "home":
            patch.setattr(cluster.nodes[cluster.leader()].commands, "has_room", False)
        else:
            patch.setattr(intents, "_renumbered", no_room)
        assert first.ask(*pipeline[0]).startswith(b"-DISKFULL")
        assert first.ask(*pipeline[1]).startswith(b"-DISKFULL an earlier command")
    assert [second.ask(*command) for command in pipeline] == [b":1\r\n", b":1\r\n"]
    assert other.ask("SMEMBERS", union) == b"*1\r\n$1\r\nx\r\n"
    assert cluster.idle()


def send_refused(monkeypatch, cluster, client, command, cause):
    """Send a command while its node or the first shard's leader is busy, or while the leader's disk or even
    its log is full."""
    home = cluster.nodes[cluster.leader()].commands
    with monkeypatch.context() as patch:
        if cause == "busy":
            patch.setattr(Dispatcher, "full", lambda self: True)
        elif cause == "leader":
            patch.setattr(home, "pending_bytes", 2 * home.config.pending_bytes_max)
        else:
            patch.setattr(home, "has_room", False)
            patch.setattr(home, "can_delete", cause == "disk")
        assert client.ask(*command).startswith((b"-BUSY", b"-DISKFULL"))


def two_lists(cluster):
    """Two keys in shards with different leaders. Each has one element."""
    near, far = key_in(cluster, 0), key_in(cluster, another_leaders_shard(cluster))
    other = Client(cluster, 1)
    other.ask("RPUSH", near, "near")
    other.ask("RPUSH", far, "far")
    return near, far


def send_the_rest_twice(first, second, pipeline):
    """Send the later commands of a pipeline whose first one was refused, and then all of it again."""
    for command in pipeline[1:]:
        first.ask(*command)
    return [second.ask(*command) for command in pipeline]


@pytest.mark.parametrize("cause", ["busy", "log"])
def test_a_refused_deletion_does_not_run_after_a_blocking_move_from_another_shard(
    monkeypatch, cause
):
    cluster = Cluster(shards=4)
    work, queue = two_lists(cluster)
    pipeline = [("DEL", work), ("BLMOVE", queue, work, "LEFT", "LEFT", "0")]
    first, second = attempts(cluster, depth=2)
    send_refused(monkeypatch, cluster, first, pipeline[0], cause)
    send_the_rest_twice(first, second, pipeline)
    assert Client(cluster, 1).ask("LINDEX", work, "0") == b"$3\r\nfar\r\n"
    assert cluster.idle()


@pytest.mark.parametrize("cause", ["busy", "leader"])
def test_a_refused_blocking_move_does_not_run_after_a_deletion_in_its_other_shard(
    monkeypatch, cause
):
    cluster = Cluster(shards=4)
    queue, work = two_lists(cluster)
    pipeline = [("BLMOVE", queue, work, "LEFT", "LEFT", "0"), ("DEL", work)]
    first, second = attempts(cluster, depth=2)
    send_refused(monkeypatch, cluster, first, pipeline[0], cause)
    send_the_rest_twice(first, second, pipeline)
    assert Client(cluster, 1).ask("EXISTS", queue, work) == b":0\r\n"
    assert cluster.idle()


@pytest.mark.parametrize("cause", ["busy", "leader", "disk"])
def test_a_refused_copy_does_not_run_after_a_deletion_in_its_other_database(monkeypatch, cause):
    cluster = Cluster(shards=4)
    key, _ = two_lists(cluster)
    assert cluster.nodes[1].commands.router.home[1] != 0
    copy = "COPY", key, key, "DB", "1"
    first, second = attempts(cluster, depth=2)
    send_refused(monkeypatch, cluster, first, copy, cause)
    first.session.db = 1
    first.ask("DEL", key)
    second.ask(*copy)
    second.session.db = 1
    second.ask("DEL", key)
    assert second.ask("EXISTS", key) == b":0\r\n"
    assert cluster.idle()


def test_a_move_to_another_database_does_not_run_if_the_command_before_it_is_refused_meanwhile():
    cluster = Cluster(shards=4)
    key, _ = two_lists(cluster)
    client = Client(cluster, cluster.leader())
    count(client, 1, depth=2)
    client.ticket += 1
    ticket = client.send("MOVE", key, "1")
    client.session.numbering.stop_after(ticket - 1)
    cluster.run()
    assert client.replies[ticket].startswith(b"-CLUSTERDOWN an earlier command")
    assert cluster.idle()


@pytest.mark.parametrize("is_forwarded", [False, True])
def test_nothing_runs_behind_a_write_over_shards_that_finds_the_log_full(monkeypatch, is_forwarded):
    cluster = Cluster(shards=4)
    union, source = key_in(cluster, 0), key_in(cluster, another_leaders_shard(cluster))
    other = Client(cluster, 1)
    other.ask("SADD", source, "x")
    pipeline = [("SUNIONSTORE", union, source), ("DEL", source)]
    first, second = attempts(cluster, depth=2)
    if not is_forwarded:
        first = Client(cluster, cluster.leader())
        count(first, 1, depth=2)
    send_refused(monkeypatch, cluster, first, pipeline[0], "log")
    assert send_the_rest_twice(first, second, pipeline) == [b":1\r\n", b":1\r\n"]
    assert other.ask("SCARD", union) == b":1\r\n"
    assert cluster.idle()


PUSH_UNNAMED = "return redis.call('RPUSH', ARGV[1], 'script')"


@pytest.mark.parametrize("cause", ["busy", "leader", "disk", "log"])
@pytest.mark.parametrize("is_in_multi", [False, True])
def test_a_refused_script_does_not_revive_an_unnamed_key_of_another_shard(
    monkeypatch, cause, is_in_multi
):
    cluster = Cluster(shards=4)
    near, far = two_lists(cluster)
    script = "EVAL", PUSH_UNNAMED, "1", near, far
    first, second = attempts(cluster, depth=2)
    with monkeypatch.context() as patch:
        if is_in_multi:
            line = f"EVAL return(redis.call('RPUSH',ARGV[1],1)) 1 {near} {far}"
            patch.setattr(first, "ask", lambda *words: first.transact(line))
        send_refused(monkeypatch, cluster, first, script, cause)
    send_the_rest_twice(first, second, [script, ("DEL", far)])
    assert Client(cluster, 1).ask("EXISTS", far) == b":0\r\n"
    assert cluster.idle()


@pytest.mark.parametrize("cause", ["busy", "leader", "log"])
def test_a_refused_deletion_does_not_run_after_a_script_that_does_not_name_its_key(
    monkeypatch, cause
):
    cluster = Cluster(shards=4)
    near, far = two_lists(cluster)
    pipeline = [("DEL", near), ("EVAL", PUSH_UNNAMED, "1", far, near)]
    first, second = attempts(cluster, depth=2)
    if first.number == cluster.leader(another_leaders_shard(cluster)):
        first = Client(cluster, cluster.followers()[1])
        count(first, 1, depth=2)
    send_refused(monkeypatch, cluster, first, pipeline[0], cause)
    send_the_rest_twice(first, second, pipeline)
    assert Client(cluster, 1).ask("LRANGE", near, "0", "-1") == b"*1\r\n$6\r\nscript\r\n"
    assert cluster.idle()


def test_deletions_in_one_shard_run_behind_a_write_in_one_shard_that_found_the_disk_full(
    monkeypatch,
):
    cluster = Cluster(shards=4)
    near, far = two_lists(cluster)
    client, _ = attempts(cluster, depth=4)
    monkeypatch.setattr(cluster.nodes[cluster.leader()].commands, "has_room", False)
    assert client.ask("RPUSH", near, "more").startswith(b"-DISKFULL")
    assert client.ask("DEL", near) == b":1\r\n"
    assert client.ask("RPUSH", near, "more").startswith(b"-DISKFULL")
    assert client.ask("DEL", far) == b":1\r\n"


@pytest.mark.parametrize("last", [("DEL", "x"), ("DEL", "x", "y", "z")])
def test_a_refusal_does_not_stop_earlier_commands_that_wait_for_a_leader(monkeypatch, last):
    cluster = Cluster(shards=4)
    key = key_in(cluster, 0)
    client, _ = attempts(cluster, depth=3)
    tickets = [client.send("INCR", key)]
    cluster.stop(cluster.leader())
    tickets.append(client.send("INCR", key))
    with monkeypatch.context() as patch:
        patch.setattr(Dispatcher, "full", lambda self: True)
        assert client.ask(*last).startswith(b"-BUSY")
    cluster.pass_s(2)
    assert [client.replies[ticket] for ticket in tickets] == [b":1\r\n", b":2\r\n"]


@pytest.mark.parametrize("is_forwarded", [False, True])
def test_a_repeated_pipeline_gets_its_replies_after_a_write_was_too_large_for_the_disk(
    monkeypatch, is_forwarded
):
    """The write does not run again, because it would then come after the deletion."""
    cluster = Cluster()
    pipeline = [("SET", "k", "x" * 50_000), ("DEL", "k")]
    first, second = attempts(cluster, is_forwarded, depth=2)
    with monkeypatch.context() as patch:
        patch.setattr(
            cluster.nodes[cluster.leader()].commands, "entry_bytes_max", lambda ends: 10_000
        )
        assert [first.ask(*command)[:9] for command in pipeline] == [b"-DISKFULL", b":0\r\n"]
    assert [second.ask(*command) for command in pipeline] == [UNCHANGED, b":0\r\n"]
    assert Client(cluster, 1).ask("GET", "k") == NIL
