"""One call of SCAN may join the pages of several shards. The limit for its names concerns them all."""

import pytest

from quoit.base import limits
from quoit.data.rights import Rights
from quoit.data.users import Selector
from tests.unit.node.harness import Client, Cluster

NAMES = [(b"k%d" % number).ljust(100, b"x") for number in range(64)]
BYTES_MAX = 1000


@pytest.mark.parametrize(("shards", "rule"), [(1, ""), (8, ""), (1, "~k*"), (8, "~k*")])
def test_a_scan_ends_once_its_names_are_too_large(monkeypatch, shards, rule):
    monkeypatch.setattr(limits, "KEYS_BYTES_MAX", BYTES_MAX)
    client = Client(Cluster(size=1, shards=shards), 1)
    client.ask("MSET", *(word for name in NAMES for word in (name, b"v")))
    if rule:
        client.session.rights = Rights("user", (Selector(("+@all", "-@admin"), (rule,)),)).encoded
    cursor, found = b"", []
    while cursor != b"0":
        reply = client.ask("SCAN", cursor or b"0", "COUNT", "10000")
        _, _, cursor, _, *words = reply.split(b"\r\n")
        page = words[1::2]
        # The last shard does not know how much the earlier ones have sent.
        assert sum(map(len, page)) <= 2 * BYTES_MAX + len(NAMES[0])
        found += page
    assert sorted(found) == sorted(NAMES)
