"""A node's clock was an hour ahead for a moment. Only the shards that it led may suffer from that."""

import pytest

from quoit.runtime import erasure
from quoit.shard import forgetting, receipts
from tests.unit.node import harness
from tests.unit.node.harness import Client
from tests.unit.node.held_letters import another_leaders_shard, key_in
from tests.unit.node.receipts.test_receipts import count
from tests.unit.node.splits.test_splitting import merge, split

OK = b"+OK\r\n"
HOUR_MS = 3_600_000


class OwnClock:
    """A node's clock, which shows another time than the common one."""

    def __init__(self, common):
        self.common = common
        self.ahead_ms = 0

    def now_us(self):
        return self.common.now_us()

    def wall_ms(self):
        return self.common.wall_ms() + self.ahead_ms


class Cluster(harness.Cluster):
    """clocks  node -> its clock"""

    def __init__(self, **settings):
        self.clocks = {}
        super().__init__(**settings)

    def start(self, number):
        common = self.clock
        self.clock = self.clocks.setdefault(number, OwnClock(common))
        super().start(number)
        self.clock = common

    def err(self, shard):
        """The clock of the shard's leader is an hour ahead during a write, and is corrected."""
        leader = self.leader(shard)
        self.clocks[leader].ahead_ms = HOUR_MS
        Client(self, leader).ask("SET", key_in(self, shard, "any"), "v")
        self.pass_ms(100)
        self.clocks[leader].ahead_ms = 0
        self.pass_ms(3_000)

    def ahead_ms(self, shard):
        replica = self.nodes[self.leader(shard)].replicas[shard]
        return replica.now_ms() - self.clock.wall_ms()


@pytest.fixture(params=[True, False], ids=["home-ahead", "other-ahead"])
def scene(request):
    """A cluster, a client, a key of the shard that is ahead, and one of a shard that is not."""
    cluster = Cluster(shards=4)
    home, other = 0, another_leaders_shard(cluster)
    wrong, right = (home, other) if request.param else (other, home)
    cluster.err(wrong)
    assert cluster.ahead_ms(wrong) > HOUR_MS // 2
    assert cluster.ahead_ms(right) == 0
    return (
        cluster, Client(cluster, cluster.leader(home)), key_in(cluster, wrong), key_in(cluster, right),
    )  # fmt: skip


def hand_over(cluster, node):
    cluster.nodes[cluster.leader()].replicas[0].core.transfer(node, cluster.clock.us)
    cluster.pass_ms(400)
    assert cluster.leader() == node


def seconds(client, key, command="TTL"):
    return int(client.ask(command, key)[1:])


@pytest.mark.slow
def test_a_transaction_deletes_no_living_key(scene):
    _, client, ahead, right = scene
    client.ask("SET", ahead, "v", "EX", "1800")
    client.ask("SET", right, "v", "EX", "1800")
    lines = (f"GET {ahead}", f"GET {right}", f"SET {ahead}x v", f"SET {right}x v")
    assert client.transact(*lines) == b"*4\r\n" + 2 * b"$1\r\nv\r\n" + 2 * OK
    assert client.ask("MGET", ahead, right) == b"*2\r\n" + 2 * b"$1\r\nv\r\n"


@pytest.mark.slow
def test_keys_that_a_transaction_writes_live_as_long_as_they_should(scene):
    cluster, client, ahead, right = scene
    assert client.transact(f"SET {ahead} v EX 1800", f"SET {right} v EX 1800") == b"*2\r\n" + 2 * OK
    assert 1795 <= seconds(client, ahead) <= 1800
    assert 1795 <= seconds(client, right) <= 1800
    source = "for _, key in ipairs(KEYS) do redis.call('SET', key, 'w', 'EX', 2) end"
    client.ask("EVAL", source, "2", ahead, right)
    assert client.ask("MGET", ahead, right) == b"*2\r\n" + 2 * b"$1\r\nw\r\n"
    cluster.pass_ms(2_500)
    assert client.ask("EXISTS", ahead, right) == b":0\r\n"


