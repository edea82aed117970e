"""A node that has the file `secret` in its directory, and a secret in its settings."""

from unittest.mock import Mock

import pytest

from quoit.runtime import encryption
from quoit.runtime.encryption import Encryption
from tests.unit.cli.test_securing import started
from tests.unit.runtime.test_tls import until
from tests.unit.runtime.test_transport import in_loop

OLD, NEW = "o" * 32, "n" * 32
BOTH = f"{NEW}\n{OLD}"


@pytest.mark.parametrize(("stored", "given"), [(OLD, BOTH), (BOTH, NEW)])
@in_loop
async def test_the_stored_secret_replaces_that_of_the_settings(
    tmp_path, monkeypatch, stored, given
):
    """The node's peers may depend on this, so it only warns."""
    monkeypatch.setattr(encryption, "_LOOK_S", 0.02)
    monkeypatch.setattr(encryption, "logger", Mock())
    (tmp_path / "secret").write_text(stored)
    _, options, text = started(tmp_path, host="db1.example.org", secret=given)
    node = Encryption(options, lambda: False)
    node.start()
    await until(lambda: options.secret == stored.encode())
    node.stop()
    assert "may replace the secret" in text


@pytest.mark.parametrize("source", ["none", "same", "file"])
def test_a_node_does_not_warn_if_its_secret_stays(tmp_path, source):
    (tmp_path / "secret").write_text(f"{OLD}\n")
    (tmp_path / "given").write_text(BOTH)
    flags = {"same": {"secret": OLD}, "file": {"secret_file": str(tmp_path / "given")}}
    _, _, text = started(tmp_path, host="db1.example.org", **flags.get(source, {}))
    assert "may replace the secret" not in text
