"""What the locks of transactions over several shards hold up, and that they end."""

import pytest

from quoit.base import limits
from quoit.data.table import COMMANDS
from quoit.node.services.coordinator import DECIDING
from quoit.node.services.long_work import STILL_WORKING
from quoit.node.services.participant import End, Granted, Vote
from quoit.shard import locks
from quoit.shard.borrowed import Borrowed
from tests.unit.node.harness import Client, Cluster
from tests.unit.node.held_letters import HeldLetters, another_leaders_shard, key_in
from tests.unit.node.receipts.test_receipts import count
from tests.unit.node.transactions.test_spanning import settled

OK = b"+OK\r\n"


@pytest.mark.parametrize(
    ("command", "reply"), [("COPY {0} {0} DB 1 REPLACE", b":1\r\n"), ("MOVE {0} 1", b":0\r\n")]
)
def test_a_locked_key_is_not_written_from_another_database(command, reply):
    cluster = Cluster(shards=4)
    shard = cluster.nodes[1].commands.router.home[1]
    key, far = key_in(cluster, shard), key_in(cluster, another_leaders_shard(cluster, shard))
    writer, other = (Client(cluster, cluster.leader(shard)) for _ in range(2))
    other.ask("SET", key, "theirs")
    held = HeldLetters(cluster, Vote)
    writer.session.db = 1
    queue = [(1, COMMANDS[b"INCR"], [b"INCR", key.encode()])]
    queue.append((0, COMMANDS[b"INCR"], [b"INCR", far.encode()]))
    assert writer.node.commands.submit_transaction(writer.session, 1, queue) is None
    cluster.run()
    assert held.held
    ticket = other.send(*command.format(key).split())
    cluster.run()
    assert ticket not in other.replies
    held.release()
    cluster.pass_ms(100)
    assert writer.replies[1] == b"*2\r\n:1\r\n:1\r\n"
    assert other.replies[ticket] == reply
    kept = b"$1\r\n1\r\n" if command.startswith("MOVE") else b"$6\r\ntheirs\r\n"
    writer.ticket = 1
    assert writer.ask("GET", key) == kept
    assert other.ask("GET", key) == b"$6\r\ntheirs\r\n"


@pytest.mark.slow
def test_a_committed_transaction_ends_although_its_last_step_waited_too_long():
    cluster = Cluster(shards=4, leader_wait_us=300_000)
    shard = another_leaders_shard(cluster)
    home, key, large = key_in(cluster, 0), key_in(cluster, shard), key_in(cluster, shard, "large")
    writer, reader = Client(cluster, cluster.leader(0)), Client(cluster, cluster.leader(shard))
    reader.ask("SET", large, "x" * 1_500_000)
    held = HeldLetters(cluster, End)
    assert writer.transact(f"SET {home} 1", f"SET {key} 2") == b"*2\r\n+OK\r\n+OK\r\n"
    # The large reply ends the batch before the COMMIT, and the batch cannot be committed for a while.
    cluster.held = set(cluster.followers(shard))
    reader.send("SET", key_in(cluster, shard, "other"), "v")
    reader.send("GET", large)
    cluster.edit = None
    for frame in held.held:
        cluster.deliver(*frame)
    cluster.run()
    held_by = cluster.nodes[reader.number].replicas[shard].locks
    assert [item.spec.name for _, item in held_by.waiting] == ["COMMIT"]
    cluster.pass_ms(400)
    assert not held_by.waiting
    cluster.held = set()
    cluster.pass_ms(2_000)
    assert not held_by.intents
    assert Client(cluster, reader.number).ask("GET", key) == b"$1\r\n2\r\n"


def test_a_request_for_a_lock_behind_more_commands_than_a_batch_has_is_not_lost():
    cluster = Cluster(shards=2)
    a, b = key_in(cluster, 0), key_in(cluster, 1)
    busy, writer = (Client(cluster, cluster.leader(0)) for _ in range(2))
    for _ in range(1100):
        busy.send("INCR", key_in(cluster, 0, "other"))
    assert writer.transact(f"SET {a} 1", f"SET {b} 2") == b"*2\r\n+OK\r\n+OK\r\n"


