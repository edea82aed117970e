"""Bytes change under real nodes: in the data, in the log, in the mark. The node
heals without hands, and what it then serves as leader is what was acknowledged, all of it."""

import contextlib
from collections.abc import Callable, Iterator
from functools import partial
from pathlib import Path
from typing import Any

import pytest
import redis

from quoit.cli.main import dispatch
from tests.real.load import Load, check_all
from tests.real.nodes import Cluster, Node, client_at, log_of, port_of, sure, until

pytestmark = [pytest.mark.real, pytest.mark.slow]

KEYS = 3000


class ShortLogs(Cluster):
    """Nodes that keep little log, so that what the engine lost can come from peers only."""

    def command(self, node: Node) -> list[str]:
        """See short_log.py."""
        # Without -P, Python finds these tests in the working directory.
        words = [word for word in super().command(node) if word != "-P"]
        words[words.index("quoit")] = "tests.real.short_log"
        return [*words, "--cache-bytes", "0"]


@pytest.fixture
def make(tmp_path: Path) -> Iterator[Callable[[str], ShortLogs]]:
    """Starts a cluster with one shard and some data, which every node has applied."""

    def start(consensus: str) -> ShortLogs:
        found = stack.enter_context(ShortLogs(tmp_path).started(consensus=consensus))
        client = client_at(port_of(found.nodes[0]))
        for low in range(0, KEYS, 100):
            assert sure(partial(_write, client, range(low, low + 100))) == [True] * 100
        last = max(_shard(found, node)["applied_index"] for node in found.nodes)
        until(
            lambda: all(_shard(found, node)["applied_index"] >= last for node in found.nodes),
            "the followers",
        )
        return found

    with contextlib.ExitStack() as stack:
        yield start


def _write(client: redis.Redis, numbers: range) -> list[bool]:
    pipe = client.pipeline(transaction=False)
    for number in numbers:
        pipe.set(f"k{number}", _value(number))
    return pipe.execute()


def _value(number: int) -> bytes:
    return b"value %d " % number * 20


def _said(node: Node, event: str) -> bool:
    return event in log_of(node)


def _follower(cluster: Cluster) -> Node:
    leader = cluster.leading()
    return next(node for node in reversed(cluster.nodes) if node is not leader)


def _shard(cluster: Cluster, node: Node) -> dict[str, Any]:
    shard: dict[str, Any] = until(
        lambda: (cluster.status(node) or {}).get("shards"), f"the status of {node['name']}"
    )[0]
    return shard


def _has_short_log(cluster: Cluster, node: Node) -> bool:
    return bool(_shard(cluster, node)["first_index"] > 1)


def _is_whole(cluster: Cluster, node: Node) -> bool:
    status = cluster.status(node)
    if status is None or status["rebuilding"]:
        return False
    return all(shard["role"] in ("leader", "follower") for shard in status["shards"])


def _takes_over(node: Node) -> bool:
    return dispatch(["shard", "leader", "0", "--to", node["name"], "--admin", node["admin"]]) == 0


def _lead(node: Node) -> None:
    until(lambda: _takes_over(node), f"{node['name']} to lead")


def _check(cluster: Cluster, node: Node) -> None:
    """The node holds everything itself: it answers all reads while it leads in one term."""
    client = client_at(port_of(node))

    def read_as_leader() -> tuple[Any, int] | None:
        _lead(node)
        before = _shard(cluster, node)
        found = sure(lambda: client.mget([f"k{number}" for number in range(KEYS)]))
        count = sure(client.dbsize)
        after = _shard(cluster, node)
        led = before["role"] == after["role"] == "leader" and before["term"] == after["term"]
        return (found, count) if led else None

    found, count = until(read_as_leader, "a term without an election")
    assert found == [_value(number) for number in range(KEYS)]
    assert count == KEYS
    assert sure(lambda: client.set("more", "1"))


def _read_until_repaired(cluster: Cluster, node: Node) -> None:
    """Let the node lead and read its data, until it has found the damage and healed. It must not answer
    with a wrong value."""
    client = client_at(port_of(node))

    def has_noticed() -> bool:
        if not _said(node, "engine_damaged") and _takes_over(node):
            with contextlib.suppress(redis.RedisError):
                for low in range(0, KEYS, 100):
                    part = range(low, low + 100)
                    found = client.mget([f"k{number}" for number in part])
                    assert found == [_value(number) for number in part]
        return _said(node, "engine_damaged")

    until(has_noticed, "the node to notice the damage")
    until(lambda: _said(node, "engine_rebuilt"), "the repair")
    until(lambda: _is_whole(cluster, node), "the node")


