"""The index of a table is written again from its records."""

import random
from collections.abc import Callable
from contextlib import closing, suppress
from pathlib import Path
from unittest.mock import Mock

import pytest

from quoit.base.errors import DiskFull, EngineDamaged
from quoit.data.keys import physical_key
from quoit.runtime import table_end
from quoit.runtime.damaged_engine import open_damaged
from quoit.runtime.disk import RealFile
from quoit.runtime.gaps import is_in
from quoit.runtime.lost import marks_of
from quoit.runtime.salvage import salvage
from quoit.runtime.spares import SparedEngine, forget_options
from quoit.runtime.table_end import find_sessions, renew_ends
from quoit.storage.engine import RocksEngine
from tests.known_limits import limit


@pytest.mark.parametrize("sizes", [range(100, 250, 10), [5], [3000] * 40], ids=["s", "tiny", "l"])
def test_tables_of_all_sizes_get_back_their_ends(tmp_path: Path, sizes: list[int]) -> None:
    rng = random.Random(1)
    engine = RocksEngine(str(tmp_path))
    model = {b"m%03d" % number: rng.randbytes(size) for number, size in enumerate(sizes)}
    engine.write([([], dict(model))])
    engine.flush()
    engine.close()
    (table,) = tmp_path.glob("*.sst")
    content = table.read_bytes()
    sessions = find_sessions(tmp_path)
    assert renew_ends(tmp_path, sessions) == []
    # The footer is intact, but not what it refers to.
    properties = content.rindex(b"rocksdb.")
    table.write_bytes(content[:properties] + bytes(8) + content[properties + 8 :])
    assert renew_ends(tmp_path, [b"0" * 20, *sessions]) == [table.name]
    engine = RocksEngine(str(tmp_path), read_only=True)
    assert dict(engine.scan(b"", b"\xff")) == model
    engine.close()


def test_a_table_that_may_have_hidden_older_data_stays_as_it_is(tmp_path: Path) -> None:
    """Its end also said which ranges it deletes."""
    engine = RocksEngine(str(tmp_path))
    for step in range(2):
        deleted = [(b"m2", b"m4")] * step
        engine.write([(deleted, {b"m%d" % number: b"%d" % step for number in (1, 5)})])
        engine.write([([], {b"m3": b"old"} if step == 0 else {})])
        engine.write([([], {b"n%02d" % number: bytes([number]) * 4000 for number in range(50)})])
        engine.flush()
    engine.close()
    newest = max(tmp_path.glob("*.sst"))
    content = newest.read_bytes()
    newest.write_bytes(content[:-100] + bytes(100))
    assert renew_ends(tmp_path, find_sessions(tmp_path)) == []
    assert newest.read_bytes()[-100:] == bytes(100)


def two_tables(engine: RocksEngine, data: Path) -> tuple[Path, dict[bytes, bytes]]:
    """Write a table, and a newer one with its first and last key. Returns the older one and all records."""
    rng = random.Random(1)
    model = {b"m%03d" % number: rng.randbytes(300) for number in range(100)}
    newer = {b"m000": b"new", b"m099": b"new"}
    for records in (model, newer):
        engine.write([([], dict(records))])
        RocksEngine.flush(engine)
    return min(data.glob("*.sst")), model | newer


def spoil_end(table: Path) -> None:
    content = table.read_bytes()
    at = content.rindex(b"rocksdb.")
    table.write_bytes(content[:at] + bytes(8) + content[at + 8 :])


def read_all(data: Path) -> dict[bytes, bytes]:
    with closing(RocksEngine(str(data), read_only=True)) as engine:
        return dict(engine.scan(b"", b"\xff"))


@pytest.mark.parametrize("kind", [RocksEngine, SparedEngine], ids=["no copy", "copy of the damage"])
def test_a_table_gets_back_its_end_although_a_newer_one_has_its_first_and_last_key(
    tmp_path: Path, kind: type[RocksEngine]
) -> None:
    with closing(kind(str(tmp_path))) as engine:
        table, model = two_tables(engine, tmp_path)
        spoil_end(table)
        # Otherwise the first attempt has the right session.
        table.write_bytes(table.read_bytes().replace(b"session.identity", bytes(16)))
    assert renew_ends(tmp_path, [b"1" * 20, *find_sessions(tmp_path)]) == [table.name]
    assert read_all(tmp_path) == model


