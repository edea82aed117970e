"""A password that a node has made from a secret with spaces."""

import pytest

from quoit.cli.securing import protect
from tests.real.nodes import patience, until
from tests.real.test_command import Serving, quoit

__all__ = ["patience"]

pytestmark = [pytest.mark.real, pytest.mark.usefixtures("patience"), pytest.mark.slow]


def test_a_node_warns_of_a_weak_password_until_it_is_replaced(tmp_path):
    other = {"host": "db1.example.org", "secret": "prod " + "b" * 32, "data_dir": str(tmp_path)}
    password = protect(other, {}).values["password"]
    (tmp_path / "phrase").write_text("prod " + "a" * 32)
    words = ("--secret-file", str(tmp_path / "phrase"), "--password", password)
    with Serving(tmp_path, *words) as node:
        change = ("user", "set", "default", "--data-dir", str(node.data), "resetpass", ">new")
        until(lambda: quoit(*change).returncode == 0)
        node.process.terminate()
        node.process.wait()
        assert "password_weak" in node.output.read_text()
        node.output.unlink()
    with Serving(tmp_path, *words) as node:
        until(lambda: "password_ignored" in node.output.read_text())
        assert "password_weak" not in node.output.read_text()
