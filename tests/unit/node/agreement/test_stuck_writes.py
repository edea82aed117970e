"""A batch that cannot be committed must not leave the commands behind it without an answer."""

import pytest

from tests.unit.node.harness import Client, Cluster

WAIT_US = 500_000
"""How long a proposed write waits for its outcome."""


def stuck(cluster, mode):
    """The leader stays, but nothing can be committed."""
    if mode == "all":
        cluster.stop(cluster.follower())
    else:
        # Followers whose disks hang still answer heartbeats.
        cluster.held = set(cluster.followers())


def cluster_of(mode, **settings):
    if mode == "all":
        settings = {**settings, "consensus": "paxos", "quorum": "all"}
    return Cluster(pipelined_commands_min=4, outcome_wait_us=WAIT_US, **settings)


@pytest.mark.parametrize("mode", ["majority", "all"])
def test_writes_behind_a_stuck_batch_are_answered(mode):
    cluster = cluster_of(mode)
    leader = cluster.leader()
    stuck(cluster, mode)
    clients = [Client(cluster, leader) for _ in range(3)]
    for client in clients:
        client.send("SET", "k", "v")
        cluster.pass_ms(100)
    cluster.pass_ms(1_000)
    replies = [client.replies.get(1, b"") for client in clients]
    assert replies[0].startswith(b"-UNKNOWN maybe applied")
    assert [b"nothing was changed" in reply for reply in replies[1:]] == [True, True]
    # Later writes need not wait: they can only join the same queue.
    ticket = clients[2].send("SET", "k", "v")
    cluster.pass_ms(100)
    assert b"nothing was changed" in clients[2].replies.get(ticket, b"")
    assert cluster.leader() == leader


def test_writes_go_on_once_the_stuck_batch_is_committed():
    cluster = cluster_of("majority")
    leader = cluster.leader()
    stuck(cluster, "majority")
    client = Client(cluster, leader)
    client.send("APPEND", "k", "a")
    cluster.run()
    client.send("APPEND", "k", "b")
    cluster.pass_ms(1_000)
    assert set(client.replies) == {1, 2}
    cluster.held = set()
    cluster.pass_ms(100)
    # The first was applied after all, and the second never.
    assert client.ask("GET", "k") == b"$1\r\na\r\n"
    assert client.ask("APPEND", "k", "c") == b":2\r\n"
    assert cluster.idle()


def test_reads_of_expired_keys_behind_a_stuck_batch_are_answered():
    """They delete the key, and so they are writes."""
    cluster = cluster_of("majority")
    client = Client(cluster, cluster.leader())
    for key in ("a", "b"):
        client.ask("SET", key, "v", "PX", "300")
    stuck(cluster, "majority")
    cluster.pass_ms(500)
    for key in ("a", "b", "a"):
        client.send("GET", key)
    cluster.pass_ms(1_000)
    assert len(client.replies) == 5


@pytest.mark.slow
@pytest.mark.only("paxos")
def test_a_stuck_shard_does_not_stop_expiry_in_others():
    cluster = cluster_of("all", size=4, shards=4)
    voters = {
        shard: next(
            set(node.replicas[shard].core.members.voters)
            for node in cluster.nodes.values()
            if shard in node.replicas
        )
        for shard in range(4)
    }
    # `leader` leads both shards, and `away` has a replica of the first only.
    leader, sticks, fine, away = next(
        (leader, one, other, away)
        for one in voters
        for other in voters
        for away in sorted(voters[one] - voters[other])
        for leader in sorted(voters[one] & voters[other])
    )
    for shard in (sticks, fine):
        if cluster.leader(shard) != leader:
            old = cluster.nodes[cluster.leader(shard)]
            old.replicas[shard].core.transfer(leader, cluster.clock.us)
            cluster.pass_ms(100)
        assert cluster.leader(shard) == leader
    router = cluster.nodes[leader].commands.router
    client = Client(cluster, leader)
    keys = {sticks: [], fine: []}
    for number in range(200):
        shard = router.shard(0, b"k%d" % number)
        if shard in keys and len(keys[shard]) < 5:
            keys[shard].append(f"k{number}")
    for key in keys[sticks][:2]:
        client.ask("SET", key, "v", "PX", "500")
    for key in keys[fine]:
        client.ask("SET", key, "v", "PX", "1000")
    cluster.stop(away)
    client.send("SET", keys[sticks][2], "v")
    cluster.pass_ms(2_500)
    assert not cluster.nodes[leader].replicas[fine].state.counts.get(0, 0)
    assert cluster.nodes[leader].replicas[sticks].state.counts[0] == 2
