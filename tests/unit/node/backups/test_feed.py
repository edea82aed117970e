"""The change feed of clusters in one process, where the test decides what happens between two reads."""

import itertools
import random
from functools import partial

import hiredis
import pytest

from quoit.backup.archive import Archive
from quoit.backup.place import open_place
from quoit.backup.restore import replayed
from quoit.cluster.state import ClusterState
from quoit.node.frames import Frame
from quoit.node.services import feed, feed_reader, history
from quoit.shard.history_clock import HistoryClock
from quoit.storage.memory import MemoryEngine
from tests.unit.node.backups.test_history import back_up, end, lose_history, state
from tests.unit.node.backups.test_old_segments import GONE, ask, old_files, restart, small
from tests.unit.node.harness import Client, Cluster
from tests.unit.node.splits.test_splitting import keys, merge, split

STREAM = "__keyspace@0__:*"


class Consumer:
    """Remembers its ID and all changes, as (key, value or type)."""

    def __init__(self, cluster, node=1, after="0", stream=STREAM):
        self.cluster, self.node, self.after, self.stream = cluster, node, after, stream
        self.seen = []

    def send(self, *options):
        self.client = Client(self.cluster, self.node)
        self.client.send("XREAD", *options, "STREAMS", self.stream, self.after)
        self.cluster.run()

    def take(self, ms=8000):
        """The fields of the entries in the reply, or its error, or ... if it does not come."""
        for _ in range(ms // 10):
            if self.client.replies:
                break
            self.cluster.pass_ms(10)
        if not self.client.replies:
            return ...
        reader = hiredis.Reader(replyError=str, encoding="utf-8")
        reader.feed(self.client.replies[1])
        reply = reader.gets()
        if not isinstance(reply, list):
            return reply
        self.after = reply[0][1][-1][0]
        entries = [dict(zip(words[::2], words[1::2], strict=True)) for _, words in reply[0][1]]
        self.seen += [
            (one["key"], one.get("value", one["type"])) for one in entries if "key" in one
        ]
        return entries

    def read(self, *options):
        self.send(*options)
        return self.take()

    def read_all(self, *options):
        while (reply := self.read(*options)) is not None:
            assert isinstance(reply, list), reply
        return self.seen


def write(cluster, value, count=8):
    """Set some keys one by one, and return their changes."""
    client = Client(cluster, cluster.leader())
    for key in keys(count):
        assert client.ask("SET", key, value) == b"+OK\r\n"
    return [(key, value) for key in keys(count)]


def entries(cluster):
    return sum(one.state.applied_index for one in cluster.nodes[1].replicas.values())


def test_changes_say_what_became_of_each_key():
    cluster = Cluster(1, shards=2)
    client = Client(cluster, 1)
    for line in ("SET a 1", "RPUSH b x", "DEL a", f"SET a {'x' * 5000}", "SET c 2 PX 50"):
        client.ask(*line.split())
    client.session.db = 3
    client.ask("SET", "elsewhere", "v")
    cluster.pass_ms(1500)
    client.ask("FLUSHALL")
    *changes, lower, upper = Consumer(cluster).read()
    assert [list(one.values()) for one in changes] == [
        ["a", "string", "1"], ["b", "list"], ["a", "none"], ["a", "string"], ["c", "string", "2"],
        ["c", "none"],
    ]  # fmt: skip
    assert sorted([lower["slots"], upper["slots"]]) == ["0-8191", "8192-16383"]
    other = Consumer(cluster, stream="__keyspace@3__:else*").read()
    assert [one["type"] for one in other] == ["string", "flush"]
    assert other[-1]["slots"] == "0-16383"


@pytest.mark.slow
@pytest.mark.parametrize("forgets", [False, True])
def test_a_node_without_replicas_follows_a_split_a_merge_and_a_new_leader(forgets, monkeypatch):
    monkeypatch.setattr(history, "_PART_BYTES", 300)
    cluster = Cluster(4)
    outsider = next(number for number, node in cluster.nodes.items() if not node.replicas)
    cluster.pass_ms(500)
    consumer, written = Consumer(cluster, outsider), []

    def give():
        cluster.members[cluster.leader(1)].splitting.give(1, 0, state(cluster, 1).epoch)
        cluster.pass_ms(500)
        assert state(cluster).taken == (1,)

    def kill():
        cluster.stop(cluster.leader())
        cluster.settle()

    for number, trouble in enumerate((lambda: split(cluster), give, kill)):
        written += write(cluster, f"{number}")
        trouble()
        if forgets:
            cluster.members[outsider].feed.kept.clear()
        consumer.read("COUNT", "3")
    assert consumer.read_all("COUNT", "5") == written


def test_a_waiting_consumer_follows_a_split():
    cluster = Cluster(1)
    consumer = Consumer(cluster)
    consumer.send("BLOCK", "0")
    split(cluster)
    written = write(cluster, "v")
    consumer.take()
    assert consumer.read_all() == written


def test_a_merge_and_the_same_split_between_two_heads_hide_no_shard(monkeypatch):
    cluster = Cluster(1)
    split(cluster)
    service, late = cluster.members[1].feed, []
    ask = service._ask

    def delay_one(question, done):
        if question.shard == 0 and not late:
            late.append(partial(ask, question, done))
        else:
            ask(question, done)

    monkeypatch.setattr(service, "_ask", delay_one)
    consumer = Consumer(cluster)
    written = write(cluster, "old")
    consumer.send()
    merge(cluster)
    split(cluster, child=2)
    written += write(cluster, "new")
    late[0]()
    consumer.take()
    assert consumer.read_all() == written


def test_the_feed_waits_for_a_shard_that_lags():
    cluster = Cluster(shards=2)
    client, consumer = Client(cluster, cluster.leader(1)), Consumer(cluster)
    client.ask("MSET", "a", "0", "b", "0")
    consumer.read_all()

    def without_the_upper_shard(source, target, frame):
        frame.core = [one for one in frame.core if one[0] != 1]
        return frame

    cluster.edit = without_the_upper_shard
    client.send("SET", "a", "earlier")
    cluster.run()
    Client(cluster, 1).ask("SET", "b", "later")
    consumer.send()
    assert consumer.take(30) is ...
    cluster.edit = None
    consumer.take()
    assert consumer.read_all()[2:] == [("a", "earlier"), ("b", "later")]


def test_an_id_from_before_the_log_is_gone():
    cluster = Cluster(1, flush_log_bytes=2_000, log_tail_entries=8, segment_bytes=4096)
    written = write(cluster, "first", 1)
    # Nobody has read the history so far, so the node keeps no old segments.
    consumer = Consumer(cluster, after=f"{state(cluster).moment // 1000 + 1}-0")
    cluster.pass_ms(10)
    for number in range(20):
        written += write(cluster, f"{number}")
    assert consumer.read()[:4] == "GONE"
    kept = Consumer(cluster).read_all()
    assert kept and kept == written[-len(kept) :]


def write_much(cluster):
    return [change for number in range(10) for change in write(cluster, f"{number:020}")]


def freeze(cluster, node):
    """The node stays connected, but nothing reaches it or comes from it."""
    cluster.cut |= {pair for other in cluster.nodes for pair in ((node, other), (other, node))}


@pytest.mark.slow
@pytest.mark.parametrize("which", [0, 1])
def test_zero_and_a_time_find_changes_that_only_one_follower_keeps(which):
    cluster = small()
    cluster.pass_ms(10)
    time_ms = str(cluster.clock.wall_ms() - 1)
    written = write_much(cluster)
    lose_history(cluster, cluster.followers()[which])
    written += write_much(cluster)
    lose_history(cluster, cluster.leader())
    assert Consumer(cluster).read_all() == written
    assert Consumer(cluster, after=time_ms).read_all() == written


@pytest.mark.parametrize("fail", [freeze, Cluster.stop])
@pytest.mark.parametrize("which", [0, 1])
def test_zero_reads_from_one_follower_while_the_other_is_dead(fail, which):
    cluster = small()
    written = write_much(cluster)
    lose_history(cluster, cluster.leader())
    fail(cluster, cluster.followers()[which])
    consumer = Consumer(cluster, cluster.leader())
    consumer.send()
    assert isinstance(consumer.take(1500), list)
    assert consumer.read_all() == written


@pytest.mark.slow
@pytest.mark.parametrize("fail", [freeze, Cluster.stop])
@pytest.mark.parametrize("answers", range(4))
def test_zero_begins_later_if_the_node_with_the_oldest_changes_dies(fail, answers):
    cluster = small()
    leader, (keeper, other) = cluster.leader(), cluster.followers()
    write_much(cluster)
    lose_history(cluster, keeper)
    written = write_much(cluster)
    lose_history(cluster, leader, other)
    written += write(cluster, "new")
    service, asked = cluster.members[keeper].history, itertools.count()
    answer = service.received
    service.received = lambda *message: next(asked) < answers and answer(*message)
    consumer = Consumer(cluster, leader)
    consumer.send()
    fail(cluster, keeper)
    assert isinstance(consumer.take(), list)
    kept = consumer.read_all()
    assert len(kept) >= 8 and kept == written[-len(kept) :]


@pytest.mark.slow
def test_zero_does_not_begin_on_a_follower_whose_log_ends_before_a_gap():
    cluster = small()
    leader, (stale, other) = cluster.leader(), cluster.followers()
    write(cluster, "before the gap")

    def only_history(source, target, frame):
        if stale not in (source, target):
            return frame
        return Frame(services=[one for one in frame.services if one[0] == history.History.number])

    cluster.edit = only_history
    cluster.pass_s(5)
    written = write_much(cluster)
    lose_history(cluster, leader, other)
    written += write(cluster, "new")
    kept = Consumer(cluster, leader).read_all()
    assert len(kept) >= 8 and kept == written[-len(kept) :]


@pytest.mark.slow
def test_zero_waits_for_a_merged_shard_that_does_not_answer():
    cluster = small()
    split(cluster)
    written = write_much(cluster)
    merge(cluster)
    consumer = Consumer(cluster, cluster.follower(1))
    cluster.stop(cluster.leader(1))
    assert consumer.read_all() == written


def test_a_flush_can_be_committed_before_its_first_entry_if_a_shard_has_no_keys(tmp_path):
    """That is why backup/flushes.py looks for the decision."""
    cluster, archive = Cluster(1, shards=3), Archive(open_place(str(tmp_path)))
    client = Client(cluster, 1)
    client.ask("SET", "a", "1")
    back_up(cluster, archive)
    cluster.pass_ms(200)
    client.ask("FLUSHALL")
    cluster.pass_ms(200)
    consumer = Consumer(cluster, stream="__keyspace@0__:no-such-key")
    assert consumer.read() == [{"type": "flush", "slots": "10922-16383"}]
    moment, _ = feed._place(consumer.after.encode())
    chain = archive.chain(back_up(cluster, archive).moment)
    for earlier_us, count in ((1, 0), (100_000, 1)):
        engine = MemoryEngine()
        replayed(archive, chain, engine, moment - earlier_us)
        assert len(list(engine.scan(b"m", b"n"))) == count


def test_a_shard_that_has_ended_is_not_left_out():
    cluster = Cluster()
    split(cluster)
    written = write(cluster, "old")
    consumer = Consumer(cluster)
    consumer.read("COUNT", "1")
    merge(cluster)
    end(cluster, 1)
    cluster.members[1].feed.kept.clear()
    written += write(cluster, "new")
    reply = consumer.read()
    assert consumer.seen == written or reply.startswith("GONE")
    kept = Consumer(cluster).read_all()
    assert len(kept) >= 8 and kept == written[-len(kept) :]


def now(cluster):
    """The present time as an ID. It is later than all changes so far."""
    cluster.pass_ms(100)
    return str(cluster.clock.wall_ms())


def test_a_time_includes_a_flush_in_its_own_millisecond():
    cluster = Cluster(1)
    write(cluster, "v", 1)
    time_ms = now(cluster)
    Client(cluster, 1).ask("FLUSHDB")
    consumer = Consumer(cluster, after=time_ms)
    assert consumer.read() == [{"type": "flush", "slots": "0-16383"}]
    assert consumer.after == f"{time_ms}-0" and consumer.read() is None


@pytest.mark.parametrize("troubles", [(), (split,), (split, merge)])
def test_a_time_before_the_first_write_gets_all_changes(troubles):
    cluster = Cluster()
    consumer = Consumer(cluster, after=now(cluster))
    cluster.pass_ms(10)
    written = write(cluster, "first")
    for trouble in troubles:
        trouble(cluster)
        written += write(cluster, trouble.__name__)
    assert consumer.read_all("COUNT", "3") == written


def test_only_zero_finds_the_first_write_if_the_leader_lacks_the_beginning_of_the_log():
    """A documented limit: such a log looks like that of a restored store."""
    cluster = Cluster(1)
    restart(cluster)
    lose_history(cluster)
    consumer = Consumer(cluster, after=now(cluster))
    cluster.pass_ms(10)
    written = write(cluster, "first")
    assert consumer.read().startswith("GONE")
    assert Consumer(cluster).read_all() == written


def test_a_time_waits_for_the_first_write():
    cluster = Cluster(shards=2)
    consumer = Consumer(cluster, after=now(cluster))
    assert consumer.read() is None
    assert Consumer(cluster, after=f"{consumer.after}-0").read().startswith("GONE")
    consumer.send("BLOCK", "0")
    assert consumer.take(100) is ...
    written = write(cluster, "v")
    consumer.take()
    assert consumer.read_all() == written


def test_a_time_before_the_first_write_is_gone_with_that_write():
    cluster = small(1)
    consumer = Consumer(cluster, after=now(cluster))
    cluster.pass_ms(10)
    write_much(cluster)
    lose_history(cluster, 1)
    assert consumer.read().startswith("GONE")


def test_a_taker_without_writes_does_not_skip_a_merge_that_is_no_longer_kept():
    cluster = small(1, wanted=False, shards=2)
    consumer = Consumer(cluster, after=now(cluster))
    Client(cluster, 1).ask("SET", "a", "v")  # The upper shard has this key.
    merge(cluster)
    lose_history(cluster, 1)
    assert consumer.read().startswith("GONE")
    assert ask(cluster, history.SEEK, state(cluster).moment - 1) is GONE


def test_a_time_does_not_skip_writes_from_below_the_level(monkeypatch):
    cluster = Cluster(1)
    consumer = Consumer(cluster, after=now(cluster))
    with monkeypatch.context() as patch:
        patch.setattr(HistoryClock, "next", lambda *_: 0)
        write(cluster, "without a moment", 1)
    cluster.pass_ms(10)
    write(cluster, "v", 1)
    assert consumer.read().startswith("GONE")


def test_an_id_of_an_earlier_store_is_gone():
    earlier = Cluster(1)
    write(earlier, "v", 1)
    consumer = Consumer(earlier)
    consumer.read()
    consumer.cluster = Cluster(1)
    consumer.cluster.pass_ms(100)
    assert consumer.read().startswith("GONE")
    write(consumer.cluster, "v", 1)
    assert consumer.read().startswith("GONE")


@pytest.mark.parametrize("is_ours", [False, True])
def test_an_id_from_before_the_first_write_of_a_taker_is_gone_only_if_it_is_foreign(is_ours):
    cluster = Cluster(shards=2)
    cluster.pass_ms(100)
    for value in "12":
        Client(cluster, 1).ask("SET", "a", value)  # The upper shard has this key.
    consumer = Consumer(cluster)
    consumer.read("COUNT", "1")
    merge(cluster)
    consumer.node = 2
    if is_ours:
        assert consumer.read_all() == [("a", "1"), ("a", "2")]
    else:
        consumer.after = f"{int(consumer.after.split('-')[0]) - 1}-0"
        assert consumer.read().startswith("GONE")


def test_a_waiting_consumer_causes_no_entries_until_a_key_matches():
    cluster = Cluster(shards=2)
    write(cluster, "old")
    cluster.pass_ms(100)
    before, consumer = entries(cluster), Consumer(cluster, after="$", stream="__keyspace@0__:a*")
    assert consumer.read("BLOCK", "100") is None
    consumer.send("BLOCK", "0")
    write(cluster, "new")
    assert consumer.take(1500) is ... and entries(cluster) == before + 8
    Client(cluster, 2).ask("SET", "a", "v")
    consumer.take(200)
    assert consumer.seen == [("a", "v")]


def test_a_quiet_consumer_learns_of_progress_once():
    cluster = Cluster(1, shards=2)
    consumer = Consumer(cluster, after="+", stream="__keyspace@0__:a*")
    assert consumer.read() == [{"progress": "1"}]
    write(cluster, "v")
    assert consumer.read() is None
    cluster.clock.wall_shift_ms += 61_000
    assert consumer.read() == [{"progress": "1"}]
    before = entries(cluster)
    for _ in range(3):
        cluster.clock.wall_shift_ms += 61_000
        consumer.read_all()
    assert entries(cluster) == before


def test_work_and_replies_are_bounded(monkeypatch):
    monkeypatch.setattr(history, "_PART_BYTES", 1)
    monkeypatch.setattr(feed_reader, "_REPLY_BYTES", 500)
    cluster = Cluster(1, shards=2)
    written = write(cluster, "v", 60)
    Client(cluster, 1).ask("SET", "a", "v")
    picky = Consumer(cluster, stream="__keyspace@0__:a")
    assert picky.read() == [{"progress": "1"}] and picky.read_all() == [("a", "v")]
    consumer = Consumer(cluster)
    assert len(consumer.read()) <= 3 and consumer.read_all() == [*written, ("a", "v")]


def test_a_large_entry_does_not_travel_once_for_each_consumer():
    """So many copies would fill the queue of the connection between the nodes, which is then cut."""
    cluster, large = Cluster(), 100_000
    leader, follower = cluster.leader(), cluster.follower()
    consumers = [Consumer(cluster, follower, after="$") for _ in range(12)]
    for consumer in consumers:
        consumer.send("BLOCK", "0")
    sizes = []

    def measure(source, target, frame):
        sizes.extend(len(payload) for _, payload in frame.services)
        return frame

    cluster.edit = measure
    Client(cluster, leader).ask("SET", "a", bytes(large))
    assert all(one.take() == [{"key": "a", "type": "string"}] for one in consumers)
    assert sum(sizes) < 3 * large


def scattered(cluster, node, count):
    """Consumers that are at different places of the log, and go on from there."""
    consumers = [Consumer(cluster, node, after="+") for _ in range(count)]
    for consumer in consumers:
        consumer.read()
        consumer.read()
        write(cluster, "v", 1)
    return consumers


def hold_parts(cluster):
    """Keep the answers to LOG from leaving their node. Returns the list in which they collect."""
    held = []

    def hold(history_of_node, answer):
        history_of_node._answer = lambda question, done: (
            held.append(partial(answer, question, done))
            if question.kind == history.LOG
            else answer(question, done)
        )

    for member in cluster.members.values():
        hold(member.history, member.history._answer)
    return held


def test_consumers_that_catch_up_do_not_all_fetch_their_entries_at_once():
    """So many parts of the log would fill the queue of the connection between the nodes, too."""
    cluster = Cluster()
    consumers = scattered(cluster, cluster.follower(), 8)
    held = hold_parts(cluster)
    for consumer in consumers:
        consumer.send()
    while held:
        assert len(held) <= 2
        held.pop(0)()
        cluster.pass_ms(10)
    assert [len(consumer.take()) for consumer in consumers] == [8, 7, 6, 5, 4, 3, 2, 1]


@pytest.mark.slow
def test_consumers_do_not_wait_one_after_the_other_for_a_leader_that_is_silent():
    cluster = Cluster()
    consumers = scattered(cluster, cluster.follower(), 8)
    hold_parts(cluster)
    for consumer in consumers:
        consumer.send("BLOCK", "100")
    cluster.pass_s(4)
    assert all(consumer.client.replies == {1: b"*-1\r\n"} for consumer in consumers)


def test_a_consumer_does_not_get_an_answer_that_is_older_than_its_question():
    cluster = Cluster()
    leader, follower = cluster.leader(), cluster.follower()
    written = write(cluster, "old", 1)
    early, late = Consumer(cluster, follower), Consumer(cluster, follower, stream=STREAM + "*")
    assert early.read_all() == late.read_all() == written
    cluster.slow.add((leader, follower))
    cluster.members[follower].feed.waiting.returns.send = _finds_no_key(cluster, follower)
    early.send()
    written += write(cluster, "new", 1)
    late.send()
    cluster.release()
    late.take()
    assert late.seen == written


def _finds_no_key(cluster, node):
    """Stands for `Returns.send`, and answers the feed's EXISTS without asking the leader."""
    send = cluster.members[node].feed.waiting.returns.send
    return lambda item: (
        item.origin.deliver(0, b":0\r\n") if item.spec.name == "EXISTS" else send(item)
    )


@pytest.mark.parametrize("forgets", [False, True])
def test_an_entry_with_very_many_keys_is_collected_in_parts(forgets, monkeypatch):
    """A reader with all of them would be too large to be kept, so each XREAD would collect them again."""
    monkeypatch.setattr(feed_reader, "_REPLY_BYTES", 1000)
    monkeypatch.setattr(feed, "_KEPT_BYTES_MAX", 12_000)
    cluster = Cluster(1, shards=2)
    written, many = write(cluster, "old", 2), keys(150)
    Client(cluster, 1).ask("MSET", *(word for key in many for word in (key, "v")))
    later = write(cluster, "new", 2)
    consumer, service = Consumer(cluster), cluster.members[1].feed
    while consumer.read("COUNT", "4") is not None:
        (key,) = service.kept
        if forgets:
            service._unkeep(key)
    assert consumer.seen[:2] == written and consumer.seen[-2:] == later
    assert sorted(consumer.seen[2:-2]) == sorted((key, "v") for key in many)


def test_consumers_that_catch_up_take_turns_with_other_clients(monkeypatch):
    for module in (feed, feed_reader):
        monkeypatch.setattr(module, "TICK_BYTES", 200)
    cluster = Cluster(1, shards=4)
    written = write(cluster, "v", 60)
    consumers = [Consumer(cluster) for _ in range(3)]
    for consumer in consumers:
        consumer.send()
    readers = [read.reader for read in cluster.members[1].feed.reads]
    assert len(readers) == 3
    for _ in range(8):
        before = sum(len(reader.found) for reader in readers)
        cluster.pass_ms(10)
        assert sum(len(reader.found) for reader in readers) - before <= 25
    assert all(reader.scanned for reader in readers)
    for consumer in consumers:
        consumer.take()
        assert consumer.read_all() == written


@pytest.mark.long
@pytest.mark.parametrize("seed", range(12))
def test_random_histories_come_whole_and_once(seed, monkeypatch):
    rng = random.Random(seed)
    monkeypatch.setattr(history, "_PART_BYTES", rng.choice((1, 400, 100_000)))
    for module in (feed, feed_reader):
        monkeypatch.setattr(module, "TICK_BYTES", 300 if seed % 2 else 100_000)
    cluster = Cluster()
    consumers, written, upper = [Consumer(cluster, node) for node in (1, 2, 3)], [], 0
    for number in range(1, 30):
        cluster.pass_ms(300)
        chosen = rng.sample(keys(), 4)
        client = Client(cluster, rng.randint(1, 3))
        assert (
            client.transact(*(f"SET {key} {number}" for key in chosen))
            == b"*4\r\n" + 4 * b"+OK\r\n"
        )
        written += [(key, f"{number}") for key in chosen]
        cluster.pass_ms(50)
        if rng.random() < 0.3 and upper:
            leader = cluster.members[cluster.leader(upper)]
            assert leader.splitting.give(upper, 0, state(cluster, upper).epoch) == ""
            cluster.pass_ms(500)
            upper = 0
        elif rng.random() < 0.3 and not upper:
            split(cluster, 0, rng.randrange(4000, 12000), upper := number)
        elif rng.random() < 0.15:
            cluster.stop(victim := cluster.leader())
            cluster.start(victim)
            cluster.settle()
        consumer = rng.choice(consumers)
        consumer.node = rng.choice((consumer.node, 1, 2, 3))
        consumer.read("COUNT", f"{rng.randint(1, 20)}")
    for consumer in consumers:
        seen = consumer.read_all("COUNT", "7")
        assert sorted(seen, key=lambda one: one[0]) == sorted(written, key=lambda one: one[0])


@pytest.mark.slow
def test_changes_come_from_old_segments_across_a_split_a_merge_and_restarts(monkeypatch):
    cluster = small()
    consumer = Consumer(cluster, after="+")
    consumer.read()
    written = write(cluster, "first", 30)
    split(cluster)
    written += write(cluster, "second", 30)
    merge(cluster)
    monkeypatch.setattr(ClusterState, "has_ended", lambda self, shard: shard == 1)
    end(cluster, 1)
    written += write(cluster, "third", 30)
    for number in (1, 2, 3):
        restart(cluster, number)
    end(cluster, 1)
    assert old_files(cluster)
    for _ in range(6):
        consumer.read("COUNT", "13")
        cluster.members[1].feed.kept.clear()
    assert consumer.read_all() == Consumer(cluster, 2).read_all() == written


@pytest.mark.parametrize("block_ms", ["1", "100"])
def test_a_reader_with_short_waits_learns_that_changes_are_gone(block_ms):
    cluster = small(1)
    consumer = Consumer(cluster, after="+")
    consumer.read()
    written = [change for number in range(40) for change in write(cluster, f"{number:020}")]
    cluster.disks[1].flip_at(old_files(cluster)[3], 2000)
    replies = [consumer.read("BLOCK", block_ms) for _ in range(5)]
    assert any(str(reply).startswith("GONE") for reply in replies)
    assert consumer.seen == written[: len(consumer.seen)]


def test_a_damaged_old_segment_is_gone_and_not_a_wait_for_ever():
    cluster = small(1)
    consumer = Consumer(cluster, after="+")
    consumer.read()
    written = [change for number in range(40) for change in write(cluster, f"{number:020}")]
    cluster.disks[1].flip_at(old_files(cluster)[3], 2000)
    while isinstance(reply := consumer.read("BLOCK", "0"), list):
        pass
    assert reply is not ... and reply.startswith("GONE")
    assert consumer.seen == written[: len(consumer.seen)]


def test_damage_to_the_oldest_entry_of_the_log_stops_no_consumer_with_a_later_id():
    cluster = Cluster(1)
    cluster.pass_ms(100)
    write(cluster, "oldest")
    cluster.nodes[1].replicas[0].core.log.cache_bytes_max = 100
    write(cluster, "later")
    consumer = Consumer(cluster, after="+")
    consumer.read()
    written, disk = write(cluster, "newest"), cluster.disks[1]
    name = [one for one in disk.list() if one.endswith(".log")][-1]
    disk.flip_at(name, disk.open(name).pread(0, 1 << 16).index(b"oldest"))
    assert consumer.read_all() == written


def test_short_waits_from_0_do_not_learn_of_damage_before_the_first_change():
    """This limit is documented. A node keeps no reader for a client without an ID."""
    cluster = small(1)
    Consumer(cluster, after="+").read()
    for number in range(40):
        write(cluster, f"{number:020}")
    cluster.disks[1].flip_at(old_files(cluster)[0], 2000)
    consumer = Consumer(cluster)
    assert [consumer.read("BLOCK", "50") for _ in range(3)] == [None] * 3
    assert consumer.read("BLOCK", "2000").startswith("GONE")


@pytest.mark.parametrize("is_unblocked", [False, True])
@pytest.mark.parametrize("has_begun", [False, True])
def test_a_read_without_block_that_is_ended_in_an_outage_gets_no_nil(is_unblocked, has_begun):
    cluster = Cluster()
    write(cluster, "v")
    client = Client(cluster, cluster.follower())
    member = cluster.members[client.number]
    ticket = client.send("XREAD", "STREAMS", STREAM, "0")
    while has_begun and not member.feed.reads:
        cluster.step()
    for other in cluster.nodes.keys() - {client.number}:
        cluster.stop(other)
    if is_unblocked:
        member.waiting.unblock(client.session, b"")
    else:
        member.waiting.end_input(client.session)
    cluster.pass_s(15)
    assert client.replies[ticket].startswith(b"-CLUSTERDOWN")
    assert cluster.idle()
