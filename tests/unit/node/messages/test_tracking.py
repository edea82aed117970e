"""Clients with a cache hear of every change of what they have read, whichever node leads."""

import random

import pytest

from quoit.node.services import tracking
from quoit.node.services.tracking import Tracking
from tests.unit.node.harness import Client, Cluster
from tests.unit.node.held_letters import another_leaders_shard, key_in
from tests.unit.node.letters import rewrite


class Cache:
    """A client of a node with a cache."""

    def __init__(self, cluster, number, prefixes=None):
        self.tracking = cluster.members[number].tracking
        self.client = Client(cluster, number)
        self.got = []
        self.tracking.begin(self, prefixes)

    def read(self, key):
        self.tracking.note(self, [key.encode()])
        return self.client.ask("GET", key)

    def forget(self, keys):
        self.got.append(keys)

    def news(self):
        got, self.got = self.got, []
        return got


@pytest.fixture
def cluster():
    made = Cluster()
    made.pass_ms(50)
    return made


@pytest.fixture
def cache(cluster):
    """At a node that does not lead."""
    found = Cache(cluster, cluster.leader() % 3 + 1)
    cluster.pass_ms(1500)
    found.news()
    return found


def test_a_client_hears_of_changes_at_another_node(cluster, cache):
    cache.read("a")
    cache.read("b")
    writer = Client(cluster, 1)
    for words in (("SET", "a", "1"), ("SET", "c", "1"), ("INCR", "b")):
        writer.ask(*words)
    cluster.run()
    assert cache.news() == [[b"a"], [b"b"]]


def test_a_change_of_a_part_is_a_change(cluster, cache):
    writer = Client(cluster, 1)
    writer.ask("HSET", "h", *(word for number in range(500) for word in (f"f{number}", "value")))
    cluster.run()
    cache.news()
    cache.read("h")
    writer.ask("HSET", "h", "f7", "other")
    cluster.run()
    assert cache.news() == [[b"h"]]


def test_an_expired_key_is_a_change(cluster, cache):
    Client(cluster, 1).ask("SET", "a", "1", "PX", "100")
    cluster.run()
    cache.news()
    assert cache.read("a") == b"$1\r\n1\r\n"
    cluster.pass_ms(2000)
    assert cache.news() == [[b"a"]]


def test_nobody_collects_names_without_a_cache(cluster):
    assert all(
        replica.changes is None
        for node in cluster.nodes.values()
        for replica in node.replicas.values()
    )
    cache = Cache(cluster, 1)
    cluster.run()
    cache.tracking.end(cache)
    cluster.run()
    assert all(
        replica.changes is None
        for node in cluster.nodes.values()
        for replica in node.replicas.values()
    )


@pytest.mark.slow
def test_a_cache_is_emptied_when_another_node_leads(cluster, cache):
    cache.read("a")
    leader = cluster.leader()
    cluster.stop(leader)
    cluster.pass_ms(3000)
    assert None in cache.news()
    cache.read("a")
    left = next(number for number in cluster.nodes if number != leader)
    Client(cluster, left).ask("SET", "a", "1")
    cluster.run()
    assert cache.news() == [[b"a"]]


@pytest.mark.slow
def test_a_cache_is_emptied_when_the_same_node_leads_again():
    """The node of the cache has no replica, and so it does not see that there was no leader for a while.
    Meanwhile a write was committed that the leader had begun before."""
    cluster = Cluster(size=4)
    cluster.pass_ms(50)
    leader = cluster.leader()
    first, second = [one for one in cluster.followers() if cluster.nodes[one].replicas]
    here = next(number for number, node in cluster.nodes.items() if not node.replicas)
    cache = Cache(cluster, here)
    cluster.pass_ms(1500)
    cache.read("a")
    cache.news()
    # The write reaches one follower, whose answer is lost.
    cluster.cut = {
        (first, leader),
        (second, leader),
        (leader, second),
        (first, second),
        (second, first),
    }
    Client(cluster, leader).send("SET", "a", "1")
    cluster.pass_ms(1000)
    assert not cluster.nodes[leader].serving
    cluster.cut -= {(first, leader)}
    cluster.pass_ms(2000)
    assert cluster.leader() == leader
    assert None in cache.news()
    assert cache.read("a") == b"$1\r\n1\r\n"


