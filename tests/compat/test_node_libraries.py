"""Each library for Node.js does its work on a cluster of three nodes, and goes on when its node is killed.
docs/reference/compatibility.md has the results."""

import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest
import redis
from redis.sentinel import Sentinel

from quoit.cli.cluster import LocalCluster

pytestmark = [pytest.mark.long, pytest.mark.real]
NAMES = ("bullmq_jobs", "express_sessions", "ioredis_commands", "socketio_messages")


@contextmanager
def started(program: Path, addresses: list[str]) -> Iterator["subprocess.Popen[str]"]:
    """Run the program on the empty store. It ends by itself if it takes too long."""
    with redis.Redis.from_url(f"redis://{addresses[0]}") as client:
        client.flushall()
    with subprocess.Popen(
        ["node", program, *addresses],
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
    ) as process:
        try:
            yield process
        finally:
            process.kill()


def leader(cluster: LocalCluster) -> dict[str, str]:
    """The node to which clients of Redis Sentinel connect."""
    places = [node["resp"].rpartition(":") for node in cluster.nodes]
    host, port = Sentinel([(host, int(port)) for host, _, port in places]).discover_master("quoit")
    return next(node for node in cluster.nodes if node["resp"] == f"{host}:{port}")


@pytest.mark.parametrize("name", NAMES)
def test_it_works_with_the_address_of_one_node(
    cluster: LocalCluster, programs: Path, name: str
) -> None:
    with started(programs / f"{name}.mjs", [cluster.nodes[0]["resp"]]) as process:
        output, _ = process.communicate()
        assert process.returncode == 0, output


@pytest.mark.parametrize("name", NAMES)
def test_it_goes_on_when_its_node_is_killed(
    cluster: LocalCluster, programs: Path, name: str
) -> None:
    with started(programs / f"{name}.mjs", [node["resp"] for node in cluster.nodes]) as process:
        assert process.stdout is not None
        before = []
        for line in process.stdout:
            before.append(line)
            if line.startswith("Kill the leader"):
                break
        else:
            pytest.fail("".join(before))
        node = leader(cluster)
        cluster.kill(node)
        try:
            output, _ = process.communicate("\n")
        finally:
            cluster.launch(node)
            cluster.wait_ready()
        assert process.returncode == 0, "".join(before) + output
