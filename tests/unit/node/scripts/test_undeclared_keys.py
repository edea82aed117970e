"""Scripts over several shards that use keys which are not among their arguments."""

import pytest

from quoit.base import limits
from quoit.node.services import coordinator, participant
from quoit.node.services.participant import Vote
from quoit.shard.borrowed import Borrowed
from quoit.shard.guesses import Guesses, elements
from tests.unit.node.harness import Client, Cluster
from tests.unit.node.held_letters import HeldLetters
from tests.unit.node.transactions.test_spanning import key_in, settled

SUM = "local s = 0 for _, k in ipairs(redis.call('SMEMBERS', KEYS[1])) do s = s + {} end return s"
COUNT = 300


@pytest.fixture(scope="module")
def filled():
    """A cluster with 300 numbers in as many keys."""
    cluster = Cluster(shards=4)
    client = Client(cluster, cluster.leader())
    numbers = [str(number) for number in range(1, COUNT + 1)]
    client.ask("MSET", *[word for one in numbers for word in (f"price:{one}", one)])
    client.ask("SADD", "ids", *numbers)
    client.ask("SADD", "names", *[f"price:{one}" for one in numbers])
    return cluster


@pytest.fixture
def runs(monkeypatch):
    """Collects an element for each time that commands run on lent records."""
    found = []
    run = Borrowed.run
    monkeypatch.setattr(Borrowed, "run", lambda *args: found.append(None) or run(*args))
    return found


