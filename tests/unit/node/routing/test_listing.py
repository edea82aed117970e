"""KEYS collects its reply in pages."""

import tracemalloc

import pytest
from msgspec.structs import replace

from quoit.base import limits
from quoit.data.rights import Rights
from quoit.data.users import Selector
from quoit.node import listing
from quoit.node.fanout import MOVED
from tests.known_limits import beyond
from tests.unit.node.harness import Client, Cluster

NAMES = {b"k%d" % number for number in range(40)}


@pytest.fixture(autouse=True)
def small_pages(monkeypatch):
    monkeypatch.setattr(listing, "_PAGE_KEYS", b"3")


def filled(shards=1):
    cluster = Cluster(shards=shards)
    client = Client(cluster, cluster.follower())
    client.ask("MSET", *(word for name in sorted(NAMES) for word in (name, b"v")))
    return cluster, client


def names(reply):
    head, *words = reply.split(b"\r\n")
    found = words[1::2]
    assert head == b"*%d" % len(found)
    return found


@pytest.mark.parametrize("shards", [1, 4])
def test_no_node_looks_for_all_keys_at_once(shards):
    cluster, client = filled(shards)
    pages = []

    def note(source, target, frame):
        pages.extend(reply for _, reply in frame.replies)
        return frame

    cluster.edit = note
    assert sorted(names(client.ask("KEYS", "k*"))) == sorted(NAMES)
    assert max(page.count(b"$") for page in pages) <= 1 + 3
    assert cluster.idle()


def test_later_commands_of_the_client_wait_for_the_names():
    cluster, client = filled()
    tickets = [client.send(*words) for words in (["SET", "k40", "v"], ["KEYS", "*"], ["FLUSHALL"])]
    cluster.run()
    assert sorted(names(client.replies[tickets[1]])) == sorted({*NAMES, b"k40"})
    assert client.ask("KEYS", "*") == b"*0\r\n"
    assert cluster.idle()


def test_no_key_comes_twice_when_a_shard_changes_meanwhile():
    cluster, client = filled()
    pages = []

    def move(source, target, frame):
        for place, (request, _) in enumerate(frame.replies):
            pages.append(request)
            if len(pages) == 5:
                frame.replies[place] = (request, MOVED)
        return frame

    cluster.edit = move
    ticket = client.send("KEYS", "*")
    cluster.run()
    assert ticket not in client.replies
    cluster.pass_ms(20)
    assert sorted(names(client.replies[ticket])) == sorted(NAMES)
    assert len(pages) > 5 + len(NAMES) // 3
    assert cluster.idle()


def test_too_many_names_are_refused(monkeypatch):
    monkeypatch.setattr(limits, "KEYS_BYTES_MAX", 100)
    cluster, client = filled()
    assert client.ask("KEYS", "*").startswith(b"-ERR the names of these keys are too large")
    assert cluster.idle()


@pytest.mark.parametrize(("rule", "checks"), [("~*", 0), ("%R~*", 0), ("~k*", len(NAMES))])
def test_names_are_checked_only_for_users_who_may_not_read_all_keys(monkeypatch, rule, checks):
    """The node checks the pages of all shards at once, and serves nobody else meanwhile."""
    _, client = filled()
    client.session.rights = Rights("user", (Selector(("+@all", "-@admin"), (rule,)),)).encoded
    checked = []
    monkeypatch.setattr(Rights, "sees", lambda self, key: checked.append(key) or True)
    assert sorted(names(client.ask("KEYS", "*"))) == sorted(NAMES)
    assert len(checked) == checks


def test_the_node_stops_looking_when_the_client_has_left():
    cluster, client = filled()
    client.send("KEYS", "*")
    client.node.commands.close_session(client.session)
    cluster.run()
    assert client.node.counters["forwards"] <= 1 + 1
    assert cluster.idle()


def test_shards_may_change_again_later():
    cluster, client = filled()
    client.node.commands.config = replace(client.node.commands.config, leader_wait_us=50_000)
    pages = []

    def move(source, target, frame):
        for place, (request, _) in enumerate(frame.replies):
            pages.append(request)
            if len(pages) in (5, 10):
                frame.replies[place] = (request, MOVED)
                cluster.clock.us += 60_000
        return frame

    cluster.edit = move
    ticket = client.send("KEYS", "*")
    cluster.run()
    cluster.pass_ms(200)
    assert sorted(names(client.replies[ticket])) == sorted(NAMES)


