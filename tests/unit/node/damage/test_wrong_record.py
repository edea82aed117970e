"""A node starts with a copy of the cluster's record that nobody has agreed on."""

import random

import pytest
from msgspec.structs import replace

from quoit.base.slots import META_SHARD
from quoit.cluster.changes import ChangeUser, DeleteUsers, Raise, SetState
from quoit.cluster.member import Member
from quoit.cluster.state import DEAD, REMOVED, SECURITY_LEVEL
from quoit.data.users import User
from quoit.node.config import NodeConfig, PeerAddress
from quoit.storage.log import Log
from tests.unit.node.harness import Client, Cluster


class Remembering(Cluster):
    """`records`: the copies with which the nodes start again."""

    def __init__(self, size, **settings):
        self.records = {}
        super().__init__(size, meta_shard=True, **settings)

    def start(self, number):
        log, recovery = Log.open(self.disks[number], segment_bytes=1 << 20)
        peers = tuple(PeerAddress(one, f"n{one}") for one in range(1, self.size + 1))
        config = NodeConfig(node_id=number, cluster_id="test", nodes=peers, **self.settings)
        member = Member(
            config, self.clock, random.Random(number), self.engines[number], log, recovery,
            lambda *words, **facts: None, record=self.records.get(number),
        )  # fmt: skip
        self.members[number], self.nodes[number] = member, member.node
        self.writes.pop(number, None)
        for other in self.nodes:
            if other != number:
                self.connect(number, other)


@pytest.mark.parametrize("size", [1, 3])
def test_no_data_are_deleted_because_a_file_says_that_their_shard_has_ended(size):
    cluster = Remembering(size)
    cluster.pass_ms(2_000)
    assert Client(cluster, cluster.leader()).ask("SET", "k", "v") == b"+OK\r\n"
    good = cluster.members[1].cluster.state
    wrong = replace(good, shards=[replace(good.shards[0], id=good.next_shard)])
    assert wrong.has_ended(0)
    cluster.records[1] = wrong
    cluster.stop(1)
    cluster.start(1)
    cluster.pass_ms(3_000)
    assert 0 in cluster.nodes[1].replicas
    assert Client(cluster, 1).ask("GET", "k") == b"$1\r\nv\r\n"
    assert cluster.members[1].cluster.state.shards == good.shards


@pytest.mark.slow
@pytest.mark.parametrize("has_users", [False, True])
@pytest.mark.parametrize("number", [1, 2])
def test_a_version_that_is_too_high_does_not_spread(number, has_users):
    cluster = Remembering(3)
    cluster.pass_ms(2_000)
    if has_users:
        for change in Raise(SECURITY_LEVEL), ChangeUser("shop", ("on",), User()):
            cluster.members[1].cluster.propose(change, lambda outcome: None)
        cluster.pass_ms(100)
    good = cluster.members[1].cluster.state
    assert bool(good.users) == has_users
    cluster.records[number] = replace(good, version=good.version + 4)
    cluster.stop(number)
    cluster.start(number)
    cluster.pass_ms(3_000)
    assert {one.cluster.state.version for one in cluster.members.values()} == {good.version}


@pytest.mark.slow
def test_a_damaged_copy_is_replaced_although_it_has_the_right_version():
    cluster = Remembering(4, replication_factor=3, shards=4)
    cluster.pass_ms(3_000)
    number = next(one for one in cluster.nodes if META_SHARD not in cluster.nodes[one].replicas)
    good = cluster.members[number].cluster.state
    shard = next(iter(cluster.nodes[number].replicas))
    cluster.records[number] = replace(
        good,
        shards=[
            replace(one, id=good.next_shard) if one.id == shard else one for one in good.shards
        ],
    )
    cluster.stop(number)
    cluster.start(number)
    cluster.pass_ms(3_000)
    assert shard in cluster.nodes[number].replicas
    assert cluster.members[number].cluster.state.shards == good.shards


@pytest.mark.slow
def test_a_restart_does_not_bring_an_old_record_back():
    """The engine was flushed while node 3 was removed. Without node 3, there would be no majority."""
    cluster = Remembering(3)
    cluster.pass_ms(2_000)
    cluster.disconnect(1, 3)
    cluster.disconnect(2, 3)
    cluster.pass_ms(3_000)
    record = cluster.members[1].cluster
    for state in DEAD, REMOVED:
        record.propose(SetState(3, state), lambda outcome: None)
        cluster.pass_ms(100)
    assert record.refuses(3)
    cluster.engines[1].flush()
    record.propose(SetState(3, DEAD), lambda outcome: None)
    cluster.pass_ms(100)
    cluster.records[1] = record.state
    cluster.power_off(1)
    cluster.stop(2)
    cluster.start(1)
    cluster.disconnect(1, 3)
    cluster.pass_ms(100)
    assert not cluster.members[1].cluster.refuses(3)
    assert cluster.members[1].cluster.state == cluster.records[1]
    assert 3 in cluster.members[1].peers.nodes


@pytest.mark.slow
def test_a_peer_that_was_away_does_not_bring_a_deleted_user_back():
    """It sends its old copy to a node that has just started, while the record has no leader."""
    cluster = Remembering(3)
    cluster.pass_ms(1_000)

    def change(*changes):
        for one in changes:
            cluster.members[1].cluster.propose(one, lambda outcome: None)
        cluster.pass_ms(100)

    def stop(number):
        cluster.records[number] = cluster.members[number].cluster.state
        cluster.stop(number)

    change(Raise(SECURITY_LEVEL), *(ChangeUser(name, ("on",), User()) for name in ("old", "shop")))
    stop(3)
    change(DeleteUsers(("old",)))
    stop(1)
    stop(2)
    assert list(cluster.records[3].users) == ["old", "shop"]
    cluster.start(1)
    cluster.start(3)
    cluster.pass_ms(10)
    for member in cluster.members.values():
        assert list(member.cluster.state.users) == ["shop"]


@pytest.mark.slow
def test_a_former_leader_does_not_bring_a_deleted_user_back():
    """Two nodes are cut off. One of them learns of the deletion from a node that has just started."""
    cluster = Remembering(4, replication_factor=3)
    cluster.pass_s(2)
    former = cluster.leader(META_SHARD)
    outsider = next(one for one in cluster.nodes if META_SHARD not in cluster.nodes[one].replicas)
    messenger, other = sorted(cluster.nodes.keys() - {former, outsider})

    def change(*changes):
        for one in changes:
            cluster.members[other].cluster.propose(one, lambda outcome: None)
        cluster.pass_ms(100)

    change(Raise(SECURITY_LEVEL), *(ChangeUser(name, ("on",), User()) for name in ("old", "shop")))
    for one in former, outsider:
        cluster.disconnect(one, messenger)
        cluster.disconnect(one, other)
    cluster.pass_s(3)
    change(DeleteUsers(("old",)))
    cluster.records[messenger] = cluster.members[messenger].cluster.state
    cluster.stop(messenger)
    cluster.start(messenger)
    cluster.disconnect(messenger, former)
    cluster.disconnect(messenger, other)
    cluster.pass_s(1)
    record = cluster.members[outsider].cluster
    assert list(record.state.users) == ["shop"]
    cluster.disconnect(outsider, former)
    cluster.connect(outsider, former)
    cluster.pass_s(5)
    assert list(record.state.users) == ["shop"], "the user is back"