@pytest.mark.parametrize("is_interrupted", [False, True])
def test_a_bad_block_of_a_newer_table_does_not_let_a_wrong_session_pass(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, is_interrupted: bool
) -> None:
    """A read of the table's first or last key ends at that block, and never opens the table."""
    rng = random.Random(1)
    model = {b"m%03d" % number: rng.randbytes(300) for number in range(100)}
    with closing(RocksEngine(str(tmp_path))) as engine:
        for records in (model, {b"m000": rng.randbytes(300), b"m099": rng.randbytes(300)}):
            engine.write([([], dict(records))])
            engine.flush()
    table, newer = sorted(tmp_path.glob("*.sst"))
    table.write_bytes(table.read_bytes()[:-1200] + bytes(1200))
    newer.write_bytes(bytes(100) + newer.read_bytes()[100:])
    forget_options(tmp_path)
    sessions = [b"1" * 20, *find_sessions(tmp_path)]
    if is_interrupted:
        with monkeypatch.context() as patch, pytest.raises(SystemExit):
            patch.setattr(table_end, "_is_accepted", Mock(side_effect=SystemExit))
            renew_ends(tmp_path, sessions)
    assert renew_ends(tmp_path, sessions) == [table.name]
    with closing(RocksEngine(str(tmp_path), read_only=True)) as engine:
        assert engine.get(b"m050") == model[b"m050"]


def test_an_unreadable_newer_table_does_not_let_a_wrong_session_pass(tmp_path: Path) -> None:
    """No read gets past the newer table, but a salvage leaves that out if the log has its writes."""
    with closing(RocksEngine(str(tmp_path))) as engine:
        table, model = two_tables(engine, tmp_path)
    newer = max(tmp_path.glob("*.sst"))
    content = newer.read_bytes()
    newer.write_bytes(bytes(len(content)))
    spoil_end(table)
    table.write_bytes(table.read_bytes().replace(b"session.identity", bytes(16)))
    assert renew_ends(tmp_path, [b"1" * 20, *find_sessions(tmp_path)]) == [table.name]
    newer.write_bytes(content)
    assert read_all(tmp_path) == model


@pytest.mark.parametrize("missing", [1, 2000])
def test_a_table_that_was_cut_short_gets_back_its_end(tmp_path: Path, missing: int) -> None:
    """RocksDB looks for the end at the size that the manifest has."""
    with closing(RocksEngine(str(tmp_path))) as engine:
        table, model = two_tables(engine, tmp_path)
    table.write_bytes(table.read_bytes()[:-missing])
    assert renew_ends(tmp_path, find_sessions(tmp_path)) == [table.name]
    with closing(RocksEngine(str(tmp_path), read_only=True)) as engine:
        assert engine.get(b"m050") == model[b"m050"]
        if missing == 1:
            assert dict(engine.scan(b"", b"\xff")) == model
        else:
            with pytest.raises(EngineDamaged):
                engine.get(b"m098")


@pytest.mark.parametrize("back", [1, 12, 13, 36, 37, 41, 45, 49, 53])
def test_a_changed_bit_in_any_field_of_the_footer_costs_no_keys(tmp_path: Path, back: int) -> None:
    """The bytes 13 to 36 from the end are unused, but RocksDB's checksum covers them."""
    with closing(RocksEngine(str(tmp_path))) as engine:
        table, model = two_tables(engine, tmp_path)
    content = bytearray(table.read_bytes())
    content[-back] ^= 4
    table.write_bytes(content)
    assert renew_ends(tmp_path, find_sessions(tmp_path)) == [table.name]
    assert read_all(tmp_path) == model


def test_a_foreign_folder_is_not_taken_for_the_messages_of_the_engine(tmp_path: Path) -> None:
    """A folder `data` that a new node finds keeps its other files (foreign_data.py)."""
    (tmp_path / "LOGS").mkdir()
    with closing(RocksEngine(str(tmp_path))) as engine:
        table, _ = two_tables(engine, tmp_path)
    spoil_end(table)
    assert renew_ends(tmp_path, find_sessions(tmp_path)) == [table.name]


