"""Values and queues at the admin port of a node that is far from their leader, such as an observer."""

import asyncio
from types import SimpleNamespace

import pytest
from aiohttp.test_utils import make_mocked_request

from quoit.gateways.admin import data, data_client, queues
from quoit.gateways.admin.answers import Wrong
from quoit.gateways.admin.data_client import DataClient, _args

CONSOLE_WAITS_S = 10
WORDS = [f"w{number:03}" for number in range(150)]
PAIRS = [word for name in WORDS for word in (name, "v")]
LARGE = "v" * 5000


class FarClient(DataClient):
    """Counts `trip_s` for each round trip and `key_s` for each key of SCAN, whose replies are in `pages`."""

    received = 0

    def __init__(self, line, trip_s=0.2, key_s=0.0):
        super().__init__(line.connection, None, 0)
        self.line, self.now_s, self.trip_s, self.pages = line, 0.0, trip_s, []
        self.key_s = key_s

    async def _exchange(self, commands):
        self.now_s += self.trip_s * bool(commands)
        self.line.send(*map(_args, commands))
        replies = [self.line.take() for _ in commands]
        if commands and commands[0][0] == "SCAN":
            self.pages.append(replies[0][1])
            self.now_s += self.key_s * len(self.pages[-1])
        return replies


@pytest.mark.parametrize(
    ("write", "expected"),
    [
        (["RPUSH", "k", *WORDS], [(str(place), word) for place, word in enumerate(WORDS)]),
        (["HSET", "k", *PAIRS], [(word, "v") for word in WORDS]),
        (["HSET", "k", *PAIRS[:120]], [(word, "v") for word in WORDS[:60]]),
    ],
    ids=["list", "large hash", "small hash"],
)
def test_each_part_comes_before_the_console_gives_up(cluster, monkeypatch, write, expected):
    client = FarClient(cluster.line())
    client.line(*write)
    monkeypatch.setattr(data, "time", SimpleNamespace(monotonic=lambda: client.now_s))
    rows, offset = [], 0
    while offset is not None:
        client.now_s = 0.0
        request = make_mocked_request("GET", f"/?offset={offset}", match_info={"id": "aw"})
        part = asyncio.run(data.value(request, client))
        assert client.now_s < CONSOLE_WAITS_S / 2
        rows, offset = rows + part.rows, part.next
    assert sorted(rows) == sorted(expected)


def survey(client, monkeypatch):
    clock = SimpleNamespace(monotonic=lambda: client.now_s, time=lambda: 0.0)
    monkeypatch.setattr(queues, "time", clock)
    return asyncio.run(queues.queues(None, client))


@pytest.mark.slow
@pytest.mark.parametrize(("trip_s", "complete"), [(0.001, True), (0.2, False)])
def test_many_queues_come_before_the_console_gives_up(cluster, monkeypatch, trip_s, complete):
    client = FarClient(cluster.line(), trip_s)
    for name in WORDS[:15]:
        client.line(f"SADD rq:queues rq:queue:{name}")
        client.line(f"SADD rq:workers:{name} rq:worker:a")
        client.line(f"RPUSH rq:queue:{name} job")
    found = survey(client, monkeypatch)
    assert client.now_s < CONSOLE_WAITS_S
    assert (len(found.queues), found.complete) == (15, complete)
    assert {queue.waiting for queue in found.queues} == ({1} if complete else {1, None})


def fill(client, keys, value):
    client.line("MSET", *(word for number in range(keys) for word in (f"{{page}}{number}", value)))


@pytest.mark.slow
@pytest.mark.parametrize(
    ("trip_s", "key_s", "value", "complete"),
    [(0.001, 0, "v", True), (0.001, 0.0005, LARGE, True), (0.4, 0.0005, LARGE, False)],
    ids=["small", "large", "large and far"],
)
def test_the_search_for_queues_takes_small_steps_and_leaves_time_to_count(
    cluster, monkeypatch, trip_s, key_s, value, complete
):
    """SCAN reads whole strings, and the node serves nobody else during a step."""
    client = FarClient(cluster.line(), trip_s, key_s)
    fill(client, 800, value)
    client.line("SADD rq:queues rq:queue:mail")
    found = survey(client, monkeypatch)
    assert max(map(len, client.pages)) <= 100
    assert ([queue.waiting for queue in found.queues], found.complete) == ([0], complete)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("trip_s", "keys", "complete"),
    [(0.02, 19_000, True), (0.1, 19_000, True), (0.02, 23_000, False)],
)
def test_a_far_or_busy_node_searches_as_many_small_keys_as_a_near_one(
    cluster, monkeypatch, trip_s, keys, complete
):
    client = FarClient(cluster.line(), trip_s, 0.00001)
    fill(client, keys, "v")
    assert survey(client, monkeypatch).complete == complete


@pytest.mark.slow
def test_one_late_reply_does_not_make_large_strings_look_like_a_far_leader(cluster, monkeypatch):
    class Delayed(FarClient):
        async def _exchange(self, commands):
            self.trip_s = 0.06 if len(self.pages) == 4 else 0.001
            return await super()._exchange(commands)

    client = Delayed(cluster.line(), key_s=0.0005)
    fill(client, 800, LARGE)
    assert survey(client, monkeypatch).complete
    assert max(map(len, client.pages)) <= 100


@pytest.mark.slow
def test_the_steps_stay_small_if_the_user_may_not_ask_for_sizes(cluster, monkeypatch):
    cluster.add("ada", "+@all -strlen ~*")
    client = FarClient(cluster.line(user="ada"), 0.02)
    fill(client, 800, LARGE)
    assert survey(client, monkeypatch).complete
    assert max(map(len, client.pages)) <= 100


def run_with_late_reply(cluster, monkeypatch, timeouts, *command):
    """Run a command whose reply comes only after the client's patience has ended so many times."""
    transport = data_client._Transport("")
    client = DataClient(cluster.line().connection, transport, 0)
    monkeypatch.setattr(type(client._connection), "data_received", lambda *_: None)
    waits = iter(range(timeouts))

    async def wait_for(news, _):
        news.close()
        if next(waits, None) is not None:
            raise TimeoutError
        transport.write(b"+late\r\n")

    monkeypatch.setattr(asyncio, "wait_for", wait_for)
    try:
        return asyncio.run(client.run(*command))
    except Wrong as wrong:
        return wrong.answer.text


@pytest.mark.parametrize(
    ("timeouts", "command", "expected"),
    [(1, "SCAN", "late"), (2, "SCAN", "use a node near"), (1, "TYPE", "no leader")],
)
def test_a_search_that_asks_many_far_leaders_in_turn_gets_more_time(
    cluster, monkeypatch, timeouts, command, expected
):
    cluster.line()("DBSIZE")
    assert expected in str(run_with_late_reply(cluster, monkeypatch, timeouts, command, 0))


def test_a_search_gets_no_more_time_while_a_shard_has_no_leader(cluster, monkeypatch):
    monkeypatch.setattr(cluster.line().connection.host.commands, "leader_of", lambda *_: 0)
    assert "no leader" in run_with_late_reply(cluster, monkeypatch, 1, "SCAN", 0)
