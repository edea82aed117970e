"""Observers and `lead_zones`: the rules of the record, and what an operator does with them."""

import msgspec
import pytest

from quoit.base.errors import BadRequest
from quoit.base.slots import META_SHARD
from quoit.cli.status import sentence
from quoit.cluster import changes
from quoit.cluster.changes import BeginMerge, BeginSplit, Join, NodeSeen, SetSettings, SetState
from quoit.cluster.decide import decide, is_due, preferred_leader, undecided
from quoit.cluster.membership import Request
from quoit.cluster.observed import fingerprint
from quoit.cluster.observers import wanted_observers
from quoit.cluster.planning import begin_plan, cancel_job
from quoit.cluster.splits import growth
from quoit.cluster.state import NodeRecord, Settings
from quoit.gateways.admin.health import leaderless
from quoit.gateways.admin.preview import Action, _Planner
from quoit.node.services.history import LOG, Question
from quoit.node.services.snapshot_sending import TRANSFERS_MAX
from quoit.quorum.members import Members
from quoit.wire.handshake import PROTOCOL
from tests.known_limits import beyond, limit
from tests.unit.cluster.site import NotYet, Refused, Site
from tests.unit.cluster.test_decide import after, look, record
from tests.unit.node.agreement.test_old_reads import (
    ONE,
    at_once,
    isolate,
    reader,
    without_entries_for,
)
from tests.unit.node.harness import Client, Cluster

replace = msgspec.structs.replace
FAR = NodeRecord(id=4, name="n4", zone="us", observer=True)


def with_observer(nodes=3):
    state = replace(record(nodes=nodes, shards=1, on=nodes), level=9)
    state = replace(state, placed_for=fingerprint(state))
    return after(after(state, Join(FAR)), NodeSeen(replace(FAR, observer=False)))


def test_no_change_of_members_makes_an_observer_a_voter_or_drops_it():
    members = Members((1, 2)).with_observers((4,))
    for change in (members.with_learner, members.with_voter):
        with pytest.raises(BadRequest):
            change(4)
    assert members.with_learner(3).with_voter(3).without(1) == Members((2, 3), (), (4,))


@pytest.mark.parametrize("change", [Join(FAR), SetSettings(Settings(lead_zones="z"))])
def test_both_wait_for_level_9(change):
    with pytest.raises(changes.NotYet, match="needs level 9, but the cluster has level 8"):
        after(replace(record(nodes=3), level=8), change)


def test_an_observer_is_no_reason_for_a_plan_or_a_split():
    state = with_observer()
    assert (state.node(4).state, state.node(4).observer) == ("live", True)
    assert fingerprint(state) == state.placed_for
    assert growth(state, look(state)) is None
    joining = after(state, Join(NodeRecord(id=5, name="n5", observer=True)))
    assert undecided(joining, look(joining)) == ""


@pytest.mark.parametrize("leaving", ["decommissioning", "removed"])
def test_an_observer_that_leaves_does_not_resume_a_cancelled_decommission(leaving):
    state = after(replace(record(nodes=4), level=9), Join(replace(FAR, id=5, name="n5")))
    state = after(after(state, NodeSeen(state.node(5))), SetState(3, "decommissioning"))
    seen = look(state)
    state = after(state, begin_plan(state, seen))
    state = after(state, cancel_job(state, seen, 1, "cancelled by request"))
    assert not is_due(after(state, SetState(5, leaving), now_ms=2000), seen)
    assert is_due(after(state, SetState(3, "decommissioning"), now_ms=2000), seen)


def test_an_observer_cannot_replace_the_last_node_but_can_be_declared_dead_by_it():
    state = with_observer(nodes=1)
    with pytest.raises(changes.Refused, match="the last node"):
        after(state, SetState(1, "decommissioning"))
    seen = look(state, connected=frozenset([1]), away_us={4: 10**9}, complete=False)
    assert decide(state, seen).change.change == SetState(4, "dead")


def without_holders():
    """Node 1 is being decommissioned, and node 5 was removed before it got the replicas."""
    heir = NodeRecord(id=5, name="n5")
    state = after(after(with_observer(nodes=1), Join(heir)), NodeSeen(heir))
    return after(after(state, SetState(1, "decommissioning")), SetState(5, "removed"))


