"""An export that needs the writer's lock, while its node cannot reach the database's leader."""

import io

import pytest
import redis

import quoit
from quoit.client.simulated import SimulatedCluster
from quoit.client.sql import transfer

DATABASE = b"o" * 2 * transfer.PAGE_BYTES


def _export(cluster: SimulatedCluster, monkeypatch: pytest.MonkeyPatch, *, cuts_all: bool) -> bytes:
    """The file of an export whose node is cut off for a minute, just before it asks for the lock."""
    client, file, locked = cluster.client(), io.BytesIO(), transfer._locked
    transfer.upload(client, "shop", 0, [DATABASE])
    [node] = [node for node, served in cluster.served.items() if served.pipes]

    def after_a_cut(*arguments):
        cluster.partition(*(cluster.served if cuts_all else [node]))
        cluster.run(2)
        cluster.after(60, cluster.heal)
        return locked(*arguments)

    monkeypatch.setattr(transfer, "_PATIENT_SETBACKS", 0)
    monkeypatch.setattr(transfer, "_locked", after_a_cut)
    transfer.download(client, "shop", file)
    return file.getvalue()


def test_an_export_leaves_a_node_that_is_cut_off(monkeypatch: pytest.MonkeyPatch) -> None:
    cluster = SimulatedCluster()
    assert _export(cluster, monkeypatch, cuts_all=False) == DATABASE
    assert cluster.now < 20


@pytest.mark.slow
def test_an_export_fails_without_a_quorum(monkeypatch: pytest.MonkeyPatch) -> None:
    with pytest.raises(redis.ConnectionError) as raised:
        _export(SimulatedCluster(), monkeypatch, cuts_all=True)
    assert not isinstance(raised.value, quoit.OutcomeUnknown)
