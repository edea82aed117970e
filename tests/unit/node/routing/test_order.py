"""A session's commands take effect in the order in which it sent them, whatever becomes of leaders."""

import pytest

from quoit.base import limits
from quoit.base.slots import slot_of
from quoit.node.frames import decode_frame
from tests.unit.node.harness import Client, Cluster

OK = b"+OK\r\n"
NIL = b"$-1\r\n"


def bulk(text):
    return b"$%d\r\n%b\r\n" % (len(text), text.encode())


def keys_of_two_shards(cluster):
    """One key of each of two shards."""
    node = next(iter(cluster.nodes.values()))
    found = {}
    for number in range(100):
        found.setdefault(node.commands.router.slot_to_shard[slot_of(b"k%d" % number)], f"k{number}")
    return [found[shard] for shard in sorted(found)][:2]


@pytest.fixture
def parked():
    """A cluster without a leader: its log writes are held from the start."""
    cluster = Cluster(size=1, shards=2)
    cluster.stop(1)
    cluster.held = {1}
    cluster.start(1)
    cluster.pass_ms(1_000)
    assert not cluster.nodes[1].serving
    return cluster


def test_what_waited_for_a_leader_runs_in_order(parked):
    client = Client(parked, 1)
    words = [("GET", "a"), ("SET", "a", "1"), ("GET", "a"), ("SET", "a", "2"), ("GET", "a")]
    tickets = [client.send(*one) for one in words]
    parked.held = set()
    parked.pass_ms(50)
    # The first read follows no write, yet it joins the batch: it was sent before the first write.
    assert [client.replies[one] for one in tickets] == [NIL, OK, bulk("1"), OK, bulk("2")]
    assert parked.idle()


@pytest.mark.parametrize(
    ("command", "expected"),
    [("MGET", b"*2\r\n$1\r\n1\r\n$-1\r\n"), ("EXISTS", b":1\r\n"), ("DBSIZE", b":1\r\n")],
)
def test_a_fan_out_that_waited_for_leaders_sees_the_writes_before_it(parked, command, expected):
    client = Client(parked, 1)
    keys = keys_of_two_shards(parked)
    client.send("SET", keys[0], "1")
    ticket = client.send(command, *(keys if command != "DBSIZE" else []))
    parked.held = set()
    parked.pass_ms(50)
    assert client.replies[ticket] == expected


def test_a_read_behind_a_fan_out_that_waited_for_leaders_is_not_older(parked):
    client, other = Client(parked, 1), Client(parked, 1)
    keys = keys_of_two_shards(parked)
    other.send("SET", keys[0], "1")
    client.ticket += 10
    first, second = client.send("MGET", *keys), client.send("GET", keys[0])
    parked.held = set()
    parked.pass_ms(50)
    seen = (client.replies[first], client.replies[second])
    both = b"*2\r\n%b$-1\r\n"
    assert seen in [(both % NIL, NIL), (both % NIL, bulk("1")), (both % bulk("1"), bulk("1"))]


def test_a_watch_that_waited_for_a_leader_sees_the_writes_before_it(parked):
    client = Client(parked, 1)
    client.send("SET", "a", "1")
    watch = client.send_watch("a")
    done = client.send_exec("GET a")
    parked.held = set()
    parked.pass_ms(50)
    assert client.replies[watch] == OK
    assert client.replies[done] == b"*1\r\n$1\r\n1\r\n"


def test_a_read_is_not_overtaken_by_a_later_write_of_its_session():
    cluster = Cluster(lease_enabled=False)
    leader = cluster.leader()
    client = Client(cluster, leader)
    links = [(other, leader) for other in cluster.followers()]
    cluster.slow = set(links)
    read = client.send("GET", "a")
    client.send("SET", "a", "1")
    cluster.run()
    assert not client.replies
    # The proof of the read and the acknowledgement of the write arrive together.
    cluster.release()
    cluster.run()
    assert client.replies[read] == NIL


