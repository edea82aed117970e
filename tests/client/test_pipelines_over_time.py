"""A pipeline with a write behind a blocking command goes on after its node's time has jumped."""

import pytest

from quoit.client.simulated import Pipe, SimulatedCluster

pytestmark = pytest.mark.parametrize(
    "command", [b"BLPOP jobs 0", b"BLPOP jobs 20", b"XREAD BLOCK 0 STREAMS news $"]
)


def _writes_after_an_hour(command, *, trusted=False, hangs_up=False):
    """How often the write behind the command has run."""
    cluster = SimulatedCluster(nodes=1)
    connection = cluster.connect(1, Pipe())
    connection.trusted = trusted
    cluster.send(1, connection, b"CLIENT ONCE a-client 1 BATCH 2\r\n%b\r\nINCR done\r\n" % command)
    cluster.run(0.1)
    if hangs_up:
        connection.eof_received()
    cluster.run(3600)
    db = cluster.client()
    db.rpush("jobs", "job")
    db.xadd("news", {"a": "b"})
    cluster.run(0.1)
    return int(db.get("done") or 0)


def test_a_pipeline_goes_on_after_a_test_has_skipped_time(command):
    assert _writes_after_an_hour(command) == 1


@pytest.mark.parametrize(
    ("trusted", "hangs_up", "writes"), [(True, False, 1), (True, True, 0), (False, False, 0)]
)
def test_after_a_sleep_only_a_pipeline_on_the_directorys_open_socket_goes_on(
    monkeypatch, command, trusted, hangs_up, writes
):
    monkeypatch.setattr("quoit.client.simulated._Gateway.forgets_receipts", True)
    assert _writes_after_an_hour(command, trusted=trusted, hangs_up=hangs_up) == writes
