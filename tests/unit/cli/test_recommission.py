"""What `quoit node recommission` prints, and how a removed node starts again after it."""

from collections.abc import Iterator
from pathlib import Path
from unittest.mock import Mock

import pytest
import typer
from structlog.testing import capture_logs

from quoit.cli import join as module
from quoit.cli.admin_client import ask
from quoit.cli.config import ServeConfig
from quoit.cli.job import follow_about
from quoit.cli.main import dispatch
from quoit.cluster.record import WAS_REMOVED
from quoit.cluster.state import DEAD, LIVE, REMOVED, ClusterState, NodeRecord
from quoit.node.config import NodeConfig, PeerAddress
from quoit.runtime.disk import RealDisk
from quoit.runtime.nodes_file import view_of, write_view
from quoit.runtime.record_file import read_record, write_record
from quoit.storage.peer_marks import PeerMarks, read_peer_marks, write_peer_marks
from tests.unit.cli.served import Served

SILENT = "n3 is recommissioned, but does not answer; see: quoit node ls\n"


def entry(state: str, peer_port: int = 0) -> object:
    """The answer about node 2. By default, it has the address that the node's own record has."""
    return {"record": {"state": state, "host": "127.0.0.1", "peer_port": peer_port}}


@pytest.fixture
def disk(tmp_path: Path) -> RealDisk:
    """The directory of node 2, which was removed from a cluster of two."""
    nodes = tuple(PeerAddress(one, f"n{one}", "127.0.0.1", 1, 2, 7400 + one) for one in (1, 2, 3))
    config = NodeConfig(node_id=2, cluster_id="local", nodes=nodes, founders=(1, 2, 3))
    found = RealDisk(str(tmp_path))
    write_view(found, view_of(config, nodes))
    states = {1: LIVE, 2: REMOVED, 3: LIVE}
    records = tuple(NodeRecord(id=one, name=f"n{one}", state=states[one]) for one in states)
    write_record(found, ClusterState(version=9, nodes=records))
    write_peer_marks(found, PeerMarks({}, f"node 2 (n2) {WAS_REMOVED}; start it with ..."))
    return found


@pytest.mark.parametrize("state", [REMOVED, DEAD])
def test_a_removed_node_may_start_once_the_cluster_has_taken_it_back(
    disk: RealDisk, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, state: str
) -> None:
    asked = []

    def answer(admin: str, path: str) -> object:
        asked.append((admin, path))
        if len(asked) == 1:
            raise ConnectionRefusedError
        return entry(state)

    monkeypatch.setattr(module, "ask", answer)
    module.joined(ServeConfig(data_dir=str(tmp_path)))
    assert asked == [(f"127.0.0.1:{port}", "/v1/nodes/2?number") for port in (7401, 7403)]
    record, marks = read_record(disk), read_peer_marks(disk)
    assert record is not None and marks is not None
    node = record.node(2)
    assert node is not None and (node.state, record.version) == (state, 9)
    assert bool(marks.refused) == (state == REMOVED)


@pytest.mark.parametrize("state", [REMOVED, DEAD])
def test_another_cluster_cannot_take_a_removed_node_back(
    disk: RealDisk, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, state: str
) -> None:
    def answer(admin: str, path: str) -> object:
        return entry(LIVE, peer_port=9) if admin == "other.test:1" else entry(state)

    monkeypatch.setattr(module, "ask", answer)
    module.joined(ServeConfig(data_dir=str(tmp_path), join="other.test:1"))
    assert module.is_shut_out(str(tmp_path), []) == (state == REMOVED)


def test_a_removed_node_that_gets_no_answer_logs_nothing_before_its_log_is_set_up(
    disk: RealDisk, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The line would go to standard output, where it tells the supervisor that a worker has started."""
    monkeypatch.setattr(module, "ask", Mock(side_effect=ConnectionRefusedError))
    with capture_logs() as logged:
        module.joined(ServeConfig(data_dir=str(tmp_path)))
    assert not logged


def test_a_node_that_lost_writes_stays_refused(
    disk: RealDisk, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    write_peer_marks(disk, PeerMarks({}, "node 2's data directory was emptied or replaced"))
    monkeypatch.setattr(module, "ask", lambda admin, path: entry(DEAD))
    module.joined(ServeConfig(data_dir=str(tmp_path)))
    marks = read_peer_marks(disk)
    assert marks is not None and marks.refused


@pytest.mark.parametrize("one_answers", [False, True])
def test_a_removed_node_says_when_it_reaches_no_admin_port(
    disk: RealDisk,
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
    capsys: pytest.CaptureFixture[str],
    one_answers: bool,
) -> None:
    def answer(admin: str, path: str) -> object:
        if one_answers and admin.endswith(":7401"):
            return entry(REMOVED)
        raise ConnectionRefusedError

    monkeypatch.setattr(module, "ask", answer)
    module.joined(ServeConfig(data_dir=str(tmp_path)))
    assert ("admin_host" in capsys.readouterr().err) != one_answers


@pytest.fixture
def served() -> Iterator[Served]:
    found = Served()
    yield found
    found.stop()


@pytest.mark.slow
def test_a_dead_node_is_not_called_live_when_its_decommission_is_stopped(
    served: Served, capsys: pytest.CaptureFixture[str]
) -> None:
    admin = served.admins[1]
    ask(admin, "/v1/settings", {"dead_after_s": 5})
    with served.lock:
        served.cluster.stop(3)
    served.sleep(20)
    ask(admin, "/v1/nodes/3/decommission", {})
    assert dispatch(["node", "recommission", "3", "--admin", admin]) == 0
    assert capsys.readouterr().out == SILENT
    served.sleep(2)
    assert ask(admin, "/v1/nodes/3")["record"]["state"] == DEAD


@pytest.mark.slow
def test_a_drained_node_is_called_live_only_if_it_answers(
    served: Served, capsys: pytest.CaptureFixture[str]
) -> None:
    def recommission(at: int) -> str:
        ask(served.admins[at], "/v1/nodes/3/drain", {})
        assert dispatch(["node", "recommission", "3", "--admin", served.admins[at]]) == 0
        return capsys.readouterr().out

    assert recommission(at=1) == recommission(at=3) == "n3 is live\n"
    # A frozen node keeps its connections.
    served.cluster.slow = {link for other in (1, 2, 4, 5) for link in ((3, other), (other, 3))}
    served.sleep(8)
    assert recommission(at=1) == SILENT
    with pytest.raises(typer.Exit):
        follow_about(served.admins[1], 3, False, [])  # A waiting decommission ends like this.
    assert capsys.readouterr().out == SILENT


@pytest.mark.slow
def test_a_recommission_succeeds_although_the_admin_port_closes_right_after_it(
    served: Served, capsys: pytest.CaptureFixture[str]
) -> None:
    served.patch.setattr("quoit.cli.node.ask", Mock(side_effect=ConnectionRefusedError))
    assert dispatch(["node", "recommission", "3", "--admin", served.admins[1]]) == 0
    assert capsys.readouterr().out == "n3 is recommissioned\n"