@pytest.mark.slow
@pytest.mark.parametrize("fields", [2, 500])
def test_keys_that_move_between_shards_live_as_long_as_before(scene, fields):
    _, client, ahead, right = scene
    names = [f"f{number}" for number in range(fields)]
    for source, target in ((ahead, right), (right, ahead)):
        client.ask("HSET", source, *[word for name in names for word in (name, "v")])
        client.ask("HEXPIRE", source, "1800", "FIELDS", "1", "f1")
        client.ask("EXPIRE", source, "1900")
        assert client.ask("RENAME", source, target) == OK
        assert 1895 <= seconds(client, target) <= 1900
        reply = client.ask("HTTL", target, "FIELDS", "2", "f0", "f1").split(b"\r\n")
        assert reply[1] == b":-1"
        assert 1795 <= int(reply[2][1:]) <= 1800
        assert client.ask("HLEN", target) == b":%d\r\n" % fields


@pytest.mark.slow
def test_reads_over_both_shards_see_the_right_times(scene):
    _, client, ahead, right = scene
    client.ask("SET", ahead, "v", "EX", "1800")
    client.ask("SET", right, "v", "EX", "1800")
    reply = client.transact(f"TTL {ahead}", f"TTL {right}").split(b"\r\n")
    assert all(1795 <= int(one[1:]) <= 1800 for one in reply[1:3])


