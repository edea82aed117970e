"""Whether a joining node accepts plain connections before it has the cluster's record."""

from unittest.mock import Mock

import msgspec
import pytest

from quoit.cli import join, process, serve
from quoit.cli.credentials import known


@pytest.mark.parametrize(
    ("status", "plain"),
    [
        ({"record_version": 5, "tls": {"plain": False}}, False),
        ({"record_version": 5, "tls": {"plain": True}}, True),
        ({"record_version": 0, "tls": {"plain": False}}, True),
        ({"record_version": 5}, True),
        (ConnectionRefusedError(), True),
    ],
)
def test_a_joining_node_obeys_plain_off(tmp_path, monkeypatch, status, plain):
    for name in list(vars(known)):
        monkeypatch.setattr(known, name, "")
    run_node = Mock(return_value=0)
    monkeypatch.setattr(process, "run_node", run_node)
    monkeypatch.setattr(join, "fetch_status", Mock(side_effect=[status]))
    monkeypatch.setattr(serve, "open_ports", lambda config, values: (config, {}))
    monkeypatch.setattr(
        serve, "joined", lambda config, values: msgspec.structs.replace(config, node_id=2)
    )
    monkeypatch.setenv("QUOIT_SECRET", "s" * 40)
    words = ["--data-dir", str(tmp_path), "--join", "127.0.0.1:1", "--tls-names", "localhost"]
    assert serve.main(words) == 0
    options = run_node.call_args.args[0]
    assert (options.node.plain, options.secured) == (plain, False)
