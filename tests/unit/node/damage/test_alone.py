"""A node without peers whose log is damaged: it serves everything, or says what is missing."""

import random
import re

import pytest

from quoit.base.errors import DataLost
from quoit.paxos.ballots import round_of
from quoit.quorum.members import Members
from quoit.runtime.alone import open_log
from quoit.storage import log_format as form
from tests.unit.node.harness import Client, Cluster
from tests.unit.node.members.test_membership import begin, finish
from tests.unit.node.splits.test_splitting import split

SEGMENT_BYTES = 32 * 1024
KEYS = 30


class Store:
    """A store with one node.

    steps  its content after each acknowledged write
    """

    def __init__(self, rng, **settings):
        self.rng = rng
        self.cluster = Cluster(
            1, segment_bytes=SEGMENT_BYTES, flush_log_bytes=20_000, log_tail_entries=5, **settings
        )
        self.steps = [{}]

    @property
    def disk(self):
        return self.cluster.disks[1]

    def write(self, count):
        client = Client(self.cluster, 1)
        for _ in range(count):
            key, value = (
                f"k{self.rng.randrange(KEYS)}",
                f"{self.rng.random()}" * self.rng.randrange(30),
            )
            assert client.ask("SET", key, value) == b"+OK\r\n"
            self.steps.append({**self.steps[-1], key: value.encode()})

    def content(self):
        client = Client(self.cluster, 1)
        replies = {f"k{number}": client.ask("GET", f"k{number}") for number in range(KEYS)}
        return {
            key: reply.split(b"\r\n")[1] for key, reply in replies.items() if reply != b"$-1\r\n"
        }

    def kill(self):
        """End the process. What the engine had not flushed is lost, except perhaps the oldest part."""
        self.cluster.stop(1)
        self.disk.kill()
        self.cluster.engines[1] = self.cluster.engines[1].crash(self.rng.choice([0, 0, 5]))

    def end(self):
        """End the process in an orderly way, which flushes the engine."""
        self.cluster.engines[1].flush()
        self.kill()

    def start(self):
        self.cluster.start(1)
        self.cluster.settle()

    def accept_loss(self):
        config = self.config
        log, _ = open_log(
            self.disk, config, self.cluster.engines[1], "here", SEGMENT_BYTES, accept_loss=True
        )
        log.close()
        self.disk.kill()


def check_one_bad_block(seed):
    """Damage one block of the log, and return what the node said when it started."""
    rng = random.Random(seed)
    store = Store(rng, meta_shard=rng.random() < 0.5)
    store.config = store.cluster.members[1].config
    for _ in range(rng.randrange(3)):
        store.write(rng.randrange(60))
        store.kill() if rng.random() < 0.5 else store.cluster.power_off(1)
        store.start()
    store.write(rng.randrange(1, 120))
    if rng.random() < 0.2:
        # The disk spoils what it is writing when the power fails.
        store.cluster.power_off(1)
        store.disk.lose(*store.disk.written_pages("log")[-1])
    else:
        store.end() if rng.random() < 0.3 else store.kill()
        damage = rng.choice([store.disk.flip, store.disk.stale, store.disk.unreadable])
        damage(rng.choice(["log", "log", "log", "mark"]))
    said = ""
    try:
        store.start()
        said = store.cluster.members[1].mended
        assert store.content() == store.steps[-1]
    except DataLost as error:
        said = str(error)
        assert "quoit repair here --accept-loss" in said
        lost = int(re.search(r"up to ([\d,]+) of the newest", said)[1].replace(",", ""))
        store.accept_loss()
        store.start()
        assert store.content() in store.steps[-1 - lost :]
        store.steps.append(store.content())
    store.write(5)
    store.kill()
    store.start()
    assert store.cluster.members[1].mended == ""
    assert store.content() == store.steps[-1]
    return said


@pytest.mark.parametrize("seed", range(8))
def test_one_bad_block_in_the_log_costs_at_most_what_the_node_names(seed):
    check_one_bad_block(seed)


def flush_for_the_last_time(cluster):
    """Flush the first node's engine, and let none of its later flushes finish."""
    cluster.engines[1].flush()
    cluster.still.add(1)


def test_a_node_waits_for_its_peers_if_nothing_says_that_they_have_left():
    """It knows no other node, but its engine knows another voter, which may have everything."""
    cluster = Cluster(2, founders=(1, 2))
    cluster.engines[1].flush()
    assert Client(cluster, 1).ask("SET", "k", "v") == b"+OK\r\n"
    for number in (1, 2):
        cluster.stop(number)
    cluster.size = 1
    disk = cluster.disks[1]
    disk.kill()
    cluster.engines[1] = cluster.engines[1].crash(0)
    disk.lose(*disk.written_pages("log")[-1])
    cluster.start(1)
    assert cluster.nodes[1].replicas[0].core.damaged


