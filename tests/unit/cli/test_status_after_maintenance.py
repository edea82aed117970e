"""`quoit status` names the steps that an operator has forgotten to undo after maintenance."""

import msgspec
import pytest

from quoit.cli import status
from tests.unit.cli.test_status_in_trouble import _status
from tests.unit.cluster.large import large_frame


@pytest.fixture
def warnings(monkeypatch):
    """Returns the lines below the summary. `--check` must go on passing in a healthy cluster."""

    def lines(found, *, drained=(), rebalance=True):
        nodes = msgspec.to_builtins(large_frame(3, 1).nodes)
        for node in nodes:
            state = "draining" if node["id"] in drained else "live"
            node.update(name=f"n{node['id']}", state=state, clock=0, hears=[])
        settings = {"rebalance": rebalance, "replication_factor": 3}
        shown = []
        monkeypatch.setattr(status, "fetch_status", lambda _: found)
        monkeypatch.setattr(status, "_fresh_nodes", lambda _: nodes)
        monkeypatch.setattr(status, "ask", lambda *_: settings)
        monkeypatch.setattr(status, "security_lines", lambda *_: [])
        monkeypatch.setattr(status, "_show", lambda _found, _text, lines: shown.extend(lines))
        assert status.main(["--check"] if status.sentence(found)[0] else []) == 0
        return shown

    return lines


def test_status_names_a_drained_node(warnings):
    found = _status("live", "live", "live")
    assert not warnings(found)
    (line,) = warnings(found, drained=[2])
    assert line.startswith("n2 is drained")
    assert "`quoit node recommission n2`" in line


def test_status_says_that_rebalancing_is_off(warnings):
    (line,) = warnings(_status("live", "live", "live"), rebalance=False)
    assert line.startswith("`rebalance` is off")
    assert "`quoit settings rebalance on`" in line


def test_status_does_not_advise_rebalancing_during_a_replacement_or_for_one_node(warnings):
    assert "is off" not in str(warnings(_status("live", "down", "live"), rebalance=False))
    assert not warnings(_status("live"), rebalance=False)


def test_status_advises_rebalancing_only_once_if_copies_are_missing(warnings):
    found = _status("live", "live", "live")
    found["shards"][0]["replicas"] = [1]
    (line,) = warnings(found, rebalance=False)
    assert line.startswith("Some data have only 1 of 3 copies")