@pytest.mark.slow
def test_a_cache_is_emptied_when_the_leader_falls_silent():
    """It takes longer until the connection breaks, and a node without a replica misses no heartbeats."""
    cluster = Cluster(size=4)
    cluster.pass_ms(50)
    here = next(number for number, node in cluster.nodes.items() if not node.replicas)
    cache = Cache(cluster, here)
    cluster.pass_ms(1500)
    cache.read("a")
    cache.news()
    cluster.pass_ms(2200)
    assert cache.news() == []
    cluster.cut = {pair for one in cluster.nodes for pair in ((one, here), (here, one))}
    cluster.pass_ms(3100)
    assert None in cache.news()


def test_a_cache_is_emptied_when_names_may_have_been_lost(cluster, cache):
    cache.read("a")
    here = next(
        number for number, member in cluster.members.items() if member.tracking is cache.tracking
    )
    leader = cluster.leader()
    cluster.disconnect(leader, here)
    Client(cluster, leader).ask("SET", "a", "1")
    cluster.run()
    cluster.connect(leader, here)
    cluster.run()
    assert None in cache.news()


def test_a_node_that_is_too_slow_for_the_names_forgets_everything(cluster, cache, monkeypatch):
    monkeypatch.setattr(tracking, "_LATE_BYTES_MAX", 10)
    here = next(
        number for number, member in cluster.members.items() if member.tracking is cache.tracking
    )
    leader = cluster.nodes[cluster.leader()]
    leader.on_busy(here, True)
    writer = Client(cluster, leader.config.node_id)
    for number in range(5):
        writer.ask("SET", f"{number}{'x' * 8}", "1")
    cache.read("a")
    leader.on_busy(here, False)
    cluster.pass_ms(200)
    assert cache.news()[-1] is None


@pytest.mark.slow
def test_peers_of_older_releases_name_nothing(cluster, cache):
    cluster.edit = lambda source, target, frame: rewrite(
        frame, lambda message: None if isinstance(message, tracking.Track) else message
    )
    here = next(
        number for number, member in cluster.members.items() if member.tracking is cache.tracking
    )
    leader = cluster.leader()
    cluster.disconnect(leader, here)
    cluster.connect(leader, here)
    cluster.pass_ms(100)
    cache.news()
    cluster.pass_ms(3000)
    assert cache.news() == [None] * 3


def test_the_number_of_remembered_keys_is_bounded(cluster, monkeypatch):
    monkeypatch.setattr(tracking, "_KEYS_MAX", 2)
    cache = Cache(cluster, 1)
    cluster.run()
    cache.news()
    for key in "abc":
        cache.read(key)
    assert cache.news() == [[b"a"]]


def test_the_bytes_of_remembered_keys_are_bounded(cache, monkeypatch):
    monkeypatch.setattr(tracking, "_KEY_BYTES_MAX", 10_000)
    keys = [b"%1000d" % number for number in range(100)]
    for key in keys:
        cache.tracking.note(cache, [key])
        assert sum(map(len, cache.tracking.readers)) <= 11_000
    assert [key for some in cache.news() for key in some] + list(cache.tracking.readers) == keys


def test_the_readers_of_the_keys_are_bounded(cluster, cache, monkeypatch):
    monkeypatch.setattr(tracking, "_KEY_BYTES_MAX", 50 * tracking._READER_BYTES)
    rng, service = random.Random(1), cache.tracking
    caches = [Cache(cluster, cache.client.number) for _ in range(20)]
    keys = [b"%d" % number for number in range(20)]
    for step in range(1000):
        service.note(rng.choice(caches), [rng.choice(keys)])
        assert sum(map(len, service.readers.values())) < 80
        if not step % 10:
            service.end(caches.pop(0))
            caches.append(Cache(cluster, cache.client.number))
    service._forget(keys)
    assert service._bytes == 0