@pytest.mark.slow
@pytest.mark.parametrize("survives", [True, False])
def test_a_read_without_a_proof_shares_the_fate_of_the_write_behind_it(survives):
    cluster = Cluster(lease_enabled=False)
    old = cluster.leader()
    client = Client(cluster, old)
    cluster.slow = {(other, old) for other in cluster.followers()}
    if not survives:
        cluster.edit = lambda source, target, frame: _without_entries(frame, source == old)
    words = [("GET", "a"), ("SET", "a", "1"), ("GET", "a"), ("SET", "a", "2")]
    tickets = [client.send(*one) for one in words]
    cluster.run()
    assert not client.replies
    for other in cluster.followers():
        cluster.disconnect(old, other)
    cluster.edit = None
    cluster.pass_ms(2_000)
    assert cluster.leader() != old
    cluster.slow = set()
    for other in cluster.nodes:
        if other != old:
            cluster.connect(old, other)
    cluster.pass_ms(500)
    assert cluster.leader() != old or not survives
    assert [client.replies[one] for one in tickets] == [NIL, OK, bulk("1"), OK]
    assert client.ask("GET", "a") == bulk("2")
    assert cluster.idle()


def test_a_read_sees_the_write_before_it_that_changed_nothing_at_first():
    """Without a lease a batch that changes nothing waits for a proof."""
    cluster = Cluster(lease_enabled=False)
    leader = cluster.leader()
    client, other = Client(cluster, leader), Client(cluster, leader)
    other.ask("SET", "a", "old")
    cluster.slow = {(one, leader) for one in cluster.followers()}
    write, read = client.send("SETNX", "a", "new"), client.send("GET", "a")
    cluster.turn(leader)
    other.send("DEL", "a")
    cluster.run()
    assert not client.replies
    cluster.release()
    cluster.run()
    seen = (client.replies[write], client.replies[read])
    assert seen in [(b":0\r\n", bulk("old")), (b":1\r\n", bulk("new"))]


@pytest.fixture
def moved():
    """(cluster, entry, old leader, new leader): the entry node has sent the old leader a command that
    arrives after it stepped down, and knows of the new one before it hears of the refusal."""
    cluster = Cluster()
    old = cluster.leader()
    new, entry = cluster.followers()
    return cluster, entry, old, new


def hand_over(cluster, entry, old, new):
    """`new` leads and `entry` knows; what `entry` sent to `old` and what `old` says to it wait."""
    cluster.slow |= {(entry, old), (old, entry)}
    cluster.run()
    cluster.nodes[old].begin_stop()
    cluster.run()
    assert cluster.leader() == new
    assert cluster.nodes[entry].commands.leader_of(0) == new


def test_forwarded_writes_keep_their_order_when_the_leader_changes(moved):
    cluster, entry, old, new = moved
    client = Client(cluster, entry)
    first = client.send("SET", "a", "1")
    hand_over(cluster, entry, old, new)
    second = client.send("SET", "a", "2")
    cluster.run()
    cluster.release()
    cluster.pass_ms(100)
    assert (client.replies[first], client.replies[second]) == (OK, OK)
    assert client.ask("GET", "a") == bulk("2")


def test_a_forwarded_read_sees_the_write_before_it_when_the_leader_changes(moved):
    cluster, entry, old, new = moved
    client = Client(cluster, entry)
    write = client.send("SET", "a", "1")
    hand_over(cluster, entry, old, new)
    read = client.send("GET", "a")
    cluster.run()
    cluster.release()
    cluster.pass_ms(100)
    assert client.replies[write] == OK
    assert client.replies[read] == bulk("1")


@pytest.mark.slow
def test_a_write_that_was_lost_with_its_leader_does_not_come_after_later_ones(moved):
    cluster, _, old, _ = moved
    client = Client(cluster, old)
    for other in cluster.followers():
        cluster.disconnect(old, other)
    first = client.send("SET", "a", "1")
    cluster.run()
    cluster.pass_ms(2_000)
    for other in (1, 2, 3):
        if other != old:
            cluster.connect(old, other)
    # The old leader hears of its successor before it hears what became of the first write.
    cluster.edit = lambda source, target, frame: _without_entries(frame, target == old)
    cluster.pass_ms(100)
    assert cluster.nodes[old].commands.leader_of(0) == cluster.leader() != old
    assert first not in client.replies
    second = client.send("SET", "a", "2")
    cluster.pass_ms(50)
    cluster.edit = None
    cluster.pass_ms(500)
    assert (client.replies[first], client.replies[second]) == (OK, OK)
    assert client.ask("GET", "a") == bulk("2")


