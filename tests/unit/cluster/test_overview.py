"""The merged view of all nodes, and the events that are told about it."""

import msgspec
import pytest

from quoit.base.histogram import Histogram, percentile_ms
from quoit.cli.status import _broken_links, _wrong_clocks
from quoit.cluster.changes import SetSettings
from quoit.cluster.frame import Frame
from quoit.cluster.membership import Request
from quoit.cluster.narrator import Event, Narrator
from quoit.cluster.overview import frame_of
from quoit.cluster.state import JOINING, ClusterState, NodeRecord, Settings
from quoit.cluster.vitals import Traffic
from tests.unit.cluster.large import large_frame
from tests.unit.cluster.site import Site
from tests.unit.node.harness import Client, Cluster


@pytest.fixture
def cluster() -> Cluster:
    """Node 4 holds nothing."""
    found = Cluster(4, shards=1, founders=(1, 2, 3), meta_shard=True)
    found.pass_ms(500, tick_ms=50)
    found.members[1].cluster.propose(
        SetSettings(Settings(rebalance=False, split=False)), lambda _: None
    )
    found.pass_ms(300, tick_ms=50)
    return found


def look(cluster: Cluster, number: int = 4) -> Frame:
    member = cluster.members[number]
    member.exchange.ask()
    cluster.run()
    return frame_of(member, member.status())


def test_a_node_without_replicas_knows_the_load_and_the_logs_of_the_others(
    cluster: Cluster,
) -> None:
    assert look(cluster).rates.writes is None
    client = Client(cluster, 2)
    for number in range(5):
        client.ask("SET", f"key{number}", "value")
    cluster.members[2].meter.follow(lambda: Traffic(9, 5, 3, 1, (0, 0, 4)))
    cluster.pass_ms(500, tick_ms=50)
    frame = look(cluster)
    assert (frame.rates.writes, frame.rates.reads, frame.nodes[1].ops) == (10, 6, 18)
    assert frame.rates.p50 == 0.02
    (shard,) = frame.shards
    assert (shard.leader, shard.keys, shard.ops, shard.needs) == (cluster.leader(), 5, 10, 2)
    assert {place.index for place in shard.members} == {
        cluster.nodes[1].replicas[0].core.last_index
    }
    assert all(node.may_stop for node in frame.nodes)
    assert frame.nodes[0].hears == [2, 3, 4]


def test_nobody_is_said_to_hear_a_node_that_has_joined_since_and_never_connected(
    cluster: Cluster,
) -> None:
    look(cluster)
    member = cluster.members[4]
    state = member.cluster.state
    joined = NodeRecord(id=5, name="n5", state=JOINING)
    member.cluster.state = msgspec.structs.replace(state, nodes=(*state.nodes, joined))
    frame = frame_of(member, member.status())
    assert [node.id for node in frame.nodes] == [1, 2, 3, 4, 5]
    assert frame.nodes[0].hears == [2, 3, 4]


def test_a_node_that_never_answers_is_shown_without_figures(cluster: Cluster) -> None:
    cluster.members[3].exchange.received = lambda *_: None
    node = look(cluster).nodes[2]
    assert (node.seen, node.reported, node.hears, node.replicas) == ("live", None, None, 1)


@pytest.mark.parametrize("stalled", [{(2, 3), (3, 2)}, {(3, 2)}])
def test_a_link_that_stays_open_but_carries_nothing_is_named(
    cluster: Cluster, stalled: set[tuple[int, int]]
) -> None:
    def lines(asked: int) -> list[str]:
        return _broken_links(msgspec.to_builtins(look(cluster, asked).nodes))

    cluster.slow |= stalled
    cluster.pass_s(4)
    for asked in (1, 2):
        (line,) = lines(asked)
        assert line.startswith("No connection between n2 and n3, although")
    cluster.release()
    cluster.pass_s(1)
    assert not lines(1) and not lines(2)


@pytest.mark.slow
def test_a_very_late_answer_is_not_taken_for_a_wrong_clock(cluster: Cluster) -> None:
    cluster.slow.add((4, 3))
    look(cluster)
    cluster.pass_s(22)
    cluster.release()
    assert not _wrong_clocks(msgspec.to_builtins(look(cluster).nodes))
    cluster.pass_s(1)
    assert [node.clock for node in look(cluster).nodes] == [0, 0, 0, 0]


