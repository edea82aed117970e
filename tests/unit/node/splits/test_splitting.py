"""A shard splits: its upper slots belong to a new shard, and no client notices."""

import pytest
from msgspec.structs import replace

from quoit.base import limits
from quoit.base.slots import slot_of
from quoit.cluster.membership import Request
from quoit.node.router import UNHEARD, Router
from quoit.node.services.merges import Merges
from quoit.node.services.splitting import PROPOSED, Splitting
from quoit.placement.shard_map import ShardRange
from quoit.quorum.agreement import GIVE
from quoit.quorum.core import CANDIDATE
from quoit.shard.state import decode_state, state_key
from quoit.storage.api import ShardUpdate
from tests.unit.node.damage.test_lost_engine import lose_engine
from tests.unit.node.damage.test_wrong_record import Remembering
from tests.unit.node.harness import Client, Cluster

OK = b"+OK\r\n"
HALF = 8192


@pytest.fixture
def cluster():
    return Cluster()


def split(cluster, shard=0, at=HALF, child=1):
    """Split the shard, and wait until the child is led everywhere."""
    leader = cluster.leader(shard)
    epoch = cluster.nodes[leader].replicas[shard].state.epoch
    assert cluster.members[leader].splitting.begin(shard, at, child, epoch) == ""
    for _ in range(200):
        cluster.pass_ms(10)
        if all(child in node.replicas for node in cluster.nodes.values()):
            break
    cluster.settle()
    cluster.pass_ms(300)


def keys(count=40):
    return [f"k{number}" for number in range(count)]


def test_both_halves_keep_their_keys(cluster):
    client = Client(cluster, cluster.leader())
    for key in keys():
        client.ask("SET", key, f"v-{key}")
    client.ask("SET", "passing", "v", "EX", "100")
    client.ask("RPUSH", "list", *keys(1000))
    split(cluster)
    for number in (1, 2, 3):
        client = Client(cluster, number)
        for key in keys():
            assert client.ask("GET", key) == b"$%d\r\nv-%b\r\n" % (len(key) + 2, key.encode())
        assert client.ask("DBSIZE") == b":42\r\n"
        assert client.ask("LLEN", "list") == b":1000\r\n"
        assert len(client.ask("KEYS", "k*").split(b"\r\n")) == 2 * 40 + 2
    for node in cluster.nodes.values():
        parent, child = node.replicas[0], node.replicas[1]
        assert (parent.state.slot_low, parent.state.slot_high) == (0, HALF - 1)
        assert (child.state.slot_low, child.state.slot_high) == (HALF, 16383)
        assert parent.state.epoch == child.state.epoch == 1
        upper = sum(slot_of(key.encode()) >= HALF for key in [*keys(), "passing", "list"])
        assert child.state.counts[0] == upper
        assert parent.state.counts[0] == 42 - upper
    assert cluster.idle()


@pytest.mark.slow
def test_clients_write_on_while_the_shard_splits(cluster):
    clients = [Client(cluster, number) for number in (1, 2, 3)]
    members = cluster.members
    members[cluster.leader()].splitting.begin(0, HALF, 1, 0)
    tickets = []
    for step in range(120):
        for client in clients:
            for key in (f"k{step % 40}", f"k{(step + 7) % 40}"):
                tickets.append((client, client.send("INCR", key)))
            if step % 6 == 0:
                tickets.append((client, client.send_exec("INCR k1", "INCR k2", "INCR k3")))
        cluster.pass_ms(10)
    cluster.pass_ms(2_000)
    replies = [client.replies[ticket] for client, ticket in tickets]
    assert all(reply[:1] in b":*" for reply in replies), [r for r in replies if r[:1] not in b":*"][
        :3
    ]
    total = sum(int(clients[0].ask("GET", key).split(b"\r\n")[1]) for key in keys())
    assert total == 3 * (120 * 2 + 20 * 3)
    assert all(set(node.replicas) == {0, 1} for node in cluster.nodes.values())
    assert cluster.idle()


