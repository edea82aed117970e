"""EXEC can fail although a watched key has been missing all the time (docs/reference/commands.md)."""

import pytest

from tests.known_limits import beyond
from tests.unit.node.harness import Client, Cluster
from tests.unit.node.splits.test_splitting import merge

DONE = b"*1\r\n+OK\r\n"


@pytest.mark.parametrize("deleted", ["{b}other", beyond("deletions count by slot", "{a}other")])
def test_the_deletion_of_another_key_does_not_fail_an_exec(deleted):
    cluster = Cluster(1)
    watcher, other = Client(cluster, 1), Client(cluster, 1)
    other.ask("SET", deleted, "v")
    watcher.watch(b"{a}lock")
    other.ask("DEL", deleted)
    assert watcher.transact("SET {a}lock mine") == DONE


@pytest.mark.parametrize(
    "line", ["DEL other", beyond("a flush counts for all databases", "FLUSHDB")]
)
def test_a_change_of_another_database_does_not_fail_an_exec(line):
    cluster = Cluster(1)
    watcher, other = Client(cluster, 1), Client(cluster, 1)
    other.session.db = 1
    other.ask("SET", "other", "v")
    watcher.watch(b"lock")
    other.ask(*line.split())
    assert watcher.transact("SET lock mine") == DONE


@pytest.mark.parametrize("merges", [False, beyond("a merge counts as a deletion", True)])
def test_writes_to_another_shard_do_not_fail_an_exec(merges):
    """The keys with the tag `b` are in the lower shard, and the others in the upper one."""
    cluster = Cluster(1, shards=2)
    watcher, other = Client(cluster, 1), Client(cluster, 1)
    watcher.watch(b"{a}lock")
    other.ask("SET", "{b}other", "v")
    if merges:
        merge(cluster)
    assert watcher.transact("SET {a}lock mine") == DONE


@pytest.mark.parametrize("restarts", [False, beyond("a start counts as a deletion", True)])
def test_a_new_leader_does_not_fail_an_exec(restarts):
    cluster = Cluster()
    watcher = Client(cluster, cluster.leader())
    watcher.ask("SET", "other", "v")
    cluster.pass_ms(100)
    for number in cluster.followers() if restarts else ():
        cluster.stop(number)
        cluster.start(number)
        cluster.pass_ms(500)
    watcher.watch(b"lock")
    cluster.move_leader()
    assert watcher.transact("SET lock mine") == DONE
