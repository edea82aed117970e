"""A node that stops sends a blocking client elsewhere, even if the command's first attempt is under way."""

import pytest

from tests.unit.gateways.harness import Client, encode
from tests.unit.gateways.test_gone_while_blocked import Host
from tests.unit.node.harness import Cluster


@pytest.mark.parametrize("line", ["BLPOP a b 0", "BLMOVE a b LEFT LEFT 0"])
def test_a_worker_gets_no_error_if_the_stop_cancels_its_first_attempt(line: str) -> None:
    host = Host(Cluster(shards=2))
    other, worker = host.client(), Client(host, host.gateway)
    other.run("RPUSH", "a", "job")
    worker.send(encode(*line.split()) + encode("INCR", "done"))
    host.cluster.step()
    worker.connection.leave()
    host.cluster.pass_ms(300, tick_ms=100)
    host.turn()
    assert worker.taken() == b""
    assert worker.transport.closed
    worker.lost()
    assert other.run("LLEN", "a") == b":1\r\n"
    assert other.run("EXISTS", "b", "done") == b":0\r\n"
    assert host.cluster.idle()
