"""An element goes back after a long outage, unless that could double it."""

from contextlib import contextmanager

import pytest
from msgspec.structs import replace

from quoit.base import limits
from quoit.cluster.changes import SetState
from quoit.node.node import Node
from quoit.node.numbering import Claim, Counted
from quoit.node.services import returning
from quoit.node.services.participant import Vote
from quoit.shard import forgetting
from quoit.wire.handshake import PROTOCOL
from tests.contracts.shop import library
from tests.known_limits import beyond
from tests.unit.node.disk.test_full_disk import fill
from tests.unit.node.harness import Client, Cluster
from tests.unit.node.held_letters import HeldLetters, another_leaders_shard, key_in
from tests.unit.node.receipts.test_receipts import count

pytestmark = pytest.mark.slow


@pytest.fixture(autouse=True)
def without_checks(monkeypatch):
    """The nodes' checks would take most of the time of these minutes."""
    monkeypatch.setattr(Node, "check", lambda node: None)


def abandon(cluster, node, queue="q", *, counts=False):
    """A client of this node pops a job and hangs up. The reply waits for `cluster.release`."""
    other, client = Client(cluster, cluster.leader()), Client(cluster, node)
    assert other.ask("RPUSH", queue, "job") == b":1\r\n"
    if counts:
        count(client, 1)
    cluster.slow.add((other.number, node))
    client.ask("BLPOP", queue, "0")
    assert other.ask("LLEN", queue) == b":0\r\n"
    client.node.commands.close_session(client.session)


def wait(cluster, seconds):
    cluster.pass_ms(seconds * 1000, tick_ms=100)


@contextmanager
def cut_off(cluster, node):
    """The node has no connections, and the frames that wait for `cluster.release` are lost."""
    others = sorted(set(cluster.nodes) - {node})
    for other in others:
        cluster.disconnect(node, other)
    cluster.release()
    yield
    for other in others:
        cluster.connect(node, other)


def length(cluster, queue="q"):
    return int(Client(cluster, cluster.leader()).ask("LLEN", queue)[1:])


def lose_replies(source, target, frame):
    return replace(frame, replies=[])


def with_full_disks(*queues, **settings):
    """A cluster that has refused a job of each queue for over 30 seconds, and the node that has them."""
    cluster = Cluster(**settings)
    node = cluster.follower()
    for queue in queues:
        abandon(cluster, node, queue)
    fill(cluster)
    cluster.release()
    wait(cluster, 32)
    return cluster, cluster.nodes[node]


def make_room(cluster):
    for disk in cluster.disks.values():
        disk.full(False)


def test_a_refused_push_outlives_all_receipts():
    cluster, _ = with_full_disks("q")
    wait(cluster, 100)
    make_room(cluster)
    wait(cluster, 6)
    assert length(cluster) == 1 and cluster.idle()


def test_a_stopping_node_does_not_wait_for_the_end_of_a_pause():
    cluster, node = with_full_disks("q")
    make_room(cluster)
    node.begin_stop()
    wait(cluster, 2)
    assert length(cluster) == 1


def test_a_node_gives_up_after_a_day():
    cluster, _ = with_full_disks("q")
    cluster.clock.us += limits.RETURN_US_MAX
    wait(cluster, 2)
    assert cluster.idle()


@pytest.mark.parametrize("limit, most", [("LATE_RETURNS_MAX", 1), ("LATE_RETURN_BYTES_MAX", 40)])
def test_a_node_keeps_only_so_many_late_returns(limit, most, monkeypatch):
    monkeypatch.setattr(limits, limit, most)
    cluster, _ = with_full_disks("q", "r")
    wait(cluster, 6)
    make_room(cluster)
    wait(cluster, 6)
    assert length(cluster, "q") + length(cluster, "r") == 1 and cluster.idle()


@pytest.mark.parametrize("counts, seconds", [(False, 130), (True, 70), (True, 130)])
def test_a_node_that_was_cut_off_finds_what_its_pop_has_taken(counts, seconds):
    cluster = Cluster()
    node = cluster.follower()
    abandon(cluster, node, counts=counts)
    with cut_off(cluster, node):
        wait(cluster, seconds)
    wait(cluster, 7)
    assert length(cluster) == 1 and cluster.idle()


