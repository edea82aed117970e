"""Each long stream takes several round trips for its pages, and one of them is too long for a copy."""

import pytest

from quoit.base import limits
from tests.unit.node.excerpts.test_excerpts import TOO_MUCH
from tests.unit.node.harness import Client
from tests.unit.node.transactions.test_spanning_far import far_cluster, pass_slowly

STREAMS = [f"s{number}" for number in range(20)]
FILL = "for id = 1, ARGV[1] do redis.call('XADD', KEYS[1], id, 'job', string.rep('x', 1000)) end"
FIRST = b"\r\n21-0\r\n"

pytestmark = pytest.mark.parametrize(
    "read",
    [
        ["XREAD", "COUNT", "10", "STREAMS", *STREAMS, *["20"] * 20],
        ["XREADGROUP", "GROUP", "g", "c", "COUNT", "10", "STREAMS", *STREAMS, *">" * 20],
    ],
)


@pytest.fixture
def cluster(monkeypatch):
    monkeypatch.setattr(limits, "WHOLE_BYTES_MAX", 1000)
    monkeypatch.setattr(limits, "LENT_BYTES_MAX", 800_000)
    cluster, _ = far_cluster(3)
    client = Client(cluster, 1)
    for stream in STREAMS:
        client.ask("EVAL", FILL, "1", stream, "900" if stream == "s0" else "40")
        client.ask("XGROUP", "CREATE", stream, "g", "20")
    return cluster


@pytest.mark.slow
def test_one_command_reads_many_long_streams(cluster, read):
    assert Client(cluster, 1).ask(*read).count(FIRST) == len(STREAMS)


@pytest.mark.slow
def test_between_far_nodes_the_read_fails_soon_and_takes_nothing(cluster, read):
    client = Client(cluster, 1)
    ticket = client.send(*read)
    pass_slowly(cluster, 10, 1_500, lambda: ticket in client.replies)
    assert client.replies[ticket].startswith(TOO_MUCH)
    cluster.release()
    assert client.ask(*read).count(FIRST) == len(STREAMS)
