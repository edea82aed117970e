"""Elements go back although they are too large for one write, or a list for a transaction over shards."""

from itertools import cycle

import pytest

from quoit.base import limits
from quoit.node.dispatcher import UNKNOWN
from quoit.node.services.returning import Return
from quoit.node.services.waiting import Waiting
from tests.unit.node.harness import Client, Cluster
from tests.unit.node.held_letters import another_leaders_shard, key_in
from tests.unit.node.receipts.test_receipts import count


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


class LargePop:
    """A pop that has taken more than an entry can store. Its node has not seen the reply yet."""

    def __init__(self, monkeypatch, end, *, is_counted, key_count=1):
        monkeypatch.setattr(limits, "ENTRY_BYTES_MAX", 100_000)
        self.cluster = cluster = Cluster(shards=key_count)
        keys = [key_in(cluster, shard) for shard in range(key_count)]
        self.other, self.client = Client(cluster, 1), Client(cluster, cluster.follower(0))
        is_list = end in ("LEFT", "RIGHT")
        for number in map(str, range(22)):
            words = ("RPUSH", keys[-1]) if is_list else ("ZADD", keys[-1], number)
            assert self.other.ask(*words, number.ljust(6000 if is_list else 3000))[:1] == b":"
        self.read = ("LRANGE" if is_list else "ZRANGE", keys[-1], "0", "-1")
        self.before = self.contents()
        self.words = (
            "BLMPOP" if is_list else "BZMPOP",
            "0",
            str(key_count),
            *keys,
            end,
            "COUNT",
            "21",
        )
        if is_counted:
            count(self.client, 1)
        self.held = []
        with monkeypatch.context() as patch:
            patch.setattr(Waiting, "tried", lambda *args: self.held.append(args))
            self.client.send(*self.words)
            cluster.run()
        assert self.contents()[0] == b"*1"

    def contents(self):
        return self.other.ask(*self.read).split()

    def abandon(self):
        self.client.node.commands.close_session(self.client.session)
        Waiting.tried(*self.held[0])
        self.cluster.pass_ms(4000, 50)
        assert self.cluster.idle()


@pytest.mark.slow
@pytest.mark.parametrize("end", ["LEFT", "RIGHT", "MIN"])
@pytest.mark.parametrize(("is_counted", "key_count"), [(False, 1), (True, 1), (True, 2)])
def test_more_than_an_entry_goes_back_in_order(monkeypatch, end, is_counted, key_count):
    pop = LargePop(monkeypatch, end, is_counted=is_counted, key_count=key_count)
    pop.abandon()
    assert pop.contents() == pop.before


@pytest.mark.slow
@pytest.mark.parametrize("is_counted", [False, True])
def test_each_part_goes_back_once_although_its_reply_is_lost(monkeypatch, is_counted):
    pop = LargePop(monkeypatch, "LEFT", is_counted=is_counted)
    deliver, is_lost = Return.deliver, cycle([True, False])

    def lose_every_other(self, ticket, reply):
        deliver(self, ticket, UNKNOWN if next(is_lost) else reply)

    monkeypatch.setattr(Return, "deliver", lose_every_other)
    pop.abandon()
    assert pop.contents() == pop.before


def test_a_pop_whose_reply_cannot_be_forwarded_loses_its_elements_as_documented(monkeypatch):
    monkeypatch.setattr(limits, "FRAME_BYTES_SOFT", 50_000)
    monkeypatch.setattr(limits, "FORWARDED_REPLY_BYTES_MAX", 100_000)
    pop = LargePop(monkeypatch, "LEFT", is_counted=False)
    pop.abandon()
    assert pop.contents()[0] == b"*1"


def test_parts_are_lost_as_documented_if_the_receipt_of_their_release_is_replaced(monkeypatch):
    pop = LargePop(monkeypatch, "LEFT", is_counted=True)
    with monkeypatch.context() as patch:
        patch.setattr(Return, "deliver", lambda self, ticket, reply: self.returns.pause(self))
        pop.client.node.commands.close_session(pop.client.session)
        Waiting.tried(*pop.held[0])
        pop.cluster.run()
    pop.other.ask("RPUSH", "next", "job")
    count(pop.other, 9)  # This number has the same place.
    assert b"job" in pop.other.ask("BLPOP", "next", "0")
    pop.cluster.pass_s(1)
    assert pop.cluster.idle()
    assert pop.contents()[0] == b"*1"
