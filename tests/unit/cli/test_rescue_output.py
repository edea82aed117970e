"""What `quoit rescue` prints about the directories that it was given."""

from quoit.backup.rescue import Rescued, Share
from quoit.cli import rescue


def test_a_directory_that_gave_nothing_says_why(monkeypatch, capsys, tmp_path):
    shares = [Share("d1", 16_384), Share("d2")]
    rescued = Rescued(1, shares, [], needed_tls=False, was_encrypted=False)
    monkeypatch.setattr(rescue, "rescue_store", lambda *args, **options: rescued)
    assert rescue.main(["d1", "d2", "--into", str(tmp_path / "new")]) == 0
    assert capsys.readouterr().out.splitlines()[:2] == [
        "d1: 16,384 slots",
        "d2: 0 slots, because it has no newer data that can be used",
    ]


def test_the_help_names_the_page_with_the_other_steps(capsys):
    assert rescue.main(["--help"]) == 0
    assert "docs/how-to/rescue.md" in capsys.readouterr().out
