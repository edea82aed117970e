"""`quoit key rotate` gets two keys, so its errors have to say which one is unfit."""

import pytest

from quoit.cli import key

GOOD = "printf %032d 0"


@pytest.mark.parametrize(
    ("new", "reason"),
    [
        (["--new-key-command", "exit 3"], "the new key is unfit: key_command ended"),
        (["--new-key-command", "echo short"], "the new key is unfit: the key must have"),
        (
            ["--new-key-command", GOOD, "--new-key-file", "new.key"],
            "only one of --new-key-file and --new-key-command",
        ),
    ],
)
def test_a_mistake_in_the_new_key_is_not_blamed_on_the_present_one(new, reason, tmp_path, capsys):
    assert key.main(["rotate", "--data-dir", str(tmp_path), "--key-command", GOOD, *new]) == 2
    assert reason in capsys.readouterr().err
