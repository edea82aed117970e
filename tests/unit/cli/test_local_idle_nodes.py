"""What `quoit local` says about nodes that have no data yet."""

from types import SimpleNamespace

from quoit.cli.local import _about_idle_nodes


def remark(nodes, replicas):
    status = {
        "peers": [{"id": one, "name": f"n{one}"} for one in range(1, nodes + 1)],
        "shards": [{"replicas": replicas, "learners": []}],
    }
    return _about_idle_nodes(SimpleNamespace(status=lambda node: status), {})


def test_no_split_is_promised_for_a_node_that_gets_a_whole_copy():
    assert "n2 has no data yet" in remark(2, [1])
    assert "will split" not in remark(2, [1])


def test_the_remark_names_the_settings_that_can_leave_a_node_empty():
    assert "`split` or `rebalance`" in remark(4, [1, 2, 3])