@pytest.mark.slow
def test_a_pipeline_keeps_its_order_across_a_split(cluster):
    for entry in (1, 2, 3):
        client = Client(cluster, entry)
        child = entry
        shard = client.node.commands.router.all_shards[0]
        leader = cluster.leader(shard)
        at = {1: HALF, 2: 4000, 3: 2000}[entry]
        epoch = cluster.nodes[leader].replicas[shard].state.epoch
        cluster.members[leader].splitting.begin(shard, at, child, epoch)
        key = next(f"x{n}" for n in range(999) if at <= slot_of(f"x{n}".encode()) < 2 * at)
        sent = []
        for _ in range(60):
            sent += [client.send("APPEND", key, "a"), client.send("STRLEN", key)]
            cluster.pass_ms(10)
        cluster.pass_ms(2_000)
        lengths = [int(client.replies[ticket][1:]) for ticket in sent]
        assert lengths == [length for number in range(1, 61) for length in (number, number)]


@pytest.mark.slow
def test_a_split_survives_a_restart_of_every_node(cluster):
    client = Client(cluster, 1)
    for key in keys():
        client.ask("SET", key, "v")
    split(cluster)
    for number in (1, 2, 3):
        cluster.power_off(number)
        cluster.start(number)
        cluster.settle()
        cluster.pass_ms(1_000)
    client = Client(cluster, 2)
    assert client.ask("DBSIZE") == b":40\r\n"
    assert client.ask("MGET", *keys()) == b"*40\r\n" + 40 * b"$1\r\nv\r\n"
    assert all(set(node.replicas) == {0, 1} for node in cluster.nodes.values())


def test_a_watch_survives_a_split(cluster):
    client = Client(cluster, 2)
    client.ask("SET", "k1", "v")
    assert client.watch(b"k1", b"none") == OK
    split(cluster)
    assert client.transact("SET k1 w") == b"*1\r\n+OK\r\n"


def test_libraries_of_functions_are_in_both_halves(cluster):
    client = Client(cluster, 1)
    code = "#!lua name=l\nredis.register_function('f', function(keys) return redis.call('GET', keys[1]) end)"
    assert client.ask("FUNCTION", "LOAD", code) == b"$1\r\nl\r\n"
    for key in keys(10):
        client.ask("SET", key, "v")
    split(cluster)
    for key in keys(10):
        assert client.ask("FCALL", "f", "1", key) == b"$1\r\nv\r\n"


def test_what_makes_no_sense_is_refused(cluster):
    splitting = cluster.members[cluster.leader()].splitting
    assert "have changed" in splitting.begin(0, HALF, 1, 5)
    assert "not inside" in splitting.begin(0, 16384, 1, 0)
    assert "does not lead" in splitting.begin(7, 0, 8, 0)
    assert "does not lead" in cluster.members[cluster.follower()].splitting.begin(0, HALF, 1, 0)


def test_slots_that_a_shard_gave_away_wait_for_their_owner():
    router = Router([ShardRange(0, 0, 16383, (1,))])
    assert router.learn(0, 0, 99, 1)
    assert router.slot_to_shard[99:101] == [0, UNHEARD]
    assert not router.learn(0, 0, 99, 1)
    assert router.learn(1, 100, 16383, 1)
    assert router.ranges() == [(0, 0, 99), (1, 100, 16383)]
    assert not router.learn(0, 0, 16383, 0)
    assert router.all_shards == [0, 1]


@pytest.mark.slow
def test_a_watch_over_both_halves_does_not_miss_a_change(cluster):
    client = Client(cluster, 2)
    client.ask("MSET", "k1", "1", "k2", "2", "k3", "3", "k4", "4")
    other = Client(cluster, cluster.leader())
    members = cluster.members
    members[cluster.leader()].splitting.begin(0, HALF, 1, 0)
    for _ in range(60):
        client.send_watch("k1", "k2", "k3", "k4")
        cluster.pass_ms(10)
        other.ask("SET", "k3", "new")
        ticket = client.send_exec("SET k1 w")
        while ticket not in client.replies:
            cluster.pass_ms(10)
        assert client.replies[ticket] == b"*-1\r\n"
    assert set(client.node.replicas) == {0, 1}
    assert client.ask("GET", "k1") == b"$1\r\n1\r\n"


