"""A removed node asks whether it was taken back, although the cluster's TLS has changed meanwhile."""

import ssl
from pathlib import Path

import pytest

from quoit.cli import join
from quoit.cli.config import ServeConfig
from quoit.cli.credentials import known
from quoit.cluster.state import DEAD
from quoit.runtime.authority import Authority, fingerprint_of
from tests.unit.cli.test_recommission import disk, entry

__all__ = ["disk"]
pytestmark = pytest.mark.usefixtures("disk")

SECRET = "s" * 32
OLD_CA = Authority(b"o" * 32, "local").certificate


def answer_with_tls(admin: str, path: str) -> object:
    """An admin port that answers only those who trust the authority of SECRET."""
    trusted = known.ca and fingerprint_of(ssl.PEM_cert_to_DER_cert(known.ca))
    if trusted != Authority(SECRET.encode(), "local").fingerprint:
        raise PermissionError("needs TLS")
    return entry(DEAD)


def returns(directory: Path, **settings) -> bool:
    join.joined(ServeConfig(data_dir=str(directory), **settings))
    return not join.is_shut_out(str(directory), [])


@pytest.mark.parametrize("stored", ["", OLD_CA], ids=["plain was on", "the secret was changed"])
def test_a_removed_node_returns_with_the_authority_of_its_secret(tmp_path, monkeypatch, stored):
    monkeypatch.setattr(known, "ca", stored)
    monkeypatch.setattr(join, "ask", answer_with_tls)
    assert returns(tmp_path, secret=SECRET)


@pytest.mark.parametrize("settings", [{"secret": SECRET, "plain": True}, {"secret": "x" * 32}, {}])
def test_a_node_without_that_authority_stays_out(tmp_path, monkeypatch, settings):
    monkeypatch.setattr(known, "ca", "")
    monkeypatch.setattr(join, "ask", answer_with_tls)
    assert not returns(tmp_path, **settings)


def test_a_wrong_address_does_not_make_a_node_ask_its_plain_cluster_with_tls(tmp_path, monkeypatch):
    def answer(admin: str, path: str) -> object:
        if admin == "other.test:1":
            raise PermissionError("needs TLS")
        if known.ca:
            raise ssl.SSLError("wrong version number")
        return entry(DEAD)

    monkeypatch.setattr(known, "ca", "")
    monkeypatch.setattr(join, "ask", answer)
    assert returns(tmp_path, secret=SECRET, join="other.test:1")
