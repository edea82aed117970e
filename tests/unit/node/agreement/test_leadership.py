"""Which leaderships a node gives away, and what it says of itself."""

import random
from itertools import pairwise

import pytest

from quoit.base import limits
from quoit.cluster.membership import Request
from quoit.cluster.state import ClusterState
from quoit.sim.disk import SimDisk
from quoit.storage.memory import MemoryEngine
from tests.unit.node.harness import Client, Cluster

OK = b"+OK\r\n"
ALL = {1, 2, 3}


@pytest.mark.slow
def test_a_node_whose_disk_hangs_leads_nothing_until_the_disk_answers():
    cluster = Cluster(shards=4)
    number = cluster.leader(0)
    facts = []
    cluster.members[number].leadership.trace = lambda event, **detail: facts.append(event)
    led = len(cluster.nodes[number].serving)
    assert led
    cluster.held = {number}
    Client(cluster, number).send("SET", "a", "1")
    cluster.pass_ms(990)
    assert len(cluster.nodes[number].serving) == led
    cluster.pass_ms(500)
    assert not cluster.nodes[number].serving
    assert facts == ["disk_hangs"]
    assert all(replica.core.suspended for replica in cluster.nodes[number].replicas.values())
    # The others lead everything, and go on without it.
    for other in ALL - {number}:
        assert Client(cluster, other).ask("SET", "b", "1") == OK
    # Even when nobody else is there it does not campaign: it could not even vote for itself.
    terms = {shard: replica.core.term for shard, replica in cluster.nodes[number].replicas.items()}
    for other in ALL - {number}:
        cluster.disconnect(number, other)
    cluster.pass_ms(2_000)
    for shard, replica in cluster.nodes[number].replicas.items():
        assert (replica.core.role, replica.core.term) == ("follower", terms[shard])
    cluster.held = set()
    cluster.pass_ms(50)
    assert facts == ["disk_hangs", "disk_answers"]
    assert not any(replica.core.suspended for replica in cluster.nodes[number].replicas.values())


@pytest.mark.slow
def test_a_disk_that_is_slow_but_answers_in_time_costs_nothing():
    cluster = Cluster()
    leader = cluster.leader()
    client = Client(cluster, leader)
    for _ in range(5):
        cluster.held = {leader}
        ticket = client.send("INCR", "n")
        cluster.pass_ms(900)
        cluster.held = set()
        cluster.run()
        assert ticket in client.replies
    assert cluster.leader() == leader


def test_commands_during_a_hand_over_are_neither_lost_nor_unknown():
    cluster = Cluster()
    client = Client(cluster, cluster.leader())
    tickets = []
    for _ in range(6):
        tickets.append(client.send("INCR", "n"))
        cluster.nodes[cluster.leader()].begin_stop()
        tickets.append(client.send("INCR", "n"))
        cluster.pass_ms(60)
    assert sorted(client.replies[ticket] for ticket in tickets) == sorted(
        b":%d\r\n" % number for number in range(1, 13)
    )
    assert cluster.idle()


def test_a_hand_over_that_nobody_takes_is_given_up():
    cluster = Cluster()
    leader = cluster.leader()
    client = Client(cluster, leader)
    cluster.cut = {(leader, other) for other in cluster.followers()}
    cluster.nodes[leader].begin_stop()
    ticket = client.send("SET", "a", "1")
    cluster.run()
    assert ticket not in client.replies
    cluster.cut = set()
    cluster.pass_ms(400)
    assert client.replies[ticket] == OK
    assert cluster.idle()


def test_a_follower_that_still_has_to_apply_something_takes_over_at_the_second_request():
    cluster = Cluster()
    leader, follower = cluster.leader(), cluster.follower()
    other = next(one for one in cluster.followers() if one != follower)
    cluster.disconnect(leader, other)
    cluster.connect(other, follower)
    Client(cluster, leader).ask("SET", "a", "1")
    # The heartbeat that says what is committed and the request arrive together.
    cluster.slow = {(leader, follower)}
    cluster.pass_ms(60)
    cluster.nodes[leader].begin_stop()
    cluster.run()
    cluster.release()
    cluster.pass_ms(110)
    assert cluster.leader() == follower


