"""A plan is empty while a node is away but not yet dead, although its replicas are missing."""

import pytest

from quoit.cli import job
from quoit.cli.main import dispatch


@pytest.mark.parametrize(
    ("nodes", "told"),
    [
        ([("live", "unreachable", 1)], "n1 is unreachable and still has 1 replica"),
        ([("draining", "dead", 2)], "n1 is unreachable and still has 2 replicas"),
        ([("dead", "unreachable", 1)], "n1 is dead"),
        ([("live", "unreachable", 0), ("live", "live", 1)], "nothing is left to move"),
    ],
)
def test_waiting_tells_of_replicas_on_an_unreachable_node(monkeypatch, capsys, nodes, told):
    views = [
        {
            "record": {"name": f"n{number}", "state": state, "host": "h", "admin_port": 0},
            "connected": False,
            "seen": seen,
            "replicas": replicas,
        }
        for number, (state, seen, replicas) in enumerate(nodes, 1)
    ]
    plan = {"job": 0, "undecided": "", "steps": []}
    answers = {"/v1/nodes": views, "/v1/nodes?all": views, "/v1/ring/plan": plan}
    monkeypatch.setattr(job, "ask_cluster", lambda admin, path, **_: answers[path])
    assert dispatch(["job", "wait", "--admin", "127.0.0.1:0"]) == 0
    assert told in capsys.readouterr().out