def test_a_node_rarely_asks_for_a_reply_that_never_gets_through():
    cluster = Cluster()
    node = cluster.follower()
    abandon(cluster, node)
    cluster.edit = lose_replies
    cluster.release()
    wait(cluster, 88)
    before = cluster.nodes[node].counters["forwards"]
    wait(cluster, 15)
    assert cluster.nodes[node].counters["forwards"] == before
    cluster.edit = None
    wait(cluster, 20)
    assert length(cluster) == 1 and cluster.idle()


@pytest.mark.parametrize("counts, seconds", [(False, 160), (True, 45)])
def test_a_push_whose_replies_are_lost_counts_once(counts, seconds):
    cluster = Cluster()
    node = cluster.follower()
    abandon(cluster, node, counts=counts)
    cluster.release()
    cluster.step()
    cluster.edit = lose_replies
    for _ in range(seconds):
        wait(cluster, 1)
        # Only a shard with writes forgets receipts.
        Client(cluster, cluster.leader()).ask("INCR", "n")
        assert length(cluster) == 1
    cluster.edit = None
    wait(cluster, 10)
    assert length(cluster) == 1 and cluster.idle()


@pytest.mark.parametrize("counts", [False, True])
def test_a_push_outlasts_a_slow_shard_of_its_contract_and_rarely_locks_the_database(counts):
    cluster = Cluster(shards=2)
    queue, far = key_in(cluster, 0, "q"), another_leaders_shard(cluster)
    Client(cluster, 1).ask("FUNCTION", "LOAD", library("q*", "redis.call('KEYS', 'worker:*')"))
    abandon(cluster, min(set(cluster.followers()) - {cluster.leader(far)}), queue, counts=counts)
    votes = HeldLetters(cluster, Vote)
    cluster.release()
    wait(cluster, 40)
    before = len(votes.held)
    wait(cluster, 50)
    assert len(votes.held) - before <= 2
    votes.release()
    wait(cluster, 45)
    assert length(cluster, queue) == 1 and cluster.idle()


def loses(reason, value):
    """A parameter with which the job is lost."""
    return pytest.param(value, marks=pytest.mark.xfail(strict=True, reason=reason))


@pytest.mark.parametrize("forget_ms", [120_000, loses("only the receipt has the element", 2000)])
def test_a_job_goes_back_although_its_shard_has_writes_while_the_node_is_away(
    forget_ms, monkeypatch
):
    monkeypatch.setattr(forgetting, "FORGET_MS", forget_ms)
    cluster = Cluster()
    node = cluster.follower()
    abandon(cluster, node)
    with cut_off(cluster, node):
        for _ in range(6):
            wait(cluster, 1)
            Client(cluster, cluster.leader()).ask("INCR", "n")
    wait(cluster, 3)
    assert length(cluster) == 1


@pytest.mark.parametrize(
    "seconds", [70, loses("a push that may have run ends after 80 seconds", 90)]
)
def test_a_job_goes_back_although_its_push_is_lost(seconds):
    cluster = Cluster()
    node = cluster.follower()
    abandon(cluster, node)
    cluster.release()
    cluster.slow.add((node, cluster.leader()))
    cluster.run()
    with cut_off(cluster, node):
        wait(cluster, seconds)
        assert length(cluster) == 0
    wait(cluster, 7)
    assert length(cluster) == 1


@pytest.mark.parametrize("most", [2, loses("the node cannot know which pops are empty", 1)])
def test_an_empty_pop_leaves_room_for_a_late_job(most, monkeypatch):
    monkeypatch.setattr(limits, "LATE_RETURNS_MAX", most)
    cluster = Cluster()
    node = cluster.follower()
    cluster.slow.add((cluster.leader(), node))
    Client(cluster, node).ask("BLPOP", "empty", "1")
    abandon(cluster, node)
    with cut_off(cluster, node):
        wait(cluster, 40)
    wait(cluster, 3)
    assert length(cluster) == 1


def test_a_return_does_not_grow_with_its_attempts():
    cluster = Cluster()
    node = cluster.follower()
    abandon(cluster, node)
    (sent,) = cluster.nodes[node].commands.forwarder.sent.values()
    with cut_off(cluster, node):
        wait(cluster, 10)
    assert len(sent.item.origin.owner.numbering._free) == 1


