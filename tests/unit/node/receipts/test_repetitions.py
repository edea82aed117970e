"""A write that comes again under unusual circumstances still takes effect once."""

import pytest

from quoit.base import limits
from quoit.base.slots import home_slot, slot_of
from quoit.node import dispatcher, parking
from quoit.node.frames import Frame, encode_frame
from quoit.node.numbering import Claim, Counted
from quoit.node.search import TOO_LATE
from quoit.node.services.participant import End, Lock, Vote
from quoit.shard import forgetting, receipts
from quoit.shard.forgetting import FORGET_MS
from quoit.shard.intents import DECIDE
from quoit.shard.replica import Replica
from tests.unit.node.harness import Client, Cluster
from tests.unit.node.held_letters import HeldLetters, HeldReads, another_leaders_shard, key_in
from tests.unit.node.receipts.test_receipts import count, lose_replies, total
from tests.unit.node.splits.test_splitting import merge, split, split_before_arrival

OK = b"+OK\r\n"


def test_an_exec_is_recognized_although_its_watched_key_is_forgotten():
    """The watched key is in another shard than the commands."""
    cluster = Cluster(shards=4)
    far = another_leaders_shard(cluster)
    watched, changed = key_in(cluster, far), key_in(cluster, 0)
    first, second = (Client(cluster, number) for number in (1, 2))
    count(first, 1)
    first.watch(watched.encode())
    assert first.transact(f"INCR {changed}") == b"*1\r\n:1\r\n"
    count(second, 2, again=1, watched=1)
    assert second.transact(f"INCR {changed}") == b"*1\r\n:1\r\n"
    assert second.ask("GET", changed) == b"$1\r\n1\r\n"


@pytest.mark.slow
def test_a_change_of_the_libraries_is_recognized_by_every_node():
    cluster = Cluster(shards=4)
    code = "#!lua name=shop\nredis.register_function('f', function() return 1 end)"
    for number in cluster.nodes:
        client, again = Client(cluster, number), Client(cluster, number % 3 + 1)
        assert client.ask("FUNCTION", "LOAD", code) == b"$4\r\nshop\r\n"
        count(client, 10 * number)
        count(again, 10 * number, again=1)
        assert client.ask("FUNCTION", "DELETE", "shop") == OK
        assert again.ask("FUNCTION", "DELETE", "shop") == OK


@pytest.mark.slow
def test_a_transaction_counts_once_if_its_node_no_longer_leads_its_home():
    """The node has chosen a shard that it led as the home. When it sends the transaction again, its map has
    changed."""
    cluster = Cluster(shards=2)
    one, other = key_in(cluster, 0), key_in(cluster, 1)
    node = cluster.leader(1)
    client = Client(cluster, node)
    if cluster.leader(0) == node:
        one, other = other, one
    cluster.slow = {(node, number) for number in cluster.nodes} | {
        (number, node) for number in cluster.nodes
    }
    ticket = client.send_exec(f"INCR {one}", f"INCR {other}")
    cluster.pass_ms(3_000)
    cluster.slow, cluster.waiting = set(), []
    lose_replies(cluster, node)
    cluster.pass_ms(1_000)
    cluster.edit = None
    cluster.nodes[node].commands.router.changes += 1
    for peer in set(cluster.nodes) - {node}:
        cluster.disconnect(node, peer)
        cluster.connect(node, peer)
    cluster.pass_ms(2_000)
    assert client.replies[ticket] == b"*2\r\n:1\r\n:1\r\n"
    assert client.ask("GET", other) == b"$1\r\n1\r\n"


def test_many_writes_of_one_place_share_a_batch():
    cluster = Cluster()
    client = Client(cluster, cluster.leader())
    count(client, 1)
    before = total(cluster, "batches")
    tickets = [client.send("INCR", "n") for _ in range(100)]
    cluster.run()
    assert client.replies[tickets[-1]] == b":100\r\n"
    assert total(cluster, "batches") - before < 5


