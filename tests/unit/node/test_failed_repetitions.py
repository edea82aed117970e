"""A transaction over several shards fails before its decision. No other attempt may succeed then."""

import pytest

from quoit.base import limits
from quoit.base.slots import slot_of
from quoit.data.errors import DISK_FULL, TOO_MUCH, CommandError
from quoit.node.search import TOO_LATE
from quoit.node.services import coordinator
from quoit.shard import intents
from quoit.shard.receipts import OVERTAKEN
from tests.unit.node.harness import Client, Cluster
from tests.unit.node.held_letters import HeldReads, another_leaders_shard, key_in
from tests.unit.node.test_receipts import count
from tests.unit.node.test_splitting import split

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
        assert first.replies[tickets[1]].startswith(b"-CLUSTERDOWN an earlier command")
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
        assert first.ask(*pipeline[1]) == b":1\r\n"
    assert second.ask(*pipeline[0]).startswith(b"-UNKNOWN")
    assert other.ask("SCARD", union) == b":1\r\n"
    assert cluster.idle()