def test_a_leader_that_reads_keep_busy_notices_that_nobody_answers():
    cluster = Cluster(lease_enabled=False)
    leader = cluster.leader()
    client = Client(cluster, leader)
    cluster.cut = {(other, leader) for other in cluster.followers()}
    for _ in range(100):
        client.send("GET", "a")
        cluster.pass_ms(10)
    assert not cluster.nodes[leader].serving


def test_the_follower_that_is_furthest_is_chosen():
    cluster = Cluster()
    leader = cluster.leader()
    slow, quick = cluster.followers()
    cluster.slow = {(leader, slow)}
    Client(cluster, leader).ask("SET", "a", "1")
    cluster.nodes[leader].begin_stop()
    cluster.run()
    cluster.release()
    cluster.pass_ms(50)
    assert cluster.leader() == quick


def test_a_single_node_hands_nothing_over():
    cluster = Cluster(size=1)
    cluster.nodes[1].begin_stop()
    assert Client(cluster, 1).ask("SET", "a", "1") == OK


@pytest.mark.slow
def test_a_preferred_leader_gets_its_shard_back():
    cluster = Cluster(give_back_after_us=500_000)
    preferred = cluster.leader()
    cluster.stop(preferred)
    cluster.settle()
    cluster.start(preferred)
    cluster.pass_ms(2_600)
    assert cluster.leader() == preferred


@pytest.mark.parametrize("is_new", [True, False])
def test_a_preferred_leader_that_misses_the_first_election_soon_gets_its_shard(is_new):
    """The others have connected to it, but it dials them a second later."""
    cluster = Cluster(give_back_after_us=1_000_000)
    preferred = cluster.leader()
    for number in sorted(ALL):
        cluster.stop(number)
        if is_new:
            cluster.disks[number] = SimDisk(random.Random(number))
            cluster.engines[number] = MemoryEngine(crashable=True)
    for number in sorted(ALL):
        cluster.start(number)
    cluster.cut = {(preferred, other) for other in ALL}
    cluster.settle()
    first = cluster.leader()
    assert first != preferred
    cluster.cut = set()
    cluster.pass_s(3)
    assert cluster.leader() == preferred
    # A leadership that was given away on purpose still stays away.
    cluster.nodes[preferred].replicas[0].core.transfer(first, cluster.clock.us)
    cluster.pass_s(4)
    assert cluster.leader() == first


def choose(cluster, number):
    """Do what `quoit shard leader` does."""
    request = Request(kind="leader", shard=0, node=number)
    return cluster.members[cluster.leader()].membership.begin(request)


def test_a_node_that_is_chosen_right_after_its_start_keeps_the_shard():
    """It reads the leader's first heartbeat and the request to take over in the same turn."""
    cluster = Cluster(give_back_after_us=500_000)
    preferred, chosen = cluster.leader(), cluster.follower()
    cluster.pass_s(1)
    cluster.stop(chosen)
    cluster.start(chosen)
    cluster.slow = {(preferred, chosen)}
    cluster.pass_ms(200)
    operation = choose(cluster, chosen)
    cluster.run()
    cluster.release()
    cluster.pass_s(3)
    assert (operation.state, cluster.leader()) == ("done", chosen)


def about_to_give_back(why):
    """A cluster whose leader would give the shard back within a second, and its preferred leader."""
    cluster = Cluster(4, founders=(1, 2, 3), give_back_after_us=100_000)
    preferred = cluster.leader()
    if why == "members":
        choose(cluster, min(ALL - {preferred}))
        cluster.pass_ms(50)
        membership = cluster.members[cluster.leader()].membership
        operation = membership.begin(Request(kind="add-replica", shard=0, node=4))
        cluster.members[cluster.leader()].leadership.next_check_us = cluster.clock.us + 2_000_000
        cluster.pass_s(1)
        assert operation.state == "done"
    elif why == "return":
        cluster.stop(preferred)
        cluster.settle()
        cluster.start(preferred)
    else:
        for number in sorted(ALL):
            cluster.stop(number)
            cluster.start(number)
        cluster.cut = {(preferred, other) for other in ALL}
        cluster.settle()
        cluster.cut = set()
    cluster.pass_ms(10)
    assert cluster.leader() != preferred
    return cluster, preferred


