"""What the job queues can do with a backlog above 32 MiB, on three nodes with four shards.
docs/reference/compatibility.md has the results. `pytest -s` shows how long each step took."""

import re
from pathlib import Path

import pytest

from quoit.cli.cluster import LocalCluster
from tests.compat.test_libraries import run
from tests.compat.test_node_libraries import started

pytestmark = [pytest.mark.long, pytest.mark.real]


@pytest.fixture(scope="module")
def shards() -> int:
    return 4


@pytest.mark.parametrize(
    ("library", "db"),
    [
        ("arq", 0),
        ("celery", 0),
        ("huey", 0),
        ("docket", 1),
        ("dramatiq", 1),
        ("rq", 1),
        ("taskiq", 0),
        ("taskiq", 1),
    ],
)
def test_it_works_with_a_backlog(cluster: LocalCluster, library: str, db: int) -> None:
    output = run_backlog(cluster, library, db)
    assert not refused(output)
    assert "too much is needed" not in output, "a worker got the error"


@pytest.mark.parametrize(
    ("library", "steps"),
    [
        ("docket", ["add and work"]),
        ("dramatiq", ["send and work"]),
        ("rq", ["unique", "cancel", "11 due", "rate limit"]),
    ],
)
def test_only_the_documented_steps_fail_in_database_0(
    cluster: LocalCluster, library: str, steps: list[str]
) -> None:
    assert refused(run_backlog(cluster, library, 0)) == steps


def test_bullmq_works_with_a_backlog(cluster: LocalCluster, programs: Path) -> None:
    with started(programs / "bullmq_backlog.mjs", [cluster.nodes[0]["resp"]]) as process:
        output, _ = process.communicate()
        assert process.returncode == 0, output


def run_backlog(cluster: LocalCluster, library: str, db: int) -> str:
    output = run(cluster, f"{library}_backlog", f"redis://{cluster.nodes[0]['resp']}/{db}")
    print(output)
    return output


def refused(output: str) -> list[str]:
    return re.findall(r"^refused: (.*)", output, re.MULTILINE)
