"""As in a pod, the node and the `quoit` command read the same password file, which changes."""

import pytest

from tests.real.test_command import Serving, quoit

pytestmark = [pytest.mark.real, pytest.mark.slow]


def test_commands_need_the_old_password_until_the_node_restarts(tmp_path):
    file = tmp_path / "mounted"
    file.write_text("old")
    pod = {"QUOIT_PASSWORD_FILE": str(file)}
    with Serving(tmp_path, "--admin-host", "0.0.0.0", **pod) as node:
        status = ("status", "--admin", f"127.0.0.1:{node.admin}")
        file.write_text("new")
        assert "wrong or missing password" in quoit(*status, **pod).stderr
        assert quoit(*status, QUOIT_PASSWORD_FILE="", QUOIT_PASSWORD="old").returncode == 0
