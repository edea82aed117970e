"""A transaction that has looked through all keys begins again if a vote is lost, but not if it is slow."""

import pytest

from quoit.node.numbering import Claim, Counted
from quoit.node.services.participant import Prepare, Vote
from tests.unit.node.harness import Client, Cluster
from tests.unit.node.held_letters import HeldLetters, another_leaders_shard, key_in
from tests.unit.node.transactions.test_spanning import settled


@pytest.mark.parametrize("is_forwarded", [False, True])
@pytest.mark.parametrize("lost", [Prepare, Vote])
@pytest.mark.parametrize("fault", ["death", "silence", "new connection"])
def test_a_transaction_with_a_pattern_counts_once_if_a_vote_is_lost(fault, lost, is_forwarded):
    cluster = Cluster(shards=2)
    home, other = cluster.leader(0), cluster.leader(another_leaders_shard(cluster))
    (third,) = set(cluster.nodes) - {home, other}
    client = Client(cluster, third if is_forwarded else home)
    keys = key_in(cluster, 0), key_in(cluster, 1)
    letters = HeldLetters(cluster, lost)
    assert client.transact(*[f"INCR {key}" for key in keys], "KEYS none*") is None
    assert letters.held
    cluster.edit = None
    if fault == "death":
        cluster.stop(other)
    elif fault == "silence":
        cluster.cut |= {(other, home), (other, third), (home, other), (third, other)}
    else:
        cluster.disconnect(home, other)
        cluster.connect(home, other)
    cluster.pass_ms(2000)
    assert client.replies[client.ticket] == b"*3\r\n:1\r\n:1\r\n*0\r\n"
    assert client.ask("MGET", *keys) == b"*2\r\n$1\r\n1\r\n$1\r\n1\r\n"


def test_a_transaction_with_a_pattern_does_not_lock_all_keys_again_if_a_vote_is_slow():
    cluster = Cluster(shards=2)
    client = Client(cluster, cluster.leader(0))
    letters = HeldLetters(cluster, Vote)
    client.transact(f"INCR {key_in(cluster, 0)}", "KEYS none*")
    cluster.pass_ms(1100)
    assert client.replies[client.ticket].startswith(b"-ERR a shard did not store its part")
    letters.release()
    assert client.ask("DBSIZE") == b":0\r\n"
    assert settled(cluster)


@pytest.mark.slow
@pytest.mark.parametrize("is_counted", [False, True])
@pytest.mark.parametrize("listing", [[], ["KEYS none*"]])
def test_only_a_plain_clients_transaction_begins_again_after_it_has_gone(listing, is_counted):
    """docs/how-to/errors.md warns of this late write."""
    cluster = Cluster(shards=2)
    home, other = cluster.leader(0), cluster.leader(another_leaders_shard(cluster))
    gone, client = Client(cluster, home), Client(cluster, other)
    if is_counted:
        gone.session.numbering = Counted(Claim(b"client-1", 1), 1)
    key = key_in(cluster, 1)
    HeldLetters(cluster, Prepare)
    gone.transact(f"INCR {key_in(cluster, 0)}", f"SET {key} old", *listing)
    gone.node.commands.close_session(gone.session)
    cluster.edit = None
    cluster.disconnect(home, other)
    cluster.pass_ms(1500)
    ticket = client.send("SET", key, "new")
    cluster.pass_ms(1000)
    assert client.replies[ticket] == b"+OK\r\n"
    cluster.connect(home, other)
    cluster.pass_ms(500)
    assert client.ask("GET", key) == b"$3\r\n%b\r\n" % (b"new" if is_counted else b"old")
