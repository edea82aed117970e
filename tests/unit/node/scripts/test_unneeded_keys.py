"""A search for a script's keys reads more than the script needs. Trouble with the others must not fail it."""

import pytest

from quoit.base import limits
from quoit.data.errors import LOST, CommandError
from quoit.data.keys import physical_key
from quoit.node.services.participant import End
from quoit.shard.borrowed import Borrowed
from tests.known_limits import beyond
from tests.unit.node.harness import Client, Cluster
from tests.unit.node.held_letters import HeldLetters, HeldReads, key_in
from tests.unit.node.transactions.test_spanning import settled

GUESSED = (
    "local s = 0 for _, k in ipairs(redis.call('LRANGE', KEYS[1], 0, ARGV[1] - 1)) do "
    "s = s + redis.call('GET', k) end return s"
)
"""Adds the first keys of a list. The search guesses that it needs the others, too."""
FALLBACK = (
    "local s = 0 for i = 2, #ARGV do "
    "s = s + (redis.call('GET', ARGV[i]) or redis.call('GET', ARGV[1]) or 0) end return s"
)
"""Uses the key ARGV[1] only as long as the search takes the others for missing."""


def lose(cluster, key):
    """Let the key behave as in a LossyEngine."""
    lost = physical_key(0, key.encode())
    for node in cluster.nodes.values():
        for replica in node.replicas.values():

            def read(physical, get=replica.view._engine_get):
                raw = get(physical)
                if raw is None and physical == lost:
                    raise CommandError(LOST)
                return raw

            replica.view._engine_get = read


def fill(client, names, keys, without):
    client.ask("RPUSH", names, *keys)
    client.ask("MSET", *[word for key in keys if key != without for word in (key, "1")])


@pytest.mark.parametrize("needed", [5, 200, 201, 300])
def test_a_lost_key_fails_only_the_scripts_that_need_it(needed, monkeypatch):
    cluster = Cluster(size=1, shards=2)
    client, keys = Client(cluster, 1), [f"job:{number}" for number in range(300)]
    fill(client, "names", keys, keys[200])
    lose(cluster, keys[200])
    search, rounds = Borrowed.search, []
    monkeypatch.setattr(Borrowed, "search", lambda *args: rounds.append(None) or search(*args))
    reply = client.ask("EVAL", GUESSED, "1", "names", str(needed))
    assert reply.startswith(b":%d\r\n" % needed if needed <= 200 else b"-LOST")
    assert len(rounds) <= 20
    assert settled(cluster)


def test_a_lost_key_in_a_branch_that_is_not_taken_does_not_fail_a_script():
    cluster = Cluster(size=1, shards=2)
    client, keys = Client(cluster, 1), [key_in(cluster, 1, name) for name in "abc"]
    fill(client, "names", keys, None)
    lose(cluster, "fallback")
    assert client.ask("EVAL", FALLBACK, "0", "fallback", *keys) == b":3\r\n"


@pytest.mark.parametrize("is_guessed", [True, False], ids=["guess", "branch"])
def test_a_script_does_not_wait_for_a_shard_that_it_does_not_need(is_guessed):
    cluster = Cluster(shards=3, replication_factor=1)
    client = Client(cluster, cluster.leader(0))
    names, far = key_in(cluster, 0), key_in(cluster, 2)
    keys = [key_in(cluster, 1, name) for name in "abc"]
    fill(client, names, [*keys, far], None)
    cluster.power_off(cluster.leader(2))
    words = [GUESSED, "1", names, "3"] if is_guessed else [FALLBACK, "1", names, far, *keys]
    assert client.ask("EVAL", *words) == b":3\r\n"


def test_a_script_waits_for_the_leader_of_a_shard_that_it_needs():
    cluster = Cluster(shards=3, replication_factor=1)
    client, away = Client(cluster, cluster.leader(0)), cluster.leader(2)
    names = key_in(cluster, 0)
    fill(client, names, [key_in(cluster, 1 + (name > "b"), name) for name in "abcd"], None)
    cluster.disconnect(client.number, away)
    assert client.ask("EVAL", GUESSED, "1", names, "4") is None
    cluster.connect(client.number, away)
    cluster.pass_ms(100)
    assert client.replies[client.ticket] == b":4\r\n"


