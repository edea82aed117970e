"""A pop's reply is lost, and for minutes its shard has a leader that cannot say what the pop has taken."""

import pytest

from quoit.node.node import Node
from quoit.node.numbering import Claim, Counted
from quoit.node.services import returning
from quoit.node.services.participant import End
from quoit.shard import forgetting
from quoit.shard.holders import Holders
from quoit.shard.receipt_format import HEAD, TOO_LARGE
from quoit.storage.log import Log
from tests.known_limits import beyond
from tests.unit.node.blocking.test_late_returns import length, lose_replies, wait
from tests.unit.node.harness import Client, Cluster
from tests.unit.node.held_letters import HeldLetters, another_leaders_shard, key_in
from tests.unit.node.splits.test_splitting import split

pytestmark = pytest.mark.slow
_SPEED = 10


@pytest.fixture(autouse=True)
def short_times(monkeypatch):
    """All times keep their proportions."""
    monkeypatch.setattr(Node, "check", lambda node: None)
    monkeypatch.setattr(forgetting, "FORGET_MS", forgetting.FORGET_MS // _SPEED)
    for name in ("_LATE_US", "_PATIENCE_US", "_PAUSE_US", "_SEAL_PAUSE_US_MAX"):
        monkeypatch.setattr(returning, name, getattr(returning, name) // _SPEED)


def make_cluster(**settings):
    return Cluster(leader_wait_us=400_000, outcome_wait_us=500_000, **settings)


def keep_writing(client, key, seconds):
    for _ in range(seconds):
        client.ask("INCR", key)
        wait(client.cluster, 1)


@pytest.mark.only("paxos")
def test_a_job_goes_back_although_its_node_has_asked_in_vain_for_minutes():
    cluster = make_cluster(quorum="all", pipelined_commands_min=4)
    node, away = cluster.followers()
    other = Client(cluster, cluster.leader())
    other.ask("RPUSH", "q", "job")
    cluster.edit = lose_replies
    Client(cluster, node).ask("BLPOP", "q", "0")
    cluster.stop(away)
    keep_writing(other, "n", 2)
    cluster.edit = None
    keep_writing(other, "n", 31)
    cluster.start(away)
    keep_writing(other, "n", 25)
    assert length(cluster) == 1


@pytest.mark.only("raft")
def test_a_job_goes_back_after_an_unfinished_transaction_has_locked_its_list():
    cluster = make_cluster(shards=3)
    shard = another_leaders_shard(cluster)
    queue, home = key_in(cluster, shard, "q"), key_in(cluster, 0)
    other, producer = Client(cluster, cluster.leader(shard)), Client(cluster, cluster.leader())
    (node,) = set(cluster.nodes) - {other.number, producer.number}
    other.ask("RPUSH", queue, "job")
    cluster.edit = lose_replies
    Client(cluster, node).ask("BLPOP", queue, "0")
    ends = HeldLetters(cluster, End)
    producer.transact(f"SET {home} v", f"RPUSH {queue} second")
    keep_writing(other, key_in(cluster, shard, "n"), 17)
    ends.release()
    wait(cluster, 10)
    assert other.ask("LLEN", queue) == b":2\r\n"


def repeat_behind_a_lock(line, *, has_run):
    """A transaction locks a list of two jobs, and then a client repeats a command. Returns that client, the
    list, and the messages that end the lock."""
    cluster = make_cluster(shards=3)
    shard = another_leaders_shard(cluster)
    queue, producer = key_in(cluster, shard, "q"), Client(cluster, cluster.leader())
    producer.ask("RPUSH", queue, "a", "b")
    original, repetition = (Client(cluster, node) for node in cluster.followers(shard))
    for again, client in enumerate((original, repetition)):
        client.session.numbering = Counted(Claim(b"worker-1", 1, again=again), 1)
    words = line.replace("Q", queue).split()
    if has_run:
        original.ask(*words)
    ends = HeldLetters(cluster, End)
    producer.transact(f"SET {key_in(cluster, 0)} v", f"LPUSH {queue} first")
    repetition.ask(*words)
    return repetition, queue, ends


@pytest.mark.parametrize("line", ["BLPOP Q 0", "LPOP Q"])
def test_a_repetition_gets_its_job_from_the_receipt_while_the_list_is_locked(line):
    worker, queue, ends = repeat_behind_a_lock(line, has_run=True)
    assert worker.replies[1].endswith(b"\na\r\n")
    ends.release()
    assert worker.ask("LRANGE", queue, "0", "-1").split()[2::2] == [b"first", b"b"]


@pytest.mark.parametrize("line", ["BLPOP Q 0", "LPOP Q"])
def test_a_repetition_without_a_receipt_waits_for_the_lock(line):
    worker, _, ends = repeat_behind_a_lock(line, has_run=False)
    assert not worker.replies
    ends.release()
    assert worker.replies[1].endswith(b"first\r\n")


@pytest.mark.only("paxos")
def test_a_job_goes_back_after_a_split_has_waited_for_its_commit():
    cluster, node, other = after_a_stuck_split()
    cluster.nodes[cluster.leader(1)].replicas[1].core.transfer(node, cluster.clock.us)
    wait(cluster, 1)
    assert cluster.leader(1) == node
    keep_writing(other, key_in(cluster, 1), 25)
    assert other.ask("LLEN", "q") == b":1\r\n"


@pytest.mark.only("paxos")
def test_erasure_spares_a_job_in_the_half_whose_split_has_waited_for_long(monkeypatch):
    monkeypatch.setattr(forgetting, "_OUTAGE_MS", 7_000)
    cluster, _, other = after_a_stuck_split()
    assert_erasure_waits(cluster, other.node.serving[1])


def test_erasure_spares_a_job_after_the_only_replica_was_frozen_for_long(monkeypatch):
    monkeypatch.setattr(forgetting, "_OUTAGE_MS", 7_000)
    cluster = make_cluster(replication_factor=1)
    leader, others = cluster.leader(), cluster.followers()
    Client(cluster, leader).ask("RPUSH", "q", "job")
    cluster.edit = lose_replies
    Client(cluster, others[0]).ask("BLPOP", "q", "0")
    cluster.edit = None
    frozen = cluster.nodes.pop(leader)
    wait(cluster, 15)
    cluster.nodes[leader] = frozen
    cluster.members[leader].long_work.was_away(15_000_000, cluster.clock.us, frozen=True)
    for other in others:
        cluster.disconnect(other, leader)
        cluster.connect(other, leader)
    assert_erasure_waits(cluster, frozen.serving[0])


@pytest.mark.parametrize("erases", [False, True])
def test_a_job_goes_back_after_a_merge_has_waited_for_its_taker(monkeypatch, erases):
    monkeypatch.setattr(forgetting, "_OUTAGE_MS", 7_000)
    cluster = make_cluster(shards=2, replication_factor=1)
    taker, giver = cluster.leader(0), cluster.leader(1)
    (node,) = set(cluster.nodes) - {taker, giver}
    queue, replica = key_in(cluster, 1, "q"), cluster.nodes[giver].replicas[1]
    Client(cluster, giver).ask("RPUSH", queue, "job")
    cluster.edit = lose_replies
    Client(cluster, node).ask("BLPOP", queue, "0")
    splitting = cluster.members[giver].splitting
    splitting.merges.offer_us = cluster.clock.us + 1_000_000
    assert splitting.give(1, 0, replica.state.epoch) == ""
    cluster.pass_ms(100)
    assert replica.state.given
    cluster.stop(taker)
    cluster.edit = None
    wait(cluster, 15)
    if erases:
        assert replica.drop_replies(14_000, cluster.clock.us)
        wait(cluster, 1)
    cluster.start(taker)
    wait(cluster, 13)
    assert length(cluster, queue) == 1
    assert cluster.nodes[taker].replicas[0].drop_replies(0, cluster.clock.us)
    wait(cluster, 1)
    assert not cluster.nodes[taker].replicas[0].drop_replies(0, cluster.clock.us)


@pytest.mark.parametrize("taker_does", ["nothing", "writes", "erases"])
def test_a_job_goes_back_after_a_merge_whose_taker_has_a_copy_of_the_receipt(taker_does):
    cluster = make_cluster()
    other, node = Client(cluster, cluster.leader()), cluster.follower()
    other.ask("RPUSH", "q", "job")
    cluster.edit = lose_replies
    Client(cluster, node).ask("BLPOP", "q", "0")
    split(cluster)
    taker, giver = other.node.serving[0], other.node.serving[1]
    splitting = cluster.members[other.number].splitting
    splitting.merges.offer_us = 1 << 62
    assert splitting.give(1, 0, giver.state.epoch) == ""
    cluster.pass_ms(100)
    assert giver.state.given
    cluster.edit = None
    if taker_does == "writes":
        other.ask("INCR", key_in(cluster, 0))
    wait(cluster, 15)
    if taker_does == "erases":
        taker.drop_replies(14_000, cluster.clock.us)
        wait(cluster, 1)
    splitting.merges.offer_us = 0
    for _ in range(100):
        cluster.pass_ms(10)
        if taker.state.taken:
            break
    if taker_does == "writes":
        other.ask("INCR", key_in(cluster, 0))
    wait(cluster, 13)
    assert length(cluster) == 1


def between_give_and_take(*, has_pin, job="job", more=(), **settings):
    """A pop's reply is lost, and its list moves to shard 1, which gives its slots back but does not offer
    them yet. Other workers pop the jobs in `more`. Returns the cluster and a client of the leader."""
    cluster = make_cluster(**settings)
    other, worker = Client(cluster, cluster.leader()), Client(cluster, cluster.follower())
    other.ask("RPUSH", "q", job, *more)
    cluster.edit = lose_replies
    if has_pin:
        # The pop is lost on its way, so its repetition runs.
        cluster.slow.add((worker.number, other.number))
    for one in (worker, *(Client(cluster, worker.number) for _ in more)):
        one.ask("BLPOP", "q", "0")
    if has_pin:
        cluster.disconnect(worker.number, other.number)
        cluster.release()
        cluster.connect(worker.number, other.number)
        cluster.pass_ms(300)
    assert length(cluster) == 0
    split(cluster)
    giver = other.node.serving[1]
    splitting = cluster.members[other.number].splitting
    splitting.merges.offer_us = 1 << 62
    assert splitting.give(1, 0, giver.state.epoch) == ""
    cluster.pass_ms(100)
    assert giver.state.given
    cluster.edit = None
    return cluster, other


@pytest.mark.parametrize("has_pin", [False, True])
def test_a_job_goes_back_after_a_merge_whose_taker_has_kept_writing(has_pin):
    cluster, other = between_give_and_take(has_pin=has_pin)
    keep_writing(other, key_in(cluster, 0), 17)
    cluster.members[other.number].splitting.merges.offer_us = 0
    wait(cluster, 13)
    assert other.node.serving[0].state.taken
    assert length(cluster) == 1


def test_a_job_goes_back_after_a_merge_whose_taker_has_had_too_many_large_replies(monkeypatch):
    monkeypatch.setattr(forgetting, "LARGE_BYTES_MAX", 10_000)
    job = "j" * 2_000
    cluster, other = between_give_and_take(has_pin=False, job=job)
    queue = key_in(cluster, 0)
    for _ in range(8):
        other.ask("RPUSH", queue, job)
        assert job.encode() in Client(cluster, cluster.follower()).ask("LPOP", queue)
    cluster.members[other.number].splitting.merges.offer_us = 0
    wait(cluster, 13)
    assert other.node.serving[0].state.taken
    assert length(cluster) == 1


def test_a_merge_does_not_wait_for_a_large_reply_that_both_shards_lack():
    receipt = HEAD.pack(1, 0) + Holders({2: True}).before(TOO_LARGE)
    assert not forgetting.has_lost_job(receipt, receipt)


def test_a_job_goes_back_after_a_merge_that_has_waited_for_room(monkeypatch):
    """On a full disk, the taker finds that the pinned receipt is old, but leaves it its reply for now."""
    cluster, other = between_give_and_take(has_pin=True)
    keys = [key_in(cluster, 0, f"old{number}-") for number in range(17)]
    for key in keys:
        other.ask("SET", key, "v")
    with monkeypatch.context() as patch:
        # The followers' disks fill first, or the leader would hand over.
        patch.setattr(Log, "has_room", property(lambda log: log is other.node.disk.log))
        wait(cluster, 1)
        patch.setattr(Log, "has_room", False)
        for key in keys:
            assert other.ask("DEL", key) == b":1\r\n"
            wait(cluster, 1)
    cluster.members[other.number].splitting.merges.offer_us = 0
    for _ in range(100):
        cluster.pass_ms(10)
        if other.node.serving[0].state.taken:
            break
    assert other.ask("INCR", key_in(cluster, 0)) == b":1\r\n"
    wait(cluster, 13)
    assert length(cluster) == 1


@pytest.mark.parametrize(
    ("jobs", "job_bytes", "is_nearly_full"),
    [
        (1, 100_000, False),
        (1, 1_000, True),
        (4, 20_000, True),
        beyond(
            "a merge goes on although the log lacks the room to restore a reply", 1, 100_000, True
        ),
    ],
)
def test_a_job_goes_back_after_a_merge_on_a_nearly_full_disk(jobs, job_bytes, is_nearly_full):
    """TAKE may use two thirds of the log's room, but the entry that restores the reply only a quarter."""
    job = "j" * job_bytes
    cluster, other = between_give_and_take(
        has_pin=True, job=job, more=[job] * (jobs - 1), segment_bytes=1 << 18
    )
    keep_writing(other, key_in(cluster, 0), 17)
    if is_nearly_full:
        leave_one_segment(cluster)
    cluster.members[other.number].splitting.merges.offer_us = 0
    wait(cluster, 3)
    if is_nearly_full:
        for disk in cluster.disks.values():
            del disk.free_bytes
    wait(cluster, 13)
    assert other.node.serving[0].state.taken
    assert length(cluster) == jobs


def leave_one_segment(cluster):
    for number, node in cluster.nodes.items():
        node.disk.log.reserve()
        cluster.disks[number].free_bytes = lambda space=node.disk.space: space.engine_bytes
    wait(cluster, 1)


@pytest.mark.parametrize("place", range(2))
def test_a_reply_that_a_merge_cannot_restore_does_not_keep_it_from_restoring_a_small_one(place):
    jobs = ["j" * 1_000]
    jobs.insert(place, "j" * 100_000)
    cluster, other = between_give_and_take(
        has_pin=True, job=jobs[0], more=jobs[1:], segment_bytes=1 << 18
    )
    keep_writing(other, key_in(cluster, 0), 17)
    leave_one_segment(cluster)
    cluster.members[other.number].splitting.merges.offer_us = 0
    wait(cluster, 3)
    for disk in cluster.disks.values():
        del disk.free_bytes
    wait(cluster, 13)
    assert length(cluster) == 1


@pytest.mark.parametrize("jobs", [4, beyond("the restored replies use up the room for TAKE", 6)])
def test_a_merge_that_restores_replies_does_not_wait_for_more_room(jobs):
    job = "j" * 20_000
    cluster, other = between_give_and_take(
        has_pin=True, job=job, more=[job] * (jobs - 1), segment_bytes=1 << 18
    )
    keep_writing(other, key_in(cluster, 0), 17)
    leave_one_segment(cluster)
    cluster.members[other.number].splitting.merges.offer_us = 0
    wait(cluster, 6)
    assert other.node.serving[0].state.taken


def assert_erasure_waits(cluster, replica):
    """The job goes back although the leader looks for old replies first, and erasure goes on later."""
    assert replica.drop_replies(14_000, cluster.clock.us)
    wait(cluster, 13)
    assert length(cluster) == 1
    assert replica.drop_replies(0, cluster.clock.us)
    wait(cluster, 1)
    assert not replica.drop_replies(0, cluster.clock.us)


def after_a_stuck_split():
    """A pop's reply is lost, and the split that moves its list to shard 1 waits 15 seconds for a voter.
    Returns the cluster, the worker's node and a client of the leader."""
    cluster = make_cluster(quorum="all", pipelined_commands_min=4)
    node, away = cluster.followers()
    other = Client(cluster, cluster.leader())
    other.ask("RPUSH", "q", "job")
    cluster.edit = lose_replies
    Client(cluster, node).ask("BLPOP", "q", "0")
    keep_writing(other, "n", 3)
    assert cluster.members[other.number].splitting.begin(0, 100, 1, 0) == ""
    replica = other.node.replicas[0]
    while not (replica.splitting and replica.core.commit_index < replica.core.last_index):
        cluster.clock.us += 10_000
        for one in cluster.nodes.values():
            one.tick()
        cluster.step()
    cluster.stop(away)
    cluster.edit = None
    wait(cluster, 15)
    assert 1 not in other.node.replicas
    cluster.start(away)
    wait(cluster, 1)
    cluster.settle()
    return cluster, node, other
