"""A repair keeps the writes behind a gap in the log of a node without peers."""

import random
from datetime import datetime

import pytest

from quoit.base.errors import DataLost
from quoit.data.collections.soundness import unused_pages
from quoit.data.effects import decode_effects, index_keys
from quoit.data.keys import MAIN, generation_prefix
from quoit.data.record import generation_of
from quoit.quorum.agreement import EFFECTS
from quoit.runtime.alone import open_log
from quoit.shard.bridging import Bridged
from quoit.shard.splitting import Census
from quoit.storage import log_format as form
from quoit.storage.recovery import segment_numbers
from quoit.storage.segment_reader import SegmentReader
from tests.unit.node.harness import Client, Cluster

READS = {
    "string": ["GET"],
    "text": ["GET"],
    "list": ["LRANGE", "0", "-1"],
    "set": ["SMEMBERS"],
    "hash": ["HGETALL"],
    "zset": ["ZRANGE", "0", "-1", "WITHSCORES"],
    "stream": ["XINFO", "FULL", "COUNT", "0"],
}
KEYS = [f"{{{kind}}}{number}" for kind in READS for number in range(3)]
"""Keys of one kind are in one slot, so RENAME leaves their pages where they are."""


def kind_of(key):
    return key[1 : key.index("}")]


class Store:
    """A store with one node, whose engine is flushed only on demand."""

    def __init__(self, **settings):
        self.cluster = Cluster(1, segment_bytes=1 << 18, **settings)
        self.config = self.cluster.members[1].config
        self.client = Client(self.cluster, 1)

    @property
    def engine(self):
        return self.cluster.engines[1]

    @property
    def sequence(self):
        """The number of the log's newest record."""
        return self.cluster.nodes[1].disk.log.sequence

    def ask(self, *words):
        return self.client.ask(*words)

    def lose(self, *words):
        """Run a command, and return the numbers of its records."""
        first = self.sequence + 1
        assert not self.ask(*words).startswith(b"-")
        return list(range(first, self.sequence + 1))

    def read(self, key):
        name, *rest = READS[kind_of(key)]
        words = [name, "STREAM", key, *rest] if name == "XINFO" else [name, key, *rest]
        return self.ask(*words), self.ask("PEXPIRETIME", key)

    def records(self):
        """Number -> (file, offset, effects) of each record in the log."""
        disk, found = self.cluster.disks[1], {}
        for number in segment_numbers(disk):
            with SegmentReader(disk, number, None) as reader:
                offset = 0
                while (one := reader.next_record(offset)) is not None:
                    at, (_, sequence, payload) = one
                    offset = at + form.RECORD_HEAD + len(payload)
                    effects = [
                        decode_effects(item[5])
                        for item in form.items(payload, 0)
                        if item[:2] == (form.ENTRY, EFFECTS)
                    ]
                    found[sequence] = (form.segment_name(number), at, effects)
        return found

    def repair(self, lost):
        """Kill the node, damage these records, accept the loss, and start again."""
        self.damage(lost)
        return self.accept_loss()

    def damage(self, lost):
        """Kill the node, and damage these records."""
        cluster, disk = self.cluster, self.cluster.disks[1]
        records = self.records()
        cluster.stop(1)
        disk.kill()
        cluster.engines[1] = self.engine.crash(0)
        for sequence in lost:
            name, at, _ = records[sequence]
            file = disk.open(name)
            file.pwrite(at + form.RECORD_HEAD, b"\xff" * 8)
            file.sync()
            file.close()

    def accept_loss(self, *, stop_at_gap=False):
        """Repair the log with which the node refuses to start, and start it."""
        cluster, disk = self.cluster, self.cluster.disks[1]
        with pytest.raises(DataLost) as refusal:
            cluster.start(1)
        self.refusal = str(refusal.value)
        report = None if stop_at_gap else Bridged()
        log, recovery = open_log(
            disk, self.config, self.engine, "here", 1 << 22, accept_loss=True, bridged=report
        )
        self.said = recovery.mended
        log.close()
        disk.kill()
        cluster.start(1)
        cluster.settle()
        cluster.pass_ms(50)
        self.client = Client(cluster, 1)
        self.check()
        return report

    def check(self):
        """All pages have one owner and fit it, and the counts and the expiry index match the records."""
        engine = self.engine
        records = dict(engine.scan(MAIN, b"n"))
        by_prefix = {}
        for address, page in engine.scan(b"s", b"t"):
            if any(address[4:12]):
                by_prefix.setdefault(address[:12], {})[address] = page
        owners = {}
        for physical, raw in records.items():
            if generation_of(raw):
                prefix = generation_prefix(physical, generation_of(raw))
                assert owners.setdefault(prefix, physical) == physical
                assert unused_pages(physical, raw, by_prefix.pop(prefix, {})) == []
        assert not by_prefix
        assert index_keys(records).items() <= dict(engine.scan(b"x", b"y")).items()
        for replica in self.cluster.nodes[1].replicas.values():
            census = Census(replica.slot_records())
            census.step(1 << 30)
            assert replica.state.counts == census.total()
            assert not replica.locks.intents