def merge(cluster, giver=1, taker=0):
    for _ in range(300):
        leader = cluster.leader(giver)
        epoch = cluster.nodes[leader].replicas[giver].state.epoch
        assert cluster.members[leader].splitting.give(giver, taker, epoch) == ""
        cluster.pass_ms(10)
        if all(node.replicas[taker].state.taken for node in cluster.nodes.values()):
            break
    cluster.settle()
    cluster.pass_ms(300)


@pytest.mark.slow
def test_a_new_leader_has_what_its_shard_gave_away(monkeypatch):
    """It got its records from a snapshot, and their taker has not taken them yet."""
    cluster = Cluster(flush_log_bytes=1_000, log_tail_entries=2)
    client = Client(cluster, cluster.leader())
    for key in keys():
        client.ask("SET", key, "v")
    split(cluster)
    with monkeypatch.context() as patch:
        patch.setattr(Splitting, "_take", lambda self, offer: None)
        giver = cluster.nodes[cluster.leader(1)].replicas[1]
        cluster.members[cluster.leader(1)].splitting.give(1, 0, giver.state.epoch)
        cluster.pass_ms(500)
        assert giver.state.given == (0, HALF, 16383)
        follower = cluster.follower(1)
        lose_engine(cluster, follower)
        cluster.pass_ms(3_000)
        assert cluster.nodes[follower].replicas[1].state.given == giver.state.given
        assert cluster.nodes[follower].counters["snapshots_installed"] == 2
        giver = cluster.nodes[cluster.leader(1)].replicas[1]
        giver.core.transfer(follower, cluster.clock.us)
        cluster.pass_ms(500)
        assert cluster.leader(1) == follower
    cluster.pass_ms(1_000)
    client = Client(cluster, 1)
    assert client.ask("MGET", *keys()) == b"*40\r\n" + 40 * b"$1\r\nv\r\n"


def test_a_shard_that_was_too_large_never_follows_a_late_request(cluster, monkeypatch):
    """The record will say that this merge has ended, but a second request for it may be on its way to the
    shard's next leader."""
    split(cluster)
    leader = cluster.leader(1)
    epoch = cluster.nodes[leader].replicas[1].state.epoch
    splitting = cluster.members[leader].splitting
    with monkeypatch.context() as patch:
        patch.setattr(Merges, "estate", lambda self, replica: None)
        assert splitting.give(1, 0, epoch) == ""
        cluster.pass_ms(10)
        assert "too much data" in splitting.give(1, 0, epoch)
    cluster.nodes[leader].replicas[1].core.transfer(cluster.follower(1), cluster.clock.us)
    cluster.pass_ms(500)
    assert cluster.leader(1) != leader
    splitting = cluster.members[cluster.leader(1)].splitting
    assert "have changed" in splitting.give(1, 0, epoch)
    assert splitting.give(1, 0, epoch + 1) == ""
    assert 1 in splitting.splits


def test_a_merge_does_not_wait_for_an_epoch_that_the_shard_has_lost(cluster):
    split(cluster)
    leader = cluster.leader(1)
    state = cluster.nodes[leader].replicas[1].state
    epoch = state.epoch + 2
    for _ in range(30):
        assert cluster.members[leader].splitting.give(1, 0, epoch) == ""
        cluster.pass_ms(10)
    assert state.given and state.epoch == epoch + 1


