"""Changes to the cluster's record: what each does, and when it is refused."""

import msgspec
import pytest

from quoit.cluster.changes import (
    AddToken,
    BeginJob,
    BeginMerge,
    BeginSplit,
    EndJob,
    EndMerge,
    EndSplit,
    Found,
    Guarded,
    Join,
    NodeSeen,
    PinMerge,
    PlaceShards,
    Progress,
    Refused,
    SetNode,
    SetSettings,
    SetState,
    decode_change,
    encode_change,
)
from quoit.cluster.rules import change_cluster, number_of
from quoit.cluster.state import (
    JOBS_MAX,
    ClusterState,
    Job,
    NodeRecord,
    Settings,
    decode_cluster,
    encode_cluster,
)
from quoit.placement.plan import Step
from quoit.placement.shard_map import ShardRange

SHARDS = (ShardRange(0, 0, 8191, (1, 2, 3)), ShardRange(1, 8192, 16383, (2, 3, 1)))


def node(number, **fields):
    return NodeRecord(**{"id": number, "name": f"n{number}", "state": "live", **fields})


@pytest.fixture
def state():
    return founded()


def founded():
    nodes = tuple(node(number) for number in (1, 2, 3))
    return change_cluster(ClusterState(), Found(nodes, SHARDS, Settings()), 1000)


def refused(state, change, words, now_ms=2000):
    with pytest.raises(Refused, match=words):
        change_cluster(state, change, now_ms)


def test_the_first_record_is_made_once(state):
    assert state.version == 1
    assert [one.since_ms for one in state.nodes] == [1000] * 3
    refused(state, Found((), SHARDS, Settings()), "already has a record")
    refused(ClusterState(), SetState(1, "draining"), "no record yet")


def test_a_record_and_its_changes_survive_being_written(state):
    assert decode_cluster(encode_cluster(state)) == state
    change = Guarded(7, SetNode(1, zone="z"))
    assert decode_change(encode_change(change)) == change


def test_a_change_made_for_another_version_is_refused(state):
    refused(state, Guarded(2, SetState(1, "draining")), "at version 1, not 2")
    assert change_cluster(state, Guarded(1, SetState(1, "draining")), 0).version == 2


def test_what_changes_nothing_gives_the_same_state(state):
    assert change_cluster(state, SetState(1, "live"), 5000) is state
    assert change_cluster(state, SetSettings(Settings()), 5000) is state


def test_a_node_that_joins_gets_the_next_number_and_the_same_one_when_it_asks_again(state):
    after = change_cluster(state, Join(NodeRecord(id=0, name="")), 2000)
    assert (after.nodes[-1].id, after.nodes[-1].name, after.nodes[-1].state) == (4, "n4", "joining")
    named = Join(NodeRecord(id=0, name="big", peer_port=1))
    after = change_cluster(after, named, 2000)
    assert after.nodes[-1].id == 5
    again = change_cluster(after, Join(NodeRecord(id=0, name="big", peer_port=2)), 3000)
    assert (len(again.nodes), again.nodes[-1].peer_port) == (5, 2)
    refused(state, Join(NodeRecord(id=2, name="x")), "number 2 belongs to n2")
    refused(state, Join(NodeRecord(id=0, name="n2")), "node 2 is already called n2")


def test_a_node_whose_start_failed_gets_the_same_number_at_the_same_address(state):
    place = {"host": "10.0.0.4", "peer_port": 7401}
    after = change_cluster(state, Join(NodeRecord(id=0, name="", **place)), 2000)
    again = change_cluster(after, Join(NodeRecord(id=0, name="", weight=2.0, **place)), 3000)
    found = again.node(4)
    assert (len(again.nodes), found.name, found.weight, found.since_ms) == (4, "n4", 2.0, 2000)
    assert change_cluster(after, Join(NodeRecord(id=4, name="", **place)), 3000) is after
    # One that runs already keeps its number for itself.
    live = change_cluster(after, NodeSeen(found), 3000)
    assert change_cluster(live, Join(NodeRecord(id=0, name="", **place)), 4000).nodes[-1].id == 5