def random_command(rng, key):
    kind = kind_of(key)
    other = f"{{{kind}}}{rng.randrange(3)}"
    names = [f"member-{rng.randrange(150):020}" for _ in range(rng.choice([1, 1, 3, 60]))]
    value = f"{rng.random():.20f}"
    if rng.random() < 0.15:
        return rng.choice(
            [
                ["DEL", key],
                ["RENAME", key, other],
                ["COPY", key, other, "REPLACE"],
                ["EXPIRE", key, str(rng.randrange(1000, 9000))],
                ["PERSIST", key],
            ]
        )
    count, some = str(rng.randrange(1, 30)), ["FIELDS", str(len(names)), *names]
    choices = {
        "string": [["SET", key, value], ["SET", key, value, "EX", "5000"]],
        "text": [
            ["APPEND", key, value * rng.choice([1, 300])],
            ["SETRANGE", key, str(rng.randrange(3000)), value],
        ],
        "list": [
            ["RPUSH", key, *names],
            ["LPUSH", key, *names],
            ["LPOP", key, count],
            ["LSET", key, count, value],
        ],
        "set": [["SADD", key, *names], ["SADD", key, *names], ["SREM", key, *names]],
        "hash": [
            *[["HSET", key, *(word for name in names for word in (name, value))]] * 2,
            ["HDEL", key, *names],
            ["HEXPIRE", key, str(rng.randrange(1000, 9000)), *some],
        ],
        "zset": [
            *[["ZADD", key, *(word for name in names for word in (value, name))]] * 2,
            ["ZREM", key, *names],
            ["ZPOPMIN", key, count],
        ],
        "stream": [
            *[["XADD", key, "*", "field", value * rng.choice([1, 20])]] * 3,
            ["XGROUP", "CREATE", key, f"g{rng.randrange(2)}", "0", "MKSTREAM"],
            ["XREADGROUP", "GROUP", f"g{rng.randrange(2)}", names[0], "STREAMS", key, ">"],
            ["XGROUP", "DESTROY", key, "g1"],
            ["XTRIM", key, "MAXLEN", count],
        ],
    }
    return rng.choice(choices[kind])