@pytest.mark.parametrize("command", ["DBSIZE", "FLUSHALL"])
def test_commands_on_all_keys_that_wait_for_a_stuck_transaction_hold_up_nobody_else(command):
    cluster = Cluster(shards=4)
    shard = another_leaders_shard(cluster)
    writer, monitor = (Client(cluster, cluster.leader(0)) for _ in range(2))
    other = Client(cluster, cluster.leader(shard))
    HeldLetters(cluster, End)  # as if the home had no leader any more
    writer.transact(f"SET {key_in(cluster, 0)} 1", f"SET {key_in(cluster, shard)} 2")
    monitor.send(command)
    cluster.run()
    waits = other.send("SET", key_in(cluster, shard, "other"), "v")
    cluster.pass_ms(1_100)
    assert other.replies[waits] == OK
    monitor.send(command)
    cluster.run()
    assert other.ask("SET", key_in(cluster, shard, "another"), "v") == OK


def test_commands_that_wait_for_a_lock_do_not_slow_others_down(monkeypatch):
    cluster = Cluster(shards=4)
    shard = another_leaders_shard(cluster)
    key = key_in(cluster, shard)
    writer = Client(cluster, cluster.leader(0))
    busy, other = (Client(cluster, cluster.leader(shard)) for _ in range(2))
    HeldLetters(cluster, End)
    writer.transact(f"SET {key_in(cluster, 0)} 1", f"SET {key} 2")
    for _ in range(500):
        busy.send("INCR", key)
    cluster.run()
    seen = []
    keys_used = locks._keys_used
    monkeypatch.setattr(locks, "_keys_used", lambda item: seen.append(item) or keys_used(item))
    for _ in range(10):
        assert other.ask("INCR", key_in(cluster, shard, "other")).startswith(b":")
    assert len(seen) < 50


def test_libraries_take_no_room_from_the_writes_that_follow_a_flush(monkeypatch):
    monkeypatch.setattr(limits, "ENTRY_BYTES_MAX", 200_000)
    cluster = Cluster(shards=2)
    here, far = key_in(cluster, 0), key_in(cluster, another_leaders_shard(cluster))
    client = Client(cluster, cluster.leader(0))
    library = (
        "#!lua name=lib\nredis.register_function('f', function() return 1 end)\n--" + "x" * 90_000
    )
    assert client.ask("FUNCTION", "LOAD", library) == b"$3\r\nlib\r\n"
    assert client.ask("MSET", here, "old", far, "old") == OK
    large = "x" * 150_000
    reply = client.transact("FLUSHALL", f"SET {far} {large}", f"SET {here} new")
    assert reply == b"*3\r\n" + 3 * OK
    assert client.ask("STRLEN", far) == b":150000\r\n"
    assert client.transact("FLUSHALL", f"SET {far} new", f"SET {here} new").startswith(b"*3\r\n+OK")
    assert client.ask("FCALL", "f", "0") == b":1\r\n"


def test_a_transaction_does_not_use_what_it_read_before_its_lock_was_lost():
    cluster = Cluster(shards=4)
    shard = another_leaders_shard(cluster)
    read, written = key_in(cluster, shard), key_in(cluster, 0)
    client, other = (Client(cluster, cluster.leader(0)) for _ in range(2))
    other.ask("SET", read, "old")
    held = HeldLetters(cluster, Granted)
    ticket = client.send_exec(f"GET {read}", f"APPEND {written} x")
    cluster.run()
    assert held.held
    # The next leader does not know the lock, so it lets others write what the transaction has read.
    cluster.move_leader(shard)
    assert other.ask("SET", read, "new") == OK
    assert other.ask("GET", written) == b"$-1\r\n"
    held.release()
    cluster.pass_ms(500)
    assert client.replies[ticket] == b"*2\r\n$3\r\nnew\r\n:1\r\n"


@pytest.mark.parametrize("words", [["FLUSHDB"], ["EVAL", "return redis.call('DBSIZE')", "0"]])
def test_nobody_waits_for_a_transaction_that_waits_for_a_leader(words):
    cluster = Cluster(shards=4, replication_factor=1)
    away = cluster.leader(3)
    here = next(number for number in cluster.nodes if number != away)
    client, other = Client(cluster, here), Client(cluster, here)
    near = key_in(cluster, next(shard for shard in range(3) if cluster.leader(shard) != away))
    cluster.power_off(away)
    cluster.pass_ms(500)
    ticket = client.send(*words)
    for _ in range(10):
        cluster.pass_ms(50)
        assert other.ask("INCR", near)[:1] == b":"
    assert ticket not in client.replies
    cluster.start(away)
    cluster.pass_ms(1_000)
    assert client.replies[ticket] in (b"+OK\r\n", b":1\r\n")
    assert settled(cluster)