def test_a_request_to_join_is_known_by_its_random_text(state):
    def ask(state, request, **fields):
        change = Join(NodeRecord(id=0, name=fields.pop("name", ""), request=request, **fields))
        after = change_cluster(state, change, 2000)
        return after, number_of(after, change)

    one, number = ask(state, "x", peer_port=1)
    two, other = ask(one, "y", peer_port=2)
    assert (number, other) == (4, 5)
    # The answer to x was lost. It may have got other ports since.
    assert ask(two, "x", peer_port=1)[1] == ask(two, "x", peer_port=3)[1] == 4
    # An older release sends another text each time, or its leader has dropped it.
    assert ask(two, "", peer_port=1)[1] == 4
    # Two machines have chosen the same name.
    named, number = ask(state, "x", name="big", host="10.0.0.1", peer_port=1)
    refused(named, Join(NodeRecord(id=0, name="big", host="10.0.0.2", peer_port=1, request="y")),
            "node 4 is already called big")  # fmt: skip
    # The first start failed, and the machine got a new directory.
    again, number = ask(named, "z", name="big", host="10.0.0.1", peer_port=1)
    assert (number, again.node(4).state, again.node(5).name) == (5, "removed", "big")


def test_a_node_without_a_name_leaves_an_entry_if_it_loses_its_disk_while_joining(state):
    """A limit: docs/how-to/run-a-cluster.md"""
    for request in ("lost disk", "new disk"):
        node = NodeRecord(id=0, name="", peer_port=1, request=request)
        state = change_cluster(state, Join(node), 2000)
    state = change_cluster(state, NodeSeen(state.node(5)), 3000)
    assert (state.node(4).state, state.node(5).state) == ("joining", "live")
    assert change_cluster(state, SetState(4, "removed"), 4000).node(4).state == "removed"


def test_a_token_is_good_until_its_end(state):
    record = NodeRecord(id=0, name="")
    refused(state, Join(record, "aa"), "quoit node token")
    after = change_cluster(state, AddToken("aa", 5000), 2000)
    refused(after, Join(record, "aa"), "has expired", now_ms=5001)
    assert change_cluster(after, Join(record, "aa"), 4000).nodes[-1].id == 4


def test_a_token_with_a_fingerprint_serves_one_machine(state):
    def join(host, request, token="aa", one_machine=True):
        return Join(NodeRecord(id=0, name="", host=host, request=request), token, one_machine)

    state = msgspec.structs.replace(state, level=8)
    for token in ("aa", "old"):
        state = change_cluster(state, AddToken(token, 5000), 2000)
    state = change_cluster(state, join("db4", "first"), 2000)
    refused(state, join("db5", "second"), "another machine has used")
    state = change_cluster(state, join("db4", "a worker"), 2000)
    # The machine starts again, with a mistake in its name corrected.
    for request in ("first", "a worker"):
        state = change_cluster(state, join("db04", request), 2000)
    for host in ("db5", "db6"):
        state = change_cluster(state, join(host, host, "old", one_machine=False), 2000)
    assert [node.host for node in state.nodes[3:]] == ["db04", "db04", "db5", "db6"]
    assert not change_cluster(state, AddToken("bb", 9000), 5001).used_tokens


def test_a_node_that_is_seen_is_live_and_where_it_says(state):
    joining = change_cluster(state, Join(NodeRecord(id=0, name="")), 2000)
    said = NodeRecord(id=4, name="n4", host="10.0.0.4", peer_port=9, version="1")
    after = change_cluster(joining, NodeSeen(said), 3000)
    found = after.node(4)
    assert (found.state, found.host, found.since_ms) == ("live", "10.0.0.4", 3000)
    # Zone and weight are the cluster's, once it has them.
    after = change_cluster(after, SetNode(4, zone="z", weight=2.0), 3000)
    after = change_cluster(after, NodeSeen(said), 4000)
    assert (after.node(4).zone, after.node(4).weight) == ("z", 2.0)
    dead = change_cluster(after, SetState(4, "dead"), 5000)
    assert change_cluster(dead, NodeSeen(said), 6000).node(4).state == "live"
    gone = change_cluster(dead, SetState(4, "removed"), 6000)
    refused(gone, NodeSeen(said), "empty directory")
    refused(gone, SetState(4, "live"), "was removed")