def test_an_observer_is_declared_dead_even_if_no_node_can_hold_replicas():
    """A refused verdict would be proposed again and again, in place of all other changes."""
    state = without_holders()
    seen = replace(look(record()), connected=frozenset([1]), away_us={4: 10**9}, complete=False)
    assert after(state, decide(state, seen).change).node(4).state == "dead"


@pytest.mark.parametrize(("node", "to"), [(4, "decommissioning"), (5, "dead"), (6, "dead")])
def test_an_observer_or_a_removed_or_joining_node_is_never_the_last_node(node, to):
    state = after(without_holders(), Join(NodeRecord(id=6, name="n6")))
    assert after(state, SetState(node, to)).node(node).state == to
    with pytest.raises(changes.Refused, match="n1 is the last node"):
        after(state, SetState(1, "dead"))


def test_a_leader_with_an_old_record_keeps_observers_that_it_does_not_know():
    state, members = with_observer(), Members((1, 2, 3), (), (9,))
    assert wanted_observers(state, members) == (4, 9)
    members = members.with_observers((4, 9))
    assert wanted_observers(after(state, SetState(4, "dead")), members) == (4, 9)
    assert wanted_observers(after(state, SetState(4, "removed")), members) == (9,)


@pytest.mark.parametrize(
    ("zones", "why"),
    [("z,mars", "no node is in the zone 'mars'"), ("us", "only observers"), ("z,", "zone ''")],
)
def test_lead_zones_must_have_nodes_that_vote(zones, why):
    with pytest.raises(changes.Refused, match=f"{why}.*may name: z$"):
        after(with_observer(), SetSettings(Settings(lead_zones=zones)))


def test_the_preferred_leader_is_the_first_live_voter_in_the_lead_zones():
    state = with_observer()
    for node in (2, 3):
        state = after(state, changes.SetNode(node, zone=f"eu{node}"))
    state = after(state, SetSettings(Settings(lead_zones="eu2, eu3")))
    members = Members((1, 2, 3), (), (4,))
    assert preferred_leader(state, META_SHARD, members, {1, 2, 3, 4}) == 2
    assert preferred_leader(state, META_SHARD, members, {1, 3, 4}) == 3
    assert preferred_leader(state, META_SHARD, members, {1, 4}) == 1


# Whole clusters


def sealed_site(**settings):
    site = Site(sealed=PROTOCOL, **settings)
    site.until(lambda: site.state.level >= 9)
    return site


def propose(site, change):
    outcomes = []
    site.cluster.members[1].cluster.propose(change, outcomes.append)
    site.until(lambda: outcomes)
    assert outcomes == [""]


def observed_site(**settings):
    site = sealed_site(**settings)
    propose(site, Join(FAR))
    site.cluster.start(4)
    site.until(lambda: follows(site))
    return site


def follows(site):
    """Whether node 4 has the data of exactly the shards that there are."""
    replicas = site.cluster.nodes[4].replicas
    wanted = {META_SHARD, *(shard.id for shard in site.state.shards)}
    return replicas.keys() == wanted and not any(one.core.incomplete for one in replicas.values())


def said(site, node=1):
    return sentence(msgspec.to_builtins(site.cluster.members[node].status()))


@pytest.mark.slow
def test_a_stalled_link_to_an_observer_fails_the_check_only_there():
    """far-sites.md states this."""
    site = observed_site()
    site.wait(3)
    follower = next(one for one in (1, 2, 3) if not site.cluster.nodes[one].serving)
    site.cluster.slow |= {(follower, 4), (4, follower)}
    site.wait(3)
    assert [said(site, one)[0] for one in (1, 2, 3, 4)] == [True, True, True, False]