def test_a_jump_of_the_clock_forgets_no_receipt():
    cluster = Cluster()
    first, second = (Client(cluster, number) for number in (cluster.leader(), cluster.follower()))
    count(first, 1)
    assert first.ask("INCR", "n") == b":1\r\n"
    cluster.clock.wall_shift_ms += 2 * FORGET_MS
    Client(cluster, cluster.leader()).ask("SET", "b", "1")
    Client(cluster, cluster.leader()).ask("SET", "b", "1")
    count(second, 1, again=1)
    assert second.ask("INCR", "n") == b":1\r\n"


@pytest.mark.slow
def test_a_repeated_write_does_not_run_after_its_receipt_may_be_forgotten(monkeypatch):
    """Its client does not read its replies for so long."""
    monkeypatch.setattr(forgetting, "FORGET_MS", 1_000)
    monkeypatch.setattr(parking, "_AGAIN_US_MAX", 250_000)
    cluster = Cluster()
    client, leader = Client(cluster, cluster.follower()), cluster.leader()
    lose_replies(cluster, client.number)
    ticket = client.send("INCR", "n")
    cluster.run()
    cluster.edit = None
    client.session.blocked = True
    cluster.disconnect(client.number, leader)
    cluster.connect(client.number, leader)
    for _ in range(4):
        cluster.pass_ms(600)
        Client(cluster, leader).ask("SET", "b", "1")
    client.session.blocked = False
    cluster.pass_ms(50)
    assert client.replies[ticket].startswith(b"-UNKNOWN maybe applied")
    assert client.ask("GET", "n") == b"$1\r\n1\r\n"


@pytest.mark.slow
def test_receipts_do_not_make_a_merge_too_large():
    cluster = Cluster()
    split(cluster)
    key = key_in(cluster, 1)
    client = Client(cluster, cluster.leader(1))
    client.ask("SET", key, "x" * 60_000)
    count(client, 1, depth=1000)
    for _ in range(200):
        client.ask("GET", key)
    member = cluster.members[cluster.leader(1)]
    take = member.splitting.merges.estate(cluster.nodes[cluster.leader(1)].replicas[1])
    size = sum(len(k) + len(v) for k, v in take.records + take.receipts) if take else 0
    assert size <= limits.BATCH_BYTES_MAX // 2


def test_a_refused_decision_gives_its_locks_back():
    """The transaction was sent again, so its client is told that the outcome is unknown."""
    cluster = Cluster(shards=4)
    one, other = key_in(cluster, 0), key_in(cluster, another_leaders_shard(cluster))
    home = cluster.leader(0)
    client = Client(cluster, home)
    count(client, 1, again=1)
    replica = cluster.nodes[home].replicas[0]
    add = replica.add

    def refuse(item):
        if item.spec is DECIDE:
            cluster.nodes[home].commands.answer(0, item, b"-CLUSTERDOWN nothing was changed\r\n")
        else:
            add(item)

    Replica.add, usual = (
        lambda self, item: refuse(item) if self is replica else usual(self, item),
        Replica.add,
    )
    try:
        ticket = client.send_exec(f"INCR {one}", f"INCR {other}")
        cluster.pass_ms(50)
    finally:
        Replica.add = usual
    assert client.replies[ticket].startswith(b"-UNKNOWN maybe applied")
    cluster.pass_ms(50)
    assert Client(cluster, home).ask("MSET", one, "1", other, "1") == OK


