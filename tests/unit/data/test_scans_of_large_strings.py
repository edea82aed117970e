"""Pins a limit in limits.md: listing keys reads their strings, and the size of these bounds nothing."""

import pytest

from quoit.data.deadline import Deadline
from quoit.wire import resp

KEYS = 600


@pytest.fixture
def sizes(shard, monkeypatch) -> list[int]:
    """Lets the shard have strings of 1 MiB. Returns the sizes of the records that scans have read."""
    shard.run("SET", 0, bytes(1 << 20))
    (record,) = shard.live().values()
    shard.run("MSET", *[word for number in range(KEYS) for word in (number, "")])
    read = []

    def scan(low, high):
        for key, _ in shard.scan(low, high):
            read.append(len(record))
            yield key, record

    monkeypatch.setattr(shard.view, "_engine_scan", scan)
    return read


def test_one_scan_reads_hundreds_of_megabytes_although_no_key_matches(shard, sizes):
    reply = shard.run("SCAN", 0, "MATCH", "none*", "COUNT", 1000)
    assert reply == resp.array([resp.bulk(b"0"), resp.array([])])
    assert sum(sizes) > KEYS << 20


def test_a_small_count_keeps_a_scan_short(shard, sizes):
    shard.run("SCAN", 0, "MATCH", "none*", "COUNT", 10)
    assert len(sizes) == 11


def test_a_scan_notices_its_deadline_only_after_hundreds_of_large_strings(shard, sizes):
    shard.view.deadline = Deadline().begin(lambda: 1, 0, 0)
    assert shard.run("SCAN", 0, "COUNT", 1000).startswith(b"-ERR the command ran for too long")
    assert 500 < len(sizes) < KEYS


def test_randomkey_reads_the_strings_of_all_keys_among_which_it_chooses(shard, sizes):
    shard.run("RANDOMKEY")
    assert 16 <= len(sizes) <= 32