def _flip(file: Path, at: int) -> None:
    with open(file, "r+b") as opened:
        opened.seek(at)
        byte = opened.read(1)[0]
        opened.seek(at)
        opened.write(bytes([byte ^ 4]))


def _tables(node: Node) -> list[Path]:
    return sorted((Path(node["data"]) / "data").glob("*.sst"))


def _flip_table(node: Node) -> None:
    # Among the records: behind the first block, before the index at the end.
    for table in _tables(node):
        with contextlib.suppress(FileNotFoundError):  # A node that runs may replace its tables.
            _flip(table, table.stat().st_size // 3)


@pytest.mark.long
def test_data_that_lack_a_file_are_rebuilt_from_its_peers(make: Callable[[str], ShortLogs]) -> None:
    cluster = make("raft")
    node = _follower(cluster)
    until(lambda: _has_short_log(cluster, node), "a short log")
    cluster.kill(node)
    next((Path(node["data"]) / "data").glob("MANIFEST-*")).unlink()
    cluster.launch(node)
    until(lambda: _said(node, "engine_rebuilt"), "the repair")
    until(lambda: _is_whole(cluster, node), "the node")
    assert _said(node, "engine_damaged") and _said(node, "engine_set_aside")
    until(lambda: not (Path(node["data"]) / "data.damaged").exists(), "the end of the old data")
    _check(cluster, node)


def test_data_that_are_damaged_while_their_leader_runs_are_not_served(
    make: Callable[[str], ShortLogs],
) -> None:
    cluster = make("paxos")
    node = cluster.leading()
    until(lambda: _has_short_log(cluster, node) and _tables(node), "data in tables")
    pid = node["pid"]
    _flip_table(node)
    _read_until_repaired(cluster, node)
    assert node["pid"] == pid and cluster.running(node)
    _check(cluster, node)


def _damage_and_heal(cluster: Cluster, node: Node) -> None:
    until(lambda: _has_short_log(cluster, node), "a short log")
    cluster.kill(node)
    _flip_table(node)
    cluster.launch(node)
    until(lambda: _is_whole(cluster, node), "the node")
    # The load reads what is in memory; this reads the rest.
    _read_until_repaired(cluster, node)


@pytest.mark.long
def test_a_leader_whose_data_are_damaged_under_load_loses_nothing(
    make: Callable[[str], ShortLogs],
) -> None:
    cluster = make("raft")
    with Load([port_of(node) for node in cluster.nodes], clients=4) as load:
        load.progress(150)
        _damage_and_heal(cluster, cluster.leading())
        load.progress(150)
    # Each node reads its own data only while it leads.
    for node in cluster.nodes:
        _lead(node)
        check_all(load, [port_of(node)])


def _segment(node: Node) -> tuple[Path, int]:
    """The newest segment of the log, and where its written part ends."""
    file = max(
        (Path(node["data"]) / "log").glob("*.log"), key=lambda one: (_end(one) > 0, one.name)
    )
    return file, _end(file)


def _end(file: Path) -> int:
    return len(file.read_bytes().rstrip(b"\0"))


def _flip_log(node: Node) -> None:
    file, end = _segment(node)
    _flip(file, end // 2)


def _cut_log(node: Node) -> None:
    file, end = _segment(node)
    # Far from the end: a node that is killed may not have noted yet that its last record was synced.
    with open(file, "r+b") as opened:
        opened.truncate(end // 2)


@pytest.mark.long
@pytest.mark.parametrize(("damage", "consensus"), [(_flip_log, "raft"), (_cut_log, "paxos")])
def test_a_damaged_log_heals_from_its_peers(
    make: Callable[[str], ShortLogs], damage: Callable[[Node], None], consensus: str
) -> None:
    cluster = make(consensus)
    node = _follower(cluster)
    cluster.kill(node)
    damage(node)
    cluster.launch(node)
    until(lambda: _is_whole(cluster, node), "the node")
    until(lambda: _said(node, "synced records of the log are damaged"), "the report")
    _check(cluster, node)
    # For good.
    cluster.kill(node)
    cluster.launch(node)
    until(lambda: _is_whole(cluster, node), "the node")