def test_states_that_would_leave_nothing_are_refused(state):
    refused(state, SetState(9, "dead"), "no node 9")
    refused(state, SetState(1, "asleep"), "there is no state")
    refused(state, SetState(1, "removed"), "quoit node decommission n1")
    for number in (1, 2):
        state = change_cluster(state, SetState(number, "dead"), 2000)
    refused(state, SetState(3, "decommissioning"), "the last node")


@pytest.mark.parametrize("weight", [0, -1, 65])
def test_weights_have_bounds(state, weight):
    refused(state, SetNode(1, weight=weight), "above 0 and at most 64")


def test_one_job_at_a_time_with_its_story(state):
    step = Step(0, 4, 1, 100)
    target = (ShardRange(0, 0, 8191, (4, 2, 3)), SHARDS[1])
    begun = change_cluster(
        state, BeginJob(Job(id=0, kind="rebalance", steps=(step,)), target, "p"), 2000
    )
    job = begun.running()
    assert (job.id, job.before, begun.shards, begun.placed_for) == (1, SHARDS, target, "p")
    assert begun.epoch == state.epoch + 1
    refused(begun, BeginJob(Job(id=0, kind="rebalance")), "job 1 .* is under way")
    progress = Progress(1, (step,), 80, 70, ("line",))
    done = change_cluster(begun, progress, 3000)
    job = done.job(1)
    assert (job.finished, job.total, job.moved, job.bytes_min) == (1, 1, 80, 70)
    assert job.log[-1] == (3000, "line")
    # What comes twice counts once.
    assert change_cluster(done, progress, 3000) is done
    ended = change_cluster(done, EndJob(1, "done", moved=5, bytes_min=4), 4000)
    assert (ended.running(), ended.job(1).ended_ms) == (None, 4000)
    assert (ended.job(1).moved, ended.job(1).bytes_min) == (85, 74)
    refused(ended, EndJob(1, "done"), "job 1")


def test_a_placement_must_cover_all_slots(state):
    refused(state, PlaceShards(SHARDS[:1]), "the shards have changed")
    after = change_cluster(state, PlaceShards(SHARDS), 2000)
    assert after.shards == SHARDS


@pytest.mark.parametrize(
    ("fields", "words"),
    [
        ({"weight": -1.0}, "above 0 and at most 64"),
        ({"weight": float("nan")}, "above 0 and at most 64"),
        ({"zone": "a b"}, "is not a valid zone"),
        ({"name": "12"}, "not only digits"),
        ({"name": "a" * 65}, "up to 64"),
        ({"host": " "}, "is not a valid host"),
        ({"host": "10.0.0.4/24"}, "is not a valid host"),
        ({"host": "root@db4"}, "is not a valid host"),
        ({"admin_port": -1}, "-1 is not a valid port"),
        ({"id": -4}, "a node's number"),
    ],
)
def test_what_placement_could_not_compute_with_does_not_join(state, fields, words):
    refused(state, Join(NodeRecord(**{"id": 0, "name": "", **fields})), words)


def test_a_zone_is_a_word_or_nothing(state):
    refused(state, SetNode(1, zone="a,b"), "is not a valid zone")
    after = change_cluster(state, SetNode(1, zone="rack-1.b"), 2000)
    assert change_cluster(after, SetNode(1, zone=""), 2000).node(1).zone == ""


def test_nobody_is_live_by_decree(state):
    """A dead node that was called live would hold replicas again in the next plan."""
    dead = change_cluster(state, SetState(3, "dead"), 2000)
    joining = change_cluster(state, Join(NodeRecord(id=0, name="")), 2000)
    for wanted in ("live", "draining"):
        refused(dead, SetState(3, wanted), "n3 is dead; it becomes live when it connects")
        refused(joining, SetState(4, wanted), "n4 is joining")
    assert change_cluster(dead, SetState(3, "decommissioning"), 3000).node(3).since_ms == 3000
    assert change_cluster(joining, SetState(4, "removed"), 3000).node(4).state == "removed"


