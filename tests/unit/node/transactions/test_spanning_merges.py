"""Transactions over several shards, one of which is merged with its neighbour meanwhile."""

import pytest

from quoit.base.slots import slot_of
from quoit.cluster.state import ClusterState
from quoit.data.table import COMMANDS
from quoit.node.services.participant import Done, End, Vote
from quoit.placement.shard_map import ShardRange
from quoit.shard.batch import SPANNING, Transaction
from quoit.shard.items import Item
from tests.unit.node.harness import Client, Cluster
from tests.unit.node.held_letters import HeldLetters, HeldReads, key_in
from tests.unit.node.splits.test_splitting import merge, split

OK = b"+OK\r\n"
TAKER, GIVER, OTHER = 0, 1, 2


@pytest.fixture
def cluster():
    """The giver and the taker are neighbours, and each shard has a leader of its own."""
    cluster = Cluster()
    split(cluster, TAKER, 8192, GIVER)
    split(cluster, GIVER, 12288, OTHER)
    for shard, node in ((TAKER, 1), (GIVER, 2), (OTHER, 3)):
        leader = cluster.leader(shard)
        if leader != node:
            cluster.nodes[leader].replicas[shard].core.transfer(node, cluster.clock.us)
            cluster.pass_ms(300)
        assert cluster.leader(shard) == node
    return cluster


def end_merged(cluster):
    """The cluster's record says that the merge is complete. Each node compares its replicas with it every
    100 ms."""
    places = tuple(ShardRange(shard, 0, 0, (1, 2, 3)) for shard in (TAKER, OTHER))
    for member in cluster.members.values():
        member.cluster.state = ClusterState(shards=places, next_shard=OTHER + 1)
    cluster.pass_ms(110)
    assert not any(GIVER in node.replicas for node in cluster.nodes.values())


def send_with_home(client, home, *lines):
    """Send EXEC to a home that need not have any of the keys, as when the client's node has an old map."""
    client.ticket += 1
    queue = [(0, COMMANDS[line.split()[0].encode()], line.encode().split()) for line in lines]
    item = Item(client.session, client.ticket, SPANNING, Transaction({}, queue), 0, 2)
    client.session.unanswered[home] = 1
    client.node.commands.dispatch(home, item, False)
    return client.ticket


@pytest.mark.slow
def test_a_shard_that_gave_its_slots_away_is_no_transactions_home(cluster):
    given, other = key_in(cluster, GIVER), key_in(cluster, OTHER)
    client = Client(cluster, 1)
    client.ask("MSET", given, "old", other, "old")
    cluster.slow = {(1, 2)}
    ticket = client.send("MSET", given, "new", other, "new")
    cluster.run()
    late, cluster.waiting, cluster.slow = cluster.waiting, [], set()
    merge(cluster, GIVER, TAKER)
    letters = HeldLetters(cluster, End)
    cluster.frames += late
    cluster.pass_ms(20)
    end_merged(cluster)
    cluster.pass_ms(500)
    letters.release()
    cluster.pass_ms(1_500)
    assert client.replies[ticket] == OK
    for number in (1, 2, 3):
        reply = Client(cluster, number).ask("MGET", given, other)
        assert reply == b"*2\r\n$3\r\nnew\r\n$3\r\nnew\r\n"


@pytest.mark.slow
def test_a_shard_does_not_give_its_slots_away_while_it_is_a_transactions_home(cluster):
    other = key_in(cluster, OTHER)
    client = Client(cluster, cluster.leader(GIVER))
    letters = HeldLetters(cluster, Vote)
    ticket = send_with_home(client, GIVER, f"SET {other} new")
    cluster.run()
    assert letters.held
    giver = client.node.replicas[GIVER]
    cluster.members[2].splitting.give(GIVER, TAKER, giver.state.epoch)
    cluster.pass_ms(200)
    assert giver.state.given is None
    letters.release()
    assert client.replies[ticket] == b"*1\r\n" + OK
    merge(cluster, GIVER, TAKER)
    end_merged(cluster)
    cluster.pass_ms(1_500)
    assert Client(cluster, 1).ask("GET", other) == b"$3\r\nnew\r\n"


@pytest.mark.slow
def test_a_transaction_without_keys_finds_another_home(cluster):
    client = Client(cluster, cluster.leader(GIVER))
    client.ask("SET", "a", "v")
    merge(cluster, GIVER, TAKER)
    ticket = send_with_home(client, GIVER, "DBSIZE", "FLUSHALL", "DBSIZE")
    cluster.pass_ms(50)
    assert client.replies[ticket] == b"*3\r\n:1\r\n+OK\r\n:0\r\n"
    assert cluster.idle()


@pytest.mark.slow
def test_a_decision_is_forgotten_although_a_participant_was_merged_before_it_confirmed(cluster):
    given, other = key_in(cluster, GIVER), key_in(cluster, OTHER)
    client = Client(cluster, cluster.leader(OTHER))
    letters = HeldLetters(cluster, Done)
    assert client.ask("MSET", given, "new", other, "new") == OK
    merge(cluster, GIVER, TAKER)
    letters.held = []
    end_merged(cluster)
    cluster.pass_ms(500)
    assert not client.node.replicas[OTHER].locks.decisions
    letters.release()
    assert client.ask("MGET", given, other) == b"*2\r\n$3\r\nnew\r\n$3\r\nnew\r\n"


@pytest.mark.slow
def test_a_read_sees_one_moment_although_a_shard_splits_before_its_second_round(cluster):
    """`flag` is missing in both rounds, but exists whenever `value` is "during"."""
    flag, value = key_in(cluster, GIVER), key_in(cluster, TAKER)
    slot = slot_of(flag.encode())
    names = (f"more{number}" for number in range(5000))
    more = next(name for name in names if slot < slot_of(name.encode()) < 12288)
    reader, writer = Client(cluster, 3), Client(cluster, 2)
    cluster.slow = {(3, 1)}
    ticket = reader.send("MGET", value, flag, more)
    cluster.run()
    assert writer.ask("MSET", flag, "set", value, "during") == OK
    reads = HeldReads(cluster, b"RECHECK")
    cluster.release()
    cluster.run()
    cluster.frames += [frame for frame in reads.held if frame[1] == 1]
    reads.held = [frame for frame in reads.held if frame[1] != 1]
    cluster.edit = None
    cluster.run()
    assert writer.transact(f"DEL {flag}", f"SET {value} after") == b"*2\r\n:1\r\n" + OK
    split(cluster, GIVER, slot + 1, 3)
    reads.release()
    cluster.pass_ms(100)
    assert reader.replies[ticket] == b"*3\r\n$5\r\nafter\r\n$-1\r\n$-1\r\n"
