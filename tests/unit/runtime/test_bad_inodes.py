"""The disk cannot look at a file of the engine that a start is about to open."""

import errno
import os
from pathlib import Path

import pytest

from quoit.base.errors import DiskFault
from quoit.runtime.disk import Shortage
from tests.unit.runtime.test_each_failed_operation import STEPS, hurry, intact, outcome, started


@pytest.fixture
def place(tmp_path, monkeypatch):
    hurry(monkeypatch)
    intact(tmp_path / "n1")
    return tmp_path / "n1"


def spoil(patch, call, file, code, times=1000):
    real, failures = getattr(Path, call), iter(range(times))

    def spoiled(path, **options):
        if path.name == file.name and next(failures, None) is not None:
            raise OSError(code, os.strerror(code), str(path))
        return real(path, **options)

    patch.setattr(Path, call, spoiled)


def has_all_data(place):
    with started(place) as directory:
        return (STEPS[0] | STEPS[1]).items() <= outcome(directory, directory.open()).items()


@pytest.mark.parametrize("code", [errno.EIO, errno.ENOMEM])
def test_a_start_looks_at_a_table_again_after_a_fault_that_passes(place, monkeypatch, code):
    spoil(monkeypatch, "stat", min(place.glob("data/*.sst")), code, times=2)
    assert has_all_data(place)


@pytest.mark.parametrize(
    ("call", "pattern", "code", "kind", "advice"),
    [
        ("stat", "*.sst", errno.EIO, DiskFault, "check the disk"),
        ("stat", "*.sst", errno.EBADMSG, DiskFault, "check the disk"),
        ("stat", "*.sst", errno.ENOMEM, Shortage, "lacks memory"),
        ("unlink", "OPTIONS-*", errno.EIO, DiskFault, "check the disk"),
    ],
)
def test_a_lasting_fault_ends_the_start_with_advice_and_costs_no_data(
    place, monkeypatch, call, pattern, code, kind, advice
):
    file = min((place / "data").glob(pattern))
    with monkeypatch.context() as patch, started(place) as directory:
        spoil(patch, call, file, code)
        with pytest.raises(kind, match=f"{file.name}.*{advice}"):
            directory.open()
    assert has_all_data(place)