def test_locks_last_while_the_commands_run(monkeypatch):
    cluster = Cluster(shards=4)
    shard = another_leaders_shard(cluster)
    near, far = key_in(cluster, 0), key_in(cluster, shard)
    client, other = Client(cluster, cluster.leader(0)), Client(cluster, cluster.leader(shard))
    run, begun, waits = Borrowed.run, [], []

    def run_slowly(borrowed, *args):
        begun.append(cluster.clock.us)
        waits.append(other.send("INCR", far))
        _pass_elsewhere(cluster, client.number, 4_500)
        return run(borrowed, *args)

    monkeypatch.setattr(Borrowed, "run", run_slowly)
    reply = client.transact(f"INCR {near}", f"SET {far} 5")
    cluster.pass_ms(100)
    assert (reply or client.replies[client.ticket]) == b"*2\r\n:1\r\n+OK\r\n"
    assert len(begun) == 1
    # This client has waited for as long as others wait for a shard without a leader.
    assert other.replies[waits[0]].startswith(b"-BUSY an unfinished transaction has locked the key")
    assert settled(cluster)


def _pass_elsewhere(cluster, busy, milliseconds):
    """Time passes while the node `busy` runs a command, and its thread tells the others so."""
    others = [number for number in cluster.nodes if number != busy]
    kept = []
    for _ in range(0, milliseconds, 20):
        cluster.clock.us += 20_000
        for number in others:
            cluster.nodes[number].on_frame(busy, STILL_WORKING)
            cluster.nodes[number].tick()
        for _ in range(3):
            for number in others:
                cluster.turn(number)
                if number in cluster.writes:
                    cluster.persist(number)
            frames, cluster.frames = cluster.frames, []
            for frame in frames:
                if frame[1] == busy:
                    kept.append(frame)
                else:
                    cluster.deliver(*frame)
    cluster.frames = kept + cluster.frames


def test_locks_end_soon_if_nobody_says_that_the_transaction_has_ended():
    cluster = Cluster(shards=4)
    shard = another_leaders_shard(cluster)
    near, far = key_in(cluster, 0), key_in(cluster, shard)
    client, other = Client(cluster, cluster.leader(0)), Client(cluster, cluster.leader(shard))
    HeldLetters(cluster, End)
    client.watch(near.encode())
    Client(cluster, client.number).ask("SET", near, "changed")
    assert client.transact(f"GET {near}", f"SET {far} 1") == b"*-1\r\n"
    cluster.edit = None
    ticket = other.send("SET", far, "2")
    cluster.pass_ms(1_900)
    assert ticket not in other.replies
    cluster.pass_ms(700)
    assert other.replies[ticket] == OK


@pytest.mark.slow
def test_locks_end_if_a_decision_that_did_not_run_waits_for_an_overdue_batch():
    """The client has given up the transaction, and its next write is in that batch."""
    cluster = Cluster(shards=4)
    near, far = key_in(cluster, 0), key_in(cluster, another_leaders_shard(cluster))
    first, second, other = (Client(cluster, cluster.leader(0)) for _ in range(3))
    count(first, 1)
    count(second, 2)
    votes = HeldLetters(cluster, Vote)
    first.send("MSET", near, "1", far, "1")
    cluster.run()
    cluster.held = set(cluster.followers(0))
    second.send("SET", key_in(cluster, 0, "next"), "v")
    cluster.run()
    votes.release()
    cluster.pass_s(5)
    cluster.held = set()
    cluster.pass_s(1)
    assert cluster.leader(0) == first.number
    assert other.ask("MGET", near, far) == b"*2\r\n$-1\r\n$-1\r\n"
    assert other.ask("MSET", near, "2", far, "2") == OK
    cluster.pass_ms(100)
    assert settled(cluster)


@pytest.mark.slow
def test_an_overdue_decision_that_is_in_the_log_aborts_nothing():
    cluster = Cluster(shards=4)
    near, far = key_in(cluster, 0), key_in(cluster, another_leaders_shard(cluster))
    client = Client(cluster, cluster.leader(0))
    votes = HeldLetters(cluster, Vote)
    ticket = client.send("MSET", near, "1", far, "1")
    cluster.run()
    cluster.held = set(cluster.followers(0))
    votes.release()
    cluster.pass_s(5)
    assert client.replies[ticket].startswith(b"-UNKNOWN maybe applied")
    cluster.held = set()
    cluster.pass_s(1)
    assert client.ask("MGET", near, far) == b"*2\r\n$1\r\n1\r\n$1\r\n1\r\n"