def test_a_repair_that_finds_the_disk_full_gives_the_room_back(tmp_path: Path) -> None:
    with closing(RocksEngine(str(tmp_path))) as engine:
        table, model = two_tables(engine, tmp_path)
    spoil_end(table)
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(RealFile, "sync", Mock(side_effect=DiskFull("the disk is full")))
        with pytest.raises(DiskFull):
            renew_ends(tmp_path, find_sessions(tmp_path))
    assert list(tmp_path.glob(f"{table.name}*")) == [table]
    assert renew_ends(tmp_path, find_sessions(tmp_path)) == [table.name]
    assert read_all(tmp_path) == model


@pytest.mark.parametrize("is_spoiled", [False, True], ids=["intact end", "damaged end"])
def test_bytes_behind_the_end_of_a_table_cost_no_keys(tmp_path: Path, is_spoiled: bool) -> None:
    with closing(RocksEngine(str(tmp_path))) as engine:
        table, model = two_tables(engine, tmp_path)
    if is_spoiled:
        spoil_end(table)
    table.write_bytes(table.read_bytes() + bytes(500))
    assert renew_ends(tmp_path, find_sessions(tmp_path)) == ([table.name] if is_spoiled else [])
    assert read_all(tmp_path) == model


@pytest.mark.slow
@pytest.mark.parametrize(
    ("count", "is_padded"), [(20, False), (20, True), (60, False)], ids=["short", "padded", "long"]
)
def test_a_salvage_takes_no_records_from_another_table_with_the_same_name(
    tmp_path: Path, count: int, is_padded: bool
) -> None:
    """Each engine numbers its tables in the same way, and so does a restored copy."""
    rng = random.Random(1)
    data, fresh = tmp_path / "data", tmp_path / "fresh"
    keys = [physical_key(0, b"%d" % number) for number in range(60)]
    for place, used in ((data, keys[:40]), (tmp_path / "other", keys[:count])):
        with closing(RocksEngine(str(place))) as engine:
            engine.write([([], {key: rng.randbytes(300) for key in used})])
            engine.flush()
    (table,) = data.glob("*.sst")
    other = (tmp_path / "other" / table.name).read_bytes()
    table.write_bytes(other.ljust(table.stat().st_size * is_padded, b"\0"))
    gaps, _ = salvage(data, fresh, 1, marks_of(1))
    assert not read_all(fresh).keys() & keys
    assert all(is_in(key, gaps) for key in keys[:40])


@limit(
    "without a spare copy, the beginning of a longer table passes for the one that it has replaced"
)
def test_the_beginning_of_another_table_gets_no_new_end(tmp_path: Path) -> None:
    rng = random.Random(1)
    for name, count in (("data", 40), ("other", 60)):
        with closing(RocksEngine(str(tmp_path / name))) as engine:
            engine.write([([], {b"m%03d" % number: rng.randbytes(300) for number in range(count)})])
            engine.flush()
    data = tmp_path / "data"
    (table,) = data.glob("*.sst")
    table.write_bytes((tmp_path / "other" / table.name).read_bytes()[: table.stat().st_size])
    assert renew_ends(data, find_sessions(data)) == []


def test_the_end_of_another_table_among_the_records_costs_only_these(tmp_path: Path) -> None:
    """A disk that has dropped a write shows what an earlier file had there."""
    with closing(RocksEngine(str(tmp_path))) as engine:
        table, model = two_tables(engine, tmp_path)
    other = max(tmp_path.glob("*.sst")).read_bytes()
    table.write_bytes(other + table.read_bytes()[len(other) : -1])
    assert renew_ends(tmp_path, find_sessions(tmp_path)) == [table.name]
    with closing(RocksEngine(str(tmp_path), read_only=True)) as engine:
        assert engine.get(b"m050") == model[b"m050"]


@pytest.mark.parametrize("is_reopened", [False, True])
@pytest.mark.parametrize(
    "damage", [Path.unlink, lambda path: path.write_bytes(b"x" * 36)], ids=["missing", "changed"]
)
def test_a_table_gets_back_its_end_although_the_file_identity_is_damaged(
    tmp_path: Path, damage: Callable[[Path], object], is_reopened: bool
) -> None:
    with closing(RocksEngine(str(tmp_path))) as engine:
        table, model = two_tables(engine, tmp_path)
    if is_reopened:
        RocksEngine(str(tmp_path)).close()
    spoil_end(table)
    damage(tmp_path / "IDENTITY")
    assert renew_ends(tmp_path, find_sessions(tmp_path)) == [table.name]
    assert read_all(tmp_path) == model


