"""The overview, its stream and the chronicle on real processes that are killed."""

import json
from pathlib import Path
from typing import Any
from urllib.request import urlopen

import pytest

from tests.real.nodes import PATIENCE_S, Cluster, Node, client_at, log_of, port_of, sure, until

pytestmark = pytest.mark.long


def get(node: Node, path: str) -> Any:
    with urlopen(f"http://{node['admin']}{path}", timeout=PATIENCE_S) as response:
        return json.load(response)


def texts(node: Node) -> list[str]:
    return [event["text"] for event in get(node, "/v1/events")["events"]]


def test_the_last_node_says_what_happened_also_after_a_kill_and_with_damaged_files(
    tmp_path: Path,
) -> None:
    with Cluster(tmp_path).started(shards=2) as cluster:
        first, second, third = cluster.nodes
        client = client_at(port_of(second))

        def under_load() -> Any:
            sure(lambda: client.set("private-key", "private-value"))
            sure(lambda: client.get("private-key"))
            frame = get(first, "/v1/overview")
            node = frame["nodes"][1]
            is_whole = all(one["may_stop"] and one["free"] for one in frame["nodes"])
            return is_whole and node["writes"] and node["reads"] and node["p99"] and frame

        frame = until(under_load, "the second node's load in the first one's overview")
        assert frame["rates"]["writes"] == frame["nodes"][1]["writes"]
        assert get(second, "/v1/status")["counters"]["commands"] >= 2

        before = until(lambda: get(first, "/v1/events?kind=leader")["events"])[-1]["t"]

        cluster.kill(second)
        cluster.kill(third)
        until(lambda: "2 of 2 shards have no leader" in texts(first), "the lost quorum")
        assert "n2 is silent" in texts(first) or "n1 cannot reach n2" in texts(first)
        assert not any(node["may_stop"] for node in get(first, "/v1/overview")["nodes"])
        files = Path(first["data"]) / "chronicle"
        until(lambda: b"2 of 2 shards" in (files / "events").read_bytes())

        cluster.kill(first)
        (files / "events").write_bytes(b"\xc1QC1 damage" + (files / "events").read_bytes()[20:])
        (files / "leaders").unlink()
        (files / "leaders").mkdir()
        (files / "leaders.old").mkdir()
        cluster.revive()
        until(lambda: "2 of 2 shards have no leader" in texts(first), "the earlier events")
        assert get(first, f"/v1/overview?at={before}")["t"] == before
        assert get(first, f"/v1/status?at={before}")["node_name"] == "n1"
        assert 2 in get(first, "/v1/history")["lost"]
        until(lambda: "chronicle_not_written" in log_of(first), "the warning")
        assert sure(lambda: client.get("private-key")) == b"private-value"

        with urlopen(f"http://{first['admin']}/v1/stream", timeout=PATIENCE_S) as stream:
            assert stream.readline() == b"event: frame\n"
            cluster.kill(third)
            assert any(b'"kind":"seen"' in line for line in stream)
            cluster.stop(first)
            stream.read()
        assert b"n1 was stopped" in (files / "events").read_bytes()
