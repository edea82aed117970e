"""How new workers get the cluster's authority if the user has chosen the secret and the password."""

import ssl
from pathlib import Path

import pytest

from quoit.cli import securing
from quoit.cli.config import WORKER, settled
from quoit.cli.credentials import Credentials
from quoit.cli.securing import protect
from quoit.cluster.state import ClusterState, NodeRecord, Settings
from quoit.node.config import PeerAddress
from quoit.runtime.authority import Authority, fingerprint_of
from quoit.runtime.disk import RealDisk
from quoit.runtime.record_file import write_record
from tests.known_limits import beyond
from tests.unit.cli.test_worker_settings import has_run

SECRET = "s" * 32
CA = Authority(SECRET.encode(), "local").certificate
TOKEN = "t." + fingerprint_of(ssl.PEM_cert_to_DER_cert(CA))
OWN = {"host": "10.0.0.2", "secret": SECRET, "password": "word", "join": "a.test:7400"}


def credentials_of_worker(patch: pytest.MonkeyPatch, directory: Path, **more: str) -> Credentials:
    """What the process of the worker with this directory knows when it asks to join."""
    patch.setattr(securing, "known", known := Credentials())
    patch.setenv(WORKER, "1")
    protect({**OWN, **more, "data_dir": str(directory)}, {})
    return known


def test_workers_get_the_authority_that_their_token_names(tmp_path, monkeypatch):
    monkeypatch.setattr(securing, "known", Credentials())
    monkeypatch.setattr(securing, "fetch_authorities", lambda join: {"pem": CA})
    home = tmp_path / "data"
    protect({**OWN, "join_token": TOKEN, "data_dir": str(home), "workers": 2}, {}).save()
    known = credentials_of_worker(monkeypatch, home / "worker-1", join_token=TOKEN)
    assert (known.ca, known.token) == (CA, TOKEN)
    assert [file.name for file in home.iterdir()] == ["ca.pem"]


@pytest.mark.parametrize("plain", [False, True])
@pytest.mark.parametrize(("member", "new"), [(1, 2), (2, 1)])
def test_a_new_worker_uses_tls_if_another_one_knows_that_plain_is_off(
    tmp_path, monkeypatch, plain, member, new
):
    has_run(tmp_path, member, PeerAddress(5, "n5"), (1,))
    record = ClusterState(
        version=3, nodes=(NodeRecord(id=5, name="n5"),), settings=Settings(plain=plain)
    )
    write_record(RealDisk(str(tmp_path / f"worker-{member}")), record)
    (tmp_path / "ca.pem").write_text(CA)
    known = credentials_of_worker(monkeypatch, tmp_path / f"worker-{new}")
    assert known.ca == ("" if plain else CA)


@pytest.mark.parametrize("workers", [1, 2])
def test_a_password_without_a_secret_keeps_only_a_single_node_from_securing_itself(
    tmp_path, monkeypatch, workers
):
    """Workers need a secret to talk to each other, and whoever makes one is secured."""
    monkeypatch.setattr(securing, "known", Credentials())
    values = {"data_dir": str(tmp_path), "host": "10.0.0.2", "password": "word", "workers": workers}
    protection = protect(values, {})
    config = settled(protection.values)
    found = (list(protection.new), protection.options(config).node.plain, config.admin_host)
    assert found == (([], True, "127.0.0.1") if workers == 1 else (["secret"], False, "0.0.0.0"))
    assert config.password == "word"


@pytest.mark.parametrize("name", ["password", "secret"])
@pytest.mark.parametrize(
    "is_supervised", [True, beyond("only a supervised worker reads the machine's files", False)]
)
def test_a_worker_has_the_password_and_the_secret_of_its_machine(
    tmp_path, monkeypatch, is_supervised, name
):
    """docs/how-to/change-a-cluster.md warns against serving a worker's directory by itself."""
    monkeypatch.setattr(securing, "known", Credentials())
    has_run(tmp_path, 1, PeerAddress(1, "n1"), (1,))
    (tmp_path / name).write_text(SECRET)
    if is_supervised:
        monkeypatch.setenv(WORKER, "1")
    protection = protect({"data_dir": str(tmp_path / "worker-1")}, {})
    assert getattr(settled(protection.values), name) == SECRET