@pytest.mark.slow
@pytest.mark.parametrize(
    ("consensus", "quorum"), [("raft", "majority"), ("paxos", "majority"), ("paxos", "all")]
)
def test_nothing_waits_for_an_observer_that_is_off(consensus, quorum):
    site = observed_site(consensus=consensus, quorum=quorum)
    site.cluster.stop(4)
    written = len(site.writer.written)
    site.until(lambda: len(site.writer.written) > written + 12, seconds=5)
    propose(site, BeginSplit(0))
    site.until(lambda: len(site.state.shards) == 3, seconds=10)
    propose(site, BeginMerge(1))
    site.until(lambda: len(site.state.shards) == 2, seconds=10)
    site.until(lambda: said(site)[0], seconds=10)
    assert "3 of 3 nodes live" in said(site)[1]
    assert "Observer: n4 (" in said(site)[1]
    assert site.may_stop(4)
    assert site.may_stop(2) == (quorum == "majority")
    site.cluster.start(4)
    site.until(lambda: follows(site))


@pytest.mark.parametrize("action", ["remove", "decommission"])
def test_an_observer_gets_no_vote_and_can_leave(action):
    site = observed_site()
    with pytest.raises(Refused, match="node 4 is an observer"):
        site.operate("add-replica", 0, 4)
    site.command(action, "n4")
    site.until(lambda: site.state.node(4).state == "removed")
    site.until(lambda: all(4 not in site.members_of(shard) for shard in (0, 1, META_SHARD)))


@pytest.mark.slow
def test_snapshots_that_an_observer_does_not_take_keep_no_voter_waiting():
    site = sealed_site(size=5)
    site.settings(lead_zones="n1", rebalance=False)
    site.until(lambda: len(site.cluster.nodes[1].serving) == 3)
    propose(site, Join(FAR))
    site.cluster.start(4)
    site.cluster.members[4].incoming.received = lambda *args: None
    snapshots = site.cluster.members[1].snapshots
    site.until(lambda: len(snapshots.sending) == TRANSFERS_MAX and snapshots.queue)
    site.join(5)
    site.cluster.members[1].membership.begin(Request(kind="add-replica", shard=0, node=5))
    site.until(lambda: 5 in site.cluster.nodes[1].replicas[0].core.members.voters, seconds=3)


@pytest.mark.slow
@pytest.mark.parametrize("joins", [False, beyond("copies to observers share the rate", True)])
def test_a_copy_to_a_new_voter_gets_half_of_the_rate_while_an_observer_joins(joins):
    site = sealed_site(size=5)
    site.settings(lead_zones="n1", rebalance=False, rebalance_bytes_per_s=2_000_000)
    site.until(lambda: len(site.cluster.nodes[1].serving) == 3)
    client = Client(site.cluster, 1)
    for number in range(200):
        client.ask("SET", f"k{number}", "x" * 100_000)
    site.join(5)
    if joins:
        propose(site, Join(FAR))
        site.cluster.start(4)
    site.cluster.members[1].membership.begin(Request(kind="add-replica", shard=0, node=5))
    # Each of the two shards has 10 MB, which take five seconds at the full rate.
    site.until(lambda: 5 in site.cluster.nodes[1].replicas[0].core.members.voters, seconds=11)


def freeze(site):
    """Node 4 stays connected, but nothing reaches it."""
    site.cluster.slow = {(number, 4) for number in (1, 2, 3)}


@pytest.mark.slow
def test_only_the_first_subscription_waits_for_a_frozen_observer():
    site = observed_site()
    confirmed = []

    def subscribe(name):
        site.cluster.members[1].channels.subscribe(site, [name], lambda: confirmed.append(name))
        site.cluster.run()
        return name in confirmed

    freeze(site)
    assert not subscribe(b"c1")
    site.until(lambda: confirmed, seconds=2)
    assert subscribe(b"c2")
    site.cluster.release()
    site.tick()
    freeze(site)
    assert not subscribe(b"c3")


def test_the_feed_and_backups_ask_voters_for_old_entries_before_an_observer():
    site = observed_site()
    history = site.cluster.members[site.cluster.leader()].history
    history._look = lambda question, done: done(b"-GONE the leader has compacted them\r\n")
    freeze(site)
    replies = []
    history.ask(Question(LOG, 0, 1), replies.append)
    site.cluster.run()
    assert [reply[:1] for reply in replies] == [b"$"]


def test_a_node_does_not_send_lead_zones_to_a_leader_that_may_drop_them():
    with pytest.raises(NotYet, match=r"lead_zones needs level 9.*nothing was changed"):
        Site(size=3).settings(lead_zones="n1")


