"""What `quoit local` says about nodes that have no data yet."""

from types import SimpleNamespace

import pytest

from quoit.cli import local
from quoit.cli.local import _about_idle_nodes


@pytest.fixture(autouse=True)
def settings(monkeypatch):
    """The settings that the older node reports. It does not answer if they are empty."""
    found = {"rebalance": True}

    def ask(admin, path, timeout_s):
        assert path == "/v1/settings" and admin != "stopped:1"
        if admin == "new:1":
            return {"rebalance": True}  # It does not have the cluster's record yet.
        if not found:
            raise TimeoutError
        return found

    monkeypatch.setattr(local, "ask", ask)
    return found


def remark(nodes, replicas):
    status = {
        "peers": [{"id": one, "name": f"n{one}"} for one in range(1, nodes + 1)],
        "shards": [{"replicas": replicas, "learners": []}],
    }
    cluster = SimpleNamespace(
        status=lambda node: status,
        nodes=[{"admin": f"{name}:1"} for name in ("stopped", "older", "new")],
        running=lambda node: node["admin"] != "stopped:1",
    )
    return _about_idle_nodes(cluster, cluster.nodes[-1])


def test_no_split_is_promised_for_a_node_that_gets_a_whole_copy():
    assert "n2 has no data yet" in remark(2, [1])
    assert "will split" not in remark(2, [1])


def test_the_remark_names_the_settings_that_can_leave_a_node_empty():
    assert "`split` or `rebalance`" in remark(4, [1, 2, 3])


def test_no_copy_is_announced_while_rebalancing_is_off(settings):
    settings["rebalance"] = False
    text = remark(4, [1, 2, 3])
    assert "n4 has no data yet, and `rebalance` is off" in text
    assert "quoit node decommission" in text
    assert "in some seconds" not in text


def test_the_remark_is_general_if_the_node_does_not_tell_its_settings(settings):
    settings.clear()
    assert "`split` or `rebalance`" in remark(4, [1, 2, 3])
