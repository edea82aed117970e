"""`quoit ring plan` promises only what the cluster then does."""

from collections.abc import Callable, Iterator

import pytest

from quoit.cli import ring
from quoit.cli.admin_client import AdminError, ask
from quoit.cli.main import dispatch
from quoit.cluster.changes import Join
from quoit.cluster.state import NodeRecord
from tests.unit.cli.served import Served

pytestmark = pytest.mark.slow

Quoit = Callable[..., str]


@pytest.fixture
def served() -> Iterator[Served]:
    found = Served()
    yield found
    found.stop()


@pytest.fixture
def quoit(served: Served, capsys: pytest.CaptureFixture[str]) -> Quoit:
    """Runs commands, and returns the output of the last one."""

    def run(*commands: str) -> str:
        for command in commands:
            capsys.readouterr()
            assert dispatch([*command.split(), "--admin", served.admins[1]]) == 0
        return capsys.readouterr().out

    return run


def test_a_plan_says_that_splits_can_change_it(quoit: Quoit) -> None:
    quoit("settings replication_factor 5", "settings rebalance on", "job wait")
    plan = quoit("settings replication_factor 1", "ring plan")
    assert plan.count("remove the replica on n5") == 2
    assert "n5" in quoit("job wait", "ring show").partition("5 shards")[2]
    assert "if shards split" in plan
    assert quoit("ring plan") == "nothing to move with the present nodes\n"


def test_an_empty_plan_says_that_splits_can_change_it(quoit: Quoit) -> None:
    quoit("settings replication_factor 1", "ring apply")
    plan = quoit("settings rebalance on", "ring plan")
    assert "nothing to move" in plan and "if shards split" in plan


def test_a_plan_promises_no_job_while_rebalance_is_off(served: Served, quoit: Quoit) -> None:
    with served.lock:
        join = Join(NodeRecord(id=6, name="n6", peer_port=6))
        served.cluster.members[1].cluster.propose(join, lambda outcome: None)
    served.sleep(1)
    plan = quoit("ring plan")
    assert "by itself" not in plan and "n6 joined, but never connected" in plan


def test_a_plan_does_not_pass_for_the_steps_of_a_revert(served: Served, quoit: Quoit) -> None:
    quoit("ring apply", "ring revert --no-wait")
    for _ in range(100):
        if "add a replica" in (plan := quoit("ring plan")):
            break
        served.sleep(0.05)
    assert "job 2 is running, and its steps can differ" in plan


def test_the_ring_is_shown_while_the_only_node_is_being_decommissioned(
    served: Served, quoit: Quoit
) -> None:
    quoit("settings replication_factor 1", "node set n5 --weight 0.001", "node remove n4")
    quoit("node decommission n2", "node decommission n3")
    served.cluster.cut |= {(1, 5), (5, 1)}
    quoit("node decommission n1 --no-wait", "job cancel", "node remove n5")
    name, _, _, share, replicas, *_ = quoit("ring show").splitlines()[1].split()
    assert (name, share, replicas) == ("n1", "0.0", "2")


def revert(served: Served, capsys: pytest.CaptureFixture[str], *flags: str) -> str:
    """Revert through a node that does not lead, and return what the command writes to stderr."""
    assert dispatch(["ring", "revert", *flags, "--admin", served.admins[5]]) == 0
    return capsys.readouterr().err


@pytest.mark.parametrize("flag", ["--wait", "--no-wait", "--json"])
def test_a_revert_warns_that_a_lower_factor_stays(
    served: Served, quoit: Quoit, capsys: pytest.CaptureFixture[str], flag: str
) -> None:
    quoit("settings replication_factor 1", "ring apply")
    assert "3 replicas again, but replication_factor stays 1" in revert(served, capsys, flag)
    assert quoit("job wait", "ring plan").count("remove the replica") == 4


def test_an_ordinary_revert_does_not_warn(
    served: Served, quoit: Quoit, capsys: pytest.CaptureFixture[str]
) -> None:
    quoit("ring apply")
    assert "warning" not in revert(served, capsys)


@pytest.mark.parametrize("error", [ConnectionRefusedError(), AdminError(503, {})])
def test_a_revert_is_not_repeated_if_the_check_of_the_factor_fails(
    quoit: Quoit, monkeypatch: pytest.MonkeyPatch, error: Exception
) -> None:
    def only_post(admin: str, path: str, body: object = None, timeout_s: float = 2.0) -> object:
        if body is None:
            raise error
        return ask(admin, path, body, timeout_s)

    monkeypatch.setattr(ring, "ask", only_post)
    assert quoit("ring apply", "ring revert", "job ls").count("revert") == 1
