"""Values at the admin port of a node that is far from their leader, such as an observer."""

import asyncio
from types import SimpleNamespace

import pytest
from aiohttp.test_utils import make_mocked_request

from quoit.gateways.admin import data
from quoit.gateways.admin.data_client import DataClient, _args

CONSOLE_WAITS_S = 10
WORDS = [f"w{number:03}" for number in range(150)]
PAIRS = [word for name in WORDS for word in (name, "v")]


class FarClient(DataClient):
    """Counts 200 ms for each round trip."""

    received = 0

    def __init__(self, line):
        super().__init__(line.connection, None, 0)
        self.line, self.now_s = line, 0.0

    async def _exchange(self, commands):
        self.now_s += 0.2 * bool(commands)
        self.line.send(*map(_args, commands))
        return [self.line.take() for _ in commands]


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
