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


def test_the_command_names_the_restored_directory_if_dots_follow_a_link(tmp_path, capsys):
    (tmp_path / "far/below").mkdir(parents=True)
    (tmp_path / "link").symlink_to("far/below")
    print_next(f"{tmp_path}/link/../then", needed_tls=False, was_encrypted=False)
    assert capsys.readouterr().out.split()[-1] == str(tmp_path.resolve() / "far/then")


@pytest.mark.parametrize("target", [".", "../then"])
def test_the_commands_are_printed_if_the_store_has_replaced_the_current_directory(
    target, tmp_path, monkeypatch, capsys
):
    for name in ("then", "built"):
        (tmp_path / name).mkdir()
    monkeypatch.chdir(tmp_path / "then")
    (tmp_path / "built").rename(tmp_path / "then")
    print_next(target, needed_tls=True, was_encrypted=False)
    lines = capsys.readouterr().out.splitlines()
    assert [line.strip() for line in lines if line.startswith("  ")] == [
        'cd "$PWD"',
        f"quoit serve --data-dir {target}",
        "quoit settings plain off",
    ]
