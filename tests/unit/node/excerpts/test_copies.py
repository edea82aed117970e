"""Reads on several shards take turns if they need copies of large collections."""

import pytest

from quoit.base import limits
from quoit.node.moment import _Read
from quoit.node.services.participant import Granted
from tests.known_limits import beyond
from tests.unit.node.excerpts.test_excerpts import cluster, keys
from tests.unit.node.harness import Client
from tests.unit.node.held_letters import HeldLetters, HeldReads, another_leaders_shard, key_in

__all__ = ["cluster", "keys"]

MEMBERS = [b"member%03d" % number + b"x" * 200 for number in range(200)]
SIZE = sum(map(len, MEMBERS))
AT_ONCE = limits.UNSIZED_COPIES_MAX + 2


@pytest.fixture(autouse=True)
def large_set(cluster, keys, monkeypatch):
    monkeypatch.setattr(limits, "LENT_BYTES_MAX", 3 * SIZE)
    client = Client(cluster, cluster.leader())
    client.ask("SADD", keys[0], *MEMBERS[:2])
    client.ask("SADD", keys[1], *MEMBERS)


@pytest.fixture
def runs(monkeypatch):
    """The sessions whose reads have run their commands, in order."""
    found, run = [], _Read._run
    monkeypatch.setattr(_Read, "_run", lambda read: found.append(read.item.origin) or run(read))
    return found


def start_crowd(cluster, keys, count=20):
    readers = [Client(cluster, cluster.leader()) for _ in range(count)]
    for reader in readers:
        reader.send("SINTERCARD", "2", *keys)
    return readers


def count_requests(cluster, name):
    """A list that gets each command of this name that a node forwards."""
    found, edit = [], cluster.edit or (lambda source, target, frame: frame)

    def count(source, target, frame):
        found.extend(forward for forward in frame.forwards if forward[-1][0] == name)
        return edit(source, target, frame)

    cluster.edit = count
    return found


def is_empty(reader):
    copies = reader.node.commands.moments.copies
    return not (copies.running or copies.waiting or copies._bytes or copies._eldest)


@pytest.mark.slow
def test_a_crowd_copies_a_few_at_a_time(cluster, keys):
    held = HeldReads(cluster, b"SHOW")
    copies = count_requests(cluster, b"SHOW")
    readers = start_crowd(cluster, keys)
    cluster.pass_ms(100)
    assert len(copies) == AT_ONCE
    held.release()
    cluster.pass_ms(300)
    assert [reader.replies[1] for reader in readers] == [b":2\r\n"] * 20
    assert is_empty(readers[0])


@pytest.mark.slow
def test_reads_that_lack_too_many_pages_also_take_turns(cluster, keys, monkeypatch):
    monkeypatch.setattr(limits, "FETCH_ROUNDS_MAX", 0)
    held = HeldReads(cluster, b"SHOW")
    copies = count_requests(cluster, b"SHOW")
    readers = [Client(cluster, cluster.leader()) for _ in range(20)]
    for reader in readers:
        reader.send_exec(f"SCARD {keys[0]}", f"SISMEMBER {keys[1]} other")
    cluster.pass_ms(100)
    assert len(copies) == AT_ONCE
    held.release()
    cluster.pass_ms(300)
    assert [reader.replies[1] for reader in readers] == [b"*2\r\n:2\r\n:0\r\n"] * 20
    assert is_empty(readers[0])


