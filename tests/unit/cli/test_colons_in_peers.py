"""An entry of `peers` with colons between its ports has a host that cannot exist."""

from unittest.mock import Mock

import pytest

from quoit.base.errors import BadRequest
from quoit.cli import serve
from quoit.cli.main import dispatch


@pytest.mark.parametrize(
    ("address", "is_wrong"),
    [
        ("127.0.0.1:7411:7389:7410", True),
        ("localhost:7411:7389", True),
        ("127.0.0.1:7411,3=127.0.0.1:7421", True),
        ("127.0.0.1:7411/7389/7410", False),
        ("[::1]:7411", False),
    ],
)
def test_a_node_names_such_an_entry(tmp_path, monkeypatch, capsys, address, is_wrong):
    monkeypatch.setattr(serve, "open_ports", Mock(side_effect=BadRequest("so far, so good")))
    monkeypatch.setenv("QUOIT_SECRET", "s" * 32)
    peers = ["--peers", "1=127.0.0.1:7401", "--peers", f"2={address}"]
    assert dispatch(["serve", "--data-dir", str(tmp_path), "--node-id", "1", *peers]) == 2
    assert ("write ports with slashes" in capsys.readouterr().err) == is_wrong