@pytest.mark.parametrize("stops", [False, True])
def test_late_pushes_that_lock_the_database_share_one_pause_that_does_not_grow(stops, monkeypatch):
    monkeypatch.setattr(returning, "_LATE_US", 5_000_000)
    cluster = Cluster(shards=2)
    queue, far = key_in(cluster, 0, "q"), another_leaders_shard(cluster)
    node = min(set(cluster.followers()) - {cluster.leader(far)})
    for _ in range(3):
        abandon(cluster, node, queue)
    replies = cluster.waiting[:]
    cluster.waiting.clear()
    cluster.release()
    Client(cluster, cluster.leader()).ask(
        "FUNCTION", "LOAD", library("q*", "redis.call('KEYS', 'w:*')")
    )
    votes = HeldLetters(cluster, Vote)
    cluster.frames += replies
    wait(cluster, 18)
    before = len(votes.held)
    wait(cluster, 12)
    assert 1 <= len(votes.held) - before <= 2
    votes.release()
    if stops:
        cluster.nodes[node].begin_stop()
    wait(cluster, 2 if stops else 7)
    assert length(cluster, queue) == 3 and cluster.idle()


def test_the_pauses_of_a_seal_have_a_limit(monkeypatch):
    for name in ("_LATE_US", "_PATIENCE_US", "_SEAL_PAUSE_US_MAX"):
        monkeypatch.setattr(returning, name, 1_000_000)
    cluster = Cluster(leader_wait_us=400_000, outcome_wait_us=300_000)
    abandon(cluster, cluster.follower())
    cluster.edit = lose_replies
    cluster.release()
    wait(cluster, 14)
    assert length(cluster) == 0
    cluster.edit = None
    wait(cluster, 2)
    assert length(cluster) == 1


def test_a_late_seal_is_not_sent_while_its_shard_has_no_leader():
    cluster = Cluster()
    node = cluster.follower()
    abandon(cluster, node)
    with cut_off(cluster, node):
        wait(cluster, 37)
        before = cluster.nodes[node].counters["unknown_outcomes"]
        wait(cluster, 4)
        assert cluster.nodes[node].counters["unknown_outcomes"] == before
    wait(cluster, 2)
    assert length(cluster) == 1 and cluster.idle()


@pytest.mark.parametrize(
    "state", ["draining", loses("a removal does not wait for returns", "decommissioning")]
)
def test_a_node_that_gives_its_shards_away_still_puts_a_job_back(state):
    cluster = Cluster(4, meta_shard=True, sealed=PROTOCOL)
    wait(cluster, 2)
    node = cluster.follower()
    abandon(cluster, node)
    cluster.edit = lambda source, target, frame: replace(
        frame, forwards=[one for one in frame.forwards if one[-1][0] != b"LPUSH"]
    )
    cluster.release()
    cluster.members[cluster.leader()].cluster.propose(SetState(node, state), lambda outcome: None)
    wait(cluster, 15)
    assert length(cluster) == 0
    if cluster.members[node].cluster.removed:
        cluster.stop(node)
    cluster.edit = None
    wait(cluster, 6)
    assert length(cluster) == 1


@pytest.mark.xfail(strict=True, reason="a node runs a client's pop to learn its outcome")
def test_pops_that_have_failed_leave_later_jobs_in_order():
    cluster = Cluster()
    node, producer = cluster.follower(), Client(cluster, cluster.leader())
    with cut_off(cluster, node):
        for name in (b"worker-1", b"worker-2"):
            worker = Client(cluster, node)
            worker.session.numbering = Counted(Claim(name, 1, again=1), 1)
            worker.ask("BLPOP", "q", "0")
        wait(cluster, 8)
        assert worker.replies[1].startswith(b"-UNKNOWN")
        producer.ask("RPUSH", "q", "a", "b")
    wait(cluster, 2)
    assert producer.ask("LRANGE", "q", "0", "-1").split()[2::2] == [b"a", b"b"]


@pytest.mark.parametrize(
    "first", ["hang-up", beyond("a reply that is ready does not go back", "reply")]
)
def test_a_job_goes_back_if_its_reply_and_the_hang_up_arrive_in_one_turn(first):
    cluster = Cluster()
    leader, worker = cluster.leader(), Client(cluster, cluster.follower())
    Client(cluster, leader).ask("RPUSH", "q", "job")
    cluster.slow.add((leader, worker.number))
    worker.ask("BLPOP", "q", "0")
    cluster.release()
    if first == "reply":
        while cluster.frames:
            cluster.deliver(*cluster.frames.pop(0))
    worker.node.commands.close_session(worker.session)
    wait(cluster, 1)
    assert length(cluster) == 1
