"""Each library does its work on a cluster of three nodes, with real workers.
docs/reference/compatibility.md has the results."""

import importlib.util
import os
import subprocess
import sys
from pathlib import Path

import pytest
import redis

from quoit.cli.cluster import LocalCluster
from tests.real.test_command import Serving

pytestmark = [pytest.mark.long, pytest.mark.real]
ROOT = Path(__file__).resolve().parents[2]
PROGRAMS = {
    "aiocache_values": "aiocache",
    "arq_counts": "arq",
    "arq_jobs": "arq",
    "celery_counts": "celery",
    "celery_jobs": "celery",
    "channels_messages": "channels_redis",
    "django_cache": "django_redis",
    "docket_jobs": "docket",
    "dramatiq_jobs": "dramatiq",
    "flask_limits": "flask_limiter",
    "flask_sessions": "flask_session",
    "huey_jobs": "huey",
    "limits_counts": "limits",
    "rq_counts": "rq",
    "rq_jobs": "rq",
    "taskiq_jobs": "taskiq_redis",
}
"""Program -> the library that it needs."""
ACCEPT_A_CLIENT = ("django_cache", "dramatiq_jobs", "flask_sessions", "huey_jobs", "rq_jobs")
"""These also run with the connections of `quoit.connect`, and with the addresses of all nodes."""


@pytest.mark.parametrize("name", PROGRAMS)
def test_it_works_with_the_address_of_one_node(cluster: LocalCluster, name: str) -> None:
    run(cluster, name, f"redis://{cluster.nodes[0]['resp']}/0")


@pytest.mark.parametrize("name", ACCEPT_A_CLIENT)
def test_it_works_with_the_client_of_quoit(cluster: LocalCluster, name: str) -> None:
    nodes = ",".join(node["resp"] for node in cluster.nodes)
    run(cluster, name, f"redis://{nodes}/0", QUOIT="1")


@pytest.mark.skipif(sys.platform != "linux", reason="the recipe uses TCP options of Linux")
def test_celery_works_with_the_documented_recipe_for_all_nodes(cluster: LocalCluster) -> None:
    run(cluster, "celery_jobs", ";".join(f"sentinel://{node['resp']}" for node in cluster.nodes))


@pytest.mark.skipif(sys.platform != "linux", reason="the recipe uses TCP options of Linux")
def test_celery_works_with_the_recipe_for_tls_and_shows_no_password(tmp_path: Path) -> None:
    password = "not-for-dashboards"
    secured = {"QUOIT_SECRET": "s" * 32, "QUOIT_TLS_NAMES": "127.0.0.1", "QUOIT_PASSWORD": password}
    with Serving(tmp_path, **secured) as node:
        url = ";".join([f"sentinel://:{password}@127.0.0.1:{node.resp}"] * 3)
        run_at(url, "celery_jobs", STORE_PASSWORD=password, STORE_CA=str(node.data / "ca.pem"))


def run(cluster: LocalCluster, name: str, url: str, **environment: str) -> str:
    """Run the program on the empty cluster, and return its output."""
    with redis.Redis.from_url(f"redis://{cluster.nodes[0]['resp']}") as client:
        client.flushall()
    return run_at(url, name, ADMIN=cluster.nodes[0]["admin"], **environment)


def run_at(url: str, name: str, **environment: str) -> str:
    library = PROGRAMS[name.replace("_backlog", "_jobs")]
    if importlib.util.find_spec(library) is None:
        pytest.skip(f"{library} is not installed; `make compat` installs it")
    done = subprocess.run(
        [sys.executable, "-m", "tests.compat.programs", name, url],
        cwd=ROOT,
        env={**os.environ, **environment},
        capture_output=True,
        text=True,
        timeout=600,
    )
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout + done.stderr