@pytest.mark.slow
@pytest.mark.parametrize("why", ["start", "return", "members"])
def test_a_node_that_is_chosen_while_it_leads_keeps_the_shard_for_the_whole_time(why):
    cluster, preferred = about_to_give_back(why)
    chosen = cluster.leader()
    for _ in range(2):
        operation = choose(cluster, chosen)
        cluster.pass_s(4)
        assert (operation.state, cluster.leader()) == ("done", chosen)
    cluster.pass_s(4)
    assert cluster.leader() == preferred


@pytest.mark.parametrize("change", ["connection", "members"])
def test_a_later_change_ends_the_choice_of_a_node_that_already_led(change):
    cluster, preferred = about_to_give_back("start")
    chosen = cluster.leader()
    choose(cluster, chosen)
    if change == "members":
        cluster.members[chosen].membership.begin(Request(kind="add-replica", shard=0, node=4))
    else:
        cluster.disconnect(chosen, preferred)
        cluster.connect(chosen, preferred)
    cluster.pass_s(3)
    assert cluster.leader() == preferred


def test_a_preferred_leader_that_loses_against_the_survivor_of_an_outage_waits_long():
    """docs/how-to/change-a-cluster.md states this limit."""
    cluster = Cluster(give_back_after_us=100_000)
    preferred = cluster.leader()
    survivor, other = cluster.followers()
    cluster.stop(preferred)
    cluster.stop(other)
    cluster.pass_s(1)
    cluster.start(preferred)
    core = cluster.nodes[preferred].replicas[0].core
    core.suspended = True
    cluster.settle()
    core.suspended = False
    cluster.pass_s(5)
    assert cluster.leader() == survivor
    cluster.pass_s(3)
    assert cluster.leader() == preferred


@pytest.mark.slow
def test_one_shard_is_given_back_at_a_time():
    cluster = Cluster(shards=8, give_back_after_us=500_000)
    preferred = cluster.leader(0)
    mine = {
        shard.id
        for shard in cluster.nodes[preferred].shards.first
        if shard.replicas[0] == preferred
    }
    assert len(mine) > 1
    cluster.stop(preferred)
    cluster.settle()
    cluster.start(preferred)
    counts = [0]
    for _ in range(120):
        cluster.pass_ms(50)
        counts.append(len(cluster.nodes[preferred].serving))
    assert counts[-1] == len(mine)
    # Each of the two others gives back one in a second.
    assert max(after - before for before, after in pairwise(counts)) <= 2


@pytest.mark.slow
def test_a_follower_that_does_not_keep_up_is_not_given_the_shard_back():
    cluster = Cluster(give_back_after_us=500_000)
    preferred = cluster.leader()
    cluster.stop(preferred)
    cluster.settle()
    leader = cluster.leader()
    client = Client(cluster, leader)

    def no_entries(source, target, frame):
        if target == preferred:
            frame.core = [one for one in frame.core if not getattr(one[1], "entries", None)]
        return frame

    cluster.edit = no_entries
    cluster.start(preferred)
    for _ in range(100):
        client.ask("INCR", "n")
    cluster.pass_ms(3_000)
    assert cluster.leader() == leader
    cluster.edit = None
    cluster.pass_ms(3_000)
    assert cluster.leader() == preferred


@pytest.mark.slow
def test_a_shard_is_not_given_back_while_its_leader_copies_it():
    """Its next leader would have to begin the copy anew."""
    cluster = Cluster(
        4,
        founders=(1, 2, 3),
        give_back_after_us=500_000,
        snapshot_bytes_per_s=20_000,
        snapshot_chunk_records=1,
    )
    preferred = cluster.leader()
    cluster.stop(preferred)
    cluster.settle()
    leader = cluster.leader()
    client = Client(cluster, leader)
    for number in range(40):
        client.ask("SET", f"k{number}", "v" * 1_000)
    cluster.start(preferred)
    cluster.members[leader].membership.begin(Request(kind="add-replica", shard=0, node=4))
    cluster.pass_ms(2_500)
    assert cluster.nodes[4].replicas[0].core.incomplete
    assert cluster.leader() == leader
    cluster.pass_ms(4_000)
    assert not cluster.nodes[4].replicas[0].core.incomplete
    assert cluster.leader() == preferred


def test_an_unreachable_leader_is_replaced_and_then_follows():
    cluster = Cluster()
    old = cluster.leader()
    for other in cluster.followers():
        cluster.cut |= {(old, other), (other, old)}
    cluster.pass_ms(1_500)
    new = next(one for one in ALL - {old} if cluster.nodes[one].serving)
    assert not cluster.nodes[old].serving, "it found out that nobody answers"
    cluster.cut = set()
    cluster.pass_ms(500)
    assert [cluster.nodes[number].commands.leader_of(0) for number in sorted(ALL)] == [new] * 3