def check_random_gaps(seed):
    """Returns the report of the repair."""
    rng = random.Random(seed)
    store = Store(shards=rng.choice([1, 1, 3]))
    kinds = rng.sample(sorted(READS), rng.choice([1, 2, 7]))
    keys = [key for key in KEYS if kind_of(key) in kinds]
    values = {key: [store.read(key)] for key in keys}
    steps = []

    def step():
        commands = [random_command(rng, rng.choice(keys)) for _ in range(rng.choice([1, 1, 1, 3]))]
        first = store.sequence + 1
        if rng.random() < 0.005:
            store.ask("FLUSHALL")
            named = keys
        else:
            if len(commands) == 1:
                store.ask(*commands[0])
            else:
                store.client.transact(*(" ".join(command) for command in commands))
            named = [key for key in keys if any(key in command for command in commands)]
        for key in named:
            values[key].append(store.read(key))
        steps.append((range(first, store.sequence + 1), named, commands))

    for _ in range(rng.randrange(60)):
        step()
    if rng.random() < 0.7:
        store.engine.flush()
    flushed = store.sequence
    for _ in range(60):
        step()
    store.ask("SET", "{string}last", "1")
    records = store.records()
    writes = [number for number, one in records.items() if number > flushed and one[2]][:-1]
    lost = set()
    for _ in range(rng.choice([1, 1, 2])):
        at = rng.randrange(len(writes))
        lost.update(writes[at : at + rng.choice([1, 2, 6])])
    # A key is touched if a lost entry wrote it, or if it got the pages of such a key by RENAME.
    touched = set()
    for numbers, named, commands in steps:
        if lost.intersection(numbers):
            touched.update(named)
        for command in commands:
            if command[0] == "RENAME" and command[1] in touched:
                touched.add(command[2])

    report = store.repair(lost)
    merged = {key.decode() for _, key in report.merged}
    for key in keys:
        found = store.read(key)
        if key not in touched:
            assert found == values[key][-1], key
        elif key not in merged:
            # RENAME may have brought it the earlier value of another key.
            assert any(found in values[one] for one in keys if kind_of(one) == kind_of(key)), key
    assert {key.decode() for _, key in report.set_back} <= touched
    assert store.ask("GET", "{string}last") == b"$1\r\n1\r\n"
    for _ in range(30):
        step()
    store.check()
    return report


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(8))
def test_every_key_that_no_lost_entry_touched_has_its_newest_value(seed):
    check_random_gaps(seed)


@pytest.mark.long
def test_many_random_gaps():
    for seed in range(1000, 1400):
        check_random_gaps(seed)


def members(first, end):
    return [f"member-{number:020}" for number in range(first, end)]


def test_the_refusal_and_the_repair_say_what_is_missing_and_what_is_kept():
    store = Store()
    store.ask("SET", "a", "1")
    store.cluster.clock.us += 60_000_000
    lost = store.lose("SET", "b", "1") + store.lose("SET", "c", "1")
    store.cluster.clock.us += 60_000_000
    for value in "234":
        store.ask("SET", "c", value)
    store.repair(lost)
    for text in (store.refusal, store.said):
        times = text.split("up to 2 changes are missing, all between ")[1].split(" (")[0]
        first, last = (datetime.fromisoformat(one[:-4]) for one in times.split(" and "))
        assert 120 <= (last - first).total_seconds() <= 121
        assert "3 later changes" in text
    assert store.ask("MGET", "a", "b", "c") == b"*3\r\n$1\r\n1\r\n$-1\r\n$1\r\n4\r\n"


@pytest.mark.parametrize(
    ("add", "size", "first", "missing"),
    [
        ("RPUSH", "LLEN", members(0, 100), members(100, 200)),
        ("SADD", "SCARD", members(0, 100), members(100, 200)),
        ("APPEND", "STRLEN", ["a" * 10_000], ["b" * 10_000]),
    ],
)
def test_a_value_whose_later_changes_rest_on_lost_ones_is_set_back(add, size, first, missing):
    store = Store()
    store.ask(add, "k", *first)
    store.ask(add, "k", "one more")
    before = store.ask(size, "k")
    lost = store.lose(add, "k", *missing)
    store.ask(add, "k", "later")
    assert store.repair(lost) == Bridged(set_back=[(0, b"k")])
    assert store.ask(size, "k") == before


def test_a_key_that_was_renamed_in_the_gap_does_not_share_its_pages():
    store = Store()
    store.ask("RPUSH", "{k}old", *members(0, 100))
    store.engine.flush()
    lost = store.lose("RENAME", "{k}old", "{k}new")
    store.ask("RPUSH", "{k}new", "later")
    assert store.repair(lost) == Bridged(merged=[(0, b"{k}new")])
    assert store.ask("EXISTS", "{k}old") == b":0\r\n"
    assert store.ask("LLEN", "{k}new") == b":101\r\n"