def test_a_receipt_outlives_the_deletion_of_the_one_before(monkeypatch):
    """Its place was not used for a long time, and the next batch deletes old receipts."""
    monkeypatch.setattr(forgetting, "FORGET_MS", 200)
    # With so short a life, the wait for the commit would look like an outage.
    monkeypatch.setattr(forgetting.Forgetting, "was_away", lambda *_: None)
    cluster = Cluster()
    leader = cluster.leader()
    first, second = (Client(cluster, number) for number in (leader, cluster.follower()))
    count(first, 1)
    first.ask("INCR", "n")
    cluster.pass_ms(100)
    Client(cluster, leader).ask("SET", "b", "1")
    cluster.pass_ms(850)
    cluster.held = set(cluster.nodes)
    ticket = first.send("INCR", "n")
    cluster.pass_ms(150)
    Client(cluster, leader).send("SET", "b", "1")
    cluster.run()
    cluster.held = set()
    cluster.run()
    assert first.replies[ticket] == b":2\r\n"
    count(second, 2, again=1)
    assert second.ask("INCR", "n") == b":2\r\n"


def test_a_shard_drops_large_replies_but_still_recognizes_their_writes(monkeypatch):
    monkeypatch.setattr(forgetting, "LARGE_BYTES_MAX", 10_000)
    cluster = Cluster()
    first, second = (Client(cluster, number) for number in (cluster.leader(), cluster.follower()))
    count(first, 1, depth=20)
    for _ in range(20):
        first.ask("SET", "a", "x" * 2000, "GET")
    kept = sum(len(value) for _, value in cluster.engines[1].scan(*receipts.receipts_range(0)))
    assert kept < 16_000
    Client(cluster, 1).ask("SET", "a", "new")
    count(second, 1, depth=20, again=20)
    assert second.ask("SET", "a", "x", "GET") == b"$-1\r\n"
    assert second.ask("SET", "a", "x", "GET").startswith(b"-UNKNOWN this was applied")
    assert Client(cluster, 1).ask("GET", "a") == b"$3\r\nnew\r\n"


def test_an_exec_that_has_lost_its_watch_overtakes_its_original():
    """The client is told that a watched key has changed, so its program begins again."""
    cluster = Cluster(shards=4)
    one, other = key_in(cluster, 0), key_in(cluster, another_leaders_shard(cluster))
    first, second = (Client(cluster, number) for number in (1, 2))
    first.watch(one.encode())
    count(second, 1, again=1, watched=1)
    assert second.transact(f"INCR {one}", f"INCR {other}") == b"*-1\r\n"
    count(first, 1)
    assert first.transact(f"INCR {one}", f"INCR {other}").startswith(b"-UNKNOWN")
    assert first.ask("GET", other) == b"$-1\r\n"
    assert cluster.idle()


def test_a_read_runs_before_later_writes_of_its_pipeline_although_its_client_has_gone():
    """The client sends the pipeline again, and must get what the read saw."""
    cluster = Cluster(shards=4)
    one, other = key_in(cluster, 0), key_in(cluster, another_leaders_shard(cluster))
    words = [("MSET", one, "1", other, "2"), ("GET", other), ("DEL", one, other)]
    first, second = (Client(cluster, number) for number in (1, 2))
    count(first, 1, depth=3)
    for command in words:
        first.send(*command)
    first.node.commands.close_session(first.session)
    cluster.run()
    count(second, 1, depth=3, again=3)
    tickets = [second.send(*command) for command in words]
    cluster.run()
    assert [second.replies[ticket] for ticket in tickets] == [OK, b"$1\r\n2\r\n", b":2\r\n"]


def test_no_command_runs_after_one_of_its_pipeline_whose_outcome_is_unknown(monkeypatch):
    """The client sends all of them again, and the earlier one would undo the later one."""
    cluster = Cluster(shards=4)
    one, other = key_in(cluster, 0), key_in(cluster, another_leaders_shard(cluster))
    client = Client(cluster, cluster.leader(0))
    add = Replica.add

    def lose_decision(replica, item):
        if item.spec is DECIDE:
            client.node.commands.answer(0, item, dispatcher.UNKNOWN)
        else:
            add(replica, item)

    monkeypatch.setattr(Replica, "add", lose_decision)
    count(client, 1, depth=3)
    tickets = [client.send("MSET", one, "1", other, "1"), client.send("SET", "a", "2")]
    cluster.run()
    tickets.append(client.send("GET", "a"))
    cluster.run()
    first, *later = (client.replies[ticket] for ticket in tickets)
    assert first.startswith(b"-UNKNOWN maybe applied")
    assert all(reply.startswith(b"-CLUSTERDOWN an earlier command") for reply in later)
    count(client, 4)
    assert client.ask("GET", "a") == b"$-1\r\n"


