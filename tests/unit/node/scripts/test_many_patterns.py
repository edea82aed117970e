"""Scripts over several shards that call KEYS or SCAN with many patterns."""

import itertools
import random

import pytest

from quoit.data.glob import Glob
from quoit.node.services.coordinator import Coordinator
from quoit.shard.borrowed import Borrowed
from quoit.shard.patterns import WIDE_BYTES_MAX, is_covered, widened
from tests.unit.node.harness import Client, Cluster
from tests.unit.node.transactions.test_spanning import settled

COUNT = "local n = 0 for i = 1, ARGV[1] do n = n + {} end return redis.call('INCRBY', 'n', n)"


@pytest.fixture
def reads(monkeypatch):
    """Collects the size of what the shards show for each pattern."""
    sizes = []
    add = Borrowed.add_matching

    def measure(self, db, pattern, shown, clock_ms):
        sizes.append(sum(len(raw) for lent in shown for _, raw in lent.records))
        add(self, db, pattern, shown, clock_ms)

    monkeypatch.setattr(Borrowed, "add_matching", measure)
    return sizes


@pytest.mark.parametrize("node", [1, 2, 3])
@pytest.mark.parametrize(
    "call",
    [
        "#redis.call('KEYS', 'a:' .. i .. ':*')",
        "#redis.call('SCAN', 0, 'MATCH', 'a:' .. i .. ':*')[2]",
    ],
    ids=["KEYS", "SCAN"],
)
def test_patterns_with_a_common_prefix_are_read_together(reads, node, call):
    """dramatiq's clean-up has a pattern for each process that has ended."""
    cluster = Cluster(shards=2)
    client = Client(cluster, node)
    client.ask("MSET", *[word for i in range(1, 100, 2) for word in (f"a:{i}:x", "v")])
    assert client.ask("EVAL", COUNT.format(call), "0", "40") == b":20\r\n"
    assert len(reads) == 2
    assert settled(cluster)


def test_a_repeated_pattern_does_not_look_through_the_whole_prefix_again(monkeypatch):
    client = Client(Cluster(shards=2), 1)
    client.ask("MSET", "a:1:x", "v", "a:other", "v")
    subjects = []
    matches = Glob.matches
    monkeypatch.setattr(Glob, "matches", lambda *args: subjects.append(args[1]) or matches(*args))
    call = "#redis.call('KEYS', 'a:' .. i % 5 .. ':*')"
    assert client.ask("EVAL", COUNT.format(call), "0", "200") == b":40\r\n"
    assert subjects.count(b"a:other") < 50


@pytest.mark.parametrize(("pattern", "passes"), [("a:*", 1), ("a:1*", 2)])
def test_a_search_for_further_keys_does_not_match_all_keys_in_each_round(
    monkeypatch, pattern, passes
):
    client = Client(Cluster(shards=2), 1)
    client.ask("MSET", *[word for i in range(200) for word in (f"a:{i}", "v")])
    client.ask("MSET", "first", "second", "second", "third", "third", "last")
    subjects = []
    matches = Glob.matches
    monkeypatch.setattr(Glob, "matches", lambda *args: subjects.append(args[1]) or matches(*args))
    script = (
        "for _, p in ipairs(ARGV) do redis.call('SCAN', 0, 'MATCH', p, 'COUNT', 1) end "
        "local key = 'first' for i = 1, 3 do key = redis.call('GET', key) end return key"
    )
    assert client.ask("EVAL", script, "0", "a:*", pattern) == b"$4\r\nlast\r\n"
    assert len(subjects) < 200 * (passes + 1)


def test_a_repeated_pattern_sees_the_writes_of_its_script():
    client = Client(Cluster(shards=2), 1)
    client.ask("MSET", "a:1", "v", "a:2", "v")
    script = (
        "local function n() return #redis.call('KEYS', 'a:*') end "
        "return {n(), redis.call('DEL', 'a:1'), n(), redis.call('INCR', 'a:3'), n(), "
        "redis.call('FLUSHDB'), n()}"
    )
    assert client.ask("EVAL", script, "0").split() == b"*7 :2 :1 :1 :1 :2 +OK :0".split()