@pytest.mark.slow
def test_a_repair_that_ends_while_it_tries_a_wrong_session_can_be_repeated(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def stop(*args: object) -> None:
        raise SystemExit

    with closing(RocksEngine(str(tmp_path))) as engine:
        older, model = two_tables(engine, tmp_path)
        engine.write([([], {b"m050": b"new"})])
        engine.flush()
    tables = [older, max(tmp_path.glob("*.sst"))]
    for table in tables:
        spoil_end(table)
        with monkeypatch.context() as patch, pytest.raises(SystemExit):
            patch.setattr(table_end, "_is_accepted", stop)
            renew_ends(tmp_path, [b"1" * 20])
        assert renew_ends(tmp_path, find_sessions(tmp_path)) == [table.name]
        assert renew_ends(tmp_path, find_sessions(tmp_path)) == []
    assert read_all(tmp_path) == model | {b"m050": b"new"}


@pytest.mark.parametrize("fault", ["crash", "failed read"])
def test_a_fault_during_the_repair_costs_no_table_that_alone_knows_its_session(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, fault: str
) -> None:
    """RocksDB keeps the messages of only two sessions, and the new end replaces the one in the table."""
    data, fresh = tmp_path / "data", tmp_path / "fresh"
    with closing(RocksEngine(str(data))) as engine:
        model = {
            physical_key(0, b"%d" % key): random.Random(key).randbytes(300) for key in range(99)
        }
        engine.write([([], dict(model))])
        engine.flush()
    (table,) = data.glob("*.sst")
    for _ in range(3):
        RocksEngine(str(data)).close()
    spoil_end(table)
    with monkeypatch.context() as patch, suppress(SystemExit):
        if fault == "crash":
            patch.setattr(table_end, "_is_accepted", Mock(side_effect=SystemExit))
        else:
            patch.setattr(table_end, "_errors", lambda *_: ["While pread: Input/output error"])
        open_damaged(data).close()
    gaps, _ = salvage(data, fresh, 1, marks_of(1))
    assert not gaps
    assert read_all(fresh).items() >= model.items()


@pytest.mark.parametrize("damage", ["whole end", "from the number on", "footer"])
@pytest.mark.parametrize("deletes", [False, True])
def test_only_its_properties_can_say_that_a_table_deletes_no_ranges(
    tmp_path: Path, damage: str, deletes: bool
) -> None:
    """A value may look like them, for example if it is a table itself. So may the zeros of a bad sector."""
    rng = random.Random(1)
    with closing(RocksEngine(str(tmp_path))) as engine:
        engine.write([([], {b"m3": b"old"})])
        engine.flush()
        (older,) = tmp_path.glob("*.sst")
        records = {b"m1": rng.randbytes(5000), b"m5": older.read_bytes() + rng.randbytes(20_000)}
        engine.write([([(b"m2", b"m4")] * deletes, dict(records))])
        engine.flush()
    newest = max(tmp_path.glob("*.sst"))
    content = newest.read_bytes()
    name = b"range-deletions"
    assert content.count(name) == 2
    at = {
        "whole end": content.rindex(b"rocksdb.block.based"),
        "from the number on": content.rindex(name) + len(name),
        "footer": len(content) - 20,
    }[damage]
    newest.write_bytes(content[:at].ljust(len(content), b"\0"))
    is_known = damage == "footer" and not deletes
    assert renew_ends(tmp_path, find_sessions(tmp_path)) == [newest.name] * is_known


def test_a_changed_bit_in_the_number_of_range_deletions_revives_no_keys(tmp_path: Path) -> None:
    """The bit turns the 1 into a 0, and leaves the next property as it is."""
    data, fresh = tmp_path / "data", tmp_path / "fresh"
    first, deleted, last = sorted(physical_key(0, b"%d" % number) for number in range(3))
    with closing(RocksEngine(str(data))) as engine:
        engine.write([([], {deleted: b"old"})])
        engine.flush()
        engine.write([([(deleted, last)], {first: b"new", last: b"new"})])
        engine.flush()
    newest = max(data.glob("*.sst"))
    content = newest.read_bytes()
    assert content.count(b"range-deletions\1") == 1
    newest.write_bytes(content.replace(b"range-deletions\1", b"range-deletions\0"))
    gaps, _ = salvage(data, fresh, 1, marks_of(1))
    assert deleted not in read_all(fresh)
    assert is_in(first, gaps)


def spoiled_sessions(data: Path, size: int, count: int) -> tuple[Path, dict[bytes, bytes]]:
    """Write a table with long keys and a damaged end. Returns it and its records."""
    rng = random.Random(1)
    names = (b"session:" + rng.randbytes(16).hex().encode() for _ in range(count))
    model = {physical_key(0, name): rng.randbytes(size) for name in names}
    with closing(RocksEngine(str(data))) as engine:
        engine.write([([], dict(model))])
        engine.flush()
    (table,) = data.glob("*.sst")
    spoil_end(table)
    return table, model


@pytest.mark.slow
@pytest.mark.parametrize(("size", "count"), [(100, 3000), (1000, 1000), (5000, 300)])
def test_the_new_end_fits_although_keys_are_long_or_values_are_large(
    tmp_path: Path, size: int, count: int
) -> None:
    table, model = spoiled_sessions(tmp_path, size, count)
    assert renew_ends(tmp_path, find_sessions(tmp_path)) == [table.name]
    assert read_all(tmp_path) == model
    with closing(RocksEngine(str(tmp_path), read_only=True)) as engine:
        assert engine.get_many(list(model)) == list(model.values())


def test_each_key_of_a_bad_block_gets_an_error_from_a_new_end(tmp_path: Path) -> None:
    table, model = spoiled_sessions(tmp_path, 1000, 40)
    content = table.read_bytes()
    table.write_bytes(content[:20_000] + bytes(8) + content[20_008:])
    assert renew_ends(tmp_path, find_sessions(tmp_path)) == [table.name]
    lost = 0
    with closing(RocksEngine(str(tmp_path), read_only=True)) as engine:
        for key, value in model.items():
            try:
                assert engine.get(key) == value
            except EngineDamaged:
                lost += 1
    assert lost == 4


@pytest.mark.slow
@pytest.mark.parametrize(("name_bytes", "bad"), [(10, [5, 7]), (1100, [5])], ids=["alone", "long"])
def test_a_salvage_keeps_the_first_key_behind_a_bad_block_of_a_table_with_a_new_end(
    tmp_path: Path, name_bytes: int, bad: list[int]
) -> None:
    """Nothing would report its loss, because a read of the damaged files succeeds."""
    rng = random.Random(1)
    data, fresh = tmp_path / "data", tmp_path / "fresh"
    keys = sorted(physical_key(0, rng.randbytes(name_bytes)) for _ in range(12))
    model = {key: rng.randbytes(5000) for key in keys}
    # These make room for the long keys in the new end.
    model |= {b"s\0\0\0" + number.to_bytes(13, "big"): b"page" for number in range(5000)}
    with closing(RocksEngine(str(data))) as engine:
        engine.write([([], dict(model))])
        engine.flush()
    (table,) = data.glob("*.sst")
    for place in bad:
        table.write_bytes(table.read_bytes().replace(model[keys[place]][2000:2020], bytes(20)))
    spoil_end(table)
    salvage(data, fresh, 1, marks_of(1))
    kept = read_all(fresh)
    assert [place for place, key in enumerate(keys) if kept.get(key) != model[key]] == bad


def test_the_search_for_the_next_block_does_not_read_to_the_end_from_each_place(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """Any text passes for a run of records, and so does a compressed value that repeats one byte."""
    read = Mock(wraps=table_end._read_varint)
    monkeypatch.setattr(table_end, "_read_varint", read)
    assert table_end._next_block(b"\0" + b"text" * 50_000, 0, 1, b"", b"\xff") is None
    assert read.call_count < 200


@pytest.mark.slow
def test_the_search_does_not_take_erased_flash_for_one_long_number(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Erased flash reads as 0xff. The time to read such a number grows with the square of its length."""
    table, model = spoiled_sessions(tmp_path, 100, 1000)
    table.write_bytes(table.read_bytes()[:-16_384] + b"\xff" * 12_288 + bytes(4096))
    read, lengths = table_end._read_varint, []

    def measured(data: bytes, at: int) -> tuple[int, int]:
        number, end = read(data, at)
        lengths.append(end - at)
        return number, end

    monkeypatch.setattr(table_end, "_read_varint", measured)
    assert renew_ends(tmp_path, find_sessions(tmp_path)) == [table.name]
    assert max(lengths) <= 10
    with closing(RocksEngine(str(tmp_path), read_only=True)) as engine:
        assert engine.get(min(model)) == model[min(model)]