@pytest.mark.slow
def test_a_client_that_has_gone_stays_under_its_own_key_until_that_changes(cluster, cache):
    """docs/reference/limits.md states this."""
    gone = Cache(cluster, cache.client.number)
    gone.read("a")
    cache.tracking.end(gone)
    cluster.pass_ms(1500)
    assert gone in cache.tracking.readers[b"a"]
    Client(cluster, 1).ask("SET", "a", "1")
    cluster.run()
    assert not cache.tracking.readers


def test_clients_that_have_gone_do_not_pile_up_under_a_key(cluster, cache):
    for _ in range(20):
        other = Cache(cluster, cache.client.number)
        other.tracking.note(other, [b"a"])
        other.tracking.end(other)
    assert len(cache.tracking.readers[b"a"]) < 5
    cache.read("a")
    other = Cache(cluster, cache.client.number)
    other.read("a")
    Client(cluster, 1).ask("SET", "a", "1")
    cluster.run()
    assert (cache.news(), other.news()) == ([[b"a"]], [[b"a"]])


def test_long_lists_of_names_come_in_parts(monkeypatch):
    monkeypatch.setattr(tracking.limits, "FRAME_BYTES_SOFT", 20)
    names = [b"%08d" % number for number in range(5)]
    parts = list(tracking._parts(names))
    assert len(parts) > 1
    assert [name for part in parts for name in part] == names


def test_a_cluster_of_several_shards():
    cluster = Cluster(shards=3)
    cluster.pass_ms(50)
    shard = another_leaders_shard(cluster, 1)
    cache = Cache(cluster, 1)
    key = key_in(cluster, shard)
    cluster.pass_ms(1500)
    cache.news()
    cache.read(key)
    Client(cluster, 2).ask("SET", key, "1")
    cluster.run()
    assert cache.news() == [[key.encode()]]
    assert Tracking.number == 18


def test_a_full_table_forgets_many_keys_at_once(cache, monkeypatch):
    """To find its first key, a dict passes over all that were deleted before it."""
    monkeypatch.setattr(tracking, "_KEYS_MAX", 10_000)
    for number in range(11_000):
        cache.tracking.note(cache, [b"%d" % number])
        assert len(cache.tracking.readers) <= 10_000
    news = cache.news()
    assert len(news) <= 100
    forgotten = [key for keys in news for key in keys]
    assert forgotten + list(cache.tracking.readers) == [b"%d" % number for number in range(11_000)]


@pytest.mark.parametrize("flushes", [False, True])
def test_the_changes_that_arrive_together_cost_each_client_one_message(cluster, flushes):
    """Otherwise a node with many such clients falls further behind its leaders with each read."""
    leader, follower = cluster.leader(), cluster.follower()
    cache = Cache(cluster, follower, [])
    cluster.pass_ms(1500)
    cache.news()
    cluster.slow.add((leader, follower))
    writer = Client(cluster, leader)
    writer.ask("SET", "a", "1")
    if flushes:
        writer.ask("FLUSHDB")
    for key in "bac":
        writer.ask("SET", key, "2")
    cluster.release((leader, follower))
    cluster.run()
    assert cache.news() == ([None, [b"b", b"a", b"c"]] if flushes else [[b"a", b"b", b"c"]])
    writer.ask("SET", "d", "1")
    cluster.run()
    assert cache.news() == [[b"d"]]


@pytest.mark.parametrize(("write", "named"), [("'set', 'a', 1", [b"a"]), ("'flushdb'", None)])
def test_a_client_hears_of_a_change_before_the_message_that_announces_it(
    cluster, cache, write, named
):
    """Otherwise it would look the key up in its cache, and take the old value for the new one."""
    cache.receive = lambda pattern, name, text: cache.got.append(text)
    cluster.members[cache.client.number].channels.subscribe(cache, [b"cnews"], lambda: None)
    writer = Client(cluster, cluster.leader())
    writer.ask("SET", "a", "0")
    cache.read("a")
    script = f"redis.call({write}) return redis.call('publish', 'news', 'look')"
    assert writer.ask("EVAL", script, "1", "a") == b":1\r\n"
    assert cache.news() == [named, b"look"]


