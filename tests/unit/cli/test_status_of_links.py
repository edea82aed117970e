"""What `quoit status` says about broken links and wrong clocks, which only the overview knows."""

import msgspec
import pytest

from quoit.cli import status
from tests.unit.cluster.large import large_frame


@pytest.fixture
def troubles(monkeypatch):
    """Returns the lines for three healthy nodes, after changes to the named ones."""

    def lines(**changes):
        nodes = msgspec.to_builtins(large_frame(3, 1).nodes)
        for node in nodes:
            name = f"n{node['id']}"
            node.update(name=name, seen="live", clock=0, hears=sorted({1, 2, 3} - {node["id"]}))
            node.update(changes.get(name, {}))
        monkeypatch.setattr(status, "_fresh_nodes", lambda _: nodes)
        return status._troubles("n1:7400")

    return lines


def test_a_broken_link_between_two_other_nodes_is_named_once(troubles):
    (line,) = troubles(n2={"hears": [1]}, n3={"hears": [1]})
    assert line.startswith("No connection between n2 and n3, although")


def test_a_suspect_node_that_another_one_hears_has_a_broken_link(troubles):
    (line,) = troubles(n1={"hears": [2]}, n3={"seen": "suspect", "hears": None})
    assert line.startswith("No connection between n1 and n3, although")


def test_a_node_that_is_down_or_has_no_figures_has_no_broken_link(troubles):
    assert not troubles(n3={"hears": None, "clock": None})
    assert not troubles(n1={"hears": [2]}, n2={"hears": [1]}, n3={"seen": "suspect", "hears": None})
    assert not troubles(n1={"hears": [2]}, n3={"seen": "unreachable", "hears": None})


def test_a_frozen_node_looks_like_a_broken_link_until_all_others_have_noticed(troubles):
    """run-a-cluster.md states this limit."""
    (line,) = troubles(n2={"hears": [1]}, n3={"seen": "suspect", "hears": None})
    assert line.startswith("No connection between n2 and n3") and "If that lasts" in line


def test_a_wrong_clock_is_named(troubles):
    assert not troubles(n2={"clock": 4000}, n3={"clock": -4000})
    (line,) = troubles(n2={"clock": 5}, n3={"clock": -90_000_000})
    assert line.startswith("The clock of n2 is 90,000 s ahead of that of n3.")
