"""The disk fails for half a second to read a small file, while a tool or the server of `file:` looks at the
directory of a stopped node. The copy of that file may be outdated, as after a crash between two renames."""

from contextlib import contextmanager

import msgspec
import pytest

from quoit.backup import rescue
from quoit.base.errors import BadRequest
from quoit.cli import main
from quoit.client import directory_server
from quoit.data.users import User
from quoit.node.config import PeerAddress
from quoit.runtime.disk import RealDisk
from quoit.runtime.nodes_file import read_view, write_view
from quoit.runtime.record_file import read_record, write_record
from quoit.storage.identity import seal
from quoit.wire.handshake import PROTOCOL
from tests.sleeping import replace_sleep
from tests.unit.runtime.test_former_peers import lose, run_cluster
from tests.unit.runtime.test_passing_read_errors import Outage, fail_preads

pytestmark = pytest.mark.slow


@pytest.fixture
def place(tmp_path):
    run_cluster(tmp_path, 1, engine="rocks")
    return tmp_path / "n1"


@pytest.fixture
def fail_reads(monkeypatch):
    def fail(path):
        outage = Outage()
        replace_sleep(monkeypatch, outage.sleep)
        fail_preads(path, outage, monkeypatch)

    return fail


@contextmanager
def without_its_copy(file):
    """Yields the directory, in which a change reaches only the file itself."""
    copy = file.with_name(f"{file.name}.copy")
    before = copy.read_bytes()
    yield RealDisk(str(file.parent))
    copy.write_bytes(before)


def add_peer(place):
    with without_its_copy(place / "nodes.json") as disk:
        view = read_view(disk)
        write_view(disk, msgspec.structs.replace(view, nodes=(*view.nodes, PeerAddress(2, "n2"))))


def seal_for_a_newer_release(place):
    with without_its_copy(place / "node.json") as disk:
        seal(disk, PROTOCOL + 1)


def test_the_server_of_a_directory_still_refuses_a_node_with_peers(place, fail_reads):
    add_peer(place)
    fail_reads(place / "nodes.json")
    with pytest.raises(BadRequest, match="a node of a cluster"):
        directory_server._options(place)


@pytest.mark.parametrize(
    ("change", "name", "reason"),
    [
        (add_peer, "nodes.json", "only for a node without peers"),
        (seal_for_a_newer_release, "node.json", f"has format {PROTOCOL + 1}"),
    ],
)
def test_a_repair_still_refuses_a_directory_that_it_must_not_change(
    place, fail_reads, capsys, change, name, reason
):
    change(place)
    lose(place, "log")
    fail_reads(place / name)
    assert main.dispatch(["repair", str(place), "--accept-loss"]) == 1
    assert reason in capsys.readouterr().err
    assert not list(place.glob("log/*.log"))


def test_a_rescue_still_refuses_the_directory_of_a_newer_release(place, fail_reads):
    seal_for_a_newer_release(place)
    fail_reads(place / "node.json")
    with pytest.raises(BadRequest, match=f"has format {PROTOCOL + 1}"):
        rescue.rescue([place], place.with_name("new"))


def test_a_rescue_revives_no_deleted_user(place, fail_reads):
    """Only the file has the newest record, as on a node without a replica of the meta shard."""
    record = read_record(RealDisk(str(place)))
    users = {"alice": User()}
    write_record(RealDisk(str(place)), msgspec.structs.replace(record, version=98, users=users))
    with without_its_copy(place / "record.json") as disk:
        write_record(disk, msgspec.structs.replace(record, version=99))
    fail_reads(place / "record.json")
    rescue.rescue([place], place.with_name("new"))
    assert "alice" not in read_record(RealDisk(str(place.with_name("new")))).users


def test_a_rescue_leaves_out_no_worker_that_has_only_the_copy_of_its_list(tmp_path, fail_reads):
    run_cluster(tmp_path, 2, engine="rocks")
    machine = tmp_path / "machine"
    machine.mkdir()
    workers = [(tmp_path / f"n{n}").rename(machine / f"worker-{n}") for n in (1, 2)]
    lose(workers[1], "nodes.json")
    fail_reads(workers[1] / "nodes.json.copy")
    rescued = rescue.rescue([machine], tmp_path / "new")
    assert [share.directory for share in rescued.shares] == list(map(str, workers))
