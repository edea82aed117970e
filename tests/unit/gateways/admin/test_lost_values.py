"""What the console shows of a store that has lost values to a damaged disk."""

import asyncio
from unittest.mock import Mock

import hiredis
import pytest
from aiohttp.test_utils import make_mocked_request

from quoit.data.keys import physical_key
from quoit.gateways.admin import data, queues
from quoit.gateways.admin.answers import Wrong
from quoit.gateways.admin.data_client import DataClient, _args
from quoit.runtime.lost import Loss, LossyEngine
from tests.unit.node.harness import Client, Cluster


class Console(DataClient):
    """Sends its commands straight to the only node. `lost` is what the console's own node reports."""

    received = 0

    def __init__(self, cluster, lost=""):
        super().__init__(Mock(**{"host.member.lost": lost}), None, 0)
        self.client = Client(cluster, 1)

    def shard(self, key):
        return 0

    def may(self, *command):
        return True

    async def _exchange(self, commands):
        reader = hiredis.Reader()
        for command in commands:
            reader.feed(self.client.ask(*map(bytes.decode, _args(command))))
        return [reader.gets() for _ in commands]

    def get(self, route, **match_info):
        return asyncio.run(route(make_mocked_request("GET", "/", match_info=match_info), self))


def lose(cluster, records):
    cluster.stop(1)
    below = cluster.engines[1]
    below.write([([], dict.fromkeys(records))])
    loss = Loss(1, [(record, record + b"\0") for record in records], None)
    cluster.engines[1] = LossyEngine(below, 0, 1 << 20, [loss])
    cluster.start(1)
    cluster.settle()


def test_a_hash_with_lost_fields_does_not_hide_the_other_keys():
    cluster = Cluster(1)
    client = Client(cluster, 1)
    client.ask("SET", "intact", "1")
    client.ask("HSET", "h", *(word for n in range(600) for word in (f"f{n}", f"<{n}>" * 20)))
    client.ask("HEXPIRE", "h", "100", "FIELDS", "1", "f300")
    lose(cluster, [key for key, raw in cluster.engines[1].scan(b"", b"\xff") if b"<300>" in raw])
    cluster.clock.wall_shift_ms += 200_000
    console = Console(cluster)
    assert console.client.ask("HLEN", "h").startswith(b"-LOST")

    listed = [(one.key, one.size, one.count) for one in console.get(data.keys).keys]
    assert listed == [("h", None, None), ("intact", 1, None)]
    with pytest.raises(Wrong) as caught:
        console.get(data.value, id="aA")
    assert "damaged" in caught.value.answer.text


def test_a_lost_key_of_one_queue_does_not_hide_the_other_figures():
    cluster = Cluster(1)
    Client(cluster, 1).transact(
        "SADD rq:queues rq:queue:a rq:queue:b", "RPUSH rq:queue:a 1", "RPUSH rq:queue:b 2"
    )
    lose(cluster, [physical_key(0, b"rq:queue:a")])
    found = Console(cluster).get(queues.queues)
    assert [(one.name, one.waiting) for one in found.queues] == [("a", None), ("b", 1)]
    assert not found.complete


@pytest.mark.parametrize("key", [b"_kombu.binding.mail", b"arq:in-progress:1"])
def test_a_lost_key_that_only_a_scan_would_find_makes_the_queues_incomplete(key):
    cluster = Cluster(1)
    Client(cluster, 1).transact(
        "SADD _kombu.binding.mail mail::mail",
        "RPUSH mail task",
        "ZADD arq:queue 1 1",
        "SET arq:in-progress:1 1",
    )
    before = Console(cluster).get(queues.queues)
    lose(cluster, [physical_key(0, key)])
    after = Console(cluster, lost="1 key is lost").get(queues.queues)
    assert before.complete and after.queues != before.queues
    assert not after.complete
    # console.md states this limit: a node without losses of its own does not know.
    assert Console(cluster).get(queues.queues).complete