@pytest.mark.slow
def test_a_merge_that_waits_for_its_lock_ends_when_the_epoch_changes(cluster):
    """The leader refuses the merge from then on, so the record would keep a shard without slots."""
    split(cluster)
    leader = cluster.leader(1)
    state = cluster.nodes[leader].replicas[1].state
    splitting = cluster.members[leader].splitting
    epoch = state.epoch + 1
    # Two requests each raise the epoch, but only the first entry is committed when the third one comes.
    cluster.slow |= {(follower, leader) for follower in cluster.followers(1)}
    splitting.give(1, 0, epoch)
    cluster.run()
    first, cluster.waiting = cluster.waiting, []
    splitting.give(1, 0, epoch)
    cluster.run()
    for source, _, payload in first:
        cluster.nodes[leader].on_frame(source, payload)
    # The lock waits for this write, so it is granted between two ticks.
    Client(cluster, leader).send("SET", next(k for k in keys() if slot_of(k.encode()) >= HALF), "v")
    cluster.run()
    splitting.give(1, 0, epoch)
    cluster.pass_ms(20)
    assert 1 in splitting.splits
    cluster.release()
    cluster.run()
    cluster.pass_ms(100)
    assert state.given is None
    assert "have changed" in splitting.give(1, 0, epoch)
    assert Client(cluster, leader).ask("MSET", *keys()) == OK


@pytest.mark.slow
def test_two_halves_become_one_again(cluster):
    client = Client(cluster, cluster.leader())
    for key in keys():
        client.ask("SET", key, f"v-{key}")
    client.ask("SET", "passing", "v", "EX", "100")
    client.ask("RPUSH", "list", *keys(1000))
    split(cluster)
    for key in keys():
        client.ask("APPEND", key, "!")
    assert client.watch(b"k1", b"none") == OK
    merge(cluster)
    assert client.transact("SET none w") in (b"*1\r\n+OK\r\n", b"*-1\r\n")
    for number in (1, 2, 3):
        client = Client(cluster, number)
        for key in keys():
            assert client.ask("GET", key) == b"$%d\r\nv-%b!\r\n" % (len(key) + 3, key.encode())
        assert client.ask("DBSIZE") in (b":42\r\n", b":43\r\n")
        assert client.ask("LLEN", "list") == b":1000\r\n"
    for node in cluster.nodes.values():
        state = node.replicas[0].state
        assert (state.slot_low, state.slot_high, state.epoch) == (0, 16383, 3)
        assert node.commands.router.all_shards == [0]
    assert cluster.idle()


def split_twice_while_away(cluster):
    """Shard 0 splits twice while a node is away, and its first child when that node is back."""
    away = cluster.follower()
    cluster.stop(away)
    for at, child in ((8_000, 1), (4_000, 2)):
        leader = cluster.leader()
        epoch = cluster.nodes[leader].replicas[0].state.epoch
        cluster.members[leader].splitting.begin(0, at, child, epoch)
        cluster.pass_ms(500)
        assert any(child in node.serving for node in cluster.nodes.values())
    cluster.start(away)
    cluster.pass_ms(500)
    split(cluster, 1, 12_000, 3)
    return away


@pytest.mark.slow
def test_a_node_that_missed_two_splits_finds_all_shards(cluster):
    client = Client(cluster, cluster.leader())
    for key in keys():
        client.ask("SET", key, "v")
    away = split_twice_while_away(cluster)
    owners = [(0, 0, 3_999), (2, 4_000, 7_999), (1, 8_000, 11_999), (3, 12_000, 16_383)]
    assert cluster.nodes[away].commands.router.ranges() == owners
    assert Client(cluster, away).ask("MGET", *keys()) == b"*40\r\n" + 40 * b"$1\r\nv\r\n"