@pytest.mark.parametrize("lost", [False, True])
def test_a_node_whose_peers_have_left_waits_for_none_of_them(lost):
    """Its engine was saved when the shard had another voter."""
    cluster = Cluster(2, founders=(1, 2))
    if cluster.leader() != 1:
        cluster.move_leader()
    flush_for_the_last_time(cluster)
    begin(cluster, "remove-replica", 2)
    cluster.pass_ms(1_000)
    for number in range(9):
        assert Client(cluster, 1).ask("SET", f"k{number}", "v" * 1_000) == b"+OK\r\n"
    cluster.stop(2)
    cluster.size = 1
    cluster.stop(1)
    disk = cluster.disks[1]
    disk.kill()
    cluster.engines[1] = cluster.engines[1].crash(0)
    if lost:
        disk.lose(*disk.written_pages("log")[-1])
        with pytest.raises(DataLost, match="of the newest changes are missing"):
            cluster.start(1)
        return
    cluster.start(1)
    cluster.settle()
    assert Client(cluster, 1).ask("DBSIZE") == b":9\r\n"


def kill(cluster):
    cluster.stop(1)
    cluster.disks[1].kill()
    cluster.engines[1] = cluster.engines[1].crash(0)


@pytest.mark.only("raft", "paxos")
@pytest.mark.parametrize("quorum", ["majority", "all"])
def test_a_peer_has_left_if_that_is_the_last_entry_before_the_damage(quorum, consensus):
    """The damaged record has no entry, and the log goes on in a later term."""
    if (consensus, quorum) == ("raft", "all"):
        pytest.skip("only Paxos has write-all")
    cluster = Cluster(2, founders=(1, 2), quorum=quorum)
    if cluster.leader() != 1:
        cluster.move_leader()
    flush_for_the_last_time(cluster)
    finish(cluster, begin(cluster, "remove-replica", 2))
    cluster.stop(2)
    cluster.size = 1
    kill(cluster)
    cluster.start(1)
    cluster.settle()
    assert Client(cluster, 1).ask("SET", "k", "v") == b"+OK\r\n"
    kill(cluster)
    cluster.disks[1].flip_at(form.segment_name(2), form.RECORD_HEAD + 5)
    cluster.start(1)
    assert not cluster.nodes[1].replicas[0].core.damaged
    cluster.settle()
    assert Client(cluster, 1).ask("GET", "k") == b"$1\r\nv\r\n"


@pytest.mark.only("paxos")
@pytest.mark.parametrize(("record", "nodes"), [("first", 1), ("first", 2), ("last", 1)])
def test_a_mended_log_remembers_that_the_peer_has_left(record, nodes):
    """`quoit repair` mends the log, and another process starts the node. Only the last record says that the
    peer's removal was chosen."""
    cluster = Cluster(2, founders=(1, 2))
    if cluster.leader() != 1:
        cluster.move_leader()
    assert Client(cluster, 1).ask("SET", "k", "v") == b"+OK\r\n"
    flush_for_the_last_time(cluster)
    finish(cluster, begin(cluster, "remove-replica", 2))
    end = cluster.nodes[1].disk.log._offset
    cluster.stop(2)
    cluster.size = nodes
    kill(cluster)
    cluster.disks[1].flip_at(form.segment_name(1), 5 if record == "first" else end - 1)
    cluster.start(1)
    assert not cluster.nodes[1].replicas[0].core.damaged
    kill(cluster)
    cluster.start(1)
    cluster.settle()
    assert Client(cluster, 1).ask("GET", "k") == b"$1\r\nv\r\n"


@pytest.mark.only("paxos")
def test_a_change_that_was_never_chosen_does_not_make_a_node_the_only_voter():
    """With write-all, each node can elect itself. The peer has replaced the change in the lost records."""
    cluster = Cluster(2, founders=(1, 2), quorum="all")
    if cluster.leader() != 1:
        cluster.move_leader()
    cluster.engines[1].flush()
    cluster.disconnect(1, 2)
    own, other = (cluster.nodes[number].replicas[0].core for number in (1, 2))
    index = own.change(Members((1,)), cluster.clock.now_us())
    other.suspended = True
    while own.last_index < index + 2:
        cluster.pass_ms(10)
    own.suspended, other.suspended = True, False
    other.round_seen = round_of(own.term)
    while not other.is_leader:
        cluster.pass_ms(10)
    disk, log = cluster.disks[1], cluster.nodes[1].disk.log
    name, offset = form.segment_name(log._segment), log._offset
    cluster.connect(1, 2)
    cluster.pass_ms(200)
    assert Client(cluster, 1).ask("SET", "k", "v") == b"+OK\r\n"
    disk.open(name).pwrite(offset, bytes(log._offset - offset))
    kill(cluster)
    cluster.start(1)
    assert cluster.nodes[1].replicas[0].core.damaged
    cluster.pass_s(2)
    assert Client(cluster, 1).ask("GET", "k") == b"$1\r\nv\r\n"