@pytest.mark.parametrize("is_newer_first", [False, True])
def test_a_pipeline_that_was_given_up_does_not_undo_newer_writes(is_newer_first):
    """Its commands reach the leader late, perhaps in the same moment as the newer ones."""
    cluster = Cluster()
    first, second = (Client(cluster, number) for number in cluster.followers())
    originals = []

    def delay(source, target, frame):
        if frame.forwards:
            originals.append((source, target, encode_frame(Frame(forwards=frame.forwards))))
            frame.forwards = []
        return frame

    cluster.edit = delay
    count(first, 1, depth=3)
    for key in "abc":
        first.send("SET", key, "old")
    cluster.run()
    if not is_newer_first:
        cluster.edit = None
    count(second, 4)
    ticket = second.send("SET", "c", "new")
    cluster.run()
    cluster.edit = None
    cluster.frames = originals[::-1]
    cluster.run()
    assert second.replies[ticket] == OK
    assert second.ask("MGET", "a", "b", "c") == b"*3\r\n$-1\r\n$-1\r\n$3\r\nnew\r\n"


def test_what_waits_for_a_leader_ends_with_a_client_that_may_send_it_again():
    """A command on another shard than the newer ones would not be recognized as old."""
    cluster = Cluster()
    old = cluster.leader()
    first, second = (Client(cluster, number) for number in cluster.followers())
    cluster.stop(old)
    cluster.pass_ms(10)
    count(first, 1)
    first.send("SET", "a", "old")
    cluster.run()
    first.node.commands.close_session(first.session)
    cluster.settle()
    cluster.pass_ms(200)
    assert second.ask("GET", "a") == b"$-1\r\n"
    assert cluster.idle()


def test_receipts_are_forgotten_although_the_leader_changes_often(monkeypatch):
    """No node leads for as long as a receipt is kept."""
    monkeypatch.setattr(forgetting, "FORGET_MS", 600)
    cluster = Cluster()
    for name in range(12):
        client = Client(cluster, cluster.leader())
        client.session.numbering = Counted(Claim(b"client%02d" % name, 1), 1)
        client.ask("SET", "a", "1")
        cluster.pass_ms(200)
        cluster.move_leader()
    for engine in cluster.engines.values():
        assert len(list(engine.scan(*receipts.receipts_range(0)))) < 8


@pytest.mark.slow
def test_a_merge_forgets_no_receipt_of_a_shard_whose_time_is_behind(monkeypatch):
    monkeypatch.setattr(forgetting, "FORGET_MS", 2_000)
    cluster = Cluster()
    split(cluster)
    one, other = key_in(cluster, 0), key_in(cluster, 1)
    client, again = (Client(cluster, number) for number in (1, 2))
    cluster.clock.wall_shift_ms += 3_600_000
    client.ask("SET", one, "1")
    cluster.clock.wall_shift_ms -= 3_600_000
    cluster.pass_ms(2_000)
    count(client, 1)
    assert client.ask("INCR", other) == b":1\r\n"
    merge(cluster)
    Client(cluster, cluster.leader()).ask("SET", one, "2")
    count(again, 1, again=1)
    assert again.ask("INCR", other) == b":1\r\n"


