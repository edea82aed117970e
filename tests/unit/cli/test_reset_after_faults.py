"""A write that a test has left behind at a faulty node must not appear in the next test."""

from collections.abc import Iterator
from pathlib import Path
from typing import Any
from unittest.mock import MagicMock, Mock, patch

import pytest

import quoit
from quoit.cli.cluster import LocalCluster
from quoit.cli.processes import ProcessCluster


class Nodes:
    """Node 2 is a former leader that holds a write. It forwards that after two requests for its status, and
    only its own later commands are sure to run after the write.

    rest  the writes of a pipeline that node 2 has yet to begin. One of them runs before each of its statuses
    """

    def __init__(self) -> None:
        self.looks = self.rest = self.commits = 0
        self.has_key = True
        self.flushed: list[str] = []

    def status(self, node: dict[str, Any]) -> dict[str, Any]:
        self.looks += node["id"] == 2
        if node["id"] == 2 and self.rest:
            self.rest -= 1
            self.commits += 1
        pending = int(node["id"] == 2 and self.looks <= 2)
        return {"shards": [{"pending": pending, "commit_index": self.commits}]}

    def connect(self, url: str) -> MagicMock:
        def flush() -> None:
            self.flushed.append(Path(url).name)
            if Path(url).name == "n2" and self.looks > 2 and not self.rest:
                self.has_key = False

        db = MagicMock(flushall=flush)
        db.__enter__.return_value = db
        return db


@pytest.fixture
def nodes() -> Nodes:
    return Nodes()


@pytest.fixture
def cluster(
    nodes: Nodes, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> Iterator[ProcessCluster]:
    monkeypatch.setattr(LocalCluster, "start", Mock())
    monkeypatch.setattr(quoit, "connect", nodes.connect)
    monkeypatch.setattr("quoit.cli.processes.time", Mock(monotonic=lambda: 0.0))
    monkeypatch.setattr("quoit.cli.processes.real_s", lambda: 0.0)
    found = ProcessCluster(tmp_path, 3)
    with patch.multiple(
        found._cluster, running=lambda node: True, paused=lambda node: False, status=nodes.status,
        wait_ready=Mock(), pause=Mock(), kill=Mock(),
    ):  # fmt: skip
        yield found
    found.stop()


@pytest.mark.parametrize("fault", ["partition", "pause", "kill"])
def test_a_reset_deletes_a_write_that_a_former_leader_still_holds(
    cluster: ProcessCluster, nodes: Nodes, fault: str
) -> None:
    getattr(cluster, fault)(2)
    cluster.reset()
    assert not nodes.has_key


def test_a_reset_waits_for_the_rest_of_a_pipeline(cluster: ProcessCluster, nodes: Nodes) -> None:
    nodes.rest = 10
    cluster.partition(2)
    cluster.reset()
    assert not nodes.has_key


def test_a_reset_ends_although_somebody_goes_on_writing(
    cluster: ProcessCluster, nodes: Nodes, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("quoit.cli.processes.real_s", lambda: nodes.looks)
    nodes.rest = 1000
    cluster.partition(2)
    cluster.reset()
    assert nodes.rest


def test_a_reset_without_new_faults_asks_only_one_node(
    cluster: ProcessCluster, nodes: Nodes
) -> None:
    cluster.partition(2)
    cluster.reset()
    nodes.flushed.clear()
    cluster.reset()
    assert nodes.flushed == ["n1"]
