"""What a restore or a rescue tells its user to do next."""

import pytest

from quoit.cli.new_store import print_next


def test_the_commands_after_a_restore_come_in_the_order_in_which_they_work(
    capsys: pytest.CaptureFixture[str],
) -> None:
    print_next("then", needed_tls=True, was_encrypted=True)
    lines = capsys.readouterr().out.splitlines()
    assert [line.strip() for line in lines if "quoit " in line] == [
        "quoit serve --data-dir then",
        "quoit settings plain off",
    ]
