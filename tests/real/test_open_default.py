"""A node that has a password in its settings, while the stored user `default` needs none."""

import pytest

from tests.real.nodes import patience, until
from tests.real.test_command import Serving, quoit

__all__ = ["patience"]

pytestmark = [pytest.mark.real, pytest.mark.usefixtures("patience"), pytest.mark.slow]


def test_a_node_says_that_clients_do_not_need_its_password(tmp_path):
    with Serving(tmp_path) as node:
        url = f"redis://127.0.0.1:{node.resp}"
        until(lambda: quoit("user", "set", "default", "on", "--url", url).returncode == 0)
        node.process.terminate()
        node.process.wait()
        assert "password_not_needed" not in node.output.read_text()
        node.output.unlink()
    with Serving(tmp_path, "--password", "word") as node:
        until(lambda: "redis-cli" in node.output.read_text())
        node.process.terminate()
        node.process.wait()
        text = node.output.read_text()
    assert "password_not_needed" in text
    assert "clients need no password" in text
    assert "-a PASSWORD" not in text
    assert "only this machine" not in text