def test_the_sender_on_a_link_that_stalls_in_one_direction_misses_it(cluster: Cluster) -> None:
    """run-a-cluster.md states this limit."""
    look(cluster, 3)
    cluster.slow.add((3, 2))
    cluster.pass_s(4)
    for asked in cluster.members:
        lines = _broken_links(msgspec.to_builtins(look(cluster, asked).nodes))
        assert bool(lines) == (asked != 3)


def test_a_restart_of_a_node_is_no_burst_of_commands(cluster: Cluster) -> None:
    look(cluster)
    cluster.stop(3)
    cluster.start(3)
    cluster.members[3].meter.follow(lambda: Traffic(1000, 1000))
    cluster.pass_s(2)
    node = look(cluster).nodes[2]
    assert node.reported == cluster.clock.wall_ms() / 1000
    assert node.writes is None


def test_a_dead_node_leads_nothing_for_a_node_without_a_replica(cluster: Cluster) -> None:
    leader = cluster.leader()
    assert cluster.members[4].status().shards[0].leader == leader
    cluster.stop(leader)
    assert cluster.members[4].status().shards[0].leader == 0


@pytest.mark.slow
def test_the_events_tell_an_election_a_lost_quorum_and_its_end(cluster: Cluster) -> None:
    narrator = Narrator()

    def told() -> list[Event]:
        cluster.pass_s(2)
        return narrator.tell(look(cluster), cluster.members[4].cluster.state)

    assert [event.why for event in told()] == ["found when n4 started"]
    assert not told()
    first = cluster.leader()
    cluster.stop(first)
    events = told()
    second = cluster.leader()
    assert [(one.node, one.why) for one in events if one.kind == "leader"] == [
        (second, f"n{first} stopped answering")
    ]
    assert f"1 shard that n{first} led got a new leader" in [one.text for one in events]
    assert [node.id for node in look(cluster).nodes if node.may_stop] == [first, 4]
    cluster.stop(second)
    events = told()
    assert [one.why for one in events if one.kind == "leader"] == [
        "no quorum: 1 of 3 voters answer"
    ]
    assert [one.text for one in events if one.level == "bad"] == ["the only shard has no leader"]
    cluster.start(second)
    texts = [one.text for one in told()]
    assert f"n{second} answers again" in texts
    assert "all shards have a leader again; 1 shard had none for up to 2 s" in texts


def test_a_node_that_starts_during_an_outage_does_not_claim_to_know_its_length() -> None:
    narrator, well = Narrator(), large_frame(3, 1)
    down = msgspec.structs.replace(well, shards=[msgspec.structs.replace(well.shards[0], leader=0)])
    texts = [
        event.text
        for t, frame in ((100, down), (103, down), (107, well), (110, down), (112, well))
        for event in narrator.tell(msgspec.structs.replace(frame, t=t, asked=1), ClusterState())
        if event.level == "good"
    ]
    assert texts == [
        "all shards have a leader again; n1 started during the outage and saw its last 7 s",
        "all shards have a leader again; 1 shard had none for up to 2 s",
    ]


def test_a_node_that_returns_with_a_new_volume_is_not_told_as_removed() -> None:
    narrator, frame = Narrator(), large_frame(3, 1)
    narrator.tell(frame, ClusterState())
    nodes = [frame.nodes[0], msgspec.structs.replace(frame.nodes[2], id=4)]
    events = narrator.tell(msgspec.structs.replace(frame, nodes=nodes), ClusterState())
    assert [one.text for one in events if one.kind == "removed"] == [
        "n2 was removed from the cluster",
        "the former n3 was removed from the cluster",
    ]


@pytest.mark.slow
def test_the_events_of_one_frame_tell_causes_before_their_effects() -> None:
    site, narrator = Site(4, founders=(1, 2, 3, 4), shards=4), Narrator()
    site.wait(3)
    narrator.tell(look(site.cluster, 1), site.state)
    site.settings(replication_factor=2)
    site.insist("decommission", "n2")
    site.until(lambda: 2 not in site.cluster.members)
    site.wait(1)
    events = narrator.tell(look(site.cluster, 1), site.state)
    kinds = [one.kind for one in events if one.text]
    assert kinds.index("setting") < kinds.index("job")
    assert kinds[-2:] == ["job", "removed"]


