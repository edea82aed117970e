"""How large the collections of RENAME and COPY may be between shards (docs/reference/limits.md)."""

import pytest

from quoit.base import limits
from quoit.node.services.coordinator import Coordinator
from quoit.wire import resp
from tests.unit.node.harness import Client, Cluster
from tests.unit.node.held_letters import key_in

TOO_MUCH = b"-ERR too much is needed from one shard"


@pytest.fixture
def cluster(monkeypatch):
    monkeypatch.setattr(limits, "LENT_BYTES_MAX", 32_000)
    return Cluster(size=1, shards=2)


def list_in(cluster, shard, kilobytes):
    key = key_in(cluster, shard)
    Client(cluster, 1).ask("RPUSH", key, *["x" * 1000] * kilobytes)
    return key


@pytest.mark.parametrize("command", ["RENAME {} {}", "COPY {} {} REPLACE"])
@pytest.mark.parametrize("sizes", [(29, 28), (33, 1), (1, 33)])
def test_both_the_source_and_the_old_target_must_fit(cluster, command, sizes):
    client = Client(cluster, 1)
    keys = [list_in(cluster, shard, size) for shard, size in enumerate(sizes)]
    reply = client.ask(*command.format(*keys).split())
    lengths = tuple(int(client.ask("LLEN", key)[1:]) for key in keys)
    if max(sizes) > 32:
        assert reply.startswith(TOO_MUCH)
        assert lengths == sizes
    else:
        assert reply in (resp.OK, resp.ONE)
        assert lengths[1] == sizes[0]


def test_a_rename_within_a_slot_has_a_limit_if_its_transaction_uses_another_shard(cluster):
    client, key = Client(cluster, 1), list_in(cluster, 0, 33)
    rename = f"RENAME {key} {{{key}}}:old"
    assert client.transact(rename, f"SET {key_in(cluster, 1)} 1").startswith(TOO_MUCH)
    assert client.transact(rename) == resp.array([resp.OK])


def test_a_collection_that_takes_too_long_to_store_stays_where_it_is(cluster, monkeypatch):
    client, source, target = Client(cluster, 1), list_in(cluster, 0, 20), key_in(cluster, 1)
    prepare = Coordinator._prepare

    def slowly(self, *args):
        prepare(self, *args)
        cluster.clock.us += limits.PREPARE_US
        self.tick(cluster.clock.now_us())

    with monkeypatch.context() as patch:
        patch.setattr(Coordinator, "_prepare", slowly)
        assert client.ask("RENAME", source, target).startswith(b"-CLUSTERDOWN")
    assert client.ask("LLEN", source) == resp.integer(20)
    assert client.ask("EXISTS", target) == resp.ZERO