@pytest.mark.slow
def test_a_lost_guess_does_not_slow_down_the_rest_of_the_search(monkeypatch):
    cluster = Cluster(size=1, shards=2)
    client = Client(cluster, 1)
    keys = [f"job:{number}" for number in range(10)] + [f"price:{number}" for number in range(400)]
    fill(client, "names", keys, None)
    lose(cluster, "job:10")
    search, rounds = Borrowed.search, []
    monkeypatch.setattr(Borrowed, "search", lambda *args: rounds.append(None) or search(*args))
    script = (
        "local s = 0 for i = 0, 9 do s = s + redis.call('GET', 'job:' .. i) end "
        "for i = 0, 399 do s = s + redis.call('GET', 'price:' .. i) end return s"
    )
    assert client.ask("EVAL", script, "0") == b":410\r\n"
    assert len(rounds) <= 30


def unless_cached(cluster, client, otherwise):
    """Returns the reply of a script that evaluates `otherwise` only if one of three keys is missing."""
    keys = [key_in(cluster, 1, name) for name in "abc"]
    client.ask("MSET", *[word for key in keys for word in (key, "1")])
    script = (
        "for _, k in ipairs(ARGV) do "
        f"if not redis.call('GET', k) then return {otherwise} end end return #ARGV"
    )
    return client.ask("EVAL", script, "1", key_in(cluster, 0), *keys)


@pytest.mark.parametrize("call", ["'KEYS', 'x*'", "'DBSIZE'"])
def test_a_branch_that_is_not_taken_does_not_lock_the_database(call):
    cluster = Cluster(shards=3, replication_factor=1)
    client = Client(cluster, cluster.leader(0))
    cluster.power_off(cluster.leader(2))
    assert unless_cached(cluster, client, f"redis.call({call})") == b":3\r\n"


def test_a_lost_key_before_keys_in_a_branch_that_is_not_taken_does_not_fail_a_script():
    cluster = Cluster(size=1, shards=2)
    lose(cluster, "fallback")
    otherwise = "redis.call('GET', 'fallback') or redis.call('KEYS', 'x*')"
    assert unless_cached(cluster, Client(cluster, 1), otherwise) == b":3\r\n"


@pytest.mark.parametrize("shard", [0, 1])
@pytest.mark.parametrize("is_needed", [False, True])
def test_a_large_key_fails_only_the_scripts_that_need_it(shard, is_needed, monkeypatch):
    cluster = Cluster(size=1, shards=2)
    client, large = Client(cluster, 1), key_in(cluster, shard, "large")
    keys = [key_in(cluster, 1, name) for name in "abcde"]
    fill(client, "names", keys, keys[-1] if is_needed else None)
    client.ask("SET", large, "0" * 9000)
    monkeypatch.setattr(limits, "LENT_BYTES_MAX", 5000)
    reply = client.ask("EVAL", FALLBACK, "0", large, *keys)
    assert reply.startswith(b"-ERR too much is needed" if is_needed else b":5\r\n")
    assert settled(cluster)


@pytest.mark.parametrize("size", [400, beyond("the keys of trial runs count as needed", 600)])
def test_a_key_that_a_script_no_longer_needs_does_not_count(size, monkeypatch):
    cluster = Cluster(shards=2)
    client, other = (Client(cluster, cluster.leader(0)) for _ in range(2))
    pointer, old, new = key_in(cluster, 0), key_in(cluster, 1, "old"), key_in(cluster, 1, "new")
    client.ask("MSET", pointer, old, old, "o" * size, new, "n" * size)
    monkeypatch.setattr(limits, "LENT_BYTES_MAX", 1100)
    reads = HeldReads(cluster, b"SHOW")
    source = "return redis.call('STRLEN', redis.call('GET', KEYS[1]))"
    ticket = client.send("EVAL", source, "2", pointer, key_in(cluster, 1))
    cluster.run()
    other.ask("SET", pointer, new)
    reads.release()
    assert client.replies[ticket] == b":%d\r\n" % size


@pytest.mark.slow
@pytest.mark.parametrize("is_stuck", [False, beyond("trial runs wait for locked keys", True)])
def test_a_locked_key_in_a_branch_that_is_not_taken_does_not_fail_a_script(is_stuck):
    cluster = Cluster(shards=3)
    client = Client(cluster, cluster.leader(0))
    home, flag, locked = (key_in(cluster, shard) for shard in range(3))
    client.ask("SET", flag, "1")
    if is_stuck:
        HeldLetters(cluster, End)
    client.ask("MSET", home, "1", locked, "1")
    source = "local c = redis.call c('GET', ARGV[3]) return c('GET', ARGV[1]) or c('GET', ARGV[2])"
    first = key_in(cluster, 1, "first")  # It is locked before the search begins.
    ticket = client.send("EVAL", source, "0", flag, locked, first)
    cluster.pass_s(8)
    assert client.replies[ticket] == b"$1\r\n1\r\n"
