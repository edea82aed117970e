"""A machine starts with one more worker, and the cluster's TLS has changed while it was down. The new worker
asks to join before the others have renewed `ca.pem` and their records."""

import ssl
from pathlib import Path
from typing import Any

import msgspec
import pytest

from quoit.base.errors import BadRequest
from quoit.cli import join
from quoit.cli.config import WORKER, ServeConfig
from quoit.cli.credentials import known
from quoit.node.config import PeerAddress
from quoit.runtime.authority import Authority, fingerprint_of
from quoit.runtime.disk import RealDisk
from quoit.runtime.nodes_file import read_view
from tests.unit.cli.test_worker_settings import has_run

SECRET = "s" * 32
OLD_CA = Authority(b"o" * 32, "local").certificate

after_each_change = pytest.mark.parametrize(
    "stored", ["", OLD_CA], ids=["plain was on", "the secret was changed"]
)


@pytest.fixture(autouse=True)
def cluster(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """An admin port that answers only those who trust the authority of SECRET."""
    has_run(tmp_path, 1, PeerAddress(5, "n5"), (1,))
    answers = {
        "/v1/cluster": msgspec.to_builtins(read_view(RealDisk(str(tmp_path / "worker-1")))),
        "/v1/status": {"record_version": 9, "tls": {"plain": False}},
        "/v1/nodes": {"id": 6, "name": "n6"},
    }

    def ask(admin: str, path: str, *more: object) -> Any:
        trusted = known.ca and fingerprint_of(ssl.PEM_cert_to_DER_cert(known.ca))
        if trusted != Authority(SECRET.encode(), "local").fingerprint:
            raise PermissionError("not trusted")
        return answers[path]

    monkeypatch.setattr(join, "ask", ask)
    monkeypatch.setattr(join, "fetch_status", lambda admin: ask(admin, "/v1/status"))
    monkeypatch.setenv(WORKER, "1")


def new_worker(home: Path, **settings: Any) -> ServeConfig:
    return ServeConfig(data_dir=str(home / "worker-2"), join="a.test:7400", **settings)


@after_each_change
def test_a_new_worker_joins_with_the_authority_of_its_secret(tmp_path, monkeypatch, stored):
    monkeypatch.setattr(known, "ca", stored)
    assert join.joined(new_worker(tmp_path, secret=SECRET)).node_id == 6


@after_each_change
def test_a_new_worker_refuses_plain_connections_from_the_start(tmp_path, monkeypatch, stored):
    monkeypatch.setattr(known, "ca", stored)
    assert join.must_refuse_plain(new_worker(tmp_path, secret=SECRET))


@pytest.mark.parametrize("settings", [{"secret": SECRET, "plain": True}, {"secret": "x" * 32}, {}])
def test_a_worker_without_that_authority_is_refused(tmp_path, monkeypatch, settings):
    monkeypatch.setattr(known, "ca", OLD_CA)
    with pytest.raises(BadRequest, match="not trusted"):
        join.joined(new_worker(tmp_path, **settings))
    assert known.ca == OLD_CA
