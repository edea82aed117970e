"""Blocking commands differ from those of Redis as docs/reference/commands.md says."""

import pytest

from tests.unit.node.harness import Client, Cluster


def test_a_deleted_consumer_exists_again_if_it_waits():
    cluster = Cluster()
    reader, other = Client(cluster, 1), Client(cluster, 2)
    other.ask("XGROUP", "CREATE", "s", "g", "$", "MKSTREAM")
    reader.ask("XREADGROUP", "GROUP", "g", "worker", "BLOCK", "0", "STREAMS", "s", ">")
    assert other.ask("XGROUP", "DELCONSUMER", "s", "g", "worker") == b":0\r\n"
    assert b"worker" in other.ask("XINFO", "CONSUMERS", "s", "g")
    assert not reader.replies


@pytest.mark.parametrize(
    ("command", "reply"),
    [
        ("XREAD BLOCK 1 BLOCK 0 STREAMS s 0", b"*-1\r\n"),
        ("XREAD BLOCK 0 BLOCK 1 STREAMS s 0", None),
        (f"XREAD BLOCK {2**63 - 1} STREAMS s 0", None),
        (f"BLPOP jobs {2**53 - 1}", None),
        ("BLPOP jobs 1e16", b"-ERR timeout is not a float or out of range\r\n"),
        ("BLPOP jobs 1e-400", b"*-1\r\n"),
        ("BLPOP jobs -0.0e-400", None),
        ("BLPOP jobs -1e-400", b"-ERR timeout is negative\r\n"),
        ("BLPOP jobs -0.0001", b"-ERR timeout is negative\r\n"),
    ],
)
def test_unusual_time_outs_have_the_documented_effect(command, reply):
    cluster = Cluster()
    client = Client(cluster, 1)
    client.ask(*command.split())
    cluster.pass_ms(50)
    assert client.replies.get(client.ticket) == reply
