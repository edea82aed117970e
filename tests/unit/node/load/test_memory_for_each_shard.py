"""Known limits: this work holds some values of every shard at once, so its memory grows with the shards."""

import random

from quoit.backup.archive import Archive
from quoit.backup.place import open_place
from quoit.backup.restore import replayed
from quoit.base import limits
from quoit.node.services.feed import Feed
from quoit.storage.memory import MemoryEngine
from tests.unit.node.backups.test_feed import Consumer
from tests.unit.node.backups.test_history import back_up
from tests.unit.node.harness import Client, Cluster

KEYS = "bcda"
"""One key in each of four shards."""
VALUE = random.Random(0).randbytes(10_000)


def fill(cluster):
    client = Client(cluster, 1)
    for key in KEYS:
        client.ask("SET", key, VALUE)
    return client


def test_a_consumer_of_one_change_holds_an_entry_of_each_shard(monkeypatch):
    cluster, step, held = Cluster(1, shards=4), Feed._step, []
    fill(cluster)

    def noted_step(feed, reader, work, replies):
        held.append(sum(VALUE in reply for reply in replies or ()))
        return step(feed, reader, work, replies)

    monkeypatch.setattr(Feed, "_step", noted_step)
    Consumer(cluster).read("COUNT", "1")
    assert max(held) == len(KEYS)


def test_a_restore_reads_a_part_of_each_log_before_it_applies_any(tmp_path):
    cluster, archive = Cluster(1, shards=4), Archive(open_place(str(tmp_path)))
    back_up(cluster, archive)
    cluster.pass_ms(200)
    fill(cluster)
    moment, engine, sizes = back_up(cluster, archive).moment, MemoryEngine(), []

    def progress(part, size):
        if not any(engine.scan(b"m", b"n")):
            sizes.append(size)

    replayed(archive, archive.chain(moment), engine, moment, progress)
    assert max(sizes) > len(KEYS) * len(VALUE)


def test_only_what_each_shard_lends_has_a_limit(monkeypatch):
    monkeypatch.setattr(limits, "LENT_BYTES_MAX", 2 * len(VALUE))
    client = fill(Cluster(1, shards=4))
    script = (
        "local n = 0 for _, key in ipairs(KEYS) do n = n + redis.call('STRLEN', key) end return n"
    )
    assert client.ask("EVAL", script, "4", *KEYS) == b":40000\r\n"