@pytest.mark.parametrize("room", [400, limits.KEYS_BYTES_MAX])
def test_shards_that_take_turns_list_each_key_once(monkeypatch, room):
    monkeypatch.setattr(listing, "_FIRST_SHARDS", 1)
    monkeypatch.setattr(limits, "KEYS_BYTES_MAX", room)
    cluster, client = filled(4)
    assert sorted(names(client.ask("KEYS", "*"))) == sorted(NAMES)
    assert cluster.idle()


def test_pages_of_the_first_shards_do_not_prolong_the_wait_for_later_ones(monkeypatch):
    monkeypatch.setattr(listing, "_FIRST_SHARDS", 1)
    cluster, client = filled(2)
    client.node.commands.config = replace(client.node.commands.config, leader_wait_us=50_000)
    answered = listing.Listing._answered

    def second_has_moved(self, replies):
        answered(self, [MOVED] if self.pages else replies)

    monkeypatch.setattr(listing.Listing, "_answered", second_has_moved)
    ticket = client.send("KEYS", "*")
    cluster.pass_ms(200)
    assert client.replies[ticket].startswith(b"-TRYAGAIN")


LONG_NAMES_BYTES = 4_000_000


def with_long_names(monkeypatch, shards=1):
    """A client of a node whose keys exceed the limits for replies forty times."""
    monkeypatch.setattr(limits, "KEYS_BYTES_MAX", LONG_NAMES_BYTES // 40)
    monkeypatch.setattr(limits, "TRANSACTION_REPLIES_BYTES_MAX", LONG_NAMES_BYTES // 40)
    client = Client(Cluster(size=1, shards=shards), 1)
    for number in range(100):
        client.ask("SET", str(number).ljust(LONG_NAMES_BYTES // 100, "x"), "v")
    return client


def peak_and_reply(ask, *words):
    tracemalloc.start()
    try:
        reply = ask(*words)
        return tracemalloc.get_traced_memory()[1], reply
    finally:
        tracemalloc.stop()


@pytest.mark.parametrize("pattern", ["*", "*x"])
@pytest.mark.parametrize("write", ["DBSIZE", "SET new v"])
def test_a_transaction_stops_listing_at_the_limit(monkeypatch, pattern, write):
    client = with_long_names(monkeypatch)
    peak, reply = peak_and_reply(client.transact, write, f"KEYS {pattern}")
    assert reply.startswith(b"-EXECABORT")
    assert client.ask("EXISTS", "new") == b":0\r\n"
    assert peak < LONG_NAMES_BYTES // 4


def test_a_script_stops_listing_at_the_limit(monkeypatch):
    client = with_long_names(monkeypatch)
    client.ask("EVAL", "return 1", "0")
    source = "redis.call('SET', 'new', 'v') return #redis.pcall('KEYS', '*')"
    peak, reply = peak_and_reply(client.ask, "EVAL", source, "0")
    assert reply.startswith(b"-ERR the names of these keys are too large")
    assert client.ask("EXISTS", "new") == b":0\r\n"
    assert peak < LONG_NAMES_BYTES // 4


@pytest.mark.slow
@pytest.mark.parametrize(
    ("shards", "first_shards", "page_keys"),
    [
        (1, 1, b"3"),
        (1, 1, b"100"),
        (32, 1, b"1"),
        beyond("KEYS checks its limit only after a page of each of the first shards", 16, 16, b"3"),
    ],
)
def test_the_node_stops_listing_near_the_limit(monkeypatch, shards, first_shards, page_keys):
    client = with_long_names(monkeypatch, shards)
    monkeypatch.setattr(listing, "_FIRST_SHARDS", first_shards)
    monkeypatch.setattr(listing, "_PAGE_KEYS", page_keys)
    peak, reply = peak_and_reply(client.ask, "KEYS", "*")
    assert reply.startswith(b"-ERR the names of these keys are too large")
    assert peak < LONG_NAMES_BYTES // 4