@pytest.mark.slow
@pytest.mark.parametrize("later", ["SET a 2", "GET a"])
def test_a_forwarded_read_whose_answer_was_lost_is_not_asked_again_behind_later_commands(later):
    """It would see what was written after them."""
    cluster = Cluster()
    leader, entry = cluster.leader(), cluster.follower()
    client, other = Client(cluster, entry), Client(cluster, leader)
    other.ask("SET", "a", "1")
    cluster.edit = lambda source, target, frame: None if source == leader else frame
    lost = client.send("GET", "a")
    cluster.run()
    cluster.edit = None
    answered = client.send(*later.split())
    cluster.pass_ms(50)
    assert client.replies[answered] == (OK if later == "SET a 2" else bulk("1"))
    other.ask("SET", "a", "3")
    cluster.pass_ms(5_000)
    assert client.replies[lost].startswith(b"-CLUSTERDOWN")


def test_a_forwarded_read_whose_answer_was_lost_does_not_see_a_later_write_with_a_large_reply():
    cluster = Cluster()
    leader, entry = cluster.leader(), cluster.follower()
    client = Client(cluster, entry)
    large = "x" * 2 * limits.FRAME_BYTES_SOFT
    client.ask("SET", "a", large)
    cluster.edit = lambda source, target, frame: None if source == leader else frame
    lost = client.send("STRLEN", "a")
    cluster.run()
    cluster.edit = None
    assert client.ask("GETSET", "a", "later") == bulk(large)
    cluster.pass_s(5)
    assert client.replies[lost].startswith(b"-CLUSTERDOWN")


def _without_entries(frame, wanted):
    if wanted:
        frame.core = [pair for pair in frame.core if not hasattr(pair[1], "entries")]
    return frame


def test_a_read_behind_a_watch_is_not_older_than_what_is_watched():
    """Else a change between them is missed, and EXEC overwrites it."""
    cluster = Cluster()
    leader = cluster.leader()
    client, other = Client(cluster, leader), Client(cluster, leader)
    other.ask("SET", "a", "1")
    cluster.slow = {(one, leader) for one in cluster.followers()}
    other.send("SET", "a", "2")
    cluster.run()
    # In one turn: WATCH and GET of this client, and the acknowledgement of the other's write.
    watch, read = client.send_watch("a"), client.send("GET", "a")
    cluster.release()
    for frame in cluster.frames:
        cluster.deliver(*frame)
    cluster.frames.clear()
    cluster.run()
    assert client.replies[watch] == OK
    done = client.transact("SET a mine")
    assert (client.replies[read], done) in [
        (bulk("1"), b"*-1\r\n"),
        (bulk("2"), b"*1\r\n+OK\r\n"),
    ]


def test_a_read_behind_a_watch_that_waited_for_a_leader_is_not_older(parked):
    other, client = Client(parked, 1), Client(parked, 1)
    other.send("SET", "a", "2")
    client.ticket += 10
    watch, read = client.send_watch("a"), client.send("GET", "a")
    parked.held = set()
    parked.pass_ms(50)
    assert client.replies[watch] == OK
    # The other's SET may come before both, between them, or behind both.
    done = client.transact("SET a mine")
    assert done == b"*-1\r\n" or client.replies[read] == bulk("2")


def test_a_watch_that_failed_may_be_tried_again():
    cluster = Cluster(leader_wait_us=500_000)
    node = cluster.leader()
    client = Client(cluster, node)
    for other in cluster.followers():
        cluster.disconnect(node, other)
    cluster.pass_ms(1_000)
    watch = client.send_watch("a")
    cluster.pass_ms(600)
    assert client.replies[watch].startswith(b"-CLUSTERDOWN")
    for other in (1, 2, 3):
        if other != node:
            cluster.connect(node, other)
    cluster.settle()
    cluster.pass_ms(100)
    assert client.watch(b"a") == OK
    assert client.transact("SET a 1") == b"*1\r\n+OK\r\n"


@pytest.mark.parametrize("entry_leads", [False, True])
def test_a_write_without_an_outcome_holds_up_no_other_session(entry_leads):
    """The leader vanishes without a word while a forwarded write is under way to it."""
    cluster = Cluster()
    old = cluster.leader()
    followers = cluster.followers()
    sessions = {number: Client(cluster, number) for number in followers}

    def vanish(source, target, frame):
        return None if old in (source, target) else frame

    cluster.edit = vanish
    cluster.nodes[followers[0]].replicas[0].core.election_us += 10_000_000
    new = followers[1]
    stuck = Client(cluster, new if entry_leads else followers[0])
    lost = stuck.send("SET", "a", "1")
    while not cluster.nodes[new].serving:
        cluster.pass_ms(10)
    asked = [
        (one, one.send(*words))
        for one in sessions.values()
        for words in (("SET", f"b{one.number}", "1"), ("GET", "c"))
    ]
    cluster.pass_ms(200)
    assert stuck.replies[lost] == OK
    assert [one.replies.get(ticket) for one, ticket in asked] == [OK, NIL] * 2


