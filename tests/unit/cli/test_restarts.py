"""The settings that `quoit serve` gives to a node whose directory already belongs to a cluster."""

from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

from quoit.base.errors import BadRequest, Corruption
from quoit.cli import join, process, serve, worker_settings
from quoit.cli import workers as supervisor
from quoit.cli.config import node_options, settled
from quoit.cli.credentials import known
from quoit.cli.main import dispatch
from quoit.cli.securing import plain_is_off
from quoit.cluster.state import LIVE, REMOVED, ClusterState, NodeRecord, Settings
from quoit.node.config import NodeConfig, PeerAddress
from quoit.runtime.disk import RealDisk
from quoit.runtime.nodes_file import completed, read_view, view_of, write_view
from quoit.runtime.options import NodeOptions
from quoit.runtime.record_file import write_record
from quoit.storage.identity import Identity, claim
from tests.known_limits import beyond

FOUNDER, JOINED = 1, 2
Start = Callable[..., NodeConfig]


def create(directory: Path, own: int, first: str = "n1", **settings: Any) -> None:
    """Give the directory to a node of a cluster that node 1 has founded and node 2 has joined."""
    nodes = (PeerAddress(FOUNDER, first), PeerAddress(JOINED, "n2"))
    node = NodeConfig(node_id=own, cluster_id="local", nodes=nodes, founders=(FOUNDER,), **settings)
    write_view(RealDisk(str(directory)), view_of(completed(node, None), nodes))


