"""The note about what a damaged engine has lost can be damaged, too."""

import errno
import os
from pathlib import Path

import pytest

from quoit.runtime.lost import find_losses, kept_at, next_kept, note_loss
from tests.known_limits import limit

GAPS = [(b"m\0\1", b"m\0\4")]


@pytest.mark.slow
def test_no_changed_bit_in_the_note_hides_a_loss(tmp_path: Path) -> None:
    kept = kept_at(tmp_path, 1)
    note_loss(kept, "block 7", GAPS)
    path = kept / "lost.json"
    whole = path.read_bytes()
    for at in range(len(whole)):
        path.write_bytes(whole[:at] + bytes([whole[at] ^ 1]) + whole[at + 1 :])
        (loss,), _ = find_losses(tmp_path)
        assert loss.gaps == GAPS, at


def test_the_note_of_an_older_release_counts(tmp_path: Path) -> None:
    kept = kept_at(tmp_path, 1)
    kept.mkdir()
    (kept / "lost.json").write_bytes(b'{"reason":"block 7","gaps":[["6d0001","6d0004"]]}\n')
    (loss,), text = find_losses(tmp_path)
    assert loss.gaps == GAPS
    assert "block 7" in text


def test_a_directory_that_somebody_has_named_by_a_date_is_ignored(tmp_path: Path) -> None:
    note_loss(tmp_path / "data.damaged-20260301", "block 7", GAPS)
    assert find_losses(tmp_path) == ([], "")
    assert next_kept(tmp_path)[0] == 1


@limit("a start opens the files of a damaged engine for writing")
def test_protecting_the_damaged_files_does_not_widen_the_loss(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    note_loss(kept_at(tmp_path, 1), "block 7", GAPS)
    real_open = os.open

    def open_protected(path: str, flags: int, mode: int = 0o777) -> int:
        """Behaves as after `chmod -R a-w`, which would not stop root."""
        if flags & os.O_ACCMODE != os.O_RDONLY:
            raise OSError(errno.EACCES, os.strerror(errno.EACCES))
        return real_open(path, flags, mode)

    with monkeypatch.context() as patch:
        patch.setattr(os, "open", open_protected)
        (loss,), _ = find_losses(tmp_path)
    assert loss.gaps == GAPS
