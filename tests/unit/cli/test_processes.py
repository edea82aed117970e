"""The cluster of the pytest plugin, without its processes."""

from collections.abc import Iterator
from pathlib import Path
from typing import Any
from unittest.mock import Mock, patch

import pytest

from quoit.base.slots import slot_of
from quoit.cli.cluster import LocalCluster
from quoit.cli.processes import ProcessCluster


@pytest.fixture
def cluster(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[ProcessCluster]:
    monkeypatch.setattr(LocalCluster, "start", lambda *_: None)
    found = ProcessCluster(tmp_path, 5)
    yield found
    found.stop()


def test_the_leader_of_a_key_is_found_after_a_split(
    cluster: ProcessCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A cluster splits shards by itself, for instance if it has more nodes than replicas."""

    def status(self: LocalCluster, node: dict[str, Any]) -> dict[str, Any]:
        roles = {node["id"]: "leader"}
        shards = [
            {"slot_low": low, "slot_high": low + 8191, "role": roles.get(leader, "none"), "term": 1}
            for low, leader in ((0, 2), (8192, 5))
        ]
        return {"shards": shards}

    monkeypatch.setattr(LocalCluster, "status", status)
    assert slot_of(b"b") < 8192 <= slot_of(b"a")
    assert (cluster.leader(b"b"), cluster.leader("a")) == (2, 5)


@pytest.mark.parametrize(
    ("running", "paused", "apart", "waits"),
    [
        ([], [], [], False),
        ([2], [], [], True),
        ([4, 5], [], [], False),
        ([2], [2], [], False),
        ([2, 3], [], [1], False),
        ([2, 3], [], [3], True),
    ],
)
def test_a_restart_waits_for_a_leader_only_if_there_can_be_one(
    cluster: ProcessCluster, running: list[int], paused: list[int], apart: list[int], waits: bool
) -> None:
    alive, wait_ready = set(running), Mock()
    if apart:
        cluster.partition(apart)
    with patch.multiple(
        cluster._cluster,
        launch=lambda node: alive.add(node["id"]),
        running=lambda node: node["id"] in alive,
        paused=lambda node: node["id"] in paused,
        status=lambda node: {"shards": [{"replicas": [1, 2, 3]}]},
        wait_ready=wait_ready,
    ):
        cluster.restart(1)
    assert wait_ready.called == waits


def test_a_restart_does_not_wait_for_a_shard_that_only_other_nodes_know(
    cluster: ProcessCluster,
) -> None:
    alive, wait_ready = {1, 5}, Mock()
    with patch.multiple(
        cluster._cluster,
        launch=lambda node: alive.add(node["id"]),
        running=lambda node: node["id"] in alive,
        paused=lambda node: False,
        status=lambda node: {"shards": [{"replicas": [] if node["id"] == 2 else [1, 3, 4]}]},
        wait_ready=wait_ready,
    ):
        cluster.restart(2)
    assert not wait_ready.called
