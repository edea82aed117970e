"""The id of a connection means nothing on another node, or after a restart."""

import os

import pytest

from quoit.client.simulated import SimulatedCluster
from quoit.gateways.resp.gateway import RespGateway, settings_of_process


@pytest.mark.slow
def test_a_kill_that_is_sent_again_hits_nobody_on_the_next_node() -> None:
    cluster = SimulatedCluster()
    target, other, admin = cluster.client(1), cluster.client(2), cluster.client()
    target_id, other_id = target.client_id(), other.client_id()
    admin.ping()
    cluster.pause(1)
    assert admin.client_kill_filter(_id=target_id) == 0
    assert other.client_id() == other_id


@pytest.mark.slow
def test_a_node_has_new_ids_after_a_restart() -> None:
    cluster = SimulatedCluster(1)
    before = cluster.client().client_id()
    cluster.kill(1)
    cluster.restart(1)
    assert cluster.client().client_id() != before


def test_each_process_draws_its_ids(monkeypatch: pytest.MonkeyPatch) -> None:
    ids = []
    for byte in (b"\x00", b"\xff"):
        monkeypatch.setattr(os, "urandom", byte.__mul__)
        ids.append(RespGateway(settings_of_process()).next_id())
    assert ids == [1, 2**30]