@pytest.mark.slow
@pytest.mark.parametrize("wrong", [0, 1], ids=["taker-ahead", "giver-ahead"])
def test_a_merge_changes_no_time_to_live(wrong):
    cluster = Cluster()
    split(cluster)
    if cluster.leader(0) == cluster.leader(1):
        follower = cluster.follower(1)
        cluster.nodes[cluster.leader(1)].replicas[1].core.transfer(follower, cluster.clock.us)
        cluster.pass_ms(500)
    taken, given = key_in(cluster, 0), key_in(cluster, 1)
    cluster.err(wrong)
    client = Client(cluster, 1)
    for key in (taken, given):
        assert client.ask("SET", key, "v", "EX", "1800") == OK
        client.ask("HSET", f"{{{key}}}h", "f", "v")
        client.ask("HEXPIRE", f"{{{key}}}h", "1800", "FIELDS", "1", "f")
    client.ask("SET", f"{{{given}}}soon", "v", "PX", "2000")
    merge(cluster)
    for key in (taken, given):
        assert 1790 <= seconds(client, key) <= 1800
        reply = client.ask("HTTL", f"{{{key}}}h", "FIELDS", "1", "f")
        assert 1790 <= int(reply.split(b"\r\n")[1][1:]) <= 1800
    assert (cluster.ahead_ms(0) > HOUR_MS // 2) == (wrong == 0)
    cluster.pass_ms(2_500)
    assert client.ask("DBSIZE") == b":5\r\n"
    # A split needs exact counts.
    split(cluster, child=2)
    assert cluster.nodes[1].commands.router.all_shards == [0, 2]


@pytest.mark.slow
def test_a_key_that_a_script_sets_after_a_flush_has_its_time_to_live(scene):
    _, client, ahead, right = scene
    source = "redis.call('FLUSHDB') for _, key in ipairs(ARGV) do redis.call('SETEX', key, 1800, 'v') end"
    client.ask("EVAL", source, "0", ahead, right)
    assert 1790 <= seconds(client, ahead) <= 1800
    assert 1790 <= seconds(client, right) <= 1800


@pytest.mark.slow
def test_a_write_is_recognized_after_a_merge_although_its_leaders_clock_was_behind(monkeypatch):
    monkeypatch.setattr(forgetting, "FORGET_MS", 2_000)
    cluster = Cluster()
    split(cluster)
    if cluster.leader(0) == cluster.leader(1):
        cluster.nodes[cluster.leader(1)].replicas[1].core.transfer(
            cluster.follower(1), cluster.clock.us
        )
        cluster.pass_ms(100)
    for number, clock in cluster.clocks.items():
        # Since now, because a shard's time does not follow a clock that is set back.
        clock.ahead_ms = 0 if number == cluster.leader(1) else HOUR_MS
    taken, given = key_in(cluster, 0), key_in(cluster, 1)
    other, client, again = (Client(cluster, cluster.leader(0)) for _ in range(3))
    other.ask("SET", taken, "v")
    cluster.pass_s(3)
    count(client, 5)
    assert client.ask("INCR", given) == b":1\r\n"
    merge(cluster)
    other.ask("SET", taken, "v")
    # Erasure judges the age of a reply by its stamp alone.
    cluster.nodes[cluster.leader(0)].replicas[0].drop_replies(HOUR_MS // 2, cluster.clock.us)
    cluster.run()
    count(again, 5, again=1)
    assert again.ask("INCR", given) == b":1\r\n"


@pytest.mark.slow
def test_replies_are_dropped_although_the_clock_was_ahead_during_a_merge():
    """They may contain deleted values, which have to be erased."""
    cluster = Cluster()
    split(cluster)
    key = key_in(cluster, 1)
    client = Client(cluster, cluster.leader(1))
    client.ask("SET", key, "secret")
    count(client, 5)
    client.ask("GETDEL", key)
    wrong = cluster.clocks[cluster.leader(0)]
    wrong.ahead_ms = 1000 * HOUR_MS
    merge(cluster)
    replica = cluster.nodes[cluster.move_leader(0)].replicas[0]
    wrong.ahead_ms = 0
    cluster.pass_s(1)
    replica.drop_replies(500, cluster.clock.us)
    cluster.pass_ms(100)
    kept = [receipt for _, receipt in replica.engine.scan(*receipts.receipts_range(0))]
    assert kept
    assert not any(b"secret" in receipt for receipt in kept)


def test_erasure_after_a_jump_of_the_clock_drops_a_new_reply_but_the_write_runs_once():
    cluster = Cluster()
    leader = cluster.leader()
    first, second = Client(cluster, leader), Client(cluster, leader)
    first.ask("RPUSH", "jobs", "a", "b")
    count(first, 5)
    first.ask("LPOP", "jobs")
    cluster.clocks[leader].ahead_ms = 2 * HOUR_MS
    cluster.nodes[leader].replicas[0].drop_replies(erasure._REPLY_MS, cluster.clock.us)
    cluster.pass_ms(100)
    count(second, 5, again=1)
    assert second.ask("LPOP", "jobs").startswith(b"-UNKNOWN this was applied long ago")
    assert second.ask("LLEN", "jobs") == b":1\r\n"


@pytest.mark.slow
@pytest.mark.parametrize(
    ("change", "left"), [(merge, 60), (lambda one: one.move_leader(1), 55)], ids=["merge", "leader"]
)
def test_only_a_merge_lets_a_shard_that_is_ahead_forget_the_time_since_its_last_write(change, left):
    cluster = Cluster()
    split(cluster)
    cluster.err(1)
    client, key = Client(cluster, 1), key_in(cluster, 1)
    client.ask("SET", key, "v", "EX", "60")
    cluster.pass_s(5)
    assert seconds(client, key) == 55
    change(cluster)
    assert seconds(client, key) == left


def test_a_leader_stays_ahead_although_nothing_was_written_under_the_wrong_clock():
    cluster = Cluster()
    client, clock = Client(cluster, 1), cluster.clocks[cluster.leader()]
    clock.ahead_ms = HOUR_MS
    cluster.pass_s(2)
    clock.ahead_ms = 0
    assert client.ask("SET", "k", "v", "PXAT", str(clock.wall_ms() + HOUR_MS // 2)) == OK
    assert client.ask("EXISTS", "k") == b":0\r\n"


def test_a_clock_in_1970_changes_no_idle_time_of_a_stream():
    cluster = Cluster(shards=4)
    keys = key_in(cluster, 0), key_in(cluster, another_leaders_shard(cluster))
    client, clock = Client(cluster, cluster.leader(0)), cluster.clocks[cluster.leader(0)]
    for key in keys:
        client.transact(f"XADD {key} 1 f v", f"XADD {key} 2 f v", f"XGROUP CREATE {key} g 0")
        client.ask("XREADGROUP", "GROUP", "g", "old", "COUNT", "1", "STREAMS", key, ">")
    cluster.pass_ms(500)
    clock.ahead_ms = 60_000 - cluster.clock.wall_ms()
    client.ask("XREADGROUP", "GROUP", "g", "new", "STREAMS", *keys, ">", ">")
    clock.ahead_ms = 0
    for key in keys:
        reply = client.ask("XAUTOCLAIM", key, "g", "other", "400", "0", "JUSTID")
        assert b"*1\r\n$3\r\n1-0\r\n" in reply


@pytest.mark.only("paxos")
def test_a_write_all_follower_forgets_the_wrong_time_at_which_it_has_read():
    cluster = Cluster(quorum="all")
    follower = cluster.follower()
    client = Client(cluster, follower)
    assert client.ask("SET", "a", "1", "EX", "1800") == OK
    cluster.pass_ms(200)
    cluster.clocks[follower].ahead_ms = HOUR_MS
    assert client.ask("GET", "a") == b"$1\r\n1\r\n"
    cluster.clocks[follower].ahead_ms = 0
    cluster.nodes[cluster.leader()].replicas[0].core.transfer(follower, cluster.clock.us)
    cluster.pass_ms(400)
    assert cluster.leader() == follower
    assert seconds(client, "a") > 1790


@pytest.mark.only("paxos")
def test_the_time_of_a_write_all_follower_goes_on_while_the_shard_is_ahead():
    cluster = Cluster(quorum="all")
    cluster.err(0)
    client = Client(cluster, cluster.follower())
    assert client.ask("SET", "a", "1", "EX", "100") == OK
    cluster.pass_ms(200)
    assert seconds(client, "a") == 100
    cluster.pass_s(2)
    assert seconds(client, "a") == 98


@pytest.mark.slow
def test_a_leader_that_returns_has_forgotten_a_wrong_time_that_is_not_in_the_log():
    cluster = Cluster()
    first = cluster.leader()
    client = Client(cluster, first)
    assert client.ask("SET", "old", "1", "EX", "86400") == OK
    cluster.clocks[first].ahead_ms = HOUR_MS
    cluster.pass_ms(300)
    cluster.clocks[first].ahead_ms = 0
    second = cluster.move_leader()
    assert client.ask("SET", "new", "1", "EX", "1800") == OK
    cluster.pass_ms(200)
    cluster.nodes[second].replicas[0].core.transfer(first, cluster.clock.us)
    cluster.pass_ms(400)
    assert cluster.leader() == first
    assert seconds(client, "new") > 1790


@pytest.mark.slow
@pytest.mark.only("paxos")
@pytest.mark.parametrize("takes_over", [False, True])
def test_a_write_all_follower_forgets_its_time_if_a_new_leader_goes_on_from_the_last_write(
    takes_over,
):
    cluster = Cluster(quorum="all")
    cluster.err(0)
    second, reader = cluster.followers()
    client = Client(cluster, reader)
    assert client.ask("SET", "old", "1", "EX", "100") == OK
    cluster.pass_ms(200)
    assert seconds(client, "old") == 100
    cluster.pass_s(10)
    cluster.stop(second)
    cluster.start(second)
    cluster.pass_s(1)
    hand_over(cluster, second)
    assert seconds(client, "old") > 80
    assert client.ask("SET", "new", "1", "EX", "8") == OK
    assert client.ask("SET", "long", "1", "EX", "100") == OK
    cluster.pass_ms(200)
    if takes_over:
        hand_over(cluster, reader)
    assert client.ask("EXISTS", "new") == b":1\r\n"
    assert seconds(client, "long") >= 99


@pytest.mark.slow
def test_a_leader_that_returns_keeps_its_time_if_nobody_has_written_meanwhile():
    cluster = Cluster()
    cluster.err(0)
    first = cluster.leader()
    client = Client(cluster, first)
    assert client.ask("SET", "k", "1", "EX", "100") == OK
    cluster.pass_s(5)
    cluster.move_leader()
    hand_over(cluster, first)
    assert seconds(client, "k") <= 95


@pytest.mark.slow
@pytest.mark.parametrize("has_led", [True, False])
def test_a_new_leader_whose_clock_is_behind_counts_the_time_since_the_last_write(has_led):
    cluster = Cluster()
    first, (second, third) = cluster.leader(), cluster.followers()
    client, behind = Client(cluster, first), first if has_led else third
    assert client.ask("SET", "x", "1") == OK
    hand_over(cluster, second)
    assert client.ask("SET", "x", "2") == OK
    cluster.clocks[behind].ahead_ms = -HOUR_MS
    cluster.pass_s(20)
    hand_over(cluster, behind)
    assert client.ask("SET", "k", "1", "EX", "15") == OK
    hand_over(cluster, second)
    assert seconds(client, "k") >= 13


@pytest.mark.slow
@pytest.mark.parametrize(("percent", "ahead_ms"), [(101, 0), (105, 400)])
def test_a_new_leader_is_ahead_only_by_what_its_clock_gained_beyond_one_per_cent(percent, ahead_ms):
    cluster = Cluster()
    fast, began_us = cluster.follower(), cluster.clock.us
    cluster.clocks[fast].now_us = lambda: began_us + (cluster.clock.us - began_us) * percent // 100
    assert Client(cluster, fast).ask("SET", "x", "1") == OK
    cluster.pass_s(10)
    hand_over(cluster, fast)
    assert cluster.ahead_ms(0) == pytest.approx(ahead_ms, rel=0.25, abs=1)
