"""A node that has moved finds the others with `--join`, although their TLS changed while it was away."""

import asyncio
import json
import ssl
from types import SimpleNamespace
from typing import Any

import pytest
from structlog.testing import capture_logs

from quoit.cli import admin_client, arrival
from quoit.cli.credentials import known
from quoit.cli.securing import protect
from quoit.node.config import PeerAddress
from tests.unit.cli.test_worker_settings import has_run
from tests.unit.cli.test_workers_with_tls import CA, SECRET, TOKEN

OWN_CA = "the authority of the node's secret"
PEER = {"id": 2, "name": "n2", "host": "b.test", "directory": "22"}


def found(authority: str | None, join: str = "b.test:7400") -> list[str]:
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
    asyncio.run(arrival.find_others(driver, join))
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


@pytest.mark.parametrize("join", ["b.test:7400", "http://b.test:7400"])
def test_the_address_that_has_served_a_token_also_serves_later_starts(tmp_path, monkeypatch, join):
    def refuse_plain(connection, *request):
        status = json.dumps({"cluster_id": "local", "peers": [PEER]}).encode()
        return (200, status) if connection._tls else (426, b"")

    for name in list(vars(known)):
        monkeypatch.setattr(known, name, "")
    monkeypatch.setattr(admin_client, "_exchange", refuse_plain)
    has_run(tmp_path, 1, PeerAddress(5, "n5"), (1,))
    home = tmp_path / "worker-1"
    for name, text in {"secret": SECRET, "password": "word", "ca.pem": CA}.items():
        (home / name).write_text(text)
    values = {"data_dir": str(home), "host": "10.0.0.2", "join": join, "join_token": TOKEN}
    assert found(CA, protect(values, {}).values["join"]) == ["b.test"]
