"""The most usual procedures of docs/how-to on real nodes: the commands of the pages, while clients write."""

import contextlib
import io
import shutil
import time
from collections.abc import Iterator
from pathlib import Path

import pytest

from quoit.cli.admin_client import ask
from quoit.cli.cluster import LocalCluster
from quoit.cli.main import dispatch
from quoit.cli.ports import choose
from quoit.cli.shared import fetch_status
from tests.real.load import Load, check_all

pytestmark = [pytest.mark.real, pytest.mark.long]


class Operator:
    """Gives commands for the cluster in a directory, and reads what they print."""

    def __init__(self, place: Path) -> None:
        self.place = place
        self.cluster = LocalCluster(place)
        self.cluster.create(3, base_port=choose(3, 0)[0][0])
        self.local("start")

    @property
    def admin(self) -> str:
        self.cluster.reload()
        return str(self.cluster.nodes[0]["admin"])

    def local(self, *words: str) -> str:
        return self._run("local", *words, "--dir", str(self.place))

    def quoit(self, *words: str, code: int = 0) -> str:
        return self._run(*words, "--admin", self.admin, code=code)

    def _run(self, *words: str, code: int = 0) -> str:
        out, errors = io.StringIO(), io.StringIO()
        with contextlib.redirect_stdout(out), contextlib.redirect_stderr(errors):
            found = dispatch(list(words))
        assert found == code, (words, out.getvalue(), errors.getvalue())
        return out.getvalue()

    def ports(self) -> list[int]:
        """The ports for clients of all members that run."""
        self.cluster.reload()
        running = [node for node in self.cluster.members if self.cluster.running(node)]
        return [int(node["resp"].rpartition(":")[2]) for node in running]

    def check_whole(self, names: list[str]) -> None:
        """Wait until these nodes are the cluster's members, and every shard, the record included, has three
        of them as voters."""
        deadline = time.monotonic() + 120
        while problem := self._problem(names):
            assert time.monotonic() < deadline, problem
            time.sleep(0.2)

    def _problem(self, names: list[str]) -> str:
        nodes = {
            one["record"]["id"]: one["record"] for one in ask(self.admin, "/v1/nodes", timeout_s=60)
        }
        if [(one["name"], one["state"]) for one in nodes.values()] != [(n, "live") for n in names]:
            return f"the nodes are {nodes}"
        status = fetch_status(self.admin, timeout_s=60)
        for shard in (*status["shards"], status["record"]):
            voters = shard["replicas"]
            if len(voters) != 3 or not set(voters) <= nodes.keys() or not shard["leader"]:
                return f"shard {shard['id']} is on {voters}"
        return "" if status["job"] == "" else f"under way: {status['job']}"


@pytest.fixture
def operator(tmp_path: Path) -> Iterator[Operator]:
    found = Operator(tmp_path / "cluster")
    yield found
    found.cluster.reload()
    found.cluster.stop_all()


@pytest.fixture
def load(operator: Operator) -> Iterator[Load]:
    with Load(operator.ports(), clients=4) as found:
        yield found


def test_a_dead_node_is_replaced(operator: Operator, load: Load) -> None:
    load.progress(50)
    operator.local("kill", "n3")
    load.progress(50)
    operator.quoit("node", "decommission", "n3", code=5)
    operator.local("add")
    assert operator.quoit("node", "decommission", "n3") == "n3 is removed\n"
    operator.check_whole(["n1", "n2", "n4"])
    load.progress(50)
    load.stop()
    check_all(load, operator.ports())


def test_a_local_node_that_has_lost_its_directory_is_replaced(
    operator: Operator, capsys: pytest.CaptureFixture[str]
) -> None:
    operator.local("add")
    operator.quoit("job", "wait")
    operator.local("kill", "n4")
    shutil.rmtree(operator.place / "n4")
    assert dispatch(["local", "restart", "n4", "--dir", str(operator.place)]) == 1
    assert "and then `quoit node decommission n4`" in capsys.readouterr().err
    operator.local("add")
    operator.quoit("node", "decommission", "n4")
    operator.check_whole(["n1", "n2", "n3", "n5"])


def test_a_cluster_grows_to_four_nodes_and_shrinks_again(operator: Operator, load: Load) -> None:
    load.progress(50)
    operator.local("add")
    operator.quoit("job", "wait")
    operator.check_whole(["n1", "n2", "n3", "n4"])
    operator.local("kill", "n2")
    load.progress(50)
    operator.local("restart", "n2")
    assert operator.quoit("node", "decommission", "n3") == "n3 is removed\n"
    operator.check_whole(["n1", "n2", "n4"])
    load.progress(50)
    load.stop()
    check_all(load, operator.ports())
