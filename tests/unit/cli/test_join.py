"""What a node that has just joined says about itself, and whose addresses `--join` adopts."""

import asyncio
import ssl
from contextlib import nullcontext
from types import SimpleNamespace
from typing import Any
from unittest.mock import Mock

import msgspec
import pytest

from quoit.base.errors import BadRequest
from quoit.cli import arrival, join
from quoit.cli.admin_client import AdminError
from quoit.cli.arrival import spare_text
from quoit.cli.config import WORKER, ServeConfig
from quoit.cli.credentials import Credentials, known
from quoit.cluster.changes import Join, NodeSeen, PlaceShards, Refused
from quoit.cluster.observed import fingerprint
from quoit.cluster.rules import change_cluster
from quoit.cluster.state import ClusterState, NodeRecord, Settings
from quoit.node.config import NodeConfig, PeerAddress
from quoit.runtime.authority import Authority
from quoit.runtime.disk import RealDisk
from quoit.runtime.nodes_file import view_of
from quoit.storage.peer_marks import PeerMark, PeerMarks, read_peer_marks, write_peer_marks
from quoit.wire.handshake import join_proof
from tests.unit.cluster.test_decide import record


def _planned(state: ClusterState, *replicas: int) -> ClusterState:
    shards = tuple(msgspec.structs.replace(one, replicas=replicas) for one in state.shards)
    return change_cluster(state, PlaceShards(shards, fingerprint(state)), 0)


def test_a_node_that_gets_no_replica_says_so_when_that_is_decided() -> None:
    state: ClusterState = record(nodes=3, shards=1)
    node = NodeRecord(id=4, name="n4")
    state = change_cluster(state, Join(node), 0)
    assert spare_text(_planned(state, 1, 2, 3), 4) is None
    state = change_cluster(state, NodeSeen(node), 0)
    assert spare_text(state, 4) is None
    assert "split a shard" in (spare_text(_planned(state, 1, 2, 3), 4) or "")
    assert spare_text(_planned(state, 1, 2, 4), 4) == ""


def test_a_node_whose_share_is_too_small_is_promised_no_split() -> None:
    node = NodeRecord(id=4, name="n4", weight=0.2)
    state = change_cluster(record(nodes=3, shards=4), Join(node), 0)
    state = change_cluster(state, NodeSeen(node), 0)
    text = spare_text(_planned(state, 1, 2, 3), 4) or ""
    assert "weight" in text and "more nodes than replicas" not in text and "will split" not in text


