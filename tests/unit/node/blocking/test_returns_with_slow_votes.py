"""If a contract looks through all keys, one slow vote fails the push that puts an element back."""

import pytest

from quoit.node.services.participant import Vote
from quoit.shard.holders import HOLDERS_LEVEL
from tests.contracts.shop import library
from tests.unit.node.harness import Client, Cluster
from tests.unit.node.held_letters import HeldLetters, another_leaders_shard, key_in
from tests.unit.node.receipts.test_receipts import count

ONE_PUSH = pytest.mark.xfail(
    strict=True, reason="below level 9, no push is repeated for a client that counts its commands"
)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("counts", "is_old"),
    [(False, False), (True, False), (False, True), pytest.param(True, True, marks=ONE_PUSH)],
)
def test_an_element_goes_back_once_although_a_shard_votes_late(counts, is_old):
    cluster = Cluster(shards=2)
    queue, far = key_in(cluster, 0, "q"), another_leaders_shard(cluster)
    other = Client(cluster, cluster.leader())
    client = Client(cluster, min(set(cluster.followers()) - {cluster.leader(far)}))
    other.ask("FUNCTION", "LOAD", library("q*", "redis.call('KEYS', 'worker:*')"))
    other.ask("RPUSH", queue, "job")
    if is_old:
        for node in cluster.nodes.values():
            node.commands.level = HOLDERS_LEVEL - 1
    if counts:
        count(client, 1)
    cluster.slow.add((other.number, client.number))
    client.ask("BLPOP", queue, "0")
    assert other.ask("LLEN", queue) == b":0\r\n"
    client.node.commands.close_session(client.session)
    votes = HeldLetters(cluster, Vote)
    cluster.release()
    # The push and its repetition both fail.
    cluster.pass_s(3)
    votes.release()
    cluster.pass_s(1)
    assert other.ask("LLEN", queue) == b":1\r\n"
    assert cluster.idle()
