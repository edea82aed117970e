"""A new replica begins as a damaged one. Its leader relies on it only when its log says that it is whole."""

from tests.unit.node.harness import Client, Cluster
from tests.unit.node.members.test_membership import begin, finish

ONE = b"$1\r\n1\r\n"


def hold_the_write_that_heals(cluster, number):
    persist = cluster.persist

    def persist_others(node):
        if node == number and any(update.healed for update in cluster.writes[node].updates):
            cluster.held.add(node)
            del cluster.persist
        else:
            persist(node)

    cluster.persist = persist_others


def test_a_power_cut_of_the_second_replica_just_after_its_copy_does_not_stop_the_shard():
    """As a damaged voter it would refuse the vote that the first one needs to lead again and heal it."""
    cluster = Cluster(2, replication_factor=1)
    leader, new = cluster.leader(), cluster.follower()
    Client(cluster, leader).ask("SET", "a", "1")
    hold_the_write_that_heals(cluster, new)
    begin(cluster, "add-replica", new)
    cluster.pass_ms(600)
    assert cluster.held == {new}
    cluster.power_off(new)
    cluster.held = set()
    cluster.pass_s(1)
    cluster.start(new)
    cluster.pass_s(1)
    assert Client(cluster, leader).ask("GET", "a") == ONE


def test_a_new_replica_gets_its_vote_when_its_log_says_that_it_is_whole():
    cluster = Cluster(2, replication_factor=1)
    leader, new = cluster.leader(), cluster.follower()
    hold_the_write_that_heals(cluster, new)
    operation = begin(cluster, "add-replica", new)
    cluster.pass_ms(600)
    core = cluster.nodes[leader].replicas[0].core
    assert cluster.held == {new} and not core.keeps_up(new)
    cluster.held = set()
    finish(cluster, operation)
    assert new in core.members.voters
