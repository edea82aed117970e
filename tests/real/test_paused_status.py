"""What an operator sees of CLIENT PAUSE, as "When something is wrong" in run-a-cluster.md describes it."""

import pytest

from quoit.cli import status
from tests.real.console import Browser
from tests.real.nodes import Cluster, client_at, port_of, until

pytestmark = [pytest.mark.real, pytest.mark.slow]

HOLDS = "CLIENT PAUSE holds the clients of n2 for "


def test_another_node_shows_a_pause_until_a_new_client_ends_it(tmp_path, capsys):
    with Cluster(tmp_path).started(2) as cluster:
        asked, paused = cluster.nodes

        def printed():
            status.main(["--admin", asked["admin"]])
            return capsys.readouterr().out

        def events():
            return str(Browser(asked["admin"]).get("/v1/events"))

        with client_at(port_of(paused)) as db:
            db.client_pause(3_600_000)
        until(lambda: HOLDS in printed() and HOLDS in events())
        until(lambda: Browser(paused["admin"]).status("/readyz") == 200)
        with client_at(port_of(paused)) as operator:
            operator.client_unpause()
        until(lambda: HOLDS not in printed() and "the pause on n2 is over" in events())
        assert events().count(HOLDS) == 1
