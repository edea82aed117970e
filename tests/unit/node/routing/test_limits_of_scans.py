"""One call of SCAN may join the pages of several shards, each of which counts for itself."""

import pytest

from quoit.base import limits
from quoit.data.commands import keyspace
from tests.known_limits import beyond
from tests.unit.node.harness import Client, Cluster

NAMES = [(b"k%d" % number).ljust(100, b"x") for number in range(64)]


def first_page(shards, *options):
    """The cursor and the names that the first call of SCAN returns."""
    client = Client(Cluster(size=1, shards=shards), 1)
    client.ask("MSET", *(word for name in NAMES for word in (name, b"v")))
    _, _, cursor, _, *words = client.ask("SCAN", "0", "COUNT", "10000", *options).split(b"\r\n")
    return cursor, words[1::2]


@pytest.mark.parametrize("shards", [1, beyond("each shard counts its own keys", 8)])
def test_a_scan_without_matches_stops_at_the_limit_for_keys(monkeypatch, shards):
    monkeypatch.setattr(keyspace, "_SCAN_COUNT_MAX", len(NAMES) // 2)
    cursor, _ = first_page(shards, "MATCH", "*y")
    assert cursor != b"0", "one call has looked at all keys"


@pytest.mark.parametrize("shards", [1, beyond("each shard counts its own names", 8)])
def test_a_scan_stops_at_the_first_name_beyond_the_limit_for_bytes(monkeypatch, shards):
    monkeypatch.setattr(limits, "KEYS_BYTES_MAX", 10 * len(NAMES[0]))
    _, names = first_page(shards)
    assert len(names) <= 11
