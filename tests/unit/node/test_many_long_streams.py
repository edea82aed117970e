"""Each long stream takes several round trips for its pages, so one command can read only a few of them."""

import pytest

from quoit.base import limits
from tests.unit.node.harness import Client, Cluster
from tests.unit.node.test_excerpts import TOO_MUCH

STREAMS = [f"s{number}" for number in range(20)]
FILL = "for id = 1, ARGV[1] do redis.call('XADD', KEYS[1], id, 'job', string.rep('x', 1000)) end"


@pytest.mark.parametrize(("command", "after"), [("XREAD", "20"), ("XREADGROUP GROUP g c", ">")])
def test_a_read_of_many_long_streams_fails_and_takes_nothing(monkeypatch, command, after):
    monkeypatch.setattr(limits, "WHOLE_BYTES_MAX", 1000)
    monkeypatch.setattr(limits, "LENT_BYTES_MAX", 500_000)
    client = Client(Cluster(shards=3), 1)
    for stream in STREAMS:
        client.ask("EVAL", FILL, "1", stream, "600" if stream == "s0" else "40")
        client.ask("XGROUP", "CREATE", stream, "g", "20")

    def read(streams):
        return client.ask(*f"{command} COUNT 1 STREAMS".split(), *streams, *[after] * len(streams))

    assert read(STREAMS).startswith(TOO_MUCH)
    for pair in zip(STREAMS[:10], STREAMS[10:], strict=True):
        assert read(pair).count(b"\r\n21-0\r\n") == 2
