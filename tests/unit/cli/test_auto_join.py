"""With `auto_join`, nodes that have the same settings find their places."""

import asyncio
from contextlib import closing
from pathlib import Path
from typing import Any

import msgspec
import pytest

from quoit.base.errors import BadRequest
from quoit.cli import auto_join
from quoit.cli.auto_join import placed
from quoit.cli.config import ServeConfig, node_options, settled
from quoit.cli.credentials import Credentials, known
from quoit.cli.join import joined
from quoit.cli.listening import Unusable
from quoit.cli.securing import protect
from quoit.cluster.record import WAS_REMOVED
from quoit.cluster.state import ClusterState
from quoit.node.rollback_guard import RollbackGuard, Standing
from quoit.runtime.disk import RealDisk
from quoit.runtime.nodes_file import completed, read_view, view_of, write_view
from quoit.runtime.record_file import write_record
from quoit.runtime.spares import SparedEngine
from quoit.shard.state import ShardState, encode_state, state_key
from quoit.storage.peer_marks import PeerMark, PeerMarks, write_peer_marks
from quoit.wire.handshake import join_proof
from tests.unit.runtime.test_former_peers import lose, run_cluster

PEERS = ["1=a.test:7401", "2=b.test:8401/8379/8400@west", "3=c.test:7401"]


@pytest.fixture(autouse=True)
def ready(monkeypatch: pytest.MonkeyPatch) -> set[str]:
    """The admin addresses at which a node is ready."""
    admins = {"b.test:8400", "c.test:7400"}

    def download(admin: str, path: str) -> bytes:
        if admin not in admins:
            raise ConnectionRefusedError("nobody is there")
        return b"ok\n"

    monkeypatch.setattr(auto_join, "download", download)
    monkeypatch.setattr(auto_join, "_PATIENCE_S", 0)
    for name, value in vars(Credentials()).items():
        monkeypatch.setattr(known, name, value)
    return admins


def given(directory: Path, host: str, **more: Any) -> dict[str, Any]:
    shared = {"auto_join": "true", "peers": PEERS, "secret": "s" * 32, "password": "p"}
    return {**shared, "data_dir": str(directory), "host": host, **more}


def config_at(directory: Path, host: str, **more: Any) -> ServeConfig:
    return settled(placed(given(directory, host, **more)))


def has_run(directory: Path, own: int, refused: str = "") -> None:
    """Leave the files of a node that has run at b.test with this number."""
    node = completed(node_options(config_at(directory, "b.test")).node, None)
    disk = RealDisk(str(directory))
    write_view(disk, msgspec.structs.replace(view_of(node, node.nodes), own=own))
    write_peer_marks(disk, PeerMarks(refused=refused))
    (directory / "log").mkdir()
    (directory / "log" / "1.log").write_text("entries")


def test_a_founder_has_the_number_ports_and_zone_of_its_host(tmp_path: Path) -> None:
    config = config_at(tmp_path, "b.test", join="c.test:7400")
    assert (config.node_id, config.resp_port, config.zone, config.join) == (2, 8379, "west", "")


@pytest.mark.parametrize("off", [False, "false"])
def test_without_the_setting_the_host_means_nothing(tmp_path: Path, off: object) -> None:
    assert joined(config_at(tmp_path, "b.test", auto_join=off)).node_id == 1


def test_any_other_host_joins_at_a_founder_that_is_ready(tmp_path: Path) -> None:
    config = config_at(tmp_path, "d.test")
    assert (config.node_id, config.peers, config.join) == (0, [], "b.test:8400")
    assert config_at(tmp_path, "d.test", join="c.test:7400").join == "c.test:7400"


def test_it_never_begins_a_cluster_of_its_own(tmp_path: Path, ready: set[str]) -> None:
    ready.clear()
    with pytest.raises(Unusable, match=r"a\.test:7400: nobody is there"):
        config_at(tmp_path, "d.test")


@pytest.mark.parametrize("own", [2, 5])
def test_the_directory_says_who_the_node_is(tmp_path: Path, ready: set[str], own: int) -> None:
    has_run(tmp_path, own)
    ready.clear()
    config = joined(config_at(tmp_path, "b.test"))
    assert (node_options(config).node.own.id, config.peer_port) == (own, 8401)