@pytest.mark.parametrize("spans_first", [False, True])
def test_a_refused_command_does_not_run_after_a_later_one_of_its_pipeline(monkeypatch, spans_first):
    """One of them uses several shards, so the refused one may not find the other's receipt."""
    cluster = Cluster(shards=4)
    one, other = key_in(cluster, 0), key_in(cluster, another_leaders_shard(cluster))
    words = [("SET", one, "1"), ("MSET", other, "2", one, "2")]
    if spans_first:
        words.reverse()
    first, second = (Client(cluster, number) for number in (1, 2))
    count(first, 1, depth=2)
    with monkeypatch.context() as patch:
        patch.setattr(first.node.commands, "full", lambda: True)
        assert first.ask(*words[0]).startswith(b"-BUSY")
    assert first.ask(*words[1]).startswith(b"-CLUSTERDOWN an earlier command")
    count(second, 1, depth=2, again=2)
    assert [second.ask(*command) for command in words] == [OK, OK]
    assert second.ask("GET", one) == (b"$1\r\n1\r\n" if spans_first else b"$1\r\n2\r\n")
    assert cluster.idle()


def test_a_repeated_transaction_is_answered_when_its_original_is_committed():
    """A script may use other keys when it runs again, so it need not wait for the locks of its original."""
    cluster = Cluster(shards=4)
    far = another_leaders_shard(cluster)
    home = cluster.leader(0)
    first, second = Client(cluster, home), Client(cluster, home)
    count(first, 1)
    count(second, 1, again=1)
    locks = HeldLetters(cluster, Lock)
    again = second.send_exec(f"INCR {key_in(cluster, 0, 'a')}", f"INCR {key_in(cluster, far, 'a')}")
    cluster.run()
    votes = HeldLetters(cluster, Vote)
    ticket = first.send_exec(f"INCR {key_in(cluster, 0)}", f"INCR {key_in(cluster, far)}")
    cluster.run()
    cluster.held = set(cluster.nodes)
    votes.release()
    locks.release()
    assert not first.replies and not second.replies
    cluster.held = set()
    cluster.run()
    assert first.replies[ticket] == second.replies[again] == b"*2\r\n:1\r\n:1\r\n"
    assert cluster.idle()


def test_a_transaction_is_recognized_although_its_keys_have_grown_too_large_to_lend(monkeypatch):
    monkeypatch.setattr(limits, "LENT_BYTES_MAX", 1000)
    cluster = Cluster(shards=4)
    one, other = key_in(cluster, 0), key_in(cluster, another_leaders_shard(cluster))
    commands = f"INCR {one}", f"APPEND {other} {'x' * 2000}"
    first, second = (Client(cluster, number) for number in (1, 2))
    count(first, 1)
    reply = first.transact(*commands)
    assert reply == b"*2\r\n:1\r\n:2000\r\n"
    count(second, 1, again=1)
    assert second.transact(*commands) == reply


@pytest.mark.slow
def test_the_time_for_which_a_node_was_frozen_is_no_wait_for_a_lock():
    cluster = Cluster(shards=4)
    far = another_leaders_shard(cluster)
    one, other = key_in(cluster, 0), key_in(cluster, far)
    letters = HeldLetters(cluster, End)
    Client(cluster, cluster.leader(0)).transact(f"INCR {one}", f"INCR {other}")
    client = Client(cluster, cluster.leader(far))
    ticket = client.send("INCR", other)
    cluster.pass_ms(20)
    assert ticket not in client.replies
    cluster.clock.us += 4_000_000
    for replica in client.node.shards.replicas.values():
        replica.postpone(4_000_000, cluster.clock.us)  # as LongWork.was_away does
    client.node.tick()
    letters.release()
    cluster.pass_ms(3_000)
    assert client.replies[ticket] == b":2\r\n"


def test_a_script_counts_once_although_its_home_splits_during_the_search_for_its_keys():
    cluster = Cluster(shards=2)
    assert cluster.leader(0) != cluster.leader(1)
    key = next(key for key in map(str, range(99)) if 4096 <= slot_of(key.encode()) < 8192)
    source = (
        f"redis.call('GET', '{key_in(cluster, 1)}') redis.call('GET', '{key_in(cluster, 1, 'z')}') "
    )
    source += "return redis.call('INCR', KEYS[1])"
    first, second = (Client(cluster, cluster.leader(shard)) for shard in (0, 1))
    reads = HeldReads(cluster, b"SHOW")
    count(first, 1)
    ticket = first.send("EVAL", source, "1", key)
    cluster.run()
    assert reads.held
    split(cluster, 0, 4096, 2)
    reads.release()
    cluster.pass_ms(100)
    assert first.replies[ticket] == b":1\r\n"
    count(second, 1, again=1)
    assert second.ask("EVAL", source, "1", key) == b":1\r\n"