@pytest.fixture
def start(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Start:
    """Runs `quoit serve` with some flags until the node has stored its view, and returns its settings."""
    found = []

    def run_node(options: NodeOptions, *_: object) -> int:
        disk = RealDisk(options.data_dir)
        found.append(completed(options.node, read_view(disk)))
        write_view(disk, view_of(found[-1], found[-1].nodes))
        return 0

    def run(*words: str) -> NodeConfig:
        assert dispatch(["serve", "--data-dir", str(tmp_path), *words]) == 0
        return found[-1]

    monkeypatch.setattr(process, "run_node", run_node)
    monkeypatch.setattr(serve, "open_ports", lambda settings, given: (settings, {}))
    monkeypatch.setattr(known, "node_key", "")
    return run


@pytest.mark.parametrize("own", [FOUNDER, JOINED])
def test_leases_can_be_switched_off_and_on(own: int, start: Start, tmp_path: Path) -> None:
    create(tmp_path, own)
    assert not start("--no-lease").lease_enabled
    assert start("--lease").lease_enabled


@pytest.mark.parametrize("own", [FOUNDER, JOINED])
def test_the_time_outs_can_be_raised_and_lowered_again(
    own: int, start: Start, tmp_path: Path
) -> None:
    create(tmp_path, own)
    for election, heartbeat in ((1000, 200), (300, 60)):
        node = start("--election-timeout-ms", str(election), "--heartbeat-ms", str(heartbeat))
        assert (node.election_timeout_us, node.heartbeat_us) == (election * 1000, heartbeat * 1000)
        assert node.lease_us == 300_000


@pytest.mark.parametrize(
    ("own", "heartbeat_us", "lease"), [(FOUNDER, 60_000, True), (JOINED, 200_000, False)]
)
def test_a_raised_time_out_stays_when_its_setting_is_deleted(
    own: int, heartbeat_us: int, lease: bool, start: Start, tmp_path: Path
) -> None:
    """This pins a limit of docs/reference/settings.md."""
    create(tmp_path, own)
    start("--election-timeout-ms", "1000", "--heartbeat-ms", "200", "--no-lease")
    node = start()
    assert node.election_timeout_us == 1_000_000
    assert (node.heartbeat_us, node.lease_enabled) == (heartbeat_us, lease)


@pytest.mark.parametrize("own", [FOUNDER, JOINED])
def test_a_node_with_short_time_outs_starts_again_without_flags(
    own: int, start: Start, tmp_path: Path
) -> None:
    create(tmp_path, own, election_timeout_us=100_000, heartbeat_us=20_000)
    node = start()
    assert node.election_timeout_us == 100_000
    assert 3 * node.heartbeat_us <= 100_000


def test_a_node_that_joined_has_the_timing_of_the_cluster_unless_it_has_a_safe_one_of_its_own(
    start: Start, tmp_path: Path
) -> None:
    create(tmp_path, JOINED, election_timeout_us=900_000, heartbeat_us=90_000, lease_enabled=False)
    for words in ((), ("--election-timeout-ms", "300"), ("--election-timeout-ms", "600")):
        node = start(*words)
        assert (node.election_timeout_us, node.heartbeat_us) == (900_000, 90_000)
        assert not node.lease_enabled


@pytest.mark.parametrize("own", [FOUNDER, JOINED])
def test_a_cluster_without_a_secret_warns_when_it_is_opened_to_other_machines(
    own: int,
    start: Start,
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
    capsys: pytest.CaptureFixture[str],
) -> None:
    """Its nodes need neither --peers nor --join any more, with which they would be refused."""
    create(tmp_path, own)
    start("--password", "p")
    assert not capsys.readouterr().err
    start("--password", "p", "--listen", "0.0.0.0")
    assert "--secret-file" in capsys.readouterr().err
    monkeypatch.setenv("QUOIT_SECRET", "s" * 16)
    start("--password", "p", "--listen", "0.0.0.0")
    assert not capsys.readouterr().err


def test_a_node_that_has_lost_its_list_of_nodes_does_not_join_under_a_new_number(
    start: Start,
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
    capsys: pytest.CaptureFixture[str],
) -> None:
    """It could not start with that number, and the new list would replace the copy of the old one."""
    create(tmp_path, JOINED)
    (tmp_path / "node.json").touch()
    (tmp_path / "nodes.json").unlink()
    monkeypatch.setattr(join, "ask", lambda *_: pytest.fail("the cluster was asked"))
    assert dispatch(["serve", "--data-dir", str(tmp_path), "--join", "127.0.0.1:7400"]) == 2
    assert "nodes.json.copy" in capsys.readouterr().err
    (tmp_path / "nodes.json.copy").rename(tmp_path / "nodes.json")
    assert start("--join", "127.0.0.1:7400").node_id == JOINED


def test_a_member_with_only_the_copy_of_its_list_keeps_its_number_and_settings(
    start: Start, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    create(tmp_path, JOINED, shards=5)
    claim(RealDisk(str(tmp_path)), Identity("local", JOINED, 5, 3), 1)
    write_record(RealDisk(str(tmp_path)), ClusterState(settings=Settings(plain=False)))
    (tmp_path / "nodes.json").unlink()
    assert plain_is_off(tmp_path)
    assert dispatch(["repair", str(tmp_path)]) == 1
    assert "only for a node without peers" in capsys.readouterr().err
    node = start()
    assert (node.node_id, node.shards) == (JOINED, 5)


def test_the_last_node_of_a_cluster_starts_with_the_flags_that_all_its_nodes_had(
    start: Start, tmp_path: Path
) -> None:
    own, disk = (PeerAddress(FOUNDER, "n1"),), RealDisk(str(tmp_path))
    node = NodeConfig(node_id=FOUNDER, cluster_id="local", nodes=own)
    write_view(disk, view_of(completed(node, None), own))
    first = NodeRecord(id=FOUNDER, name="n1", state=LIVE)
    write_record(disk, ClusterState(nodes=(first,)))
    assert dispatch(["serve", "--data-dir", str(tmp_path), "--join", "127.0.0.1:7400"]) == 2
    write_record(disk, ClusterState(nodes=(first, NodeRecord(id=JOINED, name="n2", state=REMOVED))))
    assert start("--join", "127.0.0.1:7400").founders == (FOUNDER,)


@pytest.mark.parametrize(("own", "other"), [(FOUNDER, JOINED), (JOINED, FOUNDER)])
def test_a_node_keeps_its_number_with_the_list_of_another_node(
    own: int, other: int, start: Start, tmp_path: Path
) -> None:
    """That is how a lost list is replaced. Workers and nodes with auto_join cannot be given a number."""
    create(tmp_path, other)
    claim(RealDisk(str(tmp_path)), Identity("local", own, 1, 3), 1)
    assert start().node_id == own


@pytest.mark.parametrize(("has_log", "number"), [(True, JOINED), (False, FOUNDER)])
def test_the_copy_of_the_identity_names_the_owner_while_the_directory_has_its_log(
    has_log: bool, number: int, start: Start, tmp_path: Path
) -> None:
    """Under another number, the node would replace that copy, and its peers would refuse it for good."""
    create(tmp_path, FOUNDER)
    claim(RealDisk(str(tmp_path)), Identity("local", JOINED, 1, 3), 1)
    (tmp_path / "node.json").unlink()
    (tmp_path / "log").mkdir()
    (tmp_path / "log" / ("0000000000000001.log" if has_log else "app.log")).touch()
    assert start().node_id == number


def names(node: NodeConfig) -> dict[int, str]:
    return {peer.id: peer.name for peer in node.nodes}


@pytest.mark.parametrize("own", [FOUNDER, JOINED])
def test_a_node_keeps_its_name_until_it_gets_another(
    own: int, start: Start, tmp_path: Path
) -> None:
    create(tmp_path, own)
    for name in ("db", f"n{own}"):
        assert names(start("--name", name))[own] == name
        assert names(start())[own] == name


def test_a_node_knows_the_names_of_peers_that_are_down(start: Start, tmp_path: Path) -> None:
    create(tmp_path, JOINED, first="db")
    assert names(start()) == {FOUNDER: "db", JOINED: "n2"}


def test_workers_keep_their_names(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(worker_settings, "open_ports", lambda settings, *_: (settings, {}))
    for own in (FOUNDER, JOINED):
        create(tmp_path / f"worker-{own}", own, first="db-1")
    values = {"data_dir": str(tmp_path), "workers": 2}
    assert [worker.name for worker in worker_settings.workers_of(values, values)] == ["db-1", "n2"]


@pytest.mark.parametrize(
    ("given", "zone"),
    [
        ({"workers": 2}, "db"),
        ({"workers": 3, "join": "127.0.0.1:1"}, "db"),
        ({"workers": 3, "join": "127.0.0.1:1", "name": "other"}, "db"),
        ({"workers": 3, "join": "127.0.0.1:1", "zone": "rack"}, "rack"),
        ({"workers": 3, "join": "127.0.0.1:1", "peers": ["9=127.0.0.1:2"]}, "db"),
    ],
)
def test_old_and_new_workers_stay_in_the_zone_of_their_machine(
    given: dict[str, Any], zone: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """With two zones, the machine would get two of a shard's three replicas."""
    monkeypatch.setattr(worker_settings, "open_ports", lambda settings, *_: (settings, {}))
    nodes = (
        NodeRecord(id=FOUNDER, name="db-1", zone="former", state=REMOVED),
        NodeRecord(id=JOINED, name="db-2", zone="db", state=LIVE),
    )
    for own in (FOUNDER, JOINED):
        directory = tmp_path / f"worker-{own}"
        create(directory, own)
        write_record(RealDisk(str(directory)), ClusterState(version=1, nodes=nodes))
    values = {"data_dir": str(tmp_path), **given}
    workers = worker_settings.workers_of(values, values)
    assert [worker.config.zone for worker in workers] == [zone] * given["workers"]


@pytest.mark.parametrize(
    ("first", "given", "zone"),
    [
        ("1=127.0.0.1:2@rack1", {}, "rack1"),
        ("1=127.0.0.1:2@rack1", {"zone": "db"}, "db"),
        ("1=127.0.0.1:2@rack1", {"node_id": JOINED}, "db"),
        ("1=127.0.0.1:2", {}, "db"),
    ],
)
def test_a_new_worker_without_a_node_id_or_zone_takes_the_zone_of_the_first_peer(
    first: str, given: dict[str, Any], zone: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """This pins a limit of docs/how-to/change-a-cluster.md. The machine's recorded zone is `db`."""
    monkeypatch.setattr(worker_settings, "open_ports", lambda settings, *_: (settings, {}))
    directory = tmp_path / "worker-1"
    create(directory, JOINED)
    nodes = (NodeRecord(id=JOINED, name="db-1", zone="db", state=LIVE),)
    write_record(RealDisk(str(directory)), ClusterState(version=1, nodes=nodes))
    values = {"data_dir": str(tmp_path), "workers": 2, "join": "127.0.0.1:1", "peers": [first]}
    worker_settings.remember_workers(settled({**values, "node_id": 0, **given}))
    _, new = worker_settings.workers_of(given, {**values, **given})
    assert new.config.zone == zone


def test_listed_workers_that_the_cluster_has_numbered_start_after_a_change_of_their_zone(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """`quoit node set --zone` changes only the record, and a worker refuses a list with another zone."""
    monkeypatch.setattr(worker_settings, "open_ports", lambda settings, *_: (settings, {}))
    directory = tmp_path / "worker-1"
    create(directory, JOINED)
    nodes = (NodeRecord(id=JOINED, name="db-1", zone="rack", state=LIVE),)
    write_record(RealDisk(str(directory)), ClusterState(version=1, nodes=nodes))
    values = {
        "data_dir": str(tmp_path), "workers": 2, "name": "db", "join": "127.0.0.1:1",
        "peers": ["1=127.0.0.1:2", "2=127.0.0.1:7380@db"],
    }  # fmt: skip
    (tmp_path / "workers.json").write_text('{"node_id": 0, "workers": 2}')
    first, _ = worker_settings.workers_of(values, values)
    assert node_options(join.joined(first.config)).node.own.zone == "db"


def test_a_new_machine_has_its_name_as_its_zone(tmp_path: Path) -> None:
    values = {"data_dir": str(tmp_path), "workers": 2, "name": "db"}
    workers = worker_settings.workers_of(values, values)
    assert [(one.name, one.config.zone) for one in workers] == [("db-1", "db"), ("db-2", "db")]


@pytest.mark.parametrize(("first", "added"), [(1, 3), (0, 0)])
def test_an_added_worker_gets_a_free_number_only_if_the_first_ones_did(
    first: int, added: int, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Another machine may have the next number. See "Use more cores" in docs/how-to/change-a-cluster.md."""
    monkeypatch.setattr(worker_settings, "open_ports", lambda settings, *_: (settings, {}))
    for own in (FOUNDER, JOINED):
        create(tmp_path / f"worker-{own}", own)
    (tmp_path / "workers.json").write_text(f'{{"node_id": {first}, "workers": 2}}')
    values = {"data_dir": str(tmp_path), "workers": 3, "join": "127.0.0.1:1"}
    assert worker_settings.workers_of(values, values)[2].config.node_id == added


def test_a_damaged_list_of_workers_says_how_to_replace_it(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(worker_settings, "open_ports", lambda settings, *_: (settings, {}))
    create(tmp_path / "worker-1", JOINED)
    (tmp_path / "workers.json").write_text("x")
    values = {"data_dir": str(tmp_path), "workers": 2, "join": "127.0.0.1:1"}
    with pytest.raises(Corruption, match=r"delete it.*--join"):
        worker_settings.workers_of(values, values)
    (tmp_path / "workers.json").unlink()
    assert join.joined(worker_settings.workers_of(values, values)[0].config).node_id == JOINED


@pytest.mark.parametrize(("name", "zone"), [("", "n1"), ("db", "db")])
def test_a_founder_without_its_view_takes_its_zone_from_the_settings(
    name: str, zone: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The others refuse it unless that is its first zone. See docs/how-to/change-a-cluster.md."""
    monkeypatch.setattr(worker_settings, "open_ports", lambda settings, *_: (settings, {}))
    create(tmp_path / "worker-2", JOINED)
    nodes = (NodeRecord(id=JOINED, name="db-2", zone="db", state=LIVE),)
    write_record(RealDisk(str(tmp_path / "worker-2")), ClusterState(version=1, nodes=nodes))
    values = {"data_dir": str(tmp_path), "workers": 2, "name": name}
    assert worker_settings.workers_of(values, values)[0].config.zone == zone


@pytest.mark.parametrize(
    "deletes_again",
    [True, beyond("a failed start leaves its flags in workers.json", False, raises=BadRequest)],
)
def test_workers_start_after_wrong_flags_have_replaced_their_list(
    deletes_again: bool, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """docs/explanation/storage-and-damage.md states this limit."""

    async def fail(self: Any) -> int:
        return 1  # The workers refuse the directories of other nodes.

    monkeypatch.setattr(supervisor._Supervisor, "run", fail)
    monkeypatch.setattr(supervisor, "configure_logging", lambda settings: None)
    monkeypatch.setattr(supervisor, "ignore_hangup", lambda: None)
    monkeypatch.setattr(worker_settings, "open_ports", lambda settings, *_: (settings, {}))
    for own in (FOUNDER, JOINED):
        create(tmp_path / f"worker-{own}", own)
        (tmp_path / f"worker-{own}" / "node.json").touch()
    right = {"data_dir": str(tmp_path), "workers": 2, "node_id": FOUNDER}
    wrong = right | {"node_id": 5}
    assert supervisor.run_workers(worker_settings.workers_of(wrong, wrong), settled(wrong)) == 1
    if deletes_again:
        (tmp_path / "workers.json").unlink(missing_ok=True)
    assert [one.config.node_id for one in worker_settings.workers_of(right, right)] == [1, 2]