@pytest.mark.parametrize(("large", "most"), [("other", 40), ("a:large", 140)])
def test_a_prefix_with_too_much_data_is_not_read(reads, large, most):
    cluster = Cluster(shards=2)
    client = Client(cluster, cluster.follower())
    client.ask("MSET", large, "v" * WIDE_BYTES_MAX, "a:9:x", "v", "b:2:x", "v", "b:12:x", "v")
    call = "#redis.call('KEYS', 'a:' .. i .. ':*') + #redis.call('KEYS', 'b:' .. i .. ':*')"
    assert client.ask("EVAL", COUNT.format(call), "0", "12") == b":3\r\n"
    assert max(reads) < 1000
    assert len(reads) < most
    assert settled(cluster)


@pytest.mark.slow
@pytest.mark.parametrize("node", [1, 2, 3])
def test_a_script_with_ever_new_patterns_fails_while_its_client_still_waits(monkeypatch, node):
    cluster = Cluster(shards=2)
    client = Client(cluster, node)
    client.ask("SET", "large", "v" * WIDE_BYTES_MAX)
    paused = []
    begin_again = Coordinator._begin_again
    monkeypatch.setattr(Coordinator, "_begin_again", lambda *args: paused.append(args))
    monkeypatch.setattr("quoit.node.services.coordinator._SEARCH_US", 5_000_000)
    ticket = client.send("EVAL", COUNT.format("#redis.call('KEYS', '*' .. i)"), "0", "20")
    cluster.run()
    while paused:
        cluster.pass_ms(400)
        begin_again(*paused.pop(0))
        cluster.run()
    assert b"nothing was changed" in client.replies[ticket]
    assert client.ask("EXISTS", "n") == b":0\r\n"
    assert settled(cluster)


@pytest.mark.slow
def test_what_was_read_includes_all_keys_of_a_covered_pattern():
    rng = random.Random(1)
    keys = [bytes(one) for size in range(4) for one in itertools.product(b"ab*\\[", repeat=size)]

    def draw():
        return rng.randrange(2), bytes(rng.choices(b"aaaab**?\\[]", k=rng.randrange(5)))

    def matching(patterns):
        return {(db, key) for db, one in patterns for key in filter(Glob(one).matches, keys)}

    for _ in range(200):
        patterns = list(dict.fromkeys([draw() for _ in range(rng.randrange(25))]))
        too_wide = [(db, one) for db in (0, 1) for one in (b"*", b"a*") if rng.random() < 0.7]
        read = widened(patterns, too_wide)
        assert all(one in patterns or one not in too_wide for one in read)
        assert all(is_covered(*one, read) for one in patterns)
        covered = [one for one in [draw() for _ in range(10)] if is_covered(*one, read)]
        assert matching(patterns + covered) <= matching(read)


@pytest.mark.slow
def test_a_script_that_is_sent_again_over_slow_links_writes_once_some_seconds_after_its_error():
    """docs/how-to/errors.md names this exception to waiting a second."""
    cluster = Cluster(shards=3)
    home = cluster.nodes[1].commands.router.shard(0, b"n")
    link = cluster.leader(home), cluster.follower(home)
    client = Client(cluster, link[1])
    client.ask("SET", "large", "v" * WIDE_BYTES_MAX)

    def pass_slowly(milliseconds):
        for _ in range(0, milliseconds, 50):
            cluster.clock.us += 50_000
            for node in cluster.nodes.values():
                node.tick()
            cluster.step()

    def commits():
        return sum(node.commands.counters["transactions"] for node in cluster.nodes.values())

    ticket = client.send("EVAL", COUNT.format("#redis.call('KEYS', '*' .. i) + 1"), "1", "n", "7")
    pass_slowly(1000)
    cluster.disconnect(*link)
    pass_slowly(3600)
    cluster.connect(*link)
    pass_slowly(600)
    assert client.replies[ticket].startswith(b"-UNKNOWN")
    pass_slowly(1000)
    assert commits() == 0
    pass_slowly(3000)
    assert commits() == 1
    assert client.ask("GET", "n") == b"$1\r\n7\r\n"
    assert settled(cluster)