@pytest.mark.parametrize(
    ("source", "args"),
    [
        (SUM.format("redis.call('GET', k)"), ["1", "names"]),
        (SUM.format("redis.call('GET', 'price:' .. k)"), ["1", "ids"]),
        (
            "local s = 0 for i = 1, ARGV[1] do s = s + redis.call('GET', 'price:' .. i) end return s",
            ["0", str(COUNT)],
        ),
        (
            "local s = 0 for _, i in ipairs(ARGV) do s = s + redis.call('GET', 'price:' .. i) end return s",
            ["0", *map(str, range(1, COUNT + 1))],
        ),
    ],
    ids=["names", "parts of names", "counter", "arguments"],
)
def test_a_script_that_reads_many_keys_needs_few_rounds(filled, runs, source, args):
    client = Client(filled, filled.follower())
    for command in ("EVAL", "EVAL_RO"):
        del runs[:]
        assert client.ask(command, source, *args) == b":%d\r\n" % (COUNT * (COUNT + 1) // 2)
        assert len(runs) <= 8
    assert settled(filled)


def test_a_search_for_keys_changes_nothing(runs):
    cluster = Cluster(shards=4)
    client = Client(cluster, cluster.leader())
    source = (
        "for i = 1, 100 do redis.call('INCR', 'n' .. i) end "
        "if redis.call('GET', 'missing') then return 1 end error('stop')"
    )
    assert client.ask("EVAL", source, "0").startswith(b"-ERR user_script:1: stop")
    assert len(runs) <= 4
    assert client.ask("DBSIZE") == b":0\r\n"
    client.ask("SET", "missing", "found")
    assert client.ask("EVAL", source, "0") == b":1\r\n"
    assert client.ask("DBSIZE") == b":101\r\n"
    assert settled(cluster)


@pytest.mark.slow
def test_a_script_that_loops_until_a_missing_key_exists_finds_it():
    cluster = Cluster(shards=4)
    client = Client(cluster, cluster.leader())
    keys = [key_in(cluster, shard) for shard in range(4)]
    client.ask("MSET", *[word for key in keys for word in (key, "1")])
    loop = "".join([f"while not redis.call('GET', '{key}') do end " for key in keys])
    assert client.ask("EVAL", loop + "return 'done'", "0") == b"$4\r\ndone\r\n"


@pytest.mark.parametrize(
    "source",
    [
        "for _, k in ipairs(redis.call('KEYS', ARGV[1])) do redis.call('DEL', k) end",
        "local at = '0' repeat local page = redis.call('SCAN', at, 'MATCH', ARGV[1]) at = page[1] "
        "for _, k in ipairs(page[2]) do redis.call('DEL', k) end until at == '0'",
        "for _, k in ipairs(redis.call('KEYS', ARGV[1])) do "
        "redis.call('DEL', k) redis.call('DEL', 'about:' .. k) end",
    ],
    ids=["KEYS", "SCAN", "related keys"],
)
def test_a_script_deletes_all_keys_that_match_a_pattern(source):
    cluster = Cluster(shards=4)
    client = Client(cluster, cluster.follower())
    words = [word for number in range(50) for word in (f"old{number}", "v", f"new{number}", "v")]
    client.ask("MSET", *words)
    client.ask("RPUSH", "old-list", *map(str, range(1000)))
    client.ask("SET", "old-and-gone", "v", "PX", "1")
    cluster.clock.us += 5_000
    assert client.ask("EVAL", source, "0", "old*") == b"$-1\r\n"
    assert client.ask("KEYS", "old*") == b"*0\r\n"
    assert client.ask("DBSIZE") == b":50\r\n"
    assert settled(cluster)


def test_a_transaction_looks_through_all_keys():
    cluster = Cluster(shards=4)
    client = Client(cluster, cluster.follower())
    client.ask("MSET", "a1", "v", "a2", "v", "a3", "v", "b", "v")
    reply = client.transact("SET a4 v", "KEYS a*", "DEL a1 a2 a3 a4", "RANDOMKEY", "SCAN 0")
    assert reply.startswith(b"*5\r\n+OK\r\n*4\r\n")
    assert reply.endswith(b":4\r\n$1\r\nb\r\n*2\r\n$1\r\n0\r\n*1\r\n$1\r\nb\r\n")
    assert settled(cluster)


@pytest.mark.slow
def test_keys_in_a_script_shows_all_shards_at_one_moment():
    cluster = Cluster(shards=4)
    cluster.turns_max = 5_000
    client, other = Client(cluster, cluster.leader()), Client(cluster, cluster.follower())
    source = "return #redis.call('KEYS', 'k*') - (redis.call('GET', 'total') or 0)"
    scripts = []
    for number in range(20):
        other.send_exec(f"SET k{number} v", "INCR total")
        if number % 5 == 0:
            scripts.append(client.send("EVAL", source, "0"))
    cluster.run()
    assert [client.replies.get(script) for script in scripts] == [b":0\r\n"] * len(scripts)
    assert client.ask("GET", "total") == b"$2\r\n20\r\n"
    assert settled(cluster)


@pytest.mark.slow
def test_a_script_that_needs_too_much_is_refused_clearly(monkeypatch):
    monkeypatch.setattr(limits, "LENT_BYTES_MAX", 20_000)
    cluster = Cluster(shards=4)
    client = Client(cluster, cluster.leader())
    for number in range(100):
        client.ask("SET", f"big{number}", "v" * 2000)
    # The guesses would be too much, but what the script needs is not.
    few = "local s = 0 for i = 0, 9 do s = s + #redis.call('GET', 'big' .. i) end return s"
    assert client.ask("EVAL", few, "0") == b":20000\r\n"
    every = few.replace("0, 9", "0, 99")
    assert client.ask("EVAL", every, "0").startswith(b"-ERR too much is needed from one shard")
    keys = "return #redis.call('KEYS', '*')"
    assert client.ask("EVAL", keys, "0").startswith(b"-ERR too much is needed from one shard")
    assert settled(cluster)


@pytest.mark.slow
def test_consumers_of_one_list_do_not_keep_each_other_from_working():
    cluster = Cluster(shards=4)
    cluster.turns_max = 5_000
    clients = [Client(cluster, 1 + number % 3) for number in range(6)]
    jobs = [f"job:{number}" for number in range(24)]
    clients[0].ask("MSET", *[word for job in jobs for word in (job, "todo")])
    clients[0].ask("RPUSH", "jobs", *jobs)
    take = "local job = redis.call('LPOP', KEYS[1]) redis.call('SET', job, 'done') return job"
    tickets = [(one, one.send("EVAL", take, "1", "jobs")) for _ in range(4) for one in clients]
    cluster.run()
    taken = sorted(one.replies.get(ticket, b"").split(b"\r\n")[1] for one, ticket in tickets)
    assert taken == sorted(job.encode() for job in jobs)
    assert clients[0].ask("MGET", *jobs).count(b"done") == len(jobs)


@pytest.mark.slow
def test_a_script_whose_keys_cannot_be_read_in_time_changes_nothing():
    """The node that forwarded it would otherwise answer that it may have been applied."""
    cluster = Cluster(shards=4, replication_factor=1)
    away = cluster.leader(3)
    here = next(number for number in cluster.nodes if number != away)
    home = next(shard for shard in range(3) if cluster.leader(shard) not in (away, here))
    client = Client(cluster, here)
    near, far = key_in(cluster, home), key_in(cluster, 3)
    source = f"redis.call('GET', '{far}') return redis.call('INCR', KEYS[1])"
    cluster.power_off(away)
    ticket = client.send("EVAL", source, "1", near)
    cluster.pass_s(12)
    assert b"nothing was changed" in client.replies[ticket]
    assert cluster.nodes[here].config.outcome_wait_us < coordinator._SEARCH_US


@pytest.mark.parametrize(
    "words",
    [
        ["EVAL", "return redis.call('GET', ARGV[1])", "1", "{near}", "{far}"],
        ["SORT", "{near}", "BY", "nosort", "GET", "{star}"],
    ],
    ids=["script", "sort"],
)
def test_a_command_sees_what_its_client_changed_before_although_it_did_not_name_the_key(words):
    """The change is on its way to another shard, over a slower connection."""
    cluster = Cluster(shards=3, replication_factor=1)
    here, _, away = (cluster.leader(shard) for shard in range(3))
    client = Client(cluster, here)
    near, far = key_in(cluster, 1), key_in(cluster, 2)
    client.ask("RPUSH", near, far[1:])
    client.ask("SET", far, "old")
    cluster.slow = {(here, away)}
    client.send("SET", far, "new")
    names = {"near": near, "far": far, "star": far[:1] + "*"}
    ticket = client.send(*[word.format(**names) for word in words])
    cluster.run()
    assert ticket not in client.replies
    cluster.release()
    cluster.run()
    assert b"new" in client.replies[ticket]


def test_a_search_waits_until_the_node_has_sent_heartbeats(monkeypatch):
    cluster = Cluster(shards=4)
    client = Client(cluster, cluster.leader())
    scripts = client.node.commands.scripts
    source = "local n = 0 for i = 1, 20 do n = n + redis.call('INCR', 'n' .. i) end return n"
    run, search = Borrowed.run, Borrowed.search
    paused = []

    def slow(*args):
        scripts.spent_us = scripts.run_us_max
        return run(*args)

    monkeypatch.setattr(Borrowed, "run", slow)
    monkeypatch.setattr(
        Borrowed, "search", lambda *args: paused.append(scripts.must_pause()) or search(*args)
    )
    ticket = client.send("EVAL", source, "0")
    cluster.pass_ms(200)
    assert client.replies[ticket] == b":20\r\n"
    assert paused
    assert not any(paused)


@pytest.mark.parametrize(("older", "most_ms"), [(False, 5000), (True, 500)])
def test_a_long_script_over_several_shards_ends_before_its_locks_do(older, most_ms, monkeypatch):
    if older:
        # As nodes up to f19666d do.
        monkeypatch.setattr(participant, "_GRANT_US", participant.SHORT_GRANT_US)
    cluster = Cluster(shards=4)
    client = Client(cluster, cluster.leader())
    scripts = client.node.commands.scripts
    scripts.run_us_max = 5_000_000

    def now_us():
        cluster.clock.us += 1_000
        return cluster.clock.us

    scripts.now_us = now_us
    began_us = cluster.clock.us
    ticket = client.send("EVAL", "while not redis.call('GET', 'missing') do end", "0")
    cluster.pass_ms(500)
    found = b"-ERR the script ran for too long (at most %d ms" % most_ms
    assert client.replies[ticket].startswith(found)
    assert cluster.clock.us < began_us + 2 * most_ms * 1000 + 1_000_000


@pytest.mark.parametrize("source", ["KEYS', ''", "SCAN', '0', 'MATCH', ''"])
def test_a_script_looks_for_the_key_without_a_name(source):
    cluster = Cluster(shards=4)
    client = Client(cluster, cluster.leader())
    client.ask("MSET", "", "v", "a", "v", "b", "v")
    assert client.ask("EVAL", f"return redis.call('{source})", "0").endswith(b"*1\r\n$0\r\n\r\n")
    assert settled(cluster)


def test_a_script_reads_large_values_that_match_two_patterns():
    cluster = Cluster(shards=2)
    client = Client(cluster, cluster.leader())
    keys = [key_in(cluster, shard, name) for name in "ab" for shard in (0, 1)]
    client.ask("MSET", *[word for key in keys for word in (key, "v" * limits.REPLIES_BYTES_MAX)])
    source = "return #redis.call('KEYS', 'a*') + #redis.call('KEYS', 'b*')"
    ticket = client.send("EVAL", source, "0")
    cluster.pass_ms(100)
    assert client.replies.get(ticket) == b":4\r\n"
    assert settled(cluster)


@pytest.mark.slow
def test_wrong_guesses_about_keys_that_match_lock_the_database_no_further_time(monkeypatch):
    monkeypatch.setattr(limits, "LENT_BYTES_MAX", 40_000)
    cluster = Cluster(shards=2)
    client = Client(cluster, cluster.leader())
    for number in range(60):
        client.ask("MSET", f"id{number}", "v", f"of:id{number}", "v" * 2_000)
    begun = []
    begin = coordinator.Coordinator.begin
    monkeypatch.setattr(
        coordinator.Coordinator, "begin", lambda *args: begun.append(None) or begin(*args)
    )
    source = (
        "local n = 0 for _, id in ipairs(redis.call('KEYS', 'id*')) do "
        "n = n + #redis.call('GET', 'of:' .. id) if n == tonumber(ARGV[1]) then break end end return n"
    )
    assert client.ask("EVAL", source, "0", "30000") == b":30000\r\n"
    assert len(begun) <= 4
    del begun[:]
    assert client.ask("EVAL", source, "0", "0").startswith(b"-ERR too much is needed from one")
    assert len(begun) <= 4
    assert settled(cluster)


def test_a_transaction_begins_again_if_a_shard_splits_while_patterns_are_read(monkeypatch):
    cluster = Cluster(shards=2)
    client, other = Client(cluster, cluster.leader(0)), Client(cluster, cluster.leader(0))
    first, last = key_in(cluster, 0), key_in(cluster, 1)
    client.ask("SET", first, "look")
    source = (
        "if redis.call('GET', KEYS[1]) == 'look' then redis.call('KEYS', 'x*') end "
        "return redis.call('INCR', KEYS[2])"
    )
    router = client.node.commands.router
    low = router.ranges()[1][1]
    found, matching = coordinator.Coordinator._found, coordinator.Coordinator._matching

    def found_late(*args):
        other.send("SET", first, "do not look")
        found(*args)

    def split_first(*args):
        router.learn(2, low, 16_383, 8)
        matching(*args)

    monkeypatch.setattr(coordinator.Coordinator, "_found", found_late)
    monkeypatch.setattr(coordinator.Coordinator, "_matching", split_first)
    ticket = client.send("EVAL", source, "2", first, last)
    cluster.run()
    assert ticket not in client.replies
    monkeypatch.undo()
    router.learn(1, low, 16_383, 9)
    cluster.pass_ms(100)
    assert client.replies[ticket] == b":1\r\n"
    assert settled(cluster)


@pytest.fixture
def begun(monkeypatch):
    """Collects an element for each time that a transaction begins to lock its keys."""
    found = []
    begin = coordinator.Coordinator.begin
    monkeypatch.setattr(
        coordinator.Coordinator, "begin", lambda *args: found.append(None) or begin(*args)
    )
    return found


def test_keys_that_others_create_do_not_keep_a_script_from_ending(begun, monkeypatch):
    cluster = Cluster(shards=4)
    client, other = (Client(cluster, cluster.leader(shard)) for shard in (0, 1))
    client.ask("MSET", "old:first", "v", "about:old:first", "v")
    names = iter(["pear", "fig", "plum", "lime", "kiwi", "date", "nut", "sloe"])
    found = coordinator.Coordinator._found

    def found_late(*args):
        other.send("SET", f"old:{next(names)}", "v")
        cluster.turn(other.number)
        found(*args)

    monkeypatch.setattr(coordinator.Coordinator, "_found", found_late)
    source = (
        "for _, k in ipairs(redis.call('KEYS', 'old:*')) do redis.call('DEL', k, 'about:' .. k) end "
        "return redis.call('DBSIZE')"
    )
    ticket = client.send("EVAL", source, "0")
    cluster.pass_ms(100)
    assert client.replies[ticket] == b":0\r\n"
    assert len(begun) <= 3
    assert settled(cluster)


def test_a_script_reads_expired_keys_that_it_has_locked():
    cluster = Cluster(shards=4)
    client = Client(cluster, cluster.leader())
    client.ask("MSET", "a1", "v", "a2", "v")
    client.ask("SET", "of:a1", "v", "PX", "1")
    client.ask("SET", "of:a2", "v", "PX", "100000")
    cluster.clock.us += 5_000
    source = (
        "local n = 0 for _, k in ipairs(redis.call('KEYS', 'a*')) do "
        "n = n + redis.call('EXISTS', 'of:' .. k) end return n"
    )
    ticket = client.send("EVAL", source, "0")
    cluster.pass_ms(100)
    assert client.replies[ticket] == b":1\r\n"
    assert settled(cluster)


@pytest.mark.parametrize(("older", "slow_us"), [(False, 6_100_000), (True, 1_100_000)])
def test_a_slow_script_locks_a_whole_database_for_one_attempt(begun, older, slow_us, monkeypatch):
    if older:
        monkeypatch.setattr(participant, "_GRANT_US", participant.SHORT_GRANT_US)
    cluster = Cluster(shards=4)
    client = Client(cluster, cluster.leader())
    client.ask("MSET", "a1", "v", "a2", "v")
    run = Borrowed.run

    def run_slowly(borrowed, *args):
        cluster.clock.us += slow_us if borrowed.patterns else 0
        return run(borrowed, *args)

    monkeypatch.setattr(Borrowed, "run", run_slowly)
    votes = HeldLetters(cluster, Vote)
    ticket = client.send("EVAL", "return redis.call('KEYS', 'a*')", "0")
    cluster.pass_ms(20)
    votes.release()
    cluster.pass_ms(100)
    assert b"were not all found in time, nothing was changed" in client.replies[ticket]
    assert len(begun) <= 3
    assert settled(cluster)


def test_a_search_goes_on_beside_the_long_commands_of_others():
    cluster = Cluster(size=1, shards=2)
    client, *others = (Client(cluster, 1) for _ in range(10))
    first, second = key_in(cluster, 0), key_in(cluster, 1)
    third, busy = key_in(cluster, 1, "third"), key_in(cluster, 0, "busy")
    client.ask("MSET", first, second, second, third, third, "found")
    scripts = client.node.commands.scripts
    scripts.now_us = iter(range(0, 1 << 60, 40_000)).__next__
    source = "local k = KEYS[1] for i = 1, 3 do k = redis.call('GET', k) end return k"
    ticket = client.send("EVAL", source, "1", first)
    for number in range(100):
        others[number % len(others)].send("SADD", busy, "a")
        cluster.turn(1)
        cluster.clock.us += 10_000
        client.node.tick()
        if cluster.writes:
            cluster.persist(1)
    assert client.replies[ticket] == b"$5\r\nfound\r\n"


def test_the_names_of_missing_keys_count_as_needed_from_their_shard(monkeypatch):
    """They would otherwise make a frame so large that the other node closes the connection."""
    monkeypatch.setattr(limits, "LENT_BYTES_MAX", 20_000)
    cluster = Cluster(shards=2)
    client = Client(cluster, cluster.leader())
    source = (
        "for i = 1, ARGV[1] do redis.call('GET', ('x'):rep(1000) .. i) end "
        "return redis.call('INCR', 'count')"
    )
    assert client.ask("EVAL", source, "0", "60").startswith(b"-ERR too much is needed from one")
    # The guesses would be too much, but what the script needs is not.
    assert client.ask("EVAL", source, "0", "10") == b":1\r\n"
    assert settled(cluster)


def test_a_search_does_not_gather_names_without_end(monkeypatch):
    monkeypatch.setattr(limits, "LENT_BYTES_MAX", 20_000)
    search, found = Borrowed.search, []

    def noted(borrowed, *args):
        try:
            return search(borrowed, *args)
        finally:
            found.append(len(borrowed.used))

    monkeypatch.setattr(Borrowed, "search", noted)
    cluster = Cluster(shards=2)
    source = "for i = 1, 500 do redis.pcall('GET', ('x'):rep(1000) .. i) end"
    reply = Client(cluster, cluster.leader()).ask("EVAL", source, "0")
    assert reply.startswith(b"-ERR too much is needed from one")
    assert 0 < max(found) < 100


def test_nothing_is_guessed_from_a_name_that_is_too_long_for_a_key():
    start = b"x" * limits.KEY_BYTES_MAX
    assert Guesses().relatives(start + b"2", {start + b"1": None}, 4) == []


def test_a_search_that_has_gathered_too_many_names_still_looks_at_the_keys_that_it_has(monkeypatch):
    """It reads them for its guesses, outside of any command. The limit must not apply to that."""

    def checked(view, db, key):
        assert view.get(db, key) is not None  # The real function would hide an error.
        return elements(view, db, key)

    monkeypatch.setattr("quoit.shard.borrowed.elements", checked)
    monkeypatch.setattr(limits, "LENT_BYTES_MAX", 20_000)
    cluster = Cluster(shards=2)
    client = Client(cluster, cluster.leader())
    client.ask("SADD", "ids", *map(str, range(100)))
    source = SUM.format("redis.call('EXISTS', ('x'):rep(1000) .. k)")
    assert client.ask("EVAL", source, "1", "ids").startswith(b"-ERR too much is needed from one")
    assert settled(cluster)


@pytest.mark.parametrize("in_multi", [False, True])
@pytest.mark.parametrize("at_leader", [False, True])
@pytest.mark.parametrize("line", ["MOVE {0} 1", "COPY {0} {0} db 1"])
def test_later_commands_wait_for_one_that_writes_to_another_database(line, at_leader, in_multi):
    cluster = Cluster(shards=4)
    shard = int(cluster.nodes[1].commands.router.home[1] == 0)
    key = key_in(cluster, shard)
    client = Client(cluster, cluster.leader(shard) if at_leader else cluster.follower(shard))
    client.ask("SET", key, "old")
    if in_multi:
        client.send_exec(line.format(key))
    else:
        client.send(*line.format(key).split())
    client.session.db = 1
    assert client.ask("DEL", key) == b":1\r\n"
    assert client.ask("EXISTS", key) == b":0\r\n"


@pytest.mark.parametrize("at_leader", [False, True])
@pytest.mark.parametrize("name", ["SORT", "SORT_RO"])
def test_sort_does_not_see_what_its_client_changes_afterwards(name, at_leader):
    cluster = Cluster(shards=4)
    near, far = key_in(cluster, 0), key_in(cluster, 1)
    client = Client(cluster, cluster.leader() if at_leader else cluster.follower())
    client.ask("RPUSH", near, far)
    client.ask("SET", far, "old")
    ticket = client.send(name, near, "BY", "nosort", "GET", "*")
    client.ask("DEL", far)
    assert client.replies[ticket] == b"*1\r\n$3\r\nold\r\n"


@pytest.mark.parametrize(
    "draw", ["'SPOP', 's'", "'SRANDMEMBER', 's'", "'HRANDFIELD', 'h'", "'ZRANDMEMBER', 'z'"]
)
def test_a_script_draws_the_same_members_in_each_of_its_runs(monkeypatch, runs, draw):
    cluster = Cluster(1, shards=4)
    client = Client(cluster, 1)
    jobs = [f'{{"id": {number}}}' for number in range(COUNT)]
    client.ask("SADD", "s", *jobs)
    client.ask("HSET", "h", *[word for job in jobs for word in (job, "v")])
    client.ask("ZADD", "z", *[word for job in jobs for word in ("0", job)])
    run = Borrowed.run

    def run_later(*args):
        cluster.clock.us += 1000
        return run(*args)

    monkeypatch.setattr(Borrowed, "run", run_later)
    source = (
        f"local jobs = redis.call({draw}, 8) "
        "for _, job in ipairs(jobs) do redis.call('INCR', 'tries:' .. cjson.decode(job).id) end return jobs"
    )
    replies = []
    for _ in range(2):
        del runs[:]
        replies.append(client.ask("EVAL", source, "0"))
        assert len(runs) <= 5
        assert replies[-1].startswith(b"*8\r\n")
    assert replies[0] != replies[1]
    assert settled(cluster)
