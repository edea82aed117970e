"""Weights that `quoit node set` cannot send to the cluster."""

import pytest

from quoit.cli import node
from quoit.cli.shared import USAGE


@pytest.mark.parametrize("weight", ["inf", "nan"])
def test_a_weight_that_json_cannot_express_is_refused_with_the_valid_range(
    weight: str, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(node, "ask_cluster", lambda *_, **__: pytest.fail("a request was sent"))
    assert node.main(["set", "n1", "--weight", weight]) == USAGE
    assert "above 0 and at most 64" in capsys.readouterr().err
