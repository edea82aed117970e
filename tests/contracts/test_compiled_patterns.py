"""A node reads its contracts again for each transaction over several shards, so that must be cheap."""

import gc

import pytest

from quoit.data import glob
from tests.contracts.shop import library
from tests.contracts.test_batches import load
from tests.unit.node.harness import Client, Cluster
from tests.unit.node.transactions.test_spanning import OK

REFUSE = "return redis.error_reply('REFUSED closed')"


def test_a_write_to_several_shards_compiles_only_patterns_that_have_changed(monkeypatch):
    client = Client(Cluster(1, shards=2), 1)
    load(client, library("order:[0-9]*", REFUSE))
    assert client.ask("MSET", "a", "1", "b", "1") == OK
    compiled, segments = [], glob._segments
    monkeypatch.setattr(glob, "_segments", lambda text: compiled.append(text) or segments(text))
    assert client.ask("MSET", "a", "2", "b", "2") == OK
    assert not compiled

    load(client, library("[ab]", REFUSE))
    assert client.ask("MSET", "a", "3", "b", "3") == b"-REFUSED closed\r\n"
    load(client, library("[ab]", "return"))
    assert client.ask("MSET", "a", "4", "b", "4") == OK


@pytest.mark.slow
def test_the_patterns_of_replaced_and_deleted_contracts_are_freed():
    def compiled():
        gc.collect()
        globs = [one for one in gc.get_objects() if type(one) is glob.Glob]
        return [one.pattern for one in globs if one.pattern.startswith(b"freed:")]

    client = Client(Cluster(1, shards=2), 1)
    for pattern in ("freed:old:*", "freed:new:*"):
        load(client, library(pattern, REFUSE))
        assert client.ask("SET", "a", "1") == client.ask("SET", "b", "1") == OK
    assert compiled() == [b"freed:new:*"]
    assert client.ask("FUNCTION", "FLUSH") == OK
    assert client.ask("SET", "a", "1") == client.ask("SET", "b", "1") == OK
    assert not compiled()
