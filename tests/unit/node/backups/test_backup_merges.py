"""A merge leaves no gap in the backups, whatever happens at the same time."""

import pytest

from quoit.backup.archive import Archive
from quoit.backup.place import open_place
from quoit.node.services.history import PASS, Question
from tests.unit.node.backups.test_history import back_up, restorable, state, values, write
from tests.unit.node.harness import Client, Cluster
from tests.unit.node.splits.test_splitting import split


def give(cluster, giver, taker, *, marks=False):
    """Begin a merge, but lose its offers until `take`. With `marks`, a mark waits behind the entry GIVE."""
    member, replica = cluster.members[1], cluster.nodes[1].replicas[giver]
    member.splitting.merges.offer_us = 1 << 62
    member.splitting.give(giver, taker, replica.state.epoch)
    cluster.clock.us += 10_000
    member.splitting.tick(cluster.clock.now_us())
    cluster.turn(1)
    assert replica.splitting and not replica.state.given
    if marks:
        member.history.ask(Question(PASS, giver), lambda reply: None)
    cluster.pass_ms(20)
    assert replica.state.given


def drop_given_replies(cluster, giver):
    """Drop the replies of a shard that has given its slots away, as leaders up to fa51fcca do."""
    replica, now_us = cluster.nodes[1].replicas[giver], cluster.clock.now_us()
    old = replica.receipts.forgetting.without_replies(replica.now_ms())
    assert old
    assert replica.propose_own(old, {}, replica.now_ms(), now_us)
    cluster.run()


def take(cluster, taker):
    cluster.members[1].splitting.merges.offer_us = 0
    cluster.pass_ms(100)
    assert state(cluster, taker).taken


@pytest.fixture
def archive(tmp_path):
    return Archive(open_place(str(tmp_path)))


def test_a_mark_behind_the_end_of_a_shard_leaves_no_gap(archive):
    cluster = Cluster(1, shards=2)
    back_up(cluster, archive)
    write(cluster, "old")
    cluster.pass_ms(500)
    before = state(cluster, 1).moment
    give(cluster, 1, 0, marks=True)
    assert state(cluster, 1).moment > before
    take(cluster, 0)
    write(cluster, "new")
    made = back_up(cluster, archive)
    assert [last for _, last in restorable(archive)] == [made.moment]
    assert values(archive, before + 1) == {b"old"}
    assert values(archive, made.moment) == {b"new"}


@pytest.mark.parametrize("marks", [False, True])
def test_a_merge_between_the_copies_of_its_two_logs_leaves_no_gap(archive, marks):
    cluster, moments = Cluster(1, shards=2), []
    back_up(cluster, archive)
    split(cluster, at=1, child=2)

    def before(*words):
        if words[:2] == ("LOG", 2) and not moments:
            write(cluster, "old")
            cluster.pass_ms(500)
            give(cluster, 1, 2, marks=marks)
            assert Client(cluster, 1).ask("SET", "b", "in the taker") == b"+OK\r\n"
            moments.append(state(cluster, 2).moment - 1)
            take(cluster, 2)
            write(cluster, "new")

    back_up(cluster, archive, before=before)
    made = back_up(cluster, archive)
    assert [last for _, last in restorable(archive)] == [made.moment]
    assert values(archive, moments[0]) == {b"old"}
    assert values(archive, made.moment) == {b"new"}


@pytest.mark.parametrize("marks", [False, True])
def test_a_merge_into_a_shard_that_the_run_does_not_know_leaves_no_gap(archive, marks):
    cluster, moments = Cluster(1, shards=2), []
    back_up(cluster, archive)

    def before(*words):
        if words[:2] == ("LOG", 1) and not moments:
            split(cluster, at=1, child=2)
            write(cluster, "old")
            cluster.pass_ms(500)
            moments.append(state(cluster, 1).moment + 1)
            give(cluster, 1, 2, marks=marks)
            take(cluster, 2)
            write(cluster, "new")

    back_up(cluster, archive, before=before)
    made = back_up(cluster, archive)
    assert [last for _, last in restorable(archive)] == [made.moment]
    assert values(archive, moments[0]) == {b"old"}
    assert values(archive, made.moment) == {b"new"}
    assert {tip.position.shard for tip in made.tips} == {0, 2}
