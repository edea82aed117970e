"""The check before maintenance asks the remaining nodes whether they reach each other."""

from itertools import combinations

import pytest

from quoit.gateways.admin.health import divided, readiness
from quoit.node.services.announcements import Announcements
from quoit.runtime.chronicler import Chronicler
from tests.unit.gateways.admin.test_admin import ask
from tests.unit.node.harness import Client, Cluster


def check(cluster, stopping, kick=None, at=0):
    """The status and the text with which the node `at`, or else the leader, answers."""
    found = []

    async def questions(driver, get):
        driver.member = cluster.members[at or cluster.leader()]
        driver.chronicler = Chronicler(driver.member, kick or (lambda: cluster.pass_ms(10)))
        found.extend((await get(f"/healthz/cluster?maintenance={stopping}"))[:2])

    ask(questions)
    return found


@pytest.mark.slow
def test_the_leader_must_stay_while_its_followers_cannot_reach_each_other():
    cluster = Cluster()
    leader, ends = cluster.leader(), sorted(cluster.followers())
    assert check(cluster, leader) == [200, "ok\n"]
    cluster.disconnect(*ends)
    cluster.pass_s(1)
    status, text = check(cluster, leader)
    assert status == 412 and f"shard 0 has no connection between n{ends[0]} and n{ends[1]}" in text
    assert [check(cluster, end)[0] for end in ends] == [200, 200]
    cluster.connect(*ends)
    cluster.pass_s(1)
    assert check(cluster, leader) == [200, "ok\n"]


@pytest.mark.slow
def test_peers_that_send_no_figures_do_not_fail_the_check():
    cluster = Cluster()
    assert check(cluster, cluster.leader(), kick=lambda: None) == [200, "ok\n"]


@pytest.mark.parametrize(
    ("working", "is_divided"), [({(1, 2), (1, 3)}, False), ({(1, 2), (3, 4)}, True)]
)
def test_it_is_enough_if_one_voter_reaches_a_quorum(working, is_divided):
    status = Cluster(5).members[5].status()
    status.shards[0].replicas = [1, 2, 3, 4, 5]
    unheard = {}
    for one, other in set(combinations(range(1, 5), 2)) - working:
        unheard.setdefault(one, []).append(other)
    assert bool(divided(status, 5, unheard)) == is_divided


@pytest.mark.slow
def test_a_full_node_does_not_make_up_for_broken_links():
    cluster = Cluster(5, replication_factor=5)
    leader, (full, cut_off, *others) = cluster.leader(), cluster.followers()
    for other in others:
        cluster.disconnect(cut_off, other)
    assert check(cluster, leader)[0] == 200
    cluster.disks[full].free_bytes = lambda: 1000
    cluster.pass_s(2)
    status, text = check(cluster, leader)
    assert status == 412 and "no connection between" in text
    assert check(cluster, full)[0] == 200


@pytest.mark.slow
def test_a_broken_link_is_missed_if_the_node_that_knows_of_it_cannot_be_asked():
    """run-a-cluster.md states this limit."""
    cluster = Cluster(4)
    leader = cluster.leader()
    voters = cluster.members[leader].status().shards[0].replicas
    (asked,), (one, deaf) = cluster.nodes.keys() - voters, sorted(set(voters) - {leader})
    cluster.cut |= {(one, deaf), (asked, deaf)}
    cluster.pass_s(3)
    assert [check(cluster, leader, at=node)[0] for node in (asked, leader)] == [200, 412]


@pytest.mark.slow
@pytest.mark.parametrize("direction", [1, -1])
def test_a_busy_link_does_not_keep_an_old_report_alive(direction):
    cluster = Cluster()
    leader, (asked, other) = cluster.leader(), cluster.followers()
    cluster.cut.add((leader, other))
    cluster.pass_s(3)
    assert check(cluster, asked, at=asked)[0] == 412
    cluster.cut.clear()
    sender, receiver = (asked, other)[::direction]
    cluster.nodes[sender].on_busy(receiver, True)
    cluster.pass_s(16)
    assert [check(cluster, node, at=asked)[0] for node in cluster.nodes] == [200] * 3


@pytest.mark.slow
def test_a_node_without_a_replica_is_not_ready_while_announcements_are_late():
    """run-a-cluster.md states this limit."""
    cluster = Cluster(4)
    leader = cluster.leader()
    (outside,) = cluster.nodes.keys() - cluster.members[leader].status().shards[0].replicas

    def hold_back(source, target, frame):
        frame.services = [one for one in frame.services if one[0] != Announcements.number]
        return frame

    assert all(readiness(cluster.members[outside].status(), False).values())
    cluster.edit = hold_back
    cluster.pass_ms(1200)
    assert not readiness(cluster.members[outside].status(), False)["every-shard-has-a-leader"]
    assert [check(cluster, leader, at=node)[0] for node in (outside, leader)] == [412, 200]
    assert Client(cluster, outside).ask("SET", "a", "1") == b"+OK\r\n"


@pytest.mark.slow
def test_only_other_nodes_notice_that_the_messages_of_one_get_stuck():
    """run-a-cluster.md states this limit."""
    cluster = Cluster()
    leader, (stuck, other) = cluster.leader(), cluster.followers()
    cluster.cut.add((stuck, other))
    cluster.pass_s(3)
    assert [check(cluster, leader, at=node)[0] for node in (stuck, other, leader)] == [
        200,
        412,
        412,
    ]