@pytest.mark.parametrize("at_leader", [False, True])
def test_commands_behind_a_transaction_that_waits_for_its_watch_come_after_it(at_leader):
    cluster = Cluster()
    client = Client(cluster, cluster.leader() if at_leader else cluster.follower())
    client.send_watch("{t}a")
    done = client.send_exec("SET {t}b 1")
    read, write = client.send("GET", "{t}b"), client.send("SET", "{t}b", "2")
    cluster.run()
    assert client.replies[done] == b"*1\r\n+OK\r\n"
    assert (client.replies[read], client.replies[write]) == (bulk("1"), OK)
    assert client.ask("GET", "{t}b") == bulk("2")


@pytest.mark.parametrize("entry_leads", [False, True])
def test_a_write_without_an_outcome_holds_up_others_no_longer_than_an_election(entry_leads):
    """Its leader vanished without a word: soon after there is a new one, its outcome is unknown."""
    cluster = Cluster(receipts=False)
    old = cluster.leader()
    entry, new = cluster.followers()
    cluster.edit = lambda source, target, frame: None if old in (source, target) else frame
    cluster.nodes[entry].replicas[0].core.election_us += 10_000_000
    stuck = Client(cluster, new if entry_leads else entry)
    other = Client(cluster, stuck.number)
    lost = stuck.send("SET", "a", "1")
    while not cluster.nodes[new].serving:
        cluster.pass_ms(10)
    after = other.send("SET", "b", "1")
    cluster.pass_ms(300)
    assert lost not in stuck.replies
    cluster.pass_ms(500)
    assert stuck.replies[lost].startswith(b"-UNKNOWN maybe applied")
    assert other.replies[after] == OK
    assert cluster.nodes[stuck.number].pending == 0


@pytest.mark.parametrize("later", [("SET", "a", "2"), ("GET", "a")])
def test_what_comes_behind_a_refused_command_is_refused_as_well(later):
    """It is under way already when the node begins to lead; the refused one is sent again."""
    cluster = Cluster(receipts=False)
    old = cluster.leader()
    third, entry = cluster.followers()
    client = Client(cluster, entry)
    cluster.slow = {(entry, old), (old, entry)}
    tickets = [client.send("SET", "a", "1")]
    cluster.turn(entry)
    tickets.append(client.send(*later))
    cluster.turn(entry)
    frames, cluster.frames = cluster.frames, []
    assert len(frames) == 2
    move(cluster, old, third)
    cluster.nodes[old].on_frame(entry, frames[0][2])
    cluster.run()
    cluster.slow = set()
    waiting, cluster.waiting = cluster.waiting, []
    refusals = [frame for frame in waiting if decode_frame(frame[2]).refused]
    assert len(refusals) == 1
    move(cluster, third, old)
    cluster.nodes[old].on_frame(entry, frames[1][2])
    cluster.run()
    assert tickets[1] not in client.replies
    cluster.frames += refusals
    cluster.pass_ms(100)
    assert client.replies[tickets[0]] == OK
    assert client.replies[tickets[1]] == (OK if later[0] == "SET" else bulk("1"))
    assert client.ask("GET", "a") == bulk("2" if later[0] == "SET" else "1")
    assert cluster.idle()


def move(cluster, old, new):
    """The leader hands over."""
    cluster.nodes[old].serving[0].core.transfer(new, cluster.clock.now_us())
    cluster.run()
    cluster.pass_ms(20)
    assert cluster.leader() == new


def test_a_batch_that_a_later_leader_overtook_is_decided_at_once():
    """Its place in the log is never reached if nobody writes; nothing must wait for that."""
    cluster = Cluster()
    old = cluster.leader()
    client = Client(cluster, old)
    for other in cluster.followers():
        cluster.disconnect(old, other)
    tickets = [client.send("SET", "a", "0")]
    cluster.turn(old)
    tickets += [client.send("APPEND", "a", str(number)) for number in range(1, 9)]
    cluster.turn(old)
    tickets += [client.send("APPEND", "a", "9") for _ in range(5)]
    cluster.turn(old)
    assert len(cluster.nodes[old].replicas[0].inflight) > 1
    cluster.pass_ms(2_000)
    for other in (1, 2, 3):
        if other != old:
            cluster.connect(old, other)
    cluster.pass_ms(300)
    assert cluster.leader() != old
    assert all(one in client.replies for one in tickets)
    assert client.ask("GET", "a") == bulk("01234567899999")
    assert cluster.idle()