def test_a_node_that_goes_is_called_back_before_it_is_drained(state):
    going = change_cluster(state, SetState(1, "decommissioning"), 2000)
    refused(going, SetState(1, "draining"), "quoit node recommission n1")
    back = change_cluster(going, SetState(1, "live"), 3000)
    assert change_cluster(back, SetState(1, "draining"), 4000).node(1).state == "draining"


def test_advice_uses_the_number_of_a_removed_node_whose_name_means_another_one(state):
    def remove(state, number):
        dead = change_cluster(state, SetState(number, "dead"), 2000)
        return change_cluster(dead, SetState(number, "removed"), 2000)

    gone = remove(state, 3)
    refused(gone, SetState(3, "draining"), "quoit node recommission n3")
    replaced = change_cluster(gone, Join(NodeRecord(id=4, name="n3")), 2000)
    refused(replaced, SetState(3, "draining"), "quoit node recommission 3")
    refused(remove(replaced, 4), SetState(3, "draining"), "quoit node recommission 3")


def test_a_name_is_free_again_when_its_node_was_removed(state):
    gone = change_cluster(change_cluster(state, SetState(3, "dead"), 0), SetState(3, "removed"), 0)
    after = change_cluster(gone, Join(NodeRecord(id=0, name="n3")), 2000)
    assert (after.nodes[-1].id, after.nodes[-1].name) == (4, "n3")


def test_a_name_is_not_given_twice_after_a_removal(state):
    gone = change_cluster(state, SetState(3, "dead"), 2000)
    gone = change_cluster(gone, SetState(3, "removed"), 2000)
    heir = change_cluster(gone, Join(NodeRecord(id=0, name="n3", host="a", peer_port=1)), 2000)
    live = change_cluster(heir, NodeSeen(heir.nodes[-1]), 2000)
    refused(
        live, Join(NodeRecord(id=0, name="n3", host="b", peer_port=1)), "4 is already called n3"
    )
    back = change_cluster(live, SetState(3, "dead"), 3000)
    assert [node.name for node in back.nodes] == ["n1", "n2", "n3-3", "n3"]


def test_the_new_name_of_a_node_that_is_taken_back_is_free(state):
    """Two nodes with one name would also count as one zone."""
    nodes = (node(1, name="db"), node(2, name="db", state="removed"), node(3, name="db-2"))
    back = change_cluster(msgspec.structs.replace(state, nodes=nodes), SetState(2, "dead"), 2000)
    assert [one.name for one in back.nodes] == ["db", "db-2-2", "db-2"]


def test_an_unknown_node_that_connects_gets_a_free_name(state):
    for one in node(4, name="n1-5"), node(5, name="n1"):
        state = change_cluster(state, NodeSeen(one), 2000)
    assert state.node(5).name == "n1-5-5"


def test_settings_have_bounds(state):
    for name in Settings.__struct_fields__:
        if isinstance(getattr(Settings(), name), bool | str):
            continue
        wrong = msgspec.structs.replace(
            Settings(), **{name: -1 if name == "readonly_max_age_ms" else 0}
        )
        refused(state, SetSettings(wrong), f"{name} must be")
    refused(state, SetSettings(Settings(replication_factor=16)), "between 1 and 15")
    after = change_cluster(state, SetSettings(Settings(dead_after_s=5)), 2000)
    assert after.settings.dead_after_s == 5


def test_the_age_of_a_plain_readonly_waits_for_the_level_and_can_be_taken_back(state):
    change = SetSettings(Settings(readonly_max_age_ms=1000))
    refused(msgspec.structs.replace(state, level=8), change, "finish the upgrade first")
    after = change_cluster(msgspec.structs.replace(state, level=9), change, 2000)
    assert after.settings.readonly_max_age_ms == 1000
    assert change_cluster(after, SetSettings(Settings()), 3000).settings.readonly_max_age_ms == 0


def test_ended_tokens_make_room_for_new_ones(state):
    for number in range(100):
        state = change_cluster(state, AddToken(f"{number}", 5000), 2000)
    refused(state, AddToken("more", 9000), "already 100 join tokens")
    after = change_cluster(state, AddToken("more", 9000), 5001)
    assert after.tokens == {"more": 9000}