@pytest.mark.parametrize(
    ("db", "lines", "reply"),
    [(0, ["DBSIZE", "INCR a"], b"*2\r\n:1\r\n:1\r\n"), (1, ["FLUSHDB"], b"*1\r\n" + OK)],
)
def test_a_transaction_on_a_whole_database_counts_once_although_its_shard_splits(db, lines, reply):
    cluster = Cluster()
    first = Client(cluster, cluster.follower())
    second, other = Client(cluster, cluster.leader()), Client(cluster, cluster.leader())
    first.session.db = second.session.db = other.session.db = db
    assert other.ask("SET", "earlier", "1") == OK
    count(first, 1)
    ticket = first.send_exec(*lines)
    split_before_arrival(cluster, first, min(home_slot(1), slot_of(b"a")))
    assert first.replies[ticket] == reply
    assert other.ask("SET", "later", "1") == OK
    count(second, 1, again=1)
    assert second.transact(*lines) == reply
    assert other.ask("EXISTS", "later") == b":1\r\n"
    assert cluster.idle()


def test_a_multi_without_keys_counts_once_although_its_database_moves_during_the_search():
    cluster = Cluster(shards=2)
    home = cluster.nodes[1].commands.router.home[1]
    assert cluster.leader(0) != cluster.leader(1)
    calls = ["'SELECT',0", *(f"'GET','{key_in(cluster, 1 - home, name)}'" for name in "yz")]
    source = "".join(f"redis.call({call});" for call in [*calls, "'SELECT',1"])
    line = f"EVAL {source}return(redis.call('INCR','n')) 0"
    first, second = (Client(cluster, cluster.leader(shard)) for shard in (home, 1 - home))
    first.session.db = second.session.db = 1
    reads = HeldReads(cluster, b"SHOW")
    count(first, 1)
    ticket = first.send_exec(line)
    cluster.run()
    assert reads.held
    split(cluster, home, home_slot(1), 2)
    reads.release()
    cluster.pass_ms(100)
    assert first.replies[ticket] == b"*1\r\n:1\r\n"
    count(second, 1, again=1)
    assert second.transact(line) == b"*1\r\n:1\r\n"


@pytest.mark.slow
@pytest.mark.parametrize(
    "is_original_first", [True, False], ids=["original first", "original last"]
)
def test_a_repetition_that_does_not_find_its_keys_tells_what_became_of_the_original(
    is_original_first,
):
    """Both attempts search for the script's keys at the same time, and only the original finds them."""
    cluster = Cluster(shards=4)
    far = another_leaders_shard(cluster)
    read, counter = key_in(cluster, far, "read"), key_in(cluster, far)
    source = f"redis.call('GET', '{read}') return redis.call('INCR', '{counter}')"
    script = "EVAL", source, "1", key_in(cluster, 0)
    first, second = Client(cluster, cluster.leader()), Client(cluster, cluster.follower())
    count(first, 1)
    count(second, 1, again=1)
    original = HeldReads(cluster, b"SHOW")
    assert first.ask(*script) is None
    HeldReads(cluster, b"SHOW")
    again = second.send(*script)
    cluster.run()
    if not is_original_first:
        cluster.pass_ms(2_100)
    original.release()
    cluster.pass_ms(2_100)
    outcome = second.replies[again], first.ask("GET", counter)
    assert outcome == ((b":1\r\n", b"$1\r\n1\r\n") if is_original_first else (TOO_LATE, b"$-1\r\n"))
