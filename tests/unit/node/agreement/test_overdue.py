"""A shard has a leader but cannot commit. Each command gets an answer in bounded time, and a true one."""

from functools import partial

import pytest

from quoit.node.services.participant import Vote, run_step
from quoit.node.services.splitting import PROPOSED
from quoit.shard.intents import COMMIT, DECIDE, LEND, Change, Decide, Intent, Lend
from tests.unit.node.harness import Client, Cluster
from tests.unit.node.held_letters import HeldLetters, another_leaders_shard, key_in
from tests.unit.node.splits.test_splitting import HALF

WAIT_MS = 300


@pytest.fixture
def cluster():
    """As in production, a second batch begins only when four commands wait."""
    return Cluster(pipelined_commands_min=4, outcome_wait_us=WAIT_MS * 1000, receipts=False)


def stick(cluster):
    """The followers' disks hang. They still answer heartbeats, so the leader stays."""
    cluster.held = set(cluster.followers())


def test_writes_behind_an_overdue_batch_are_refused_and_never_applied(cluster):
    client = Client(cluster, cluster.leader())
    other = Client(cluster, cluster.follower())
    client.ask("SET", "n", "0")
    stick(cluster)
    first = client.send("INCR", "n")
    cluster.run()
    behind = [client.send("INCR", "n"), client.send("GET", "n")]
    forwarded = other.send("APPEND", "n", "x")
    cluster.pass_ms(WAIT_MS - 50)
    assert not client.replies.keys() & {first, *behind}
    cluster.pass_ms(100)
    assert client.replies[first].startswith(b"-UNKNOWN")
    assert all(b"nothing was changed" in client.replies[ticket] for ticket in behind)
    assert other.replies[forwarded][:1] == b"-"
    cluster.held = set()
    cluster.pass_ms(500)
    # The first write had been proposed, and the log has it after all.
    assert client.ask("GET", "n") == b"$1\r\n1\r\n"
    assert cluster.idle()


def test_steps_of_transactions_behind_an_overdue_batch_end(cluster):
    """A coordinator waits for DECIDE without a limit. COMMIT has to run when the shard is back, because
    nobody repeats it."""
    client = Client(cluster, cluster.leader())
    stick(cluster)
    client.send("SET", "a", "1")
    cluster.run()
    name, intent = (0, 1, 1), Intent([], [], {})
    steps = [
        (LEND, Lend(name, [(0, b"a")], False)),
        (DECIDE, Decide(0, name, intent, [], b"")),
        (COMMIT, Change(0, name, intent)),
    ]
    replies = {}
    for spec, step in steps:
        answer = partial(replies.__setitem__, spec.name)
        run_step(client.node.commands, client.node.replicas[0], spec, step, answer)
    cluster.pass_ms(WAIT_MS + 50)
    assert replies.keys() == {"LEND", "DECIDE"}
    assert all(b"nothing was changed" in reply for reply in replies.values())
    cluster.held = set()
    cluster.pass_ms(100)
    assert replies["COMMIT"] == b"+OK\r\n"
    assert cluster.idle()


def test_writes_behind_an_overdue_split_are_refused(cluster):
    client = Client(cluster, cluster.leader())
    stick(cluster)
    splitting = cluster.members[client.number].splitting
    splitting.begin(0, HALF, 1, 0)
    while splitting.splits[0].phase != PROPOSED:
        cluster.pass_ms(10)
    ticket = client.send("SET", "a", "1")
    cluster.pass_ms(WAIT_MS - 50)
    assert ticket not in client.replies
    cluster.pass_ms(100)
    assert b"nothing was changed" in client.replies[ticket]
    cluster.held = set()
    cluster.pass_ms(500)
    assert client.ask("SET", "a", "2") == b"+OK\r\n"
    assert set(client.node.replicas) == {0, 1}
    assert cluster.idle()


@pytest.mark.slow
@pytest.mark.parametrize("stuck", [0, 1])
def test_transactions_over_several_shards_end_although_one_cannot_commit(stuck):
    cluster = Cluster(
        5,
        shards=2,
        pipelined_commands_min=4,
        outcome_wait_us=WAIT_MS * 1000,
        leader_wait_us=500_000,
    )
    keys = key_in(cluster, 0), key_in(cluster, 1)
    clients = [Client(cluster, cluster.leader(shard)) for shard in (stuck, 1 - stuck)]
    leader = cluster.leader(stuck)
    voters = cluster.nodes[leader].replicas[stuck].core.members.voters
    cluster.held = {node for node in voters if node != leader}
    clients[0].send("SET", keys[stuck], "1")
    cluster.run()
    tickets = [client.send("MSET", keys[0], "2", keys[1], "3") for client in clients]
    cluster.pass_ms(1_800)
    for client, ticket in zip(clients, tickets, strict=True):
        assert client.replies[ticket][:1] == b"-"
    cluster.held = set()
    cluster.pass_ms(500)
    assert cluster.idle()
    assert not any(
        replica.locks.intents or replica.locks.grants or replica.locks.decisions
        for node in cluster.nodes.values()
        for replica in node.serving.values()
    )


def test_a_decision_whose_client_got_no_outcome_leaves_nothing_in_memory():
    cluster = Cluster(shards=4, outcome_wait_us=200_000)
    here = cluster.leader()
    client = Client(cluster, here)
    letters = HeldLetters(cluster, Vote)
    keys = [key_in(cluster, shard) for shard in (0, another_leaders_shard(cluster))]
    ticket = client.send("MSET", keys[0], "1", keys[1], "2")
    cluster.run()
    assert letters.held
    cluster.held = {1, 2, 3}
    letters.release()
    cluster.pass_ms(300)
    assert client.replies[ticket].startswith(b"-UNKNOWN maybe applied")
    cluster.held = set()
    cluster.pass_ms(500)
    assert cluster.leader() == here
    assert client.ask("MGET", *keys) == b"*2\r\n$1\r\n1\r\n$1\r\n2\r\n"
    coordinator = cluster.members[here].coordinator
    assert coordinator.running == coordinator.completion.committed == {}
