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
