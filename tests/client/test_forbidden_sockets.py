"""Test suites replace `socket.socket` to keep their tests off the network."""

import socket
from unittest.mock import MagicMock

import pytest

import quoit
from quoit.client.simulated import SimulatedCluster
from tests.client.test_closed_while_sending import node

__all__ = ["node"]


def _refuse(*args, **options):
    raise RuntimeError("tests must not use the network")


@pytest.mark.parametrize("guard", [_refuse, MagicMock(), None], ids=["function", "mock", "none"])
def test_a_client_closes_its_socket_while_new_ones_are_forbidden(node, monkeypatch, guard):
    db = quoit.connect(f"redis://{node.address}", single_connection_client=True)
    db.set("k", 1)
    own = db.connection._sock
    with monkeypatch.context() as patch:
        patch.setattr(socket, "socket", guard)
        db.close()
    assert own.fileno() == -1


@pytest.mark.slow
def test_a_simulated_cluster_loses_a_node_while_sockets_are_forbidden(monkeypatch):
    cluster = SimulatedCluster()
    monkeypatch.setattr(socket, "socket", _refuse)
    with cluster.client() as db:
        assert db.incr("k") == 1
        cluster.kill(1)
        assert db.incr("k") == 2


@pytest.mark.slow
def test_the_debug_log_does_not_look_up_the_name_of_a_simulated_node(monkeypatch, caplog):
    cluster = SimulatedCluster()
    caplog.set_level("DEBUG", logger="redis")
    monkeypatch.setattr(socket, "getaddrinfo", _refuse)
    with cluster.client() as db:
        assert db.incr("k") == 1
        cluster.after(0.0001, cluster.kill, 1)
        assert db.incr("k") == 2