@pytest.mark.parametrize("lease", [True, False])
@pytest.mark.parametrize("at_leader", [True, False])
def test_a_read_behind_one_that_met_an_expired_key_is_not_older(at_leader, lease):
    """The first joins a batch, on top of writes that are not agreed on yet."""
    cluster = Cluster(lease_enabled=lease)
    leader = cluster.leader()
    client = Client(cluster, leader if at_leader else cluster.follower())
    other = Client(cluster, leader)
    other.ask("SET", "gone", "1", "PX", "100")
    other.ask("SET", "a", "old")
    cluster.slow = {(one, leader) for one in cluster.followers()} - {(client.number, leader)}
    cluster.held = {client.number} - {leader}
    other.send("SET", "a", "new")
    cluster.run()
    cluster.clock.us += 101_000
    first = client.send("MGET", "gone", "a")
    cluster.turn(client.number)
    second = client.send("GET", "a")
    cluster.run()
    cluster.held = set()
    cluster.release()
    cluster.pass_ms(50)
    both = b"*2\r\n$-1\r\n%b"
    seen = (client.replies[first], client.replies[second])
    assert seen in [(both % bulk("old"), bulk("old")), (both % bulk("new"), bulk("new"))]
    assert cluster.idle()


def test_a_read_behind_one_that_waits_for_a_batch_is_not_older():
    cluster = Cluster(pipelined_commands_min=1)
    leader = cluster.leader()
    other, client = Client(cluster, leader), Client(cluster, leader)
    cluster.held = set(cluster.nodes)
    client.send("SET", "b", "1")
    cluster.run()
    other.send("SET", "a", "new")
    first = client.send("GET", "a")
    cluster.run()
    # The first batch is agreed on, the second is not yet: a disk is done with one write at a time.
    for number in list(cluster.writes):
        cluster.persist(number)
    cluster.run()
    second = client.send("GET", "a")
    cluster.run()
    assert client.replies[1] == OK
    assert first not in client.replies and second not in client.replies
    cluster.held = set()
    cluster.run()
    assert client.replies[first] == client.replies[second] == bulk("new")


def test_a_read_does_not_overtake_one_that_waits_for_the_end_of_the_turn():
    cluster = Cluster()
    client = Client(cluster, cluster.leader())
    client.ask("SET", "a", "1")
    client.session.use(20_000, 0)  # a large reply in the burst before
    first, second = client.send("GET", "a"), client.send("GET", "a")
    assert first in client.replies or second not in client.replies
    cluster.run()
    assert client.replies[first] == client.replies[second] == bulk("1")


def test_a_client_sees_its_write_behind_a_script_that_had_to_run_as_a_transaction():
    cluster = Cluster(shards=2)
    client = Client(cluster, cluster.leader())
    near, far = keys_of_two_shards(cluster)
    client.ask("MSET", near, "old", far, "1")
    script = client.send("EVAL_RO", "return redis.call('GET', ARGV[1])", "1", near, far)
    write = client.send("SET", near, "new")
    while script not in client.replies:
        cluster.held = set(cluster.nodes)
        cluster.run()
        assert write not in client.replies
        cluster.held = set()
        for number in list(cluster.writes):
            cluster.persist(number)
        for number in cluster.nodes:
            cluster.turn(number)
    read = client.send("GET", near)
    cluster.run()
    assert client.replies[read] == bulk("new")
    assert cluster.idle()


def test_a_write_to_a_store_in_memory_does_not_overtake_those_that_wait_for_the_next_burst():
    cluster = Cluster(1)
    client = Client(cluster, 1)
    client.node.commands._volatile = True
    client.ask("RPUSH", "q", "a")
    client.send("BLPOP", "q", "0")
    client.send("RPUSH", "log", "1")
    while client.session.under_way:
        cluster.turn(1)
        if cluster.writes:
            cluster.persist(1)
    assert client.session.waiting
    client.ask("RPUSH", "log", "2")
    assert client.ask("LRANGE", "log", "0", "-1") == b"*2\r\n$1\r\n1\r\n$1\r\n2\r\n"
