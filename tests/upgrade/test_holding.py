"""The server of a `file:` directory reads QUOIT_HOLD_LEVEL. Nobody can undo a seal, so it must not ignore a
value that is meant to prevent one."""

import pytest

from quoit.client.directory_server import _options


@pytest.mark.parametrize(
    ("texts", "holds"),
    [
        (("1", "True", "yes", "on", "1\r", '"1"'), True),
        (("", "0", "False", "no", "off", "0\r"), False),
    ],
)
def test_a_value_holds_the_level_unless_it_clearly_says_no(tmp_path, monkeypatch, texts, holds):
    (tmp_path / "node.json").touch()
    for text in texts:
        monkeypatch.setenv("QUOIT_HOLD_LEVEL", text)
        assert _options(tmp_path).node.hold_level is holds, text