def test_the_record_does_not_grow_with_the_history_of_jobs(state):
    """The newest jobs are remembered by their figures; only one can be undone, and shows its log."""
    steps = tuple(Step(0, node, 1, 100) for node in range(4, 104))
    sizes = []
    for number in range(1, 3 * JOBS_MAX):
        state = change_cluster(state, BeginJob(Job(id=0, kind="rebalance", steps=steps)), 2000)
        for step in steps[:50]:
            state = change_cluster(state, Progress(number, (step,), 90, 80, ("a step",)), 2000)
        state = change_cluster(state, EndJob(number, "cancelled", "enough"), 2000)
        sizes.append(len(encode_cluster(state)))
    assert [job.id for job in state.jobs] == list(range(2 * JOBS_MAX, 3 * JOBS_MAX))
    assert {(job.total, job.finished, job.moved, job.reason) for job in state.jobs} == {
        (100, 50, 4500, "enough")
    }
    assert not any(job.steps for job in state.jobs)
    assert [job.id for job in state.jobs if job.before or job.log] == [3 * JOBS_MAX - 1]
    # Numbers take more bytes when they are greater, and nothing else does.
    assert max(sizes[JOBS_MAX:]) <= sizes[JOBS_MAX - 1] + 3 * JOBS_MAX
    assert sizes[-1] - sizes[0] < 300 * JOBS_MAX


def test_a_job_without_steps_does_not_keep_the_one_before_from_being_undone(state):
    step = Step(0, 4, 1, 100)
    state = change_cluster(state, BeginJob(Job(id=0, kind="rebalance", steps=(step,))), 2000)
    state = change_cluster(state, EndJob(1, "done"), 2000)
    state = change_cluster(state, BeginJob(Job(id=0, kind="rebuild", state="failed")), 2000)
    assert [(job.state, bool(job.before)) for job in state.jobs] == [
        ("done", True),
        ("failed", False),
    ]


def test_a_split_gets_an_id_that_was_never_used(state):
    after = change_cluster(state, BeginSplit(0), 0)
    assert [(split.shard, split.child) for split in after.splits] == [(0, 2)]
    refused(after, BeginSplit(0), "being split already")
    ended = change_cluster(after, EndSplit(0, 100), 0)
    places = [(one.id, one.slot_low, one.slot_high) for one in ended.shards]
    assert places == [(0, 0, 99), (2, 100, 8191), (1, 8192, 16383)]
    assert not ended.splits and ended.shard(2).replicas == (1, 2, 3)
    assert change_cluster(ended, BeginSplit(0, 50), 0).splits[0].child == 3
    for at in (-1, 100, 16384):
        refused(ended, BeginSplit(0, at), "slots 0 to 99")
    refused(ended, BeginSplit(77), "no shard 77")
    refused(ended, EndSplit(0, 50), "not being split")


@pytest.mark.parametrize("splitting", [0, 1])
def test_no_merge_begins_while_one_of_its_shards_splits(state, splitting):
    """After a split of the lower shard, the upper one would give its slots to one that cannot take them."""
    refused(change_cluster(state, BeginSplit(splitting), 0), BeginMerge(1), "being split already")


def test_a_merge_ends_the_upper_shard_for_good(state):
    after = change_cluster(state, BeginMerge(1), 0)
    refused(after, BeginMerge(1), "is being merged")
    refused(after, BeginSplit(0), "is being merged")
    ended = change_cluster(after, EndMerge(1), 0)
    assert [(one.id, one.slot_low, one.slot_high) for one in ended.shards] == [(0, 0, 16383)]
    assert ended.has_ended(1) and not ended.has_ended(0) and not ended.has_ended(2)
    assert change_cluster(ended, BeginSplit(0), 0).splits[0].child == 2
    pinned = change_cluster(after, PinMerge(1, 7), 0)
    refused(pinned, PinMerge(1, 8), "needs no epoch")
    refused(pinned, EndMerge(1, "too much data", 6), "an earlier merge")
    kept = change_cluster(pinned, EndMerge(1, "too much data", 7), 0)
    assert kept.shards == state.shards and not kept.merges and not kept.merge_epochs
    refused(state, BeginMerge(0), "no shard below")
    refused(state, BeginMerge(9), "no shard 9")
    refused(state, EndMerge(1), "not being merged")
