"""A node that has moved finds the others with `--join`, although their TLS changed while it was away."""

import asyncio
import ssl
from types import SimpleNamespace
from typing import Any

import pytest
from structlog.testing import capture_logs

from quoit.cli import arrival
from quoit.cli.credentials import known

OWN_CA = "the authority of the node's secret"
PEER = {"id": 2, "name": "n2", "host": "b.test", "directory": "22"}


def found(authority: str | None) -> list[str]:
    """The hosts that a node learns, if it has this authority. With None, it has no TLS."""
    learned: list[Any] = []
    certificates = None if authority is None else SimpleNamespace(ca=authority)
    driver: Any = SimpleNamespace(
        member=SimpleNamespace(
            config=SimpleNamespace(cluster_id="local"), directories=lambda: {2: 22}
        ),
        encryption=SimpleNamespace(certificates=certificates),
        learn_nodes=learned.extend,
    )
    asyncio.run(arrival.find_others(driver, "b.test:7400"))
    return [peer.host for peer in learned]


def answer_with_tls(admin: str) -> dict[str, Any]:
    if known.ca != OWN_CA:
        raise PermissionError("needs TLS")
    return {"cluster_id": "local", "peers": [PEER]}


@pytest.mark.parametrize("stored", ["", "old"], ids=["plain was on", "the secret was changed"])
def test_a_node_finds_the_others_with_the_authority_of_its_secret(monkeypatch, stored):
    monkeypatch.setattr(known, "ca", stored)
    monkeypatch.setattr(arrival, "fetch_status", answer_with_tls)
    assert found(OWN_CA) == ["b.test"]


@pytest.mark.parametrize("authority", [None, "", "another"])
def test_a_node_without_that_authority_ignores_the_address(monkeypatch, authority):
    monkeypatch.setattr(known, "ca", "")
    monkeypatch.setattr(arrival, "fetch_status", answer_with_tls)
    assert found(authority) == []
    assert known.ca == ""


def test_the_refusal_of_a_node_without_tls_is_reported(monkeypatch):
    def refuse(admin: str) -> None:
        raise ssl.SSLError("wrong version number") if known.ca else PermissionError("no password")

    monkeypatch.setattr(known, "ca", "")
    monkeypatch.setattr(arrival, "fetch_status", refuse)
    with capture_logs() as lines:
        assert found(OWN_CA) == []
    assert [(line["event"], line["reason"]) for line in lines] == [("join_ignored", "no password")]
