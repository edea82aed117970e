"""Patterns that read the names of keys byte by byte must not hold up the node."""

from collections import Counter

import pytest

from quoit.data.glob import Glob
from quoit.node.services import feed, feed_reader
from tests.unit.node.backups.test_feed import Consumer
from tests.unit.node.harness import Client, Cluster


@pytest.mark.slow
@pytest.mark.parametrize("options", [(), ("COUNT", "1")])
def test_a_slow_pattern_reads_the_names_of_a_large_entry_in_parts(options, monkeypatch):
    cluster = Cluster(1)
    wanted = (0, 16, 17, 59)
    names = [f"{n}{':x:' * (n in wanted)}".ljust(60_000, "a") for n in range(60)]
    words = (word for name in names for word in (name, "v"))
    assert Client(cluster, 1).ask("MSET", *words) == b"+OK\r\n"
    matches, read = Glob.matches, Counter()

    def counting(glob, subject, spend=None):
        read[cluster.clock.now_us()] += len(subject)
        return matches(glob, subject[:8], spend)

    monkeypatch.setattr(Glob, "matches", counting)
    seen = Consumer(cluster, stream="__keyspace@0__:*:?:*").read_all(*options)
    assert seen == [(names[n], "v") for n in wanted]
    assert max(read.values()) < 1_200_000


@pytest.mark.slow
@pytest.mark.parametrize("forgets", [False, True])
@pytest.mark.parametrize("count", ["1", "1000"])
def test_a_slow_pattern_gives_the_same_changes_as_a_plain_one(count, forgets, monkeypatch):
    monkeypatch.setattr(feed_reader, "_SLOW_NAMES_BYTES", 30)
    if forgets:
        monkeypatch.setattr(feed, "_KEPT_MAX", 0)
    cluster = Cluster(1, shards=2)
    for value in "ab":
        words = (word for n in range(60) for word in (f"k{n}", value))
        assert Client(cluster, 1).ask("MSET", *words) == b"+OK\r\n"
    cluster.pass_ms(100)
    plain = Consumer(cluster, stream="__keyspace@0__:*7").read_all()
    assert len(plain) == 12
    assert Consumer(cluster, stream="__keyspace@0__:*[7]").read_all("COUNT", count) == plain
