"""Small files that survive a bad block, and that older releases can read and write."""

import contextlib
import json
import random

import msgspec
import pytest

from quoit.base.errors import Corruption, DiskFault
from quoit.sim.disk import SimDisk
from quoit.storage.kept_file import KeptFile
from quoit.storage.small_file import read_file, replace_file

VALUE = {"shards": [{"id": 0}], "version": 7}


def decode(data: bytes) -> dict[str, object]:
    try:
        return json.loads(data)
    except ValueError as error:
        raise Corruption(str(error)) from None


FILE = KeptFile("record.json", decode)


def written() -> SimDisk:
    disk = SimDisk(random.Random(1))
    FILE.write(disk, json.dumps(VALUE, indent=1).encode())
    return disk


@pytest.mark.slow
def test_no_flipped_bit_is_believed_or_loses_the_content() -> None:
    size = len(read_file(written(), "record.json") or b"")
    for bit in range(8 * size):
        disk = written()
        disk.flip_at("record.json", bit // 8, bit % 8)
        assert FILE.read(disk) == VALUE
        FILE.mend(disk)
        disk.flip_at("record.json.copy", bit // 8, bit % 8)
        assert FILE.read(disk) == VALUE
        disk.flip_at("record.json", bit // 8, bit % 8)
        with pytest.raises(Corruption):
            FILE.read(disk)


def test_a_file_that_was_cut_anywhere_is_read_from_its_copy() -> None:
    disk = written()
    whole = read_file(disk, "record.json") or b""
    for size in range(len(whole)):
        replace_file(disk, "record.json", whole[:size])
        assert FILE.read(disk) == VALUE


@pytest.mark.parametrize("extra", [bytes(100), b"\xff" * 9, b"}", b'{"version": 6}\n'])
def test_a_file_with_extra_bytes_is_read_from_its_copy(extra: bytes) -> None:
    disk = written()
    replace_file(disk, "record.json", (read_file(disk, "record.json") or b"") + extra)
    assert FILE.read(disk) == VALUE
    FILE.mend(disk)
    assert FILE.replaced(disk) == ""


def test_older_releases_read_the_file_and_may_replace_it() -> None:
    disk = written()
    assert json.loads(read_file(disk, "record.json") or b"") == VALUE
    replace_file(disk, "record.json", b'{"version": 8}\n')
    assert FILE.read(disk) == {"version": 8}
    FILE.mend(disk)
    disk.flip_at("record.json", 0, 1)
    assert FILE.read(disk) == {"version": 8}


def test_an_outdated_copy_does_not_replace_a_newer_file_of_an_older_release() -> None:
    disk = written()
    replace_file(disk, "record.json", b'{"version": 8}\n')
    disk.flip_at("record.json", 0, 1)
    with pytest.raises(Corruption):
        FILE.read(disk)


def test_a_file_that_somebody_edited_is_replaced_and_that_is_said() -> None:
    disk = written()
    assert FILE.replaced(disk) == ""
    edited = (read_file(disk, "record.json") or b"").replace(b"7", b"9")
    replace_file(disk, "record.json", edited)
    assert "do not edit it by hand" in FILE.replaced(disk)
    assert FILE.read(disk) == VALUE
    FILE.mend(disk)
    assert FILE.replaced(disk) == ""


def test_an_unreadable_file_is_read_from_its_copy(monkeypatch: pytest.MonkeyPatch) -> None:
    disk = written()
    opened = disk.open

    def fail(name: str, **options: bool) -> object:
        if name == "record.json":
            raise DiskFault("Input/output error")
        return opened(name, **options)

    monkeypatch.setattr(disk, "open", fail)
    assert FILE.read(disk) == VALUE


def test_a_power_cut_leaves_the_old_content_or_the_new_one() -> None:
    for seed in range(30):
        disk = SimDisk(random.Random(seed))
        FILE.write(disk, b'{"version": 1}')
        disk.sync_error(times=1 + seed % 4)
        with contextlib.suppress(DiskFault):
            FILE.write(disk, b'{"version": 2}')
        disk.clear_faults()
        disk.crash(torn=True)
        assert FILE.read(disk) in ({"version": 1}, {"version": 2})


def test_a_file_that_somebody_removed_is_gone() -> None:
    disk = written()
    disk.remove("record.json")
    assert FILE.read(disk) is None


def test_garbage_that_is_no_utf_8_and_covers_the_checksum_counts_as_damage() -> None:
    """msgspec reports it with another error than other invalid JSON."""
    file = KeptFile("node.json", msgspec.json.decode)
    disk = SimDisk(random.Random(1))
    file.write(disk, b'{"name": "one"}')
    replace_file(disk, "node.json", b'{"name": "o\xff"?')
    assert "cannot be read" in file.replaced(disk)
    assert file.read(disk) == {"name": "one"}