@pytest.mark.slow
def test_a_command_on_all_keys_waits_for_a_new_map_and_then_gives_up(cluster):
    """If it asked again at once, the messages would never end."""
    split(cluster)
    client = Client(cluster, cluster.follower(1))
    router = client.node.commands.router
    known = router.ranges()
    client.ask("SET", "k1", "v")
    router.learn(0, 0, 16_383, 9)
    ticket = client.send("DBSIZE")
    cluster.run()
    assert ticket not in client.replies
    assert client.node.pending == 1, "a node that stops must answer it first"
    router.learn(1, HALF, 16_383, 10)
    assert router.ranges() == known
    cluster.pass_ms(20)
    assert client.replies[ticket] == b":1\r\n"
    router.learn(0, 0, 16_383, 11)
    ticket = client.send("KEYS", "*")
    cluster.pass_ms(client.node.config.leader_wait_us // 1000 + 50)
    assert client.replies[ticket].startswith(b"-TRYAGAIN")
    gone = client.send("DBSIZE")
    cluster.run()
    client.node.commands.close_session(client.session)
    cluster.pass_ms(20)
    assert client.node.pending == 0
    assert gone not in client.replies


@pytest.mark.slow
def test_no_crash_leaves_a_child_beside_a_parent_that_has_its_slots(cluster):
    """The parent would apply old entries again, on top of what the child has written since. The engine may
    keep any number of writes, because it sometimes flushes by itself."""
    away = cluster.follower()
    cluster.still = {away}
    split_twice_while_away(cluster)
    engine = cluster.engines[away]
    children = 0
    for kept in range(engine.begin_flush() + 1):
        found = engine.crash(kept)
        parent = decode_state(found.get(state_key(0)))
        for child in (1, 2):
            state = decode_state(found.get(state_key(child)))
            if state.slot_low <= state.slot_high:
                children += 1
                assert parent.slot_high < state.slot_low
    assert children


def test_a_split_whose_shard_changes_first_lets_writes_go_on(cluster, monkeypatch):
    """The refusal of a merge is an entry, too. It is still on its way when the split locks the shard."""
    client = Client(cluster, cluster.leader())
    key = next(key for key in keys() if slot_of(key.encode()) >= HALF)
    client.ask("SET", key, "v")
    split(cluster)
    leader = cluster.leader(1)
    splitting, replica = cluster.members[leader].splitting, cluster.nodes[leader].replicas[1]
    cluster.held = set(cluster.nodes) - {leader}
    with monkeypatch.context() as small:
        small.setattr(limits, "BATCH_BYTES_MAX", 0)
        assert splitting.give(1, 0, 1) == ""
    assert splitting.begin(1, 12_000, 2, 1) == ""
    while not replica.splitting:
        cluster.pass_ms(10)
    cluster.held = set()
    cluster.pass_ms(100)
    assert replica.state.epoch == 2
    assert Client(cluster, leader).ask("SET", key, "v") == OK
    assert replica.census is None


def lock_late(cluster, *entries):
    """A split asks for the shard's lock while these entries and a write are on their way into the log. The
    request waits in the replica's queue."""
    leader = cluster.leader()
    splitting, replica = cluster.members[leader].splitting, cluster.nodes[leader].replicas[0]
    assert splitting.begin(0, HALF, 1, 0) == ""
    cluster.pass_ms(10)
    cluster.held = set(cluster.nodes) - {leader}
    for kind, data in entries:
        replica.core.propose(data, cluster.clock.us, kind)
        cluster.run()
    Client(cluster, leader).ask("SET", "k1", "v")
    while not replica.queue:
        cluster.pass_ms(10)
    return splitting, replica


def test_a_split_that_gives_up_before_the_shard_is_locked_lets_writes_go_on():
    cluster = Cluster(pipelined_commands_min=4)
    lock_late(cluster)
    cluster.pass_ms(400)
    cluster.held = set()
    cluster.run()
    assert Client(cluster, cluster.leader()).ask("SET", "k1", "v") == OK


def test_a_lock_that_comes_after_the_end_of_its_split_has_no_effect():
    cluster = Cluster(pipelined_commands_min=4)
    splitting, replica = lock_late(cluster, (GIVE, b"0"))
    for number in cluster.held:
        cluster.persist(number)
    cluster.pass_ms(20)
    assert replica.state.epoch == 1, "the refusal of a merge is in the log"
    assert replica.queue
    assert not splitting.splits
    cluster.held = set()
    cluster.pass_ms(500)
    assert Client(cluster, cluster.leader()).ask("SET", "k1", "v") == OK
    assert all(set(node.replicas) == {0} for node in cluster.nodes.values())


@pytest.mark.slow
def test_a_voter_that_missed_a_split_helps_the_new_shard_to_a_leader():
    """Another voter has died for good, so there is no majority without it. It may restart in between."""
    cluster = Cluster(flush_log_bytes=1000, log_tail_entries=0, log_tail_bytes=100)
    away = cluster.follower()
    cluster.stop(away)
    split(cluster)
    client = Client(cluster, cluster.leader())
    for value in (b"v" * 100, b"w" * 100):
        for key in keys():
            client.ask("SET", key, value)
    cluster.stop(next(number for number in cluster.nodes if number != client.number))
    cluster.pass_ms(3000)
    assert not client.node.serving, "nobody leads when the voter returns"
    cluster.start(away)
    returned = cluster.nodes[away]
    for _ in range(500):
        cluster.pass_ms(10)
        if 1 in returned.replicas:
            break
    assert returned.counters["snapshots_installed"] == 1
    cluster.power_off(away, kept=1000)
    cluster.start(away)
    cluster.pass_ms(3000)
    for number in cluster.nodes:
        answer = Client(cluster, number).ask("MGET", *keys())
        assert answer == b"*40\r\n" + 40 * (b"$100\r\n" + 100 * b"w" + b"\r\n")


def miss_split(cluster):
    """A follower is away while the shard splits, and a snapshot will bring it past that. Returns the follower
    and a node that leads both halves."""
    away = cluster.follower()
    cluster.stop(away)
    split(cluster)
    client = Client(cluster, cluster.leader())
    for value in (b"v" * 100, b"w" * 100):
        for key in keys():
            client.ask("SET", key, value)
    assert cluster.leader(1) == client.number
    return away, client.number


def begin_late(cluster, away):
    """The node returns, and has a replica of the new shard whose snapshot has not arrived."""
    cluster.start(away)
    for _ in range(500):
        cluster.pass_ms(10)
        if 1 in cluster.nodes[away].replicas:
            break
    cluster.still = {away}
    assert cluster.nodes[away].replicas[1].core.incomplete


@pytest.mark.slow
@pytest.mark.parametrize("is_recorded", [False, pytest.param(True, marks=pytest.mark.only("raft"))])
def test_a_power_cut_after_its_vote_does_not_silence_a_voter_that_missed_a_split(is_recorded):
    """The log has the vote, but the engine does not know the replica yet. Perhaps the node's copy of the
    cluster's record does."""
    cluster = Remembering(3, flush_log_bytes=1000, log_tail_entries=0, log_tail_bytes=100)
    away, leader = miss_split(cluster)
    cluster.stop(next(number for number in cluster.nodes if number != leader))
    cluster.pass_ms(2500)
    begin_late(cluster, away)
    log = cluster.nodes[away].disk.log
    for _ in range(500):
        cluster.pass_ms(10)
        if log.remembered(1) is not None:
            break
    assert log.remembered(1).hard_state.term
    if is_recorded:
        record = cluster.members[away].cluster.state
        lower = replace(record.shards[0], slot_high=HALF - 1)
        shards = (lower, replace(lower, id=1, slot_low=HALF, slot_high=16383))
        cluster.records[away] = replace(record, shards=shards, next_shard=2)
    cluster.power_off(away)
    cluster.still = set()
    cluster.start(away)
    cluster.pass_ms(4000)
    assert Client(cluster, away).ask("MGET", *keys()).count(b"w" * 100) == 40


@pytest.mark.slow
def test_a_voter_that_missed_a_split_counts_while_it_gets_its_copy():
    """Another voter dies for good in that time."""
    cluster = Cluster(flush_log_bytes=1000, log_tail_entries=0, log_tail_bytes=100)
    away, leader = miss_split(cluster)
    begin_late(cluster, away)
    cluster.stop(next(number for number in cluster.nodes if number not in (away, leader)))
    cluster.pass_ms(2500)
    cluster.still = set()
    cluster.pass_ms(2500)
    assert Client(cluster, away).ask("MGET", *keys()).count(b"w" * 100) == 40


@pytest.mark.slow
def test_no_voter_leaves_while_writes_would_wait_for_the_copy_of_another_one():
    cluster = Cluster(flush_log_bytes=1000, log_tail_entries=0, log_tail_bytes=100)
    away, leader = miss_split(cluster)
    begin_late(cluster, away)
    cluster.pass_ms(300)
    other = next(number for number in cluster.nodes if number not in (away, leader))
    request = Request(kind="remove-replica", shard=1, node=other)
    operation = cluster.members[leader].membership.begin(request)
    cluster.pass_ms(300)
    client = Client(cluster, leader)
    assert [client.ask("SET", key, "x") for key in keys(6)] == 6 * [OK]
    cluster.still = set()
    cluster.pass_ms(1000)
    assert operation.state == "done"


def test_a_replica_that_has_written_nothing_yet_keeps_its_promises():
    """Its first promise waits for another log write when it hears that its shard has no leader."""
    cluster = Cluster(absent=(3,))
    leader = cluster.leader()
    assert cluster.members[leader].splitting.begin(0, HALF, 1, 0) == ""
    cluster.pass_ms(500)
    cluster.held = {3}
    cluster.start(3)
    node = cluster.nodes[3]
    node.disk.append(ShardUpdate(9, None, [], None, (0, 0)))
    cluster.pass_ms(500)
    replica = node.replicas[0]
    term = replica.core.term
    assert term
    assert node.disk.log.remembered(0) is None
    known = cluster.nodes[leader].replicas[0]
    state = known.state
    node.shards.missed(known.range, state.epoch, state.config_index, state.members)
    assert node.replicas[0].core.term == term


def test_a_node_that_had_a_replica_never_votes_by_an_empty_log(cluster):
    """It may have promised something, and acknowledged entries that the others rely on."""
    split(cluster)
    number = cluster.follower(1)
    shards = cluster.nodes[number].shards
    replica = shards.replicas[1]
    state = replica.state
    shards._remove(replica, 0)
    cluster.run()
    shards.missed(replica.range, state.epoch, state.config_index, state.members)
    assert 1 not in shards.replicas


@pytest.mark.slow
def test_a_watch_that_waited_during_a_split_leaves_nothing_behind(cluster):
    client = Client(cluster, cluster.follower())
    client.node.commands.leaders.retry_us[0] = cluster.clock.us + 2_000_000
    ticket = client.send_watch(*keys(8))
    split(cluster)
    cluster.pass_ms(2_000)
    assert client.replies[ticket] == OK
    assert cluster.idle()


def until_the_child_begins(cluster, *, late):
    """Split shard 0. The flushes of the `late` nodes do not finish, so the child does not begin there."""
    leader = cluster.leader()
    splitting = cluster.members[leader].splitting
    assert splitting.begin(0, HALF, 1, 0) == ""
    late = set(late)

    def hold_flushes(source, target, frame):
        if 0 in splitting.splits and splitting.splits[0].phase == PROPOSED:
            cluster.still = late
        return frame

    cluster.edit = hold_flushes
    while 1 not in cluster.nodes[leader].replicas:
        cluster.pass_ms(10)
    cluster.edit = None
    return cluster.nodes[leader]


@pytest.mark.parametrize("late_ms", [100, 320, 450])
def test_a_child_is_led_as_soon_as_the_others_have_begun_it(cluster, late_ms):
    node = until_the_child_begins(cluster, late=cluster.followers())
    cluster.pass_ms(late_ms)
    assert 1 not in node.serving
    cluster.still = set()
    cluster.pass_ms(70)
    assert 1 in node.serving


def test_the_first_election_of_a_child_is_not_begun_again_while_votes_are_written(cluster):
    followers = cluster.followers()
    node = until_the_child_begins(cluster, late=followers)
    core = node.replicas[1].core

    def hold_writes(source, target, frame):
        if core.role == CANDIDATE:
            cluster.held = set(followers)
        return frame

    cluster.edit, cluster.still = hold_writes, set()
    cluster.pass_ms(200)
    assert core.role == CANDIDATE
    term = core.term
    cluster.edit, cluster.held = None, set()
    cluster.run()
    assert 1 in node.serving
    assert core.term == term


def test_a_second_watch_does_not_hide_a_change_after_one_that_waited_during_a_split(cluster):
    low = next(key for key in keys() if slot_of(key.encode()) < HALF)
    high = next(key for key in keys() if slot_of(key.encode()) >= HALF)
    client = Client(cluster, cluster.follower())
    client.node.commands.leaders.retry_us[0] = cluster.clock.us + 2_000_000
    ticket = client.send_watch(low, high)
    split(cluster)
    cluster.pass_s(2)
    assert client.replies[ticket] == OK
    assert Client(cluster, cluster.leader()).ask("SET", high, "theirs") == OK
    assert client.watch(high.encode()) == OK
    assert client.transact(f"SET {high} mine") == b"*-1\r\n"


def split_before_arrival(cluster, client, at=HALF, child=1):
    """The first shard splits while the commands that the client has just sent are on their way to it."""
    cluster.slow = {(client.number, cluster.leader())}
    cluster.run()
    late, cluster.waiting, cluster.slow = cluster.waiting, [], set()
    assert late
    split(cluster, at=at, child=child)
    cluster.frames += late
    cluster.pass_ms(100)


def test_randomkey_finds_the_only_key_although_it_moves_to_a_new_shard(cluster):
    client = Client(cluster, cluster.follower())
    assert slot_of(b"a") >= HALF
    client.ask("SET", "a", "v")
    ticket = client.send("RANDOMKEY")
    split_before_arrival(cluster, client)
    assert client.replies[ticket] == b"$1\r\na\r\n"
    assert cluster.idle()


def test_randomkey_finds_the_only_key_through_a_node_that_has_missed_the_split(cluster):
    client, leader = Client(cluster, cluster.follower()), cluster.leader()
    client.ask("SET", "a", "v")
    cluster.disconnect(client.number, leader)
    assert cluster.members[leader].splitting.begin(0, HALF, 1, 0) == ""
    cluster.pass_ms(30)
    cluster.connect(client.number, leader)
    assert client.node.commands.router.all_shards == [0]
    client.ask("RANDOMKEY")
    cluster.pass_s(1)
    assert client.replies[client.ticket] == b"$1\r\na\r\n"
    assert cluster.idle()


@pytest.mark.slow
@pytest.mark.parametrize("leases", [False, True])
def test_forwarded_reads_do_not_go_back_in_time_across_a_split(leases):
    cluster = Cluster(lease_enabled=leases)
    split(cluster)
    leader, follower = cluster.leader(), cluster.follower()
    assert cluster.leader(1) == leader and slot_of(b"b") < HALF // 2 < HALF <= slot_of(b"a")
    writer, reader = Client(cluster, leader), Client(cluster, follower)
    replica = cluster.nodes[leader].replicas[0]
    writer.ask("SET", "b", "1")
    cluster.held = set(cluster.followers())
    assert cluster.members[leader].splitting.begin(0, HALF // 2, 2, 1) == ""
    for _ in range(10):
        cluster.clock.us += 10_000
        cluster.nodes[leader].tick()
        if replica.queue:
            writer.send("SET", "b", "2")  # It comes just behind the split's request for the lock.
        cluster.run()
    assert replica.splitting and replica.locks.waiting
    if leases:
        reader.send("SET", "a", "1")  # The reads behind it wait for the end of the leader's turn.
    # The first read arrives together with the acknowledgement that commits the split.
    cluster.persist(follower)
    tickets = []
    for _ in range(2):
        tickets.append(reader.send("GET", "b"))
        cluster.turn(follower)
        for frame in [frame for frame in cluster.frames if frame[0] == follower]:
            cluster.frames.remove(frame)
            cluster.deliver(*frame)
        cluster.turn(leader)
        assert replica.state.epoch == 2
    cluster.held.clear()
    cluster.pass_ms(100)
    first, second = (int(reader.replies[ticket].split()[1]) for ticket in tickets)
    assert first <= second