@pytest.mark.slow
def test_a_follower_that_was_cut_off_does_not_depose_the_leader():
    cluster = Cluster()
    leader, lonely = cluster.leader(), cluster.follower()
    term = cluster.nodes[leader].replicas[0].core.term
    for other in ALL - {lonely}:
        cluster.cut |= {(lonely, other), (other, lonely)}
    cluster.pass_ms(3_000)
    cluster.cut = set()
    cluster.pass_ms(500)
    assert cluster.leader() == leader
    assert cluster.nodes[leader].replicas[0].core.term == term


def test_what_a_node_says_of_itself():
    cluster = Cluster(shards=4)
    client = Client(cluster, 1)
    client.session.db = 3
    client.ask("SET", "a", "1")
    cluster.pass_ms(100)
    down = next(number for number in (3, 2) if number != cluster.leader(0))
    cluster.stop(down)
    cluster.settle()
    status = cluster.members[1].status()
    assert (status.cluster_id, status.node_id, status.node_name) == ("test", 1, "n1")
    assert status.uptime_ms == (cluster.clock.us - 1_000_000) // 1000
    assert [(peer.id, peer.connected) for peer in status.peers] == [
        (number, number != down) for number in (1, 2, 3)
    ]
    assert status.peers[0].heard_ms_ago == 0
    assert [shard.id for shard in status.shards] == [0, 1, 2, 3]
    assert (status.shards[0].slot_low, status.shards[-1].slot_high) == (0, 16383)
    for shard in status.shards:
        assert shard.leader == cluster.leader(shard.id)
        assert shard.role == ("leader" if shard.leader == 1 else "follower")
        assert shard.applied_index <= shard.commit_index <= shard.last_index
    assert [shard.keys for shard in status.shards if shard.keys] == [{3: 1}]
    status.counters["commands"] = -1
    assert cluster.nodes[1].counters["commands"] >= 0, "a copy"


def test_a_node_without_a_replica_says_so():
    cluster = Cluster(size=4)
    outsider = next(number for number, node in cluster.nodes.items() if not node.replicas)
    cluster.pass_ms(50)
    shard = cluster.members[outsider].status().shards[0]
    assert (shard.role, shard.leader, outsider in shard.replicas) == (
        "none",
        cluster.leader(),
        False,
    )


@pytest.mark.slow
def test_a_leader_that_took_over_for_a_move_soon_gives_way_to_the_preferred_one():
    """The preferred node was connected all the time, but it has not given the leadership away."""
    cluster = Cluster(4, founders=(1, 2, 3), give_back_after_us=500_000)
    source = cluster.leader()
    request = Request(kind="move", shard=0, node=4, source=source)
    cluster.members[source].membership.begin(request)
    while 0 not in cluster.nodes[4].serving:
        cluster.pass_ms(10)
    member, replica = cluster.members[4], cluster.nodes[4].replicas[0]
    preferred = min(ALL - {source})
    member.leadership.preferred = lambda replica: preferred
    member.membership.begin(request)
    cluster.pass_ms(2_500)
    assert source not in replica.core.members.voters
    assert cluster.leader() == preferred


def test_a_stopping_node_tries_again_if_nobody_has_taken_over():
    cluster = Cluster()
    leader = cluster.leader()
    for follower in cluster.followers():
        cluster.nodes[follower].replicas[0].core.suspended = True
    cluster.nodes[leader].begin_stop()
    cluster.pass_ms(400)
    assert cluster.leader() == leader
    for follower in cluster.followers():
        cluster.nodes[follower].replicas[0].core.suspended = False
    cluster.pass_ms(1_100)
    assert cluster.leader() != leader


def test_a_stopping_node_passes_on_a_leadership_that_it_gets_later():
    cluster = Cluster()
    leader, stopping = cluster.leader(), cluster.follower()
    cluster.nodes[stopping].begin_stop()
    cluster.nodes[leader].replicas[0].core.transfer(stopping, cluster.clock.us)
    cluster.run()
    assert cluster.leader() == stopping
    cluster.pass_ms(1_100)
    assert cluster.leader() != stopping