@pytest.mark.parametrize("damage", ["before the flush", "after the flush"])
def test_a_node_that_has_become_the_only_voter_since_its_last_flush_mends_its_log(damage):
    """The other node is still in the cluster, but has nothing of the shard."""
    cluster = Cluster(2, founders=(1, 2))
    if cluster.leader() != 1:
        cluster.move_leader()
    for number in range(20):
        assert Client(cluster, 1).ask("SET", f"k{number}", "v" * 1_000) == b"+OK\r\n"
    flush_for_the_last_time(cluster)
    begin(cluster, "remove-replica", 2)
    cluster.pass_ms(1_000)
    for number in range(20, 40):
        assert Client(cluster, 1).ask("SET", f"k{number}", "v" * 1_000) == b"+OK\r\n"
    cluster.stop(1)
    disk = cluster.disks[1]
    disk.kill()
    cluster.engines[1] = cluster.engines[1].crash(0)
    disk.lose(*disk.written_pages("log")[2 if damage == "before the flush" else -2])
    cluster.start(1)
    if damage == "after the flush":
        assert cluster.nodes[1].replicas[0].core.damaged
        return
    assert not cluster.nodes[1].replicas[0].core.damaged
    cluster.settle()
    assert Client(cluster, 1).ask("DBSIZE") == b":40\r\n"


@pytest.mark.parametrize("has_peers", [True, False])
def test_a_node_whose_shard_had_another_voter_only_since_its_last_flush_mends_its_log(has_peers):
    cluster = Cluster(2, founders=(1,))
    for number in range(20):
        assert Client(cluster, 1).ask("SET", f"k{number}", "v" * 1_000) == b"+OK\r\n"
    flush_for_the_last_time(cluster)
    finish(cluster, begin(cluster, "add-replica", 2))
    finish(cluster, begin(cluster, "remove-replica", 2))
    for number in range(20, 40):
        assert Client(cluster, 1).ask("SET", f"k{number}", "v" * 1_000) == b"+OK\r\n"
    if not has_peers:
        cluster.stop(2)
        cluster.size = 1
    cluster.stop(1)
    disk = cluster.disks[1]
    disk.kill()
    cluster.engines[1] = cluster.engines[1].crash(0)
    disk.lose(*disk.written_pages("log")[2])
    cluster.start(1)
    assert not cluster.nodes[1].replicas[0].core.damaged
    cluster.settle()
    assert Client(cluster, 1).ask("DBSIZE") == b":40\r\n"


def pair(**settings):
    """Two nodes with flushed engines, of which the first leads all shards."""
    cluster = Cluster(2, founders=(1, 2), **settings)
    for shard in cluster.nodes[1].replicas:
        if cluster.leader(shard) != 1:
            finish(cluster, begin(cluster, "leader", 1, shard=shard))
    cluster.engines[1].flush()
    return cluster


@pytest.mark.parametrize("restarts", [False, True])
def test_a_node_that_has_become_the_only_voter_soon_needs_no_log_to_know_that(restarts):
    """The damaged record says that the peer has left. If the node stops before the flush, it makes up for
    that after its start."""
    cluster = pair()
    assert Client(cluster, 1).ask("SET", "k", "v") == b"+OK\r\n"
    offset = cluster.nodes[1].disk.log._offset
    if restarts:
        cluster.still.add(1)
    finish(cluster, begin(cluster, "remove-replica", 2))
    if restarts:
        kill(cluster)
        cluster.still.clear()
        cluster.start(1)
    cluster.pass_s(1)
    kill(cluster)
    cluster.disks[1].flip_at(form.segment_name(1), offset + form.RECORD_HEAD + 3)
    cluster.start(1)
    cluster.settle()
    assert Client(cluster, 1).ask("GET", "k") == b"$1\r\nv\r\n"


@pytest.mark.slow
def test_a_new_sole_voter_waits_for_its_peer_if_the_log_is_damaged_before_the_flush():
    """The manual states this limit."""
    cluster = pair()
    offset = cluster.nodes[1].disk.log._offset
    cluster.still.add(1)
    finish(cluster, begin(cluster, "remove-replica", 2))
    kill(cluster)
    cluster.still.clear()
    cluster.disks[1].flip_at(form.segment_name(1), offset + form.RECORD_HEAD + 3)
    cluster.start(1)
    cluster.pass_s(10)
    assert cluster.nodes[1].replicas[0].core.damaged


def test_shards_that_lose_their_other_voters_one_by_one_share_flushes():
    cluster = pair(shards=8)
    node = cluster.nodes[1]
    before = node.counters["flushes"]
    for replica in node.replicas.values():
        assert replica.core.change(Members((1,)), cluster.clock.now_us())
        cluster.pass_ms(50)
    cluster.pass_s(3)
    assert node.counters["flushes"] - before == 2
    for shard, replica in node.replicas.items():
        assert node.disk.compaction.durable[shard] >= replica.state.config_index > 0


def test_a_store_whose_data_are_older_than_a_split_serves_all_slots():
    """`cp -r` of a running store can make such a copy."""
    store = Store(random.Random(1))
    store.config = store.cluster.members[1].config
    older = store.cluster.engines[1].crash(0)
    store.write(20)
    split(store.cluster)
    store.kill()
    store.cluster.engines[1] = older
    store.start()
    store.cluster.pass_ms(1_000)
    assert sorted(store.cluster.nodes[1].serving) == [0, 1]
    assert store.content() == store.steps[-1]


@pytest.mark.long
def test_many_bad_blocks():
    for seed in range(1000, 1500):
        check_one_bad_block(seed)