@pytest.mark.slow
def test_a_leader_outside_of_the_lead_zones_tries_each_voter_there():
    cluster = Cluster(shards=1, meta_shard=True, sealed=PROTOCOL)
    leader = cluster.leader()
    while cluster.members[leader].cluster.state.level < 9:
        cluster.pass_s(1)
    record = cluster.members[leader].cluster
    first, second = (node for node in record.state.shards[0].replicas if node != leader)
    cluster.held = {first}
    settings = replace(record.state.settings, lead_zones=f"n{first},n{second}")
    record.propose(SetSettings(settings), lambda outcome: None)
    assert Client(cluster, leader).ask("SET", "k", "v") == b"+OK\r\n"
    cluster.pass_s(6)
    assert cluster.leader() == second


@pytest.mark.slow
def test_leaders_are_in_the_lead_zones_while_a_voter_there_is_live():
    site = sealed_site(size=3, shards=3)

    def led_by(*nodes):
        here = site.cluster.nodes
        return sum(len(here[node].serving) for node in nodes) == 4

    site.settings(lead_zones="n2,n3")
    site.until(lambda: led_by(2, 3), seconds=5)
    site.cluster.stop(2)
    site.until(lambda: led_by(3), seconds=5)
    site.cluster.start(2)
    site.wait(3)
    assert led_by(2, 3)
    site.settings(lead_zones="n1")
    site.until(lambda: led_by(1), seconds=5)
    site.cluster.move_leader(0)
    site.until(lambda: led_by(1), seconds=5)


@pytest.mark.slow
@pytest.mark.parametrize("consensus", ["raft", "paxos"])
def test_an_observer_that_is_cut_off_refuses_writes_and_so_goes_on_reading(consensus):
    cluster = observed_site(consensus=consensus).cluster
    writer = Client(cluster, 4)
    writer.ask("SET", "a", "1")
    client = reader(cluster, 4, 3_600_000)
    isolate(cluster, 4)
    cluster.pass_ms(1000)
    ticket = writer.send("EVAL", "return redis.call('INCR', KEYS[1])", "1", "b")
    cluster.pass_s(8)
    assert writer.replies[ticket].startswith(b"-CLUSTERDOWN")
    assert at_once(client, "GET", "a") == ONE
    ticket = writer.send("INCR", "b")
    cluster.cut.clear()
    cluster.pass_ms(500)
    assert writer.replies[ticket] == b":1\r\n"


@pytest.mark.slow
@pytest.mark.parametrize("keys", ["ab", "ba"])
def test_a_wait_for_several_shards_goes_on_while_its_observer_is_cut_off(keys):
    site = observed_site()
    site.settings(lead_zones="n1")
    site.wait(4)
    cluster = site.cluster
    worker = Client(cluster, 4)
    worker.ask("BLPOP", *keys, "0")
    client = reader(cluster, 4, 3_600_000)
    cluster.pass_ms(500)
    isolate(cluster, 4)
    cluster.pass_ms(1000)
    cluster.pass_s(6)
    assert not worker.replies
    assert at_once(client, "GET", "a") == b"$-1\r\n"
    Client(cluster, 1).ask("RPUSH", "b", "job")
    cluster.cut.clear()
    cluster.pass_s(1)
    assert b"job" in worker.replies[1]


def test_previews_do_not_say_that_an_observer_leads_or_passes_its_data_on():
    site = observed_site()

    def preview(action):
        member = site.cluster.members[1]
        _, tell = _Planner(member, None).preview(Action(action, "n4"))
        return " ".join(tell())

    assert "no other node gets a copy" in preview("decommission")
    assert "until you delete its directory" in preview("decommission")
    assert "leads no shard anyway" in preview("drain")
    site.command("drain", "n4")
    assert preview("undrain") == "n4 is live again, and follows every shard while it runs."