@pytest.mark.parametrize(
    ("theirs", "founders", "adopted"),
    [
        ({1: "11", 2: "22", 3: "33"}, [1, 2], True),
        ({1: "71", 2: "72", 3: "73"}, [1, 2], False),
        ({1: "11", 2: "72"}, [1, 2], True),  # Node 2 was replaced.
        ({1: "", 2: "", 3: "33"}, [1, 2], True),  # Node 3 has met nobody so far.
        ({3: "73", 4: "74"}, [3, 4], False),
        # Older releases name no directories.
        ({1: None, 2: None}, [2, 1], True),
        ({1: None, 2: None}, None, True),
        ({1: None, 2: None, 3: None}, [1, 2, 3], False),
    ],
)
def test_a_node_adopts_no_addresses_from_another_cluster_of_the_same_name(
    theirs: dict[int, str | None],
    founders: list[int] | None,
    adopted: bool,
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    def ask(admin: str, path: str) -> dict[str, Any]:
        if founders is None:
            raise PermissionError("no right")
        return {"founders": founders}

    monkeypatch.setattr(arrival, "ask", ask)
    peers = [
        {"id": node, "name": f"n{node}", "host": "127.0.0.1", "resp_port": 1, "peer_port": 2}
        | ({} if directory is None else {"directory": directory})
        for node, directory in theirs.items()
    ]
    monkeypatch.setattr(
        arrival, "fetch_status", lambda admin: {"cluster_id": "local", "peers": peers}
    )
    learned: list[Any] = []
    config = SimpleNamespace(cluster_id="local", founders=(1, 2))
    member = SimpleNamespace(config=config, directories=lambda: {1: 11, 2: 22})
    driver: Any = SimpleNamespace(member=member, learn_nodes=learned.append)
    asyncio.run(arrival.find_others(driver, "other:1"))
    assert bool(learned) == adopted


@pytest.mark.parametrize(
    ("own", "accepted", "joins"),
    [
        (["old", "new"], [["old"]], True),
        (["new", "old"], [["old"], ["new"], ["old", "new"]], True),
        (["new", "old"], [["new"]], True),
        (["old", "new"], [["old", "new"]], True),  # A release before protocol 8.
        (["new", "old"], [["old"]], False),  # Its peers would refuse its handshakes.
        (["new"], [["old"]], False),
    ],
)
def test_a_node_joins_while_the_secret_is_changed(own, accepted, joins, tmp_path, monkeypatch):
    def text(lines):
        return "\n".join(line * 11 for line in lines)

    def ask(admin, path, body, timeout_s):
        if body["proof"] not in [join_proof(text(one).encode(), "c", body) for one in accepted]:
            raise AdminError(403, {"code": "WRONG_SECRET"})
        return {"id": 4}

    monkeypatch.setattr(join, "ask", ask)
    config = ServeConfig(data_dir=str(tmp_path), secret=text(own))
    with nullcontext() if joins else pytest.raises(AdminError):
        assert join._register(config, "c", 0) == {"id": 4}


@pytest.mark.parametrize("told", [{"directories": {"1": 11, "3": 33}}, {}], ids=["new", "old"])
def test_a_new_node_knows_only_the_directories_of_the_cluster_that_it_has_joined(
    told, tmp_path, monkeypatch
):
    """Marks from another cluster would make it refuse sound members, which then stop for good."""
    config = NodeConfig(
        cluster_id="local", node_id=1, nodes=(PeerAddress(1, "n1", "127.0.0.1", 1, 2),)
    )
    view = msgspec.to_builtins(view_of(config, config.nodes))
    answers = {"/v1/cluster": view, "/v1/nodes": {"id": 4, "name": "n4", **told}}
    monkeypatch.setattr(join, "ask", lambda admin, path, *_: answers[path])
    disk = RealDisk(str(tmp_path))
    write_peer_marks(disk, PeerMarks({1: PeerMark(71, 0, 0), 2: PeerMark(72, 0, 0)}))
    join._ask_for_number(ServeConfig(data_dir=str(tmp_path), join="127.0.0.1:1"))
    known = {str(node): mark.directory for node, mark in read_peer_marks(disk).marks.items()}
    assert known == told.get("directories", {})


@pytest.mark.parametrize(
    ("factor", "own", "warns"),
    [
        (1, {"host": "db2"}, True),
        (1, {"zone": "other"}, True),
        (3, {"host": "db2"}, False),
        (1, {}, False),
        (1, {"host": "db2", "observer": True}, False),
    ],
)
def test_another_machine_warns_if_the_cluster_keeps_one_copy(monkeypatch, factor, own, warns):
    nodes = NodeRecord(id=1, name="n1"), NodeRecord(id=2, name="n2", **own)
    old = ClusterState(nodes=nodes, settings=Settings(replication_factor=1))
    cluster = SimpleNamespace(state=ClusterState(), is_heard=True)
    copies = [
        (old, False),
        (ClusterState(nodes=nodes, settings=Settings(replication_factor=factor)), True),
    ]

    async def hear(_):
        cluster.state, cluster.is_heard = copies.pop(0)

    monkeypatch.setattr(arrival, "asyncio", SimpleNamespace(sleep=hear))
    monkeypatch.setattr(arrival, "logger", logger := Mock())
    asyncio.run(arrival.warn_of_one_copy(Mock(cluster=cluster, config=Mock(node_id=2))))
    assert ("quoit settings replication_factor 3" in str(logger.warning.call_args)) == warns
    # While `rebalance` is off, the shards may still have more copies.
    assert ("is set to keep" in str(logger.warning.call_args)) == warns


@pytest.mark.parametrize(("status", "is_final"), [(409, True), (503, False), (504, False)])
def test_only_a_refusal_ends_the_attempts_to_join(status, is_final, tmp_path, monkeypatch):
    """The status is 504 if the record's leader dies during the request."""
    monkeypatch.setattr(join, "ask", Mock(side_effect=AdminError(status, {})))
    with pytest.raises(BadRequest) as caught:
        join.joined(ServeConfig(data_dir=str(tmp_path), join="there"))
    assert isinstance(caught.value, join.NotNow) != is_final


@pytest.mark.parametrize("has_authority", [False, True])
def test_a_node_is_told_to_give_an_authority_only_if_it_would_use_it(
    has_authority, tmp_path, monkeypatch
):
    refusal = ssl.SSLCertVerificationError(1, "CERTIFICATE_VERIFY_FAILED")
    refusal.verify_message = "self-signed certificate in certificate chain"
    ca = Authority(b"s" * 32, "shop").certificate if has_authority else ""
    monkeypatch.setattr("quoit.cli.admin_client.known", Credentials(ca=ca, node_key="key"))
    monkeypatch.setattr("quoit.cli.admin_client._Connection.connect", Mock(side_effect=refusal))
    with pytest.raises(BadRequest, match="another cluster" if has_authority else "give --ca"):
        join.joined(ServeConfig(data_dir=str(tmp_path), join="https://there:7400"))


def _nonces(statuses, tmp_path, monkeypatch):
    """The nonces of attempts to join from one directory, which fail with these statuses."""
    nonces = []
    monkeypatch.setattr(join, "_PATIENCE_S", -1)
    for status in statuses:
        error = AdminError(status, {"code": "ANY"})
        monkeypatch.setattr(join, "ask", ask := Mock(side_effect=error))
        with pytest.raises(AdminError):
            join._register(ServeConfig(data_dir=str(tmp_path), secret="s" * 32), "c", 0)
        nonces.append(ask.call_args.args[2]["nonce"])
    return nonces


@pytest.mark.parametrize("status", [403, 409, 503])
def test_a_refused_join_leaves_no_nonce_that_copies_of_the_machine_would_share(
    status, tmp_path, monkeypatch
):
    assert len(set(_nonces([status, status], tmp_path, monkeypatch))) == 2


def test_a_refusal_keeps_the_nonce_of_an_attempt_whose_outcome_is_unknown(tmp_path, monkeypatch):
    assert len(set(_nonces([504, 403, 503, 504], tmp_path, monkeypatch))) == 1


@pytest.mark.parametrize("status", [409, 503])
def test_a_refusal_keeps_the_nonce_after_an_error_of_a_proxy(status, tmp_path, monkeypatch):
    errors = [AdminError(503, {}), AdminError(status, {"code": "ANY"}), AdminError(429, {})]
    monkeypatch.setattr(join, "ask", ask := Mock(side_effect=errors))
    monkeypatch.setattr(join, "_RETRY_S", 0)
    with pytest.raises(AdminError):
        join._register(ServeConfig(data_dir=str(tmp_path), secret="s" * 32), "c", 0)
    assert join._own_nonce(str(tmp_path)) == ask.call_args.args[2]["nonce"]


@pytest.mark.parametrize(
    ("is_worker", "needs_token", "refusal"),
    [(True, False, ""), (True, True, "needs a token"), (False, False, "has expired")],
)
def test_a_worker_joins_although_its_machine_still_has_an_expired_token(
    is_worker, needs_token, refusal, tmp_path, monkeypatch
):
    """A node of a release without Quoit-Key needs a token from every other machine."""

    def ask(admin, path, body, timeout_s):
        assert body["proof"] == join_proof(b"s" * 32, "c", body)
        if needs_token and not body["token"]:
            raise AdminError(403, {"code": "TOKEN_NEEDED", "message": "joining needs a token"})
        state = ClusterState(nodes=(NodeRecord(id=1, name="n1"),))
        try:
            change_cluster(state, Join(NodeRecord(id=0, name="", host="db2"), body["token"]), 0)
        except Refused as error:
            raise AdminError(409, {"code": "REFUSED", "message": str(error)}) from None
        return {"id": 2}

    monkeypatch.setattr(join, "ask", ask)
    if is_worker:
        monkeypatch.setenv(WORKER, "1")
    config = ServeConfig(data_dir=str(tmp_path), secret="s" * 32, join_token="old")
    with pytest.raises(AdminError, match=refusal) if refusal else nullcontext():
        assert join._register(config, "c", 0) == {"id": 2}


@pytest.mark.parametrize("has_authority", [False, True])
def test_an_added_worker_sends_a_token_with_a_dot_only_with_tls(
    has_authority, tmp_path, monkeypatch
):
    monkeypatch.setattr(join, "ask", ask := Mock())
    monkeypatch.setattr(known, "ca", "an authority" if has_authority else "")
    monkeypatch.delenv("QUOIT_CA", raising=False)
    monkeypatch.setenv(WORKER, "1")
    config = ServeConfig(data_dir=str(tmp_path), join="a.test:7400", join_token="a.b")
    join._register(config, "c", 0)
    assert ask.call_args.args[2]["token"] == ("a.b" if has_authority else "")


@pytest.mark.parametrize(("is_worker", "token"), [(False, ""), (False, "a"), (True, "a")])
def test_a_join_without_tls_does_not_read_quoit_ca(is_worker, token, tmp_path, monkeypatch):
    monkeypatch.setattr(join, "ask", ask := Mock())
    monkeypatch.setattr(known, "ca", "")
    monkeypatch.setenv("QUOIT_CA", str(tmp_path / "missing.pem"))
    if is_worker:
        monkeypatch.setenv(WORKER, "1")
    config = ServeConfig(data_dir=str(tmp_path), join="http://a.test:7400", join_token=token)
    join._register(config, "c", 0)
    assert ask.call_args.args[2]["token"] == token
