"""Requests for locks that share a batch with scripts which turn out to need other shards."""

import pytest

from quoit.node.services.participant import Prepare
from quoit.shard.locks import Locks
from tests.unit.node.harness import Client, Cluster
from tests.unit.node.held_letters import HeldLetters, key_in
from tests.unit.node.transactions.test_spanning import settled


@pytest.mark.parametrize("scripts", [1, 3])
def test_a_transaction_does_not_overtake_the_commands_behind_such_scripts(scripts):
    """Each script would cost them a whole transaction, until they ran long after their nodes had given up."""
    cluster = Cluster(shards=2)
    near, far = key_in(cluster, 0), key_in(cluster, 1)
    first, writer, last, *others = [Client(cluster, cluster.leader(0)) for _ in range(3 + scripts)]
    held = HeldLetters(cluster, Prepare)
    first.transact(f"APPEND {near} a", f"INCR {far}")
    for client in others:
        client.ask("EVAL", "return redis.call('INCR', ARGV[1])", "1", near, far)
    writer.ask("APPEND", near, "b")
    last.transact(f"APPEND {near} c", f"INCR {far}")
    held.release()
    cluster.pass_ms(100)
    assert writer.ask("GET", near) == b"$3\r\nabc\r\n"
    assert writer.ask("GET", far) == b"$1\r\n%d\r\n" % (2 + scripts)
    assert settled(cluster)


def test_many_keys_are_not_locked_anew_for_each_such_script(monkeypatch):
    """All of that would happen in one turn, which could outlast the election time-out."""
    cluster = Cluster(shards=2)
    near, far = key_in(cluster, 0), key_in(cluster, 1)
    first, last, *others = [Client(cluster, cluster.leader(0)) for _ in range(5)]
    keys = [f"{{{near}}}{number}" for number in range(1001)]
    sizes, grant = [], Locks._grant

    def counting(locks, lend, *more):
        sizes.append(len(lend.keys))
        grant(locks, lend, *more)

    monkeypatch.setattr(Locks, "_grant", counting)
    held = HeldLetters(cluster, Prepare)
    first.transact(f"INCR {near}", f"INCR {far}")
    for client in others:
        client.ask("EVAL", "return redis.call('INCR', ARGV[1])", "1", near, far)
    last.ask("DEL", *keys, far)
    held.release()
    cluster.pass_ms(100)
    assert sizes.count(len(keys)) == 1
    assert settled(cluster)