def round_trips(cluster, line, *, changes):
    """How often a command of the observer's client goes to the voters and back. With `changes`, a client of a
    voter keeps writing the key `a`."""
    client, writer = Client(cluster, 4), Client(cluster, 1)
    cluster.slow = {(voter, 4) for voter in (1, 2, 3)}
    ticket = client.send(*line.split())
    for trips in range(20):
        cluster.pass_ms(20)
        if ticket in client.replies:
            assert not client.replies[ticket].startswith(b"-")
            return trips
        if changes:
            writer.ask("INCR", "a")
        arriving, cluster.waiting = cluster.waiting, []
        for source, target, payload in arriving:
            cluster.nodes[target].on_frame(source, payload)
    raise AssertionError(f"{line} gets no reply")


def test_a_read_of_several_shards_takes_more_round_trips_than_other_commands():
    """docs/how-to/far-sites.md gives these numbers."""
    cluster = observed_site().cluster
    for line in ("GET a", "MSET a 1 b 1", "MGET a {a}b"):
        assert round_trips(cluster, line, changes=True) == 1
    assert round_trips(cluster, "MGET a b", changes=False) == 2
    assert round_trips(cluster, "MGET a b", changes=True) == 7


def test_the_stream_of_changes_takes_several_round_trips():
    cluster = observed_site().cluster
    Client(cluster, 1).ask("SET", "a", "1")
    assert round_trips(cluster, "XREAD STREAMS __keyspace@0__:a 0", changes=False) > 2


@pytest.mark.slow
def test_a_full_observer_fails_only_its_own_check():
    site = observed_site()
    cluster = site.cluster
    cluster.disks[4].free_bytes = lambda: 1000
    site.until(lambda: "No room for writes on n4" in said(site)[1])
    assert Client(cluster, 4).ask("SET", "key", "value") == b"+OK\r\n"
    assert said(site)[0]
    assert not sentence(msgspec.to_builtins(cluster.members[4].status()))[0]
    cluster.disks[3].free_bytes = lambda: 1000
    site.until(lambda: "No room for writes on n3, n4" in said(site)[1])
    assert not said(site)[0]


_KINDS = [("raft", "majority"), ("paxos", "majority"), ("paxos", "all")]


@pytest.mark.slow
@pytest.mark.parametrize(("consensus", "quorum"), _KINDS)
def test_an_observer_names_no_leader_that_cannot_commit_its_first_entry(consensus, quorum):
    cluster = observed_site(consensus=consensus, quorum=quorum, shards=1).cluster
    cluster.edit = lambda source, target, frame: without_entries_for(target)(source, target, frame)
    former = cluster.nodes[cluster.leader()]
    former.shards.hand_over(cluster.clock.us)
    cluster.pass_s(6)
    assert cluster.nodes[4].replicas[0].core.leader
    assert Client(cluster, 4).ask("GET", "k") is None
    assert 0 in leaderless(cluster.members[4].status())
    cluster.edit = None
    cluster.pass_s(3)
    assert not leaderless(cluster.members[4].status())


@pytest.mark.slow
@pytest.mark.parametrize(("consensus", "quorum"), _KINDS)
def test_an_observer_that_is_behind_names_a_new_leader_that_serves(consensus, quorum):
    cluster = observed_site(consensus=consensus, quorum=quorum, shards=1).cluster
    cluster.edit = without_entries_for(4)
    cluster.move_leader()
    cluster.pass_s(6)
    assert not leaderless(cluster.members[4].status())


@pytest.mark.slow
def test_with_write_all_an_observer_that_reads_stays_ready_without_the_leader_of_the_record():
    cluster = observed_site(consensus="paxos", quorum="all", shards=1).cluster
    assert cluster.leader(META_SHARD) != cluster.leader()
    cluster.stop(cluster.leader(META_SHARD))
    cluster.pass_s(6)
    assert Client(cluster, 4).ask("EXISTS", "k") == b":0\r\n"
    assert not leaderless(cluster.members[4].status())


@pytest.mark.slow
@limit("an observer's log keeps the entries of the replicas that it has dropped")
def test_the_files_of_a_decommissioned_observer_contain_no_values():
    site = observed_site()
    Client(site.cluster, 1).ask("SET", "key", "confidential")
    site.command("decommission", "n4")
    site.until(lambda: site.state.node(4).state == "removed")
    disk = site.cluster.disks[4]
    files = {name: disk.open(name) for name in disk.list()}
    assert not [name for name, one in files.items() if b"confidential" in one.pread(0, one.size())]