def test_a_transaction_whose_commit_was_lost_is_completed_before_later_writes():
    store = Store(shards=2)
    assert store.client.transact("SET a 1", "SET b 1", "SET {a}2 1", "SET {b}2 1")[:2] == b"*4"
    store.cluster.pass_ms(3000)
    store.ask("SET", "a", "2")
    store.ask("SET", "b", "2")
    commits = [
        number
        for number, (_, _, effects) in store.records().items()
        if any(one.items and None in one.transactions.values() for one in effects)
    ]
    store.repair(commits)
    assert store.ask("MGET", "a", "b", "{a}2", "{b}2").split()[2::2] == [b"2", b"2", b"1", b"1"]


def load(library, function):
    body = f"redis.register_function('{function}', function() return 1 end)"
    return "FUNCTION", "LOAD", "REPLACE", f"#!lua name={library}\n{body}"


@pytest.mark.parametrize("loads_again", [False, True])
def test_a_flush_behind_the_gap_does_not_recover_a_library(loads_again):
    """docs/explanation/storage-and-damage.md states this limit."""
    store = Store()
    store.ask(*load("one", "f"))
    store.ask("SET", "a", "1")
    lost = store.lose(*load("one", "g"))
    store.ask("FLUSHALL")
    if loads_again:
        store.ask(*load("one", "h"))
    assert store.repair(lost).libraries_set_back == loads_again
    assert store.ask("DBSIZE") == b":0\r\n"
    assert store.ask("FCALL", "f", "0") == b":1\r\n"
    store.ask(*load("one", "g"))
    assert store.ask("FCALL", "g", "0") == b":1\r\n"


def test_libraries_that_contradict_each_other_are_set_back():
    store = Store()
    store.ask(*load("one", "f"))
    lost = store.lose(*load("one", "g"))
    store.ask(*load("one", "h"))
    assert store.repair(lost).libraries_set_back
    assert store.ask("FCALL", "f", "0") == b":1\r\n"


def test_libraries_that_were_set_back_are_reported_although_those_behind_a_later_gap_fit():
    store = Store()
    store.ask(*load("one", "f"))
    lost = store.lose(*load("one", "g"))
    store.ask(*load("one", "h"))
    store.ask(*load("two", "i"))
    lost += store.lose("SET", "a", "1")
    store.ask(*load("three", "j"))
    report = store.repair(lost)
    assert store.ask("FCALL", "i", "0").startswith(b"-ERR Function not found")
    assert store.ask("FCALL", "j", "0") == b":1\r\n"
    assert report.libraries_set_back


def test_a_transaction_whose_decision_was_lost_is_aborted():
    store = Store(shards=2)
    store.client.transact("SET a 1", "SET b 1")
    store.cluster.pass_ms(3000)
    store.ask("SET", "{a}2", "later")
    store.ask("SET", "{b}2", "later")
    steps = [
        number
        for number, (_, _, effects) in store.records().items()
        if any(one.transactions for one in effects)
    ]
    store.repair(steps[1:])  # Only the intent is left.
    assert store.ask("MGET", "a", "b") == b"*2\r\n$-1\r\n$-1\r\n"
    assert store.ask("EXISTS", "{a}2", "{b}2") == b":2\r\n"


def test_a_contract_that_was_loaded_behind_the_gap_stays():
    store = Store()
    store.ask("SET", "a", "1")
    lost = store.lose("SET", "lost", "v")
    contract = "name='no', keys='a', callback=function() return redis.error_reply('REFUSED no') end"
    store.ask("FUNCTION", "LOAD", f"#!lua name=shop\nredis.register_contract{{{contract}}}")
    store.repair(lost)
    assert store.ask("SET", "a", "2").startswith(b"-REFUSED")


def test_a_write_far_beyond_the_end_of_a_string_passes_for_a_lost_append():
    """docs/explanation/storage-and-damage.md states this limit."""
    store = Store()
    for _ in range(2):
        store.ask("APPEND", "k", "a" * 10_000)
    lost = store.lose("SET", "other", "v")
    store.ask("SETRANGE", "k", "100000", "later")
    assert store.repair(lost) == Bridged(set_back=[(0, b"k")])
    assert store.ask("STRLEN", "k") == b":20000\r\n"
