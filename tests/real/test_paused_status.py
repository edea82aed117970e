"""What an operator sees of CLIENT PAUSE, as "When something is wrong" in run-a-cluster.md describes it."""

import pytest

from tests.real.console import Browser
from tests.real.nodes import Cluster, client_at, port_of, until

pytestmark = [pytest.mark.real, pytest.mark.slow]


def test_a_paused_node_looks_healthy_and_a_new_client_can_end_the_pause(tmp_path):
    with Cluster(tmp_path).started(1) as cluster, client_at(port_of(cluster.nodes[0])) as db:
        browser = Browser(cluster.nodes[0]["admin"])
        db.client_pause(3_600_000)
        until(lambda: browser.status("/readyz") == browser.status("/healthz/cluster") == 200)
        for path in ("/v1/status", "/v1/overview"):
            assert "pause" not in str(browser.get(path)).replace(str(tmp_path), "")
        with client_at(port_of(cluster.nodes[0])) as operator:
            operator.client_unpause()
        assert db.set("a", 1)