@pytest.mark.slow
def test_copies_that_never_fit_run_one_after_the_other(cluster, keys, monkeypatch, runs):
    monkeypatch.setattr(limits, "LENT_BYTES_MAX", SIZE * 3 // 2)
    readers = start_crowd(cluster, keys)
    cluster.pass_ms(300)
    assert [reader.replies[1] for reader in readers] == [b":2\r\n"] * 20
    assert runs == [reader.session for reader in readers]


def test_small_collections_take_no_further_round_trip(cluster, keys):
    small = f"{{{keys[1]}}}small"
    Client(cluster, cluster.leader()).ask("SADD", small, MEMBERS[0])
    sizes = count_requests(cluster, b"ABOUT_BYTES")
    readers = start_crowd(cluster, [keys[0], small])
    cluster.run()
    assert [reader.replies[1] for reader in readers] == [b":1\r\n"] * 20
    assert not sizes


@pytest.mark.slow
def test_a_smaller_copy_passes_the_queue(cluster, keys, runs):
    smaller = key_in(cluster, another_leaders_shard(cluster), "smaller")
    client = Client(cluster, cluster.leader())
    client.ask("SADD", smaller, *MEMBERS[:50])
    start_crowd(cluster, keys, 40)
    client.send("SINTERCARD", "2", keys[0], smaller)
    cluster.pass_ms(500)
    assert runs.index(client.session) < 10


def test_reads_of_clients_that_have_left_copy_nothing(cluster, keys, runs):
    held = HeldReads(cluster, b"SHOW")
    readers = start_crowd(cluster, keys)
    cluster.pass_ms(100)
    for reader in readers:
        reader.node.commands.close_session(reader.session)
    held.release()
    cluster.pass_ms(50)
    assert len(runs) == AT_ONCE
    assert is_empty(readers[0])
    assert not readers[0].node.commands.pending


def test_the_queue_fails_together_when_its_shard_is_down(cluster, keys):
    HeldReads(cluster, b"SHOW")
    readers = start_crowd(cluster, keys, 40)
    cluster.pass_ms(100)
    for number in cluster.followers():
        cluster.stop(number)
    cluster.pass_s(12)
    assert all(reader.replies[1].startswith(b"-CLUSTERDOWN") for reader in readers)
    assert is_empty(readers[0])


def test_a_read_that_locks_its_keys_gives_its_room_back(cluster, keys):
    writer = Client(cluster, cluster.leader())
    readers = start_crowd(cluster, keys)
    for number in range(60):
        writer.send("SADD" if number % 2 else "SREM", keys[0], "other")
        cluster.step()
    cluster.pass_s(2)
    assert [reader.replies[1] for reader in readers] == [b":2\r\n"] * 20
    assert is_empty(readers[0])


def hang_up(readers):
    """An ordinary `close` only tells the node that the client sends nothing more."""
    for reader in readers:
        reader.cluster.members[reader.number].waiting.end_input(reader.session)


def test_reads_of_clients_that_have_hung_up_come_last_but_get_their_replies(cluster, keys, runs):
    readers = start_crowd(cluster, keys, 30)
    cluster.run()
    hang_up(readers[:-1])
    cluster.pass_ms(500)
    assert runs.index(readers[-1].session) <= AT_ONCE
    assert [reader.replies[1] for reader in readers] == [b":2\r\n"] * 30


@pytest.mark.slow
def test_reads_of_clients_that_have_hung_up_do_not_wait_for_ever(cluster, keys):
    readers = start_crowd(cluster, keys, 240)
    cluster.run()
    hang_up(readers[:-1])
    cluster.pass_ms(5100, tick_ms=100)
    assert readers[-2].replies[1] == b"-ERR the client has disconnected\r\n"
    assert readers[-1].replies[1] == b":2\r\n"
    assert is_empty(readers[0])


def count_first_copies(cluster, keys, lines):
    """How many of 20 transactions copy at once. All get the reply that one gets alone."""
    lines = [f"GET {{{keys[0]}}}text", *(line.format(keys[1]) for line in lines)]
    reply = Client(cluster, cluster.leader()).transact(*lines)
    held = HeldReads(cluster, b"SHOW")
    copies = count_requests(cluster, b"SHOW")
    readers = [Client(cluster, cluster.leader()) for _ in range(20)]
    for reader in readers:
        reader.send_exec(*lines)
    cluster.pass_ms(100)
    count = len(copies)
    held.release()
    cluster.pass_ms(300)
    assert [reader.replies[1] for reader in readers] == [reply] * 20
    assert is_empty(readers[0])
    return count


@pytest.mark.parametrize(
    "line", ["SORT_RO {} ALPHA LIMIT 0 1", "MEMORY USAGE {}", "OBJECT ENCODING {}", "TTL {}"]
)
def test_commands_for_any_type_take_turns(cluster, keys, line):
    assert count_first_copies(cluster, keys, [line, "GET {{{}}}text"]) == AT_ONCE


def test_keys_that_are_read_as_strings_take_no_turns(cluster, keys):
    """This is a documented limit. Reads of strings should not pay for the queue."""
    assert count_first_copies(cluster, keys, ["GET {}", "TTL {}"]) == 20


def test_mget_beside_a_get_copies_without_turns(cluster, keys):
    """This is a documented limit."""
    assert count_first_copies(cluster, keys, ["MGET {}", "GET {{{}}}text"]) == 20


@pytest.mark.slow
@pytest.mark.parametrize(
    "line",
    [
        "SINTERCARD 2 {} {}",
        beyond("writes take no turns", "SINTERSTORE {0} {0} {1}"),
        beyond("scripts take no turns", "EVAL return(redis.call('SCARD',KEYS[2])) 2 {} {}"),
    ],
)
def test_a_crowd_with_different_sets_copies_a_few_at_a_time(cluster, keys, line):
    pairs = [[f"{{{key}}}{number}" for key in keys] for number in range(AT_ONCE + 2)]
    for _, large in pairs:
        Client(cluster, cluster.leader()).ask("COPY", keys[1], large)
    locks = HeldLetters(cluster, Granted)
    reads = HeldReads(cluster, b"SHOW") if line.startswith("SINTERCARD") else None
    shown = count_requests(cluster, b"SHOW")
    for pair in pairs:
        Client(cluster, cluster.leader()).send(*line.format(*pair).split())
    cluster.pass_ms(100)
    copies = shown if reads else [frame for *_, frame in locks.held if len(frame) > SIZE]
    assert len(copies) == AT_ONCE