@pytest.mark.slow
@pytest.mark.xfail(
    strict=True, raises=AssertionError, reason="events with the same time can be out of order"
)
def test_a_job_that_empties_two_nodes_is_told_before_both_removals() -> None:
    site, narrator = Site(5, founders=(1, 2, 3, 4, 5), shards=4), Narrator()
    site.wait(3)
    narrator.tell(look(site.cluster, 1), site.state)
    site.insist("decommission", "n2")
    site.insist("decommission", "n3")
    site.until(lambda: len(site.cluster.members) == 3)
    site.wait(1)
    events = narrator.tell(look(site.cluster, 1), site.state)
    assert [one.kind for one in events if one.text][-3:] == ["job", "removed", "removed"]


def test_a_move_is_data_while_it_runs(cluster: Cluster) -> None:
    source = next(one for one in (1, 2, 3) if one != cluster.leader())
    cluster.held.add(4)
    request = Request(kind="move", shard=0, node=4, source=source)
    cluster.members[cluster.leader()].membership.attempt(request)
    cluster.pass_ms(300, tick_ms=50)
    (shard,) = look(cluster, source).shards
    assert shard.copy is not None
    assert msgspec.to_builtins(shard.copy) == {"node": 4, "from": source, "over": shard.copy.over}
    assert [place.node for place in shard.members if place.role == "learner"] == [4]


def test_the_events_tell_splits_merges_and_settings() -> None:
    narrator, frame = Narrator(), large_frame(5, 2)
    state = ClusterState(nodes=(NodeRecord(id=1, name="n1"),))
    low, high = frame.shards
    whole = msgspec.structs.replace(frame, shards=[msgspec.structs.replace(low, hi=high.hi)])
    narrator.tell(frame, state)
    assert [one.text for one in narrator.tell(whole, state)] == ["shard 1 was merged into shard 0"]
    unknown = msgspec.structs.replace(high, id=-1, leader=0, members=[])
    assert not narrator.tell(msgspec.structs.replace(frame, shards=[low, unknown]), state)
    state = msgspec.structs.replace(state, settings=Settings(split=False))
    assert [one.text for one in narrator.tell(frame, state) if one.text] == [
        f"shard 0 was split; slots {high.lo} to {high.hi} are shard 1 now",
        "the setting split changed from on to off",
    ]


@pytest.mark.long
def test_a_frame_has_200_nodes_and_2000_shards() -> None:
    frame = large_frame(down=(3,))
    assert (len(frame.nodes), len(frame.shards)) == (200, 2000)
    assert all(shard.leader not in (0, 3) and shard.ops for shard in frame.shards)
    assert [node.id for node in frame.nodes if node.seen != "live"] == [3]


def test_a_percentile_lies_in_the_bucket_of_the_true_one() -> None:
    histogram = Histogram()
    assert percentile_ms(histogram.counts, 0.5) is None
    for took_us in [900] * 98 + [40_000, 10**9]:
        histogram.add(took_us)
    assert 0.7 < percentile_ms(histogram.counts, 0.5) <= 1
    assert 35 < percentile_ms(histogram.counts, 0.99) <= 50
    assert percentile_ms(histogram.counts, 1) == 7000


@pytest.mark.parametrize(("sender", "receiver"), [(1, 4), (4, 1)])
def test_figures_pass_a_full_connection_as_long_as_it_moves(
    cluster: Cluster, sender: int, receiver: int
) -> None:
    for moves in (True, False, True):
        cluster.nodes[sender].on_busy(receiver, not moves)
        cluster.nodes[sender].on_busy(receiver, True)
        cluster.pass_ms(500, tick_ms=50)
        frame = look(cluster)
        assert (frame.nodes[0].reported == frame.nodes[3].reported) == moves


def test_another_node_sees_which_replicas_are_damaged(cluster: Cluster) -> None:
    shard = look(cluster).shards[0]
    follower = next(place.node for place in shard.members if place.role == "follower")
    cluster.pass_ms(300, tick_ms=50)
    cluster.members[follower].shards.replicas[shard.id].core.damaged = True
    damaged = {node.id: node.damaged for node in look(cluster).nodes if node.damaged}
    assert damaged == {follower: [shard.id]}
