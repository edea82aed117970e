"""A node that has a password in its settings, while the stored user `default` needs none."""

import pytest

from tests.real.nodes import patience, until
from tests.real.test_command import Serving, quoit

__all__ = ["patience"]

pytestmark = [pytest.mark.real, pytest.mark.usefixtures("patience"), pytest.mark.slow]


def test_a_node_says_that_clients_do_not_need_its_password(tmp_path):
    with Serving(tmp_path) as node:
        url = f"redis://127.0.0.1:{node.resp}"
        until(lambda: quoit("user", "set", "default", "nopass", "--url", url).returncode == 0)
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


def run_and_stop(tmp_path, *words):
    with Serving(tmp_path, *words) as node:
        node.process.terminate()
        node.process.wait()
    return ("user", "set", "default", "--data-dir", str(node.data), "--")


def test_a_change_in_the_directory_of_a_stopped_node_does_not_open_it(tmp_path):
    change = run_and_stop(tmp_path, "--password", "word")
    for rule in ("-flushall", "off"):
        refused = quoit(*change, rule)
        assert refused.returncode != 0 and "nothing was changed" in refused.stderr
    with Serving(tmp_path, "--password", "word") as node:
        address = f"127.0.0.1:{node.resp}"
        assert quoit("kv", "put", "k", "v", "--url", f"redis://:word@{address}").returncode == 0
        assert quoit("kv", "get", "k", "--url", f"redis://{address}").stdout == ""


@pytest.mark.parametrize("rule", ["NOPASS", ">new", "reset"])
def test_a_stopped_node_accepts_a_change_that_decides_about_the_password(tmp_path, rule):
    change = run_and_stop(tmp_path, "--password", "word")
    assert quoit(*change, rule).returncode == 0
    assert quoit(*change, "-flushall").returncode == 0
    run_and_stop(tmp_path)  # This ends the directory's server.


def test_a_stopped_node_that_has_given_up_its_password_accepts_any_change(tmp_path):
    run_and_stop(tmp_path, "--password", "word")
    assert quoit(*run_and_stop(tmp_path), "-flushall").returncode == 0
    run_and_stop(tmp_path)


def test_a_node_can_get_its_password_after_a_change_of_the_rules(tmp_path):
    change = run_and_stop(tmp_path)
    assert quoit(*change, "-flushall").returncode == 0
    with Serving(tmp_path, "--password", "word") as node:
        address = f"127.0.0.1:{node.resp}"
        assert quoit("kv", "put", "k", "v", "--url", f"redis://:word@{address}").returncode == 0
        assert quoit("kv", "get", "k", "--url", f"redis://{address}").stdout == ""
        until(lambda: "-a PASSWORD" in node.output.read_text())
        assert "password_ignored" not in node.output.read_text()
