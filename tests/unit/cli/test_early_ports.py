"""`quoit serve` tells a node for how long requests may have waited at its ports (runtime/stalls.py)."""

from unittest.mock import Mock

import pytest

from quoit.cli import process, serve


@pytest.mark.slow
@pytest.mark.parametrize("is_new", [True, False])
def test_only_a_new_node_learns_when_its_first_port_was_opened(tmp_path, monkeypatch, is_new):
    now_us, run_node = Mock(return_value=1), Mock(return_value=0)

    def open_slowly(settings, values):
        now_us.return_value = 2
        return settings, {settings.resp_port: []} if is_new else {}

    monkeypatch.setattr(serve.RealClock, "now_us", now_us)
    monkeypatch.setattr(serve, "open_ports", open_slowly)
    monkeypatch.setattr(process, "run_node", run_node)
    assert serve.main(["--data-dir", str(tmp_path), "--if-empty", "create"]) == 0
    options = run_node.call_args.args[0]
    assert options.ports_opened_us == (1 if is_new else None)