def test_a_former_leader_that_learns_of_its_decision_does_not_remember_it():
    cluster = Cluster(shards=2)
    old = cluster.leader(0)
    coordinator, client = cluster.members[old].coordinator, Client(cluster, old)

    def deafen(source, target, frame):
        is_deciding = any(one.phase == DECIDING for one in coordinator.running.values())
        return None if is_deciding and target == old else frame

    cluster.edit = deafen
    ticket = client.send("MSET", key_in(cluster, 0), "1", key_in(cluster, 1), "2")
    while 0 in cluster.nodes[old].serving:
        cluster.pass_ms(10)
    cluster.edit = None
    cluster.pass_s(3)
    assert client.replies[ticket] == OK
    assert not coordinator.completion.committed


def test_a_write_that_waits_too_long_for_a_lock_is_refused_although_batches_are_full(monkeypatch):
    cluster = Cluster(shards=4, leader_wait_us=300_000)
    home = another_leaders_shard(cluster)
    locked, large = key_in(cluster, 0), key_in(cluster, 0, "large")
    writer, *readers = (Client(cluster, cluster.leader(0)) for _ in range(5))
    writer.ask("SET", large, "x" * 4000)
    monkeypatch.setattr(limits, "REPLIES_BYTES_MAX", 3000)
    held = HeldLetters(cluster, End)
    Client(cluster, cluster.leader(home)).ask("MSET", key_in(cluster, home), "1", locked, "1")
    ticket = writer.send("SET", locked, "late")
    cluster.run()
    for _ in range(10):
        # Each reply ends a batch, and the commands behind it go to the front of those that wait.
        for reader in readers:
            if not (reader.session.under_way or reader.session.waiting):
                reader.send("INCR", key_in(cluster, 0, "n"))
                reader.send("GET", large)
        cluster.step()
        cluster.clock.us += 50_000
        for node in cluster.nodes.values():
            node.tick()
    assert writer.replies.get(ticket, b"").startswith(b"-BUSY an unfinished transaction")
    held.release()
    assert writer.ask("GET", locked) == b"$1\r\n1\r\n"


def test_a_full_batch_between_two_locks_does_not_restart_the_wait_of_a_write(monkeypatch):
    cluster = Cluster(shards=4)
    home = another_leaders_shard(cluster)
    locked, large, far = key_in(cluster, 0), key_in(cluster, 0, "large"), key_in(cluster, home)
    reader, writer = Client(cluster, cluster.leader(0)), Client(cluster, cluster.follower(0))
    reader.ask("SET", large, "x" * 4000)
    monkeypatch.setattr(limits, "REPLIES_BYTES_MAX", 3000)
    held = HeldLetters(cluster, End)
    Client(cluster, cluster.leader(home)).ask("MSET", far, "1", locked, "1")
    reader.send("INCR", locked)
    reader.ask("GET", large)
    writer.ask("SET", locked, "late")
    cluster.pass_ms(2700, tick_ms=50)
    Client(cluster, cluster.leader(home)).ask("MSET", far, "2", locked, "2")
    # The first lock ends. The large reply ends the batch before the write, and the second lock begins.
    first, held.held = held.held, []
    for source, target, payload in first:
        cluster.nodes[target].on_frame(source, payload)
    cluster.run()
    cluster.pass_ms(2500, tick_ms=50)
    assert writer.replies[1].startswith(b"-BUSY an unfinished transaction")
    held.release()
    assert writer.ask("GET", locked) == b"$1\r\n2\r\n"


@pytest.mark.slow
def test_a_write_that_is_sent_again_waits_for_a_lock_at_most_three_seconds_after_unknown():
    cluster = Cluster(shards=4)
    home = another_leaders_shard(cluster)
    locked, writer = key_in(cluster, 0), Client(cluster, cluster.follower(0))
    held = HeldLetters(cluster, End)
    Client(cluster, cluster.leader(home)).ask("MSET", key_in(cluster, home), "1", locked, "1")
    writer.ask("SET", locked, "late")
    for _ in range(2):
        cluster.pass_ms(2450, tick_ms=50)
        cluster.disconnect(writer.number, cluster.leader(0))
        cluster.connect(writer.number, cluster.leader(0))
    cluster.pass_ms(200, tick_ms=50)
    assert writer.replies[1].startswith(b"-UNKNOWN")
    cluster.pass_s(3)
    held.release()
    assert writer.ask("GET", locked) == b"$1\r\n1\r\n"