@pytest.mark.parametrize("number", [1, 2, 3])
@pytest.mark.parametrize("prefixes", [None, []])
def test_a_client_hears_of_its_write_to_several_shards_no_later_than_the_reply(number, prefixes):
    """Otherwise its next read would take the old value from the cache."""
    cluster = Cluster(shards=3)
    cluster.pass_ms(50)
    cache = Cache(cluster, number, prefixes)
    cluster.pass_ms(50)
    keys = [key_in(cluster, shard).encode() for shard in range(3)]
    if prefixes is None:
        cache.tracking.note(cache, keys)
    cache.news()
    named = []
    cache.client.fill = lambda ticket, reply: named.extend(cache.news())
    cache.client.send("MSET", *[word for key in keys for word in (key, "1")])
    cluster.run()
    assert sorted(key for part in named for key in part) == sorted(keys)


@pytest.mark.parametrize("prefixes", [None, []])
def test_a_client_hears_of_its_write_no_later_than_the_reply_beside_a_large_one(
    cluster, monkeypatch, prefixes
):
    """The leader's frame is then split, and its parts arrive one after the other."""
    leader, number = cluster.leader(), cluster.follower()
    cache, other = Cache(cluster, number, prefixes), Client(cluster, number)
    other.ask("SET", "large", "x" * 2_000)
    if prefixes is None:
        cache.read("a")
    cache.news()
    monkeypatch.setattr(tracking.limits, "FRAME_BYTES_SOFT", 1_000)
    named = []
    cache.client.fill = lambda ticket, reply: named.append(cache.news())
    cluster.slow.add((leader, number))
    cache.client.send("SET", "a", "1")
    other.send("GETEX", "large")
    cluster.run()
    for _, _, payload in list(cluster.waiting):
        cluster.nodes[number].on_frame(leader, payload)
        cluster.turn(number)
    assert named == [[[b"a"]]]


def test_a_late_answer_for_an_earlier_client_does_not_hide_a_change(cluster):
    leader, number = cluster.leader(), cluster.follower()
    cluster.slow = {(leader, number)}
    earlier = Cache(cluster, number)
    earlier.tracking.end(earlier)
    cluster.run()
    cluster.slow.add((number, leader))
    cache = Cache(cluster, number, [])
    cluster.release((leader, number))
    cluster.run()
    cache.news()
    # The leader has heard that the earlier client is gone, but not yet of the new one.
    assert Client(cluster, leader).ask("SET", "a", "1") == b"+OK\r\n"
    cluster.release()
    cluster.run()
    assert cache.news() == [None]


def test_a_read_of_many_keys_does_not_empty_all_caches_at_the_limit(cluster, cache, monkeypatch):
    monkeypatch.setattr(tracking, "_KEY_BYTES_MAX", 2_000 * tracking._READER_BYTES)
    keys = [b"%d" % number for number in range(100)]
    cache.tracking.note(cache, keys)
    for _ in range(21):
        cache.tracking.note(Cache(cluster, cache.client.number), keys)
    assert 0 < sum(map(len, cache.news())) < 10


@pytest.mark.parametrize("keeps_up", [True, False])
def test_a_cache_hears_of_changes_although_each_tick_finds_the_connection_full(
    cluster, cache, monkeypatch, keeps_up
):
    monkeypatch.setattr(tracking, "_LATE_BYTES_MAX", 10)
    here = cache.tracking.links.own
    leader = cluster.nodes[cluster.leader()]
    writer = Client(cluster, cluster.leader())
    cache.read("a")
    leader.on_busy(here, True)
    for key in ("first key", "second key", "third key", "a"):
        writer.ask("SET", key, "1")
        if keeps_up or key == "a":
            leader.on_busy(here, False)
            leader.on_busy(here, True)
    cluster.pass_ms(200)
    assert cache.news() == [[b"a"] if keeps_up else None]