@pytest.mark.slow
@pytest.mark.parametrize("reason", ["stops", "full"])
@pytest.mark.parametrize("is_favoured", [False, True])
def test_an_idle_shard_goes_to_another_successor_if_the_disk_of_the_first_hangs(
    reason, is_favoured, monkeypatch
):
    cluster = Cluster(shards=2)
    leader = cluster.leader()
    hangs, healthy = cluster.followers()
    if is_favoured:
        monkeypatch.setattr(ClusterState, "in_lead_zones", property(lambda _: frozenset({hangs})))
    cluster.held = {hangs}
    Client(cluster, leader).send("SET", "a", "of the other shard")
    cluster.pass_ms(1_500)
    if reason == "stops":
        cluster.nodes[leader].begin_stop()
    else:
        cluster.disks[leader].free_bytes = lambda: limits.DISK_RESERVE_BYTES - 1
    cluster.pass_ms(1_500)
    assert cluster.leader() == healthy


@pytest.mark.slow
@pytest.mark.parametrize("reason", ["stops", "hangs"])
def test_a_leader_does_not_hand_over_to_a_full_node_while_another_has_room(reason):
    cluster = Cluster()
    leader = cluster.leader()
    full, healthy = cluster.followers()
    cluster.disks[full].free_bytes = lambda: limits.DISK_RESERVE_BYTES - 1
    cluster.pass_ms(1_500)
    if reason == "stops":
        cluster.nodes[leader].begin_stop()
    else:
        cluster.held = {leader}
        Client(cluster, leader).send("SET", "a", "1")
    for _ in range(30):
        cluster.pass_ms(50)
        assert not cluster.nodes[full].serving
    assert cluster.leader() == healthy


def test_a_stopping_leader_does_not_wait_for_a_successor_that_has_fallen_silent():
    cluster = Cluster()
    leader = cluster.leader()
    silent, healthy = cluster.followers()
    cluster.cut = {(silent, leader), (leader, silent)}
    cluster.pass_ms(500)
    cluster.nodes[leader].begin_stop()
    assert Client(cluster, healthy).ask("SET", "a", "1") == OK


@pytest.mark.slow
def test_a_voter_in_the_lead_zones_that_once_failed_to_take_over_is_favoured_again(monkeypatch):
    cluster = Cluster()
    leader = cluster.leader()
    near = cluster.followers()[-1]
    monkeypatch.setattr(
        ClusterState, "in_lead_zones", property(lambda _: frozenset({leader, near}))
    )
    core = cluster.nodes[leader].replicas[0].core
    cluster.cut = {(leader, near)}
    core.transfer(near, cluster.clock.now_us())
    cluster.pass_ms(400)
    cluster.cut = set()
    cluster.pass_s(11)
    assert cluster.leader() == leader
    cluster.nodes[leader].begin_stop()
    cluster.run()
    assert cluster.leader() == near


@pytest.mark.slow
def test_a_shard_is_not_offered_to_a_preferred_leader_that_has_fallen_silent():
    cluster = Cluster(give_back_after_us=1_000_000)
    preferred = cluster.leader()
    cluster.stop(preferred)
    cluster.settle()
    client = Client(cluster, cluster.leader())
    cluster.start(preferred)
    cluster.pass_ms(200)
    cluster.cut = {link for other in ALL for link in ((preferred, other), (other, preferred))}
    for _ in range(25):
        cluster.pass_ms(100)
        assert client.ask("SET", "a", "1") == OK
    cluster.cut = set()
    cluster.pass_s(2)
    assert cluster.leader() == preferred


@pytest.mark.slow
def test_a_full_leader_does_not_hold_up_deletions_for_a_successor_that_has_fallen_silent():
    cluster = Cluster()
    leader = cluster.leader()
    full, silent = cluster.followers()
    client = Client(cluster, leader)
    for key in range(15):
        client.ask("SET", f"k{key}", "1")
    cluster.cut = {(silent, leader), (leader, silent)}
    for node in (full, leader):
        cluster.disks[node].free_bytes = lambda: limits.DISK_RESERVE_BYTES - 1
        cluster.pass_ms(1_500)
    for key in range(15):
        cluster.pass_ms(100)
        assert client.ask("DEL", f"k{key}") == b":1\r\n"
    cluster.cut = set()
    cluster.pass_s(2)
    assert cluster.leader() == silent