def test_a_founder_on_the_machine_of_another_one_tells_the_others_so(tmp_path: Path) -> None:
    """They would look for it at the host in the list. That may be old for another founder, too."""
    has_run(tmp_path, 2)
    disk = RealDisk(str(tmp_path))
    view = read_view(disk)
    other = msgspec.structs.replace(view.nodes[2], host="e.test", moves=1)
    view = msgspec.structs.replace(view, nodes=(*view.nodes[:2], other))
    write_view(disk, view)
    node = completed(node_options(joined(config_at(tmp_path, "c.test"))).node, view)
    assert (node.own.id, node.own.host, node.own.peer_port, node.own.moves) == (
        2,
        "c.test",
        7401,
        1,
    )
    assert other in node.nodes
    assert (node.founders, node.founder_zones) == (view.founders, view.founder_zones)


def test_a_founder_whose_host_is_not_listed_keeps_its_entry_and_warns(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    """Behind NAT, the others reach it only at the address in the list."""
    has_run(tmp_path, 2)
    own = node_options(joined(config_at(tmp_path, "10.0.0.2", peer_port=7401))).node.own
    assert (own.id, own.host, own.peer_port) == (2, "b.test", 8401)
    assert "look for node 2 at b.test" in capsys.readouterr().err


@pytest.mark.parametrize("host", ["b.test", "0.0.0.0", "::", None])
def test_a_founder_without_another_host_keeps_that_of_the_list(
    tmp_path: Path, host: str | None, capsys: pytest.CaptureFixture[str]
) -> None:
    has_run(tmp_path, 2)
    values = {name: value for name, value in given(tmp_path, host).items() if value is not None}
    assert node_options(joined(settled(placed(values)))).node.own.host == "b.test"
    assert not capsys.readouterr().err


@pytest.mark.parametrize("host", ["b.test", "10.0.0.2", "0.0.0.0", None])
def test_a_founder_listens_on_the_ports_that_it_tells_the_others(
    tmp_path: Path, host: str | None
) -> None:
    has_run(tmp_path, 2)
    values = {name: value for name, value in given(tmp_path, host).items() if value is not None}
    config = joined(settled(placed(values)))
    own = node_options(config).node.own
    assert (own.peer_port, own.resp_port, own.admin_port, own.zone) == (8401, 8379, 8400, "west")
    assert (config.peer_port, config.resp_port, config.admin_port) == (8401, 8379, 8400)
    assert settled(placed(values | {"peer_port": 7401})).peer_port == 7401


def test_a_refused_empty_disk_is_set_aside_and_the_founder_joins(tmp_path: Path) -> None:
    has_run(tmp_path, 2, refused="it was emptied")
    (tmp_path / "secret").write_text("the operator's")
    for _ in range(2):  # The first start may fail.
        config = config_at(tmp_path, "b.test")
        assert (config.node_id, config.join, config.peer_port) == (0, "c.test:7400", 8401)
    (aside,) = tmp_path.glob("refused-*")
    assert (aside / "log" / "1.log").read_text() == "entries"
    assert {path.name for path in tmp_path.iterdir()} == {aside.name, "lock", "secret"}


def test_a_link_to_another_disk_is_set_aside_with_the_refused_files(tmp_path: Path) -> None:
    """A limit: docs/how-to/run-a-cluster.md"""
    directory, disk = tmp_path / "node", tmp_path / "disk"
    directory.mkdir()
    has_run(directory, 2, refused="it was emptied")
    (directory / "log").rename(disk)
    (directory / "log").symlink_to(disk)
    assert config_at(directory, "b.test").join
    (link,) = directory.glob("refused-*/log")
    assert link.is_symlink() and not (directory / "log").is_symlink()


def test_a_refused_directory_that_was_part_of_the_cluster_stays(tmp_path: Path) -> None:
    """Its node was decommissioned, or somebody has restored it on purpose."""
    has_run(tmp_path, 2, refused="it was removed")
    write_record(RealDisk(str(tmp_path)), ClusterState())
    assert config_at(tmp_path, "b.test").node_id == 2
    assert not list(tmp_path.glob("refused-*"))


def refuse_as_emptied(directory: Path) -> None:
    guard = RollbackGuard(Standing(1, 1, 0), {2: PeerMark(2, 2, 0)})
    refusal = guard.refusal(2, Standing(3, 3, 0))
    write_peer_marks(RealDisk(str(directory)), PeerMarks(refused=refusal))


def test_an_emptied_founder_joins_although_a_newer_node_has_sent_it_the_record(
    tmp_path: Path,
) -> None:
    """A node that has never met the founder's old disk does not refuse the new one."""
    has_run(tmp_path, 2)
    write_record(RealDisk(str(tmp_path)), ClusterState())
    refuse_as_emptied(tmp_path)
    assert config_at(tmp_path, "b.test").join == "c.test:7400"
    assert not list(tmp_path.glob("record.json*"))


@pytest.mark.slow
def test_a_directory_with_data_stays_although_a_peer_knows_another_one(tmp_path: Path) -> None:
    """The lost disk may have come back, after that peer had met the empty one."""
    run_cluster(tmp_path, 1)
    refuse_as_emptied(tmp_path / "n1")
    assert config_at(tmp_path / "n1", "a.test").node_id == 1
    assert not list(tmp_path.glob("n1/refused-*"))


def test_a_founder_that_has_lost_all_its_small_files_does_not_replace_itself(
    tmp_path: Path,
) -> None:
    """A start would write all of them again, except for the record, and the peers would refuse it."""
    run_cluster(tmp_path, 1)
    lose(tmp_path / "n1", "record.json*", "nodes.json*", "node.json")
    assert config_at(tmp_path / "n1", "a.test").node_id == 1
    lose(tmp_path / "n1", "*.json*")
    with pytest.raises(BadRequest, match=r"no node\.json"):
        config_at(tmp_path / "n1", "a.test")


def test_an_emptied_founder_joins_although_it_has_followed_a_newer_node(tmp_path: Path) -> None:
    """A leader that has never met the old disk gives the new one a term and entries, but no record."""
    run_cluster(tmp_path, 1)
    lose(tmp_path / "n1", "record.json*")
    refuse_as_emptied(tmp_path / "n1")
    assert config_at(tmp_path / "n1", "a.test").join == "b.test:8400"


@pytest.mark.slow
@pytest.mark.parametrize("refusal", [WAS_REMOVED, "was restored from an older copy"])
def test_a_directory_with_data_stays_although_it_has_no_copy_of_the_record(
    tmp_path: Path, refusal: str
) -> None:
    """Its node stopped before it first wrote that file, or somebody has removed an unreadable one."""
    run_cluster(tmp_path, 1)
    lose(tmp_path / "n1", "record.json*")
    write_peer_marks(RealDisk(str(tmp_path / "n1")), PeerMarks(refused=f"node 1 {refusal}"))
    assert config_at(tmp_path / "n1", "a.test").node_id == 1
    assert not list(tmp_path.glob("n1/refused-*"))


def test_an_empty_founder_whose_number_was_removed_joins(tmp_path: Path) -> None:
    has_run(tmp_path, 2, refused=f"node 2 {WAS_REMOVED}")
    assert config_at(tmp_path, "b.test").join == "c.test:7400"


@pytest.mark.parametrize("applied", [0, 7])
def test_a_directory_without_a_log_stays_if_its_engine_has_data(
    tmp_path: Path, applied: int
) -> None:
    """In a large cluster, most engines do not have the cluster's record."""
    has_run(tmp_path, 2)
    write_record(RealDisk(str(tmp_path)), ClusterState())
    with closing(SparedEngine(str(tmp_path / "data"))) as engine:
        engine.write([([], {state_key(0): encode_state(ShardState(applied_index=applied))})])
        engine.flush()
    refuse_as_emptied(tmp_path)
    config_at(tmp_path, "b.test")
    assert (tmp_path / "data").exists() == bool(applied)


def test_a_node_that_has_lost_only_its_list_of_nodes_does_not_replace_itself(
    tmp_path: Path,
) -> None:
    (tmp_path / "node.json").write_text("{}")
    with pytest.raises(BadRequest, match=r"no nodes\.json"):
        config_at(tmp_path, "d.test")


@pytest.mark.parametrize("host", ["a.test", "d.test"])
def test_the_cluster_needs_tls_although_it_was_given_a_password(tmp_path: Path, host: str) -> None:
    protection = protect(placed(given(tmp_path, host)), {})
    config = settled(protection.values)
    assert (config.listen, config.admin_host) == ("0.0.0.0", "0.0.0.0")
    assert not protection.options(config).node.plain
    assert "BEGIN CERTIFICATE" in known.ca


def test_the_secret_alone_gives_all_nodes_the_same_password(tmp_path: Path) -> None:
    hosts = ("a.test", "d.test")
    made = [protect(placed(given(tmp_path, host, password="")), {}).new for host in hosts]
    assert made[0]["password"] == made[1]["password"]


@pytest.mark.parametrize(
    ("wrong", "message"),
    [
        ({"node_id": 2}, "leave out node_id"),
        ({"workers": 2}, "leave out node_id, workers"),
        ({"observer": True}, "a.test is in peers"),
        ({"peers": []}, "first nodes in peers"),
        ({"peers": ["1=a.test:1", "2=a.test:2"]}, "a host of its own"),
        ({"secret": "s" * 31}, "at least 32 characters"),
    ],
)
def test_unfit_settings_are_refused(tmp_path: Path, wrong: dict[str, Any], message: str) -> None:
    with pytest.raises(BadRequest, match=message):
        config_at(tmp_path, "a.test", **wrong)


def test_the_proof_of_the_secret_covers_the_wish_to_replace_a_node() -> None:
    from quoit.gateways.admin.nodes import Joins

    request = msgspec.structs.asdict(Joins("a.test", 1, 2, 3))
    older = {name: value for name, value in request.items() if name != "replaces"}
    requests = (older, request, {**request, "replaces": 1}, {**request, "replaces": 2})
    proofs = [join_proof(b"s", "c", one) for one in requests]
    assert proofs[0] == proofs[1]
    assert len(set(proofs)) == 3


@pytest.mark.parametrize("host", ["b.test", "d.test"])
def test_the_machine_that_join_names_returns_after_the_loss_of_its_disk(
    tmp_path: Path, ready: set[str], host: str
) -> None:
    """All machines have the same settings, so `join` is the own address of one of them."""
    ready.remove("b.test:8400")
    (tmp_path / "refused-1").mkdir()
    assert config_at(tmp_path, host, join=f"{host}:8400").join == "c.test:7400"


def test_a_new_node_needs_join_once_all_listed_machines_are_gone(
    tmp_path: Path, ready: set[str]
) -> None:
    """A limit: docs/how-to/run-a-cluster.md"""
    ready.clear()
    ready.add("e.test:7400")
    with pytest.raises(Unusable, match="no other node is ready"):
        config_at(tmp_path, "d.test")
    assert config_at(tmp_path, "d.test", join="e.test:7400").join == "e.test:7400"


def test_an_empty_listed_machine_asks_only_listed_ones_whether_it_was_removed(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A limit: docs/how-to/run-a-cluster.md"""
    asked: list[str] = []

    def ask(admin: str, path: str) -> None:
        asked.append(admin)
        raise ConnectionRefusedError

    monkeypatch.setattr(auto_join, "ask", ask)
    monkeypatch.setattr(auto_join, "_WATCH_S", 0)
    config = config_at(tmp_path, "b.test", join="e.test:7400")
    assert not asyncio.run(auto_join.find_refusal(config, 7, lambda: len(asked) == 4))
    assert asked == ["a.test:7400", "c.test:7400"] * 2


def test_a_password_in_the_join_address_is_not_printed(tmp_path: Path, ready: set[str]) -> None:
    ready.clear()
    with pytest.raises(Unusable, match=r"e\.test:7400") as caught:
        config_at(tmp_path, "d.test", join="https://me:hunter2@e.test:7400")
    assert "hunter2" not in str(caught.value)
