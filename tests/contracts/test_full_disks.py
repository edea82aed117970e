"""Contracts run for deletions on a full disk, too, as the guide describes it."""

import pytest

from tests.contracts.shop import library
from tests.unit.node.disk.test_full_disk import OK, fill
from tests.unit.node.harness import Client, Cluster

DELETED = b":1\r\n"
DISK_FULL = b"-DISKFULL"


def full_store(body, sizes):
    """A client of a full store with one key of each size, and these keys. Their contract has this body."""
    cluster = Cluster(size=1)
    client = Client(cluster, 1)
    keys = [f"doc:{number}" for number in range(len(sizes))]
    for key, size in zip(keys, sizes, strict=True):
        assert client.ask("SET", key, "x" * size) == OK
    assert client.ask("FUNCTION", "LOAD", library("doc:*", body)) == b"$4\r\nrule\r\n"
    fill(cluster)
    return client, keys


def test_a_contract_refuses_deletions_on_a_full_disk_and_cannot_be_removed():
    client, keys = full_store("return redis.error_reply('REFUSED keep it')", [1])
    assert client.ask("DEL", keys[0]) == b"-REFUSED keep it\r\n"
    assert client.ask("FUNCTION", "DELETE", "rule").startswith(DISK_FULL)
    assert client.ask("FLUSHALL") == OK


@pytest.mark.slow
@pytest.mark.parametrize("keeps_copies", [False, True])
def test_deletions_find_the_disk_full_if_their_contract_keeps_copies(keeps_copies):
    body = "redis.call('SET', 'trash:' .. key, old)" if keeps_copies else ""
    client, keys = full_store(body, [100_000] * 20)
    replies = [client.ask("DEL", key) for key in keys]
    assert replies[0] == DELETED
    assert replies[-1].startswith(DISK_FULL if keeps_copies else DELETED)
    assert client.ask("EXISTS", *keys) == b":%d\r\n" % (len(keys) - replies.count(DELETED))
