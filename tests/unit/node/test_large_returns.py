"""An element goes back although one of the lists has become too large for a transaction over shards."""

import pytest

from quoit.base import limits
from quoit.node.dispatcher import UNKNOWN
from quoit.node.services.returning import Return
from quoit.node.services.waiting import Waiting
from tests.unit.node.harness import Client, Cluster
from tests.unit.node.held_letters import another_leaders_shard, key_in
from tests.unit.node.test_receipts import count


@pytest.mark.parametrize("large", [0, 1])
@pytest.mark.parametrize("is_repeated", [False, True])
def test_an_element_goes_back_unless_a_repetition_has_got_it(monkeypatch, large, is_repeated):
    monkeypatch.setattr(limits, "LENT_BYTES_MAX", 1000)
    cluster = Cluster(shards=4)
    keys = key_in(cluster, 0), key_in(cluster, another_leaders_shard(cluster))
    other, client = Client(cluster, 1), Client(cluster, cluster.follower(0))
    other.ask("RPUSH", keys[1], "job")
    count(client, 1)
    held = []
    with monkeypatch.context() as patch:
        patch.setattr(Waiting, "tried", lambda *args: held.append(args))
        client.send("BLPOP", *keys, "0")
        cluster.run()
    other.ask("RPUSH", keys[large], "x" * 2000)
    if is_repeated:
        again = Client(cluster, cluster.leader(0))
        count(again, 1, again=1)
        assert again.ask("BLPOP", *keys, "0").endswith(b"job\r\n")
    client.node.commands.close_session(client.session)
    Waiting.tried(*held[0])
    cluster.pass_s(2)
    assert other.ask("LRANGE", keys[1], "0", "-1").count(b"job") == (0 if is_repeated else 1)
    assert cluster.idle()


@pytest.mark.parametrize("repeats", ["never", "before", "after"])
def test_an_element_goes_back_once_although_the_reply_to_its_release_is_lost(monkeypatch, repeats):
    monkeypatch.setattr(limits, "LENT_BYTES_MAX", 1000)
    cluster = Cluster(shards=4)
    keys = key_in(cluster, 0), key_in(cluster, another_leaders_shard(cluster))
    other, client = Client(cluster, 1), Client(cluster, cluster.follower(0))
    again = Client(cluster, cluster.leader(0))
    other.ask("RPUSH", keys[1], "job")
    count(client, 1)
    count(again, 1, again=1)
    held, lost = [], []
    with monkeypatch.context() as patch:
        patch.setattr(Waiting, "tried", lambda *args: held.append(args))
        client.send("BLPOP", *keys, "0")
        cluster.run()
    other.ask("RPUSH", keys[1], "x" * 2000)
    if repeats == "before":
        assert again.ask("BLPOP", *keys, "0").endswith(b"job\r\n")
    deliver = Return.deliver

    def lose_once(self, ticket, reply):
        if self.releases and not lost:
            lost.append(reply)
            reply = UNKNOWN
        deliver(self, ticket, reply)

    monkeypatch.setattr(Return, "deliver", lose_once)
    client.node.commands.close_session(client.session)
    Waiting.tried(*held[0])
    cluster.run()
    assert lost
    if repeats == "after":
        other.ask("LSET", keys[1], "0", "next")
        assert again.ask("BLPOP", *keys, "0").endswith(b"next\r\n")
    cluster.pass_s(1)
    assert other.ask("LRANGE", keys[1], "0", "-1").count(b"job") == (repeats != "before")
    assert cluster.idle()
