"""One bad block of 4 KiB in any file of an engine whose data nobody else has: everything outside of the block
is still there, and a read of what was in it gets an error."""

import errno
import os
import random
import shutil
from contextlib import closing
from pathlib import Path
from unittest.mock import Mock

import hiredis
import pytest

from quoit.base.checksum import crc32c
from quoit.base.errors import DiskFull, EngineDamaged
from quoit.copying.copier import Copier, Options, Tally
from quoit.copying.ledger import Ledger
from quoit.data.commands.strings import mget
from quoit.data.deletions import Deletions
from quoit.data.errors import CommandError
from quoit.data.keys import generation_prefix, physical_key
from quoit.data.record import STRING, encode_record
from quoit.data.scripts.library import libraries_range
from quoit.data.table import Context
from quoit.data.tally import EXPIRING
from quoit.data.view import View
from quoit.quorum.agreement import EMPTY, Entry
from quoit.quorum.members import Members
from quoit.runtime.damaged_engine import open_damaged
from quoit.runtime.disk import RealDisk
from quoit.runtime.lost import Loss, LossyEngine, marks_of, next_kept, note_loss, open_engine
from quoit.runtime.manifest import _BLOCK_BYTES, _head, _masked, check_manifest
from quoit.runtime.newest_tables import leave_out_newest
from quoit.runtime.own_records import read_log
from quoit.runtime.salvage import _batches, salvage
from quoit.runtime.spares import SparedEngine, mend
from quoit.shard.state import ShardState, decode_state, encode_state, state_key
from quoit.storage.api import Group, Recovery, ShardRecovery
from quoit.storage.engine import RocksEngine
from quoit.storage.memory import MemoryEngine
from tests.unit.node.harness import Client, Cluster
from tests.unit.runtime.test_manifest import records
from tests.unit.storage.helpers import entries, new_disk, open_log, update

BLOCK = 4096
KEYS = 3000
Records = dict[bytes, bytes]


def record(key: int, step: int) -> tuple[bytes, bytes]:
    value = b"%d of step %d " % (key, step) * 6
    return physical_key(0, b"k%d" % key), encode_record(STRING, step + 1, 0, value)


@pytest.fixture(scope="module")
def stored(tmp_path_factory: pytest.TempPathFactory) -> tuple[Path, Records]:
    """The data directory of a node, whose engine has several tables with the same keys, and its records."""
    path = tmp_path_factory.mktemp("stored")
    rng = random.Random(1)
    engine = SparedEngine(str(path / "data"))
    model: Records = {}
    for step in range(3):
        items: dict[bytes, bytes | None] = dict(
            record(key, step) for key in rng.sample(range(KEYS), KEYS // 2)
        )
        items |= dict.fromkeys(rng.sample(sorted(model), len(model) // 20))
        items[state_key(0)] = encode_state(ShardState(applied_index=step + 1, slot_high=16383))
        engine.write([([], items)])
        engine.flush()
        for key, value in items.items():
            if value is None:
                model.pop(key, None)
            elif key[:1] == b"m":
                model[key] = value
    engine.close()
    return path, model


def is_damaged(path: Path) -> bool:
    """Whether the node would notice the damage when it reads everything, as digests do."""
    try:
        check_manifest(path)
        engine = SparedEngine(str(path))
    except EngineDamaged:
        return True
    try:
        for _ in engine.scan(b"", b"\xff"):
            pass
    except EngineDamaged:
        return True
    finally:
        engine.close()
    return False


def spoil(file: Path, block: int) -> int:
    """Fill a block with other bytes. Returns how many bytes it had."""
    with open(file, "r+b") as opened:
        opened.seek(block * BLOCK)
        size = len(opened.read(BLOCK))
        opened.seek(block * BLOCK)
        opened.write(random.Random(block).randbytes(size))
    return size


def check(place: Path, model: Records, name: str, block: int) -> int:
    """Spoil one block in a copy of the directory, salvage the rest, and return how many keys are lost."""
    spoil(place / "data" / name, block)
    if is_damaged(place / "data"):
        number, kept = next_kept(place)
        gaps, rebuilt = salvage(place / "data", place / "data.new", 1, marks_of(number))
        assert not rebuilt
        if gaps:
            note_loss(place / "data", "block 7", gaps)
        (place / "data").rename(kept)
        (place / "data.new").rename(place / "data")
    engine, keep, text = open_engine(str(place / "data"), 0, 1_000_000)
    keep()
    lost = []
    for key, value in model.items():
        try:
            assert engine.read(key) == value
        except CommandError as error:
            assert str(error).startswith("LOST ")
            lost.append(key)
    assert bool(lost) <= bool(text)
    assert dict(engine.scan(b"m", b"n")) == {
        key: value for key, value in model.items() if key not in lost
    }
    state = engine.get(state_key(0))
    assert state is not None and decode_state(state).applied_index == 3
    # A lost key can be written and deleted, which survives the next start.
    for key in lost[:2]:
        engine.write([([], {key: b"new"})])
        assert engine.read(key) == b"new"
    if lost:
        engine.write([([], {lost[0]: None})])
        assert engine.read(lost[0]) is None
    while not engine.settle(1000):
        pass
    engine.flush()
    engine.close()
    engine, _, _ = open_engine(str(place / "data"), 0, 1_000_000)
    if lost:
        assert engine.read(lost[0]) is None
    for key in lost[2:3]:
        with pytest.raises(CommandError):
            engine.read(key)
    engine.write([([(b"m", b"n")], {})])
    for key in lost:
        assert engine.read(key) is None
    engine.close()
    return len(lost)


def places(path: Path) -> list[tuple[str, int]]:
    files = sorted(file for file in (path / "data").iterdir() if file.is_file())
    return [
        (file.name, block)
        for file in files
        if not file.name.startswith(("LOG", "LOCK"))
        for block in range(-(-file.stat().st_size // BLOCK))
    ]


def kind(name: str) -> str:
    return name.split("-")[0] if "-" in name else name.split(".")[-1]


def try_blocks(tmp_path: Path, stored: tuple[Path, Records], chosen: list[tuple[str, int]]) -> None:
    path, model = stored
    for number, (name, block) in enumerate(chosen):
        place = tmp_path / str(number)
        shutil.copytree(path, place)
        lost = check(place, model, name, block)
        # The tables are compressed, so a block of the disk touches two or three of RocksDB's.
        assert lost <= 250, (name, block)
        assert lost == 0 or name.endswith(".sst"), (name, block)
        shutil.rmtree(place)


@pytest.mark.slow
def test_a_bad_block_costs_only_what_was_in_it(
    tmp_path: Path, stored: tuple[Path, Records]
) -> None:
    every = places(stored[0])
    rng = random.Random(7)
    tables = [one for one in every if one[0].endswith(".sst")]
    last = max(tables)
    others = {kind(name): (name, block) for name, block in every if (name, block) not in tables}
    try_blocks(tmp_path, stored, [last, rng.choice(tables), others["MANIFEST"], others["OPTIONS"]])


@pytest.mark.slow
def test_an_unreadable_sector_costs_no_more_than_a_changed_one(
    tmp_path: Path, stored: tuple[Path, Records], monkeypatch: pytest.MonkeyPatch
) -> None:
    shutil.copytree(stored[0], tmp_path, dirs_exist_ok=True)
    table = max((tmp_path / "data").glob("*.sst"))
    content = table.read_bytes()
    bad, inode, pread = 5 * BLOCK, table.stat().st_ino, os.pread

    def failing(file: int, size: int, offset: int) -> bytes:
        if os.fstat(file).st_ino == inode and offset < bad + BLOCK and bad < offset + size:
            raise OSError(errno.EIO, "Input/output error")
        return pread(file, size, offset)

    monkeypatch.setattr(os, "pread", failing)
    assert mend(tmp_path / "data") == [table.name]
    assert table.read_bytes() == content[:bad] + bytes(BLOCK) + content[bad + BLOCK :]
    assert mend(tmp_path / "data") == []
    assert table.with_name(f"unreadable-{table.name}.orig").read_bytes() == content


def test_an_unreadable_table_does_not_keep_others_from_being_copied(
    tmp_path: Path, stored: tuple[Path, Records], monkeypatch: pytest.MonkeyPatch
) -> None:
    """As after an upgrade from a release that made no copies."""
    data = tmp_path / "data"
    shutil.copytree(stored[0] / "data", data)
    shutil.rmtree(data / "spare")
    engine = SparedEngine(str(data))
    tables = {path.name for path in data.glob("*.sst")}
    copy = SparedEngine._copy
    tried: list[str] = []

    def failing(self: SparedEngine, name: str, *, is_table: bool) -> None:
        tried.append(name)
        if len(tried) == 1:
            raise OSError(errno.EIO, "Input/output error")
        copy(self, name, is_table=is_table)

    monkeypatch.setattr(SparedEngine, "_copy", failing)
    engine.keep()
    assert tables - {tried[0]} <= set(os.listdir(data / "spare"))
    engine.close()


@pytest.mark.slow
@pytest.mark.parametrize("knows_session", [False, True])
def test_a_table_without_index_and_copy_costs_what_it_may_have_had(
    tmp_path: Path,
    stored: tuple[Path, Records],
    monkeypatch: pytest.MonkeyPatch,
    knows_session: bool,
) -> None:
    """It costs nothing if the table can get a new end."""
    if not knows_session:
        monkeypatch.setattr("quoit.runtime.damaged_engine.find_sessions", lambda data: [b"1" * 20])
    path, model = stored
    shutil.copytree(path, tmp_path, dirs_exist_ok=True)
    shutil.rmtree(tmp_path / "data" / "spare")
    oldest = min((tmp_path / "data").glob("*.sst"))
    lost = check(tmp_path, model, oldest.name, oldest.stat().st_size // BLOCK)
    assert lost == 0 if knows_session else 0 < lost < len(model) // 4


def merged(stored: Path, place: Path) -> Path:
    """A copy of the data in which one table has everything, and without the copies of table ends."""
    shutil.copytree(stored, place, dirs_exist_ok=True)
    engine = SparedEngine(str(place / "data"))
    engine._rocks.db.compact_range(None, None)
    engine.close()
    for copy in (place / "data" / "spare").glob("*.sst"):
        copy.unlink()
    (table,) = (place / "data").glob("*.sst")
    return table


@pytest.mark.slow
@pytest.mark.parametrize(("from_end", "others"), [(1, []), (3, []), (1, [0]), (2, [2, 7])])
def test_a_merged_table_without_copy_keeps_what_is_outside_of_the_bad_blocks(
    tmp_path: Path, stored: tuple[Path, Records], from_end: int, others: list[int]
) -> None:
    """The node stopped seconds after the table had been written, so there is no copy of its index."""
    path, model = stored
    table = merged(path, tmp_path)
    for block in others:
        spoil(table, block)
    last = table.stat().st_size // BLOCK + 1 - from_end
    assert check(tmp_path, model, table.name, last) <= 250 * (1 + len(others))


@pytest.mark.slow
def test_a_copy_of_damage_does_not_keep_a_table_from_being_read(
    tmp_path: Path, stored: tuple[Path, Records]
) -> None:
    """The table was damaged before this release made the first copy of its end."""
    path, model = stored
    table = merged(path, tmp_path)
    content = table.read_bytes()
    at = content.rindex(b"rocksdb.index")
    engine = SparedEngine(str(tmp_path / "data"))
    # RocksDB does not read all tables when it opens the data.
    table.write_bytes(content[:at] + b"x" + content[at + 1 :])
    engine.close()
    assert (tmp_path / "data" / "spare" / table.name).exists()
    assert salvage(tmp_path / "data", tmp_path / "data.new", 1, marks_of(1)) == ([], False)
    engine = SparedEngine(str(tmp_path / "data.new"))
    assert dict(engine.scan(b"m", b"n")) == model
    engine.close()


@pytest.mark.slow
def test_a_file_system_without_hard_links_costs_no_more_than_another_one(
    tmp_path: Path, stored: tuple[Path, Records], monkeypatch: pytest.MonkeyPatch
) -> None:
    def refuse(*args: object) -> None:
        raise OSError(errno.EPERM, os.strerror(errno.EPERM))

    monkeypatch.setattr(Path, "hardlink_to", refuse)
    table = min((stored[0] / "data").glob("*.sst"))
    try_blocks(tmp_path, stored, [(table.name, 1)])


def test_large_values_are_copied_a_few_at_a_time() -> None:
    """Or a store that is larger than the memory could never be salvaged."""
    value = bytes(1024 * 1024)
    sizes = [len(batch) for batch in _batches((b"%d" % number, value) for number in range(100))]
    assert sum(sizes) == 100
    assert max(sizes) <= 16


@pytest.mark.slow
@pytest.mark.parametrize("which", [0, 1])
def test_a_missing_table_costs_no_newer_records(
    tmp_path: Path, stored: tuple[Path, Records], which: int
) -> None:
    """Such as one that compaction removed while somebody copied the files. There is no copy of its end."""
    path, model = stored
    shutil.copytree(path, tmp_path, dirs_exist_ok=True)
    missing = sorted((tmp_path / "data").glob("*.sst"))[which]
    missing.unlink()
    (tmp_path / "data" / "spare" / missing.name).unlink()
    assert leave_out_newest(tmp_path / "data", Recovery({})) is None
    gaps, _ = salvage(tmp_path / "data", tmp_path / "data.new", 1, marks_of(1))
    assert gaps
    engine = RocksEngine(str(tmp_path / "data.new"))
    copied = dict(engine.scan(b"m", b"n"))
    assert len(copied) > len(model) // 3 and copied.items() <= model.items()
    engine.close()


@pytest.mark.slow
def test_every_key_that_can_be_read_is_copied_however_long_its_beginning_is(tmp_path: Path) -> None:
    """Such as the URLs in a hash."""
    rng = random.Random(1)
    keys = [b"s" + b"u" * 200 + b"%04d" % number for number in range(1000)]
    engine = RocksEngine(str(tmp_path / "data"))
    engine.write([([], {key: rng.randbytes(100) for key in keys})])
    engine.flush()
    engine.close()
    (table,) = (tmp_path / "data").glob("*.sst")
    spoil(table, 10)
    salvage(tmp_path / "data", tmp_path / "data.new", 1, marks_of(1))
    old = RocksEngine(str(tmp_path / "data"), read_only=True)
    new = RocksEngine(str(tmp_path / "data.new"))
    unreadable = [key for key in keys if new.get(key) is None]
    assert 0 < len(unreadable) < 100
    for key in unreadable:
        with pytest.raises(EngineDamaged):
            old.get(key)
    old.close()
    new.close()


def test_a_manifest_that_a_power_cut_has_torn_costs_nothing(
    tmp_path: Path, stored: tuple[Path, Records]
) -> None:
    """The disk may write the second page of a record before the first one."""
    path, model = stored
    shutil.copytree(path, tmp_path, dirs_exist_ok=True)
    manifest = next((tmp_path / "data").glob("MANIFEST-*"))
    content = manifest.read_bytes()
    manifest.write_bytes(content.ljust(BLOCK, b"\0") + random.Random(1).randbytes(100))
    assert is_damaged(tmp_path / "data")
    assert salvage(tmp_path / "data", tmp_path / "data.new", 1, marks_of(1)) == ([], False)
    engine = SparedEngine(str(tmp_path / "data.new"))
    assert dict(engine.scan(b"m", b"n")) == model
    engine.close()


@pytest.mark.parametrize("compacted", [0, 1, 2, 3])
def test_damaged_tables_are_left_out_if_the_log_has_what_is_in_them(
    tmp_path: Path, compacted: int
) -> None:
    """A disk that ignores syncs loses the newest files in a power cut."""
    engine = SparedEngine(str(tmp_path))
    for step in range(1, 4):
        state = ShardState(applied_index=step, slot_high=16383)
        engine.write([([], {state_key(0): encode_state(state), b"m": b"%d" % step})])
        engine.flush()
    _, damaged, _ = engine.new_tables()
    engine.close()
    shutil.rmtree(tmp_path / "spare")
    (tmp_path / damaged).write_bytes(bytes(1000))
    log = ShardRecovery.empty(0)
    log.compacted, log.entries = (compacted, 1), entries(compacted + 1, 5)
    older = leave_out_newest(tmp_path, Recovery({0: log}))
    if compacted > 1:
        assert older is None
        return
    assert older is not None
    before = RocksEngine(str(older), read_only=True)
    assert before.get(b"m") == b"1"
    before.close()


@pytest.mark.slow
def test_a_copy_of_an_earlier_table_with_the_same_name_replaces_nothing(tmp_path: Path) -> None:
    data, before = tmp_path / "data", tmp_path / "before"

    def write(step: int) -> None:
        engine = SparedEngine(str(data))
        engine.write([([], dict(record(key, step) for key in range(1000 + step)))])
        engine.flush()
        engine.close()

    write(0)
    shutil.copytree(data, before)
    write(1)
    # A power cut takes the second table, but not its copy.
    shutil.rmtree(before / "spare")
    (data / "spare").rename(before / "spare")
    shutil.rmtree(data)
    before.rename(data)
    write(2)
    names = {path.name for path in data.glob("*.sst")}
    assert {path.name for path in (data / "spare").glob("*.sst")} == names
    assert mend(data) == []
    assert not is_damaged(data)


def test_a_copy_without_its_table_takes_no_room(
    tmp_path: Path, stored: tuple[Path, Records]
) -> None:
    shutil.copytree(stored[0], tmp_path, dirs_exist_ok=True)
    table = max((tmp_path / "data").glob("*.sst"))
    size = table.stat().st_size
    table.unlink()
    assert mend(tmp_path / "data") == [table.name]
    assert table.stat().st_size == size
    assert table.stat().st_blocks * 512 < size // 2


def test_copies_leave_the_last_room_and_give_theirs_back(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    free = [1 << 62]
    engine = SparedEngine(str(tmp_path), lambda: free[0])
    for step in range(2):
        engine.write([([], dict(record(key, step) for key in range(1000)))])
        engine.flush()
    copies = set(os.listdir(tmp_path / "spare"))
    free[0] = 100_000_000  # So little that the engine merges its tables, and enough for that.
    assert not engine.wants_compaction  # This makes the engine look at the free space.
    monkeypatch.setattr(RealDisk, "free_bytes", lambda _: 1_000_000)
    engine.compact()
    engine.keep()
    left = set(os.listdir(tmp_path / "spare"))
    assert left < copies and not any(name.endswith(".sst") for name in left)
    monkeypatch.undo()
    engine.keep()
    assert {path.name for path in tmp_path.glob("*.sst")} < set(os.listdir(tmp_path / "spare"))
    engine.close()


class Name(str):
    """A file name that counts how often it is compared."""

    compared = 0
    __hash__ = str.__hash__

    def __eq__(self, other: object) -> bool:
        Name.compared += 1
        return str.__eq__(self, other)


def test_looking_for_new_tables_takes_little_time_if_there_are_thousands(tmp_path: Path) -> None:
    engine = SparedEngine(str(tmp_path))
    for number in range(900_000, 900_300):
        (tmp_path / f"{number}.sst").touch()
        engine._copied[Name(f"{number}.sst")] = -1
    Name.compared = 0
    engine.keep()
    assert Name.compared < 3000
    engine.close()


def test_the_log_is_read_up_to_its_last_record() -> None:
    """Nothing proves that this record was synced, but it may say that the node has peers now."""
    disk = new_disk()
    log, _ = open_log(disk)
    log.commit(log.prepare([update(0, entries(1, 5))]))
    disk.kill()
    assert read_log(disk).shards[0].entries == entries(1, 5)


def test_only_collections_that_existed_can_have_lost_pages() -> None:
    state = ShardState(seq=10, slot_high=16383)
    engine = MemoryEngine()
    engine.write([([], {marks_of(1) + state_key(0): encode_state(state)})])
    lossy = LossyEngine(engine, 0, 1_000_000, [Loss(1, [(b"s", b"t")], None)])
    key = physical_key(0, b"list")
    for generation, is_lost in ((0, False), (1, True), (10, True), (11, False)):
        low, high = generation_prefix(key, generation), generation_prefix(key, generation + 1)
        if is_lost:
            with pytest.raises(CommandError):
                lossy.walk(low, high)
            with pytest.raises(CommandError):
                lossy.read(low + bytes(5))
        else:  # 0 has the function libraries. FLUSHALL reads them, too.
            assert list(lossy.walk(low, high)) == []
            assert not generation or lossy.read(low + bytes(5)) is None


def test_new_keys_that_seem_to_be_lost_ones_are_listed_and_flushed() -> None:
    """If the damaged files cannot be read any more, every key in their gaps may have been there before."""
    cluster = Cluster(1)
    cluster.stop(1)
    below = cluster.engines[1]
    below.write([([], {marks_of(1) + state_key(0): encode_state(ShardState())})])
    loss = Loss(1, [(b"m", b"n")], None)
    cluster.engines[1] = LossyEngine(below, 1000, 1000, [loss])
    cluster.start(1)
    cluster.settle()
    client = Client(cluster, 1)
    assert client.ask("SET", "k", "1") == b"+OK\r\n"
    assert client.ask("KEYS", "*") == b"*1\r\n$1\r\nk\r\n"
    assert client.ask("DBSIZE") == b":1\r\n"
    assert client.ask("DEL", "k", "none") == b":2\r\n"
    assert client.ask("DBSIZE") == b":0\r\n"
    assert client.ask("SET", "k", "1") == b"+OK\r\n"
    assert client.ask("FLUSHDB") == b"+OK\r\n"
    assert client.ask("GET", "k") == b"$-1\r\n"


def test_the_keys_of_a_shard_are_counted_again_after_a_loss() -> None:
    cluster = Cluster(1)
    client = Client(cluster, 1)
    for number in range(5):
        assert client.ask("SET", f"k{number}", "1", "EX", "1000") == b"+OK\r\n"
    cluster.stop(1)
    below = cluster.engines[1]
    below.write([([], {marks_of(1) + state_key(0): encode_state(ShardState())})])
    while not below.settle(1000):
        pass
    lost = [physical_key(0, b"k%d" % number) for number in range(3)]
    below.write([([], dict.fromkeys(lost))])
    gaps = [(key, key + b"\0") for key in sorted(lost)]
    cluster.engines[1] = LossyEngine(below, 1000, 1000, [Loss(1, gaps, None)])
    cluster.start(1)
    cluster.settle()
    cluster.pass_ms(100)
    client = Client(cluster, 1)
    assert client.ask("DBSIZE") == b":2\r\n"
    assert cluster.nodes[1].replicas[0].state.counts[EXPIRING] == 2
    assert client.ask("SET", "k0", "1") == b"+OK\r\n"
    assert client.ask("DEL", "k1", "k4") == b":2\r\n"
    assert client.ask("DBSIZE") == b":2\r\n"


def test_mget_does_not_take_a_lost_key_for_a_missing_one() -> None:
    engine = LossyEngine(MemoryEngine(), 0, 1_000_000, [Loss(1, [(b"m", b"n")], None)])
    view = View(engine.read, engine.walk, 0, 16383, Deletions(0))
    view.begin_read(lambda: 0)
    with pytest.raises(CommandError, match="LOST"):
        mget(view, [b"MGET", b"a"], Context())


@pytest.mark.long
def test_every_bad_block_costs_only_what_was_in_it(
    tmp_path: Path, stored: tuple[Path, Records]
) -> None:
    try_blocks(tmp_path, stored, places(stored[0]))


def spoil_length(manifest: Path, record: int) -> None:
    """Flip a bit, so that a record seems to go on behind the end of the file."""
    content = bytearray(manifest.read_bytes())
    content[records(content)[record] + 5] ^= 0x10
    manifest.write_bytes(content)


@pytest.mark.parametrize("damage", ["length", "last length", "last zeros", "cut", "no CURRENT"])
def test_damage_that_looks_like_an_older_or_a_new_engine_costs_no_table(
    tmp_path: Path, stored: tuple[Path, Records], damage: str
) -> None:
    """RocksDB deletes the tables that its manifest does not name."""
    path, model = stored
    shutil.copytree(path, tmp_path, dirs_exist_ok=True)
    data = tmp_path / "data"
    (manifest,) = data.glob("MANIFEST-*")
    content = manifest.read_bytes()
    last = records(content)[-1]
    if damage.endswith("length"):
        spoil_length(manifest, -1 if damage == "last length" else -3)
    elif damage == "last zeros":
        manifest.write_bytes(content[:last].ljust(len(content), b"\0"))
    elif damage == "cut":
        manifest.write_bytes(content[:-20])
    else:
        (data / "CURRENT").unlink()
    assert is_damaged(data)
    assert salvage(data, tmp_path / "data.new", 1, marks_of(1)) == ([], False)
    with closing(SparedEngine(str(tmp_path / "data.new"))) as engine:
        assert dict(engine.scan(b"m", b"n")) == model


def test_tables_are_not_deleted_because_of_a_damaged_manifest_without_a_copy(
    tmp_path: Path, stored: tuple[Path, Records]
) -> None:
    shutil.copytree(stored[0], tmp_path, dirs_exist_ok=True)
    data = tmp_path / "data"
    shutil.rmtree(data / "spare")
    spoil_length(next(data.glob("MANIFEST-*")), -3)
    assert is_damaged(data)
    assert len(list(data.glob("*.sst"))) == 3


def test_damage_to_a_manifest_that_still_grows_does_not_reach_its_copy(tmp_path: Path) -> None:
    data = tmp_path / "data"
    model = dict(record(key, 0) for key in range(2))
    with closing(SparedEngine(str(data))) as engine:
        for number, (key, value) in enumerate(model.items()):
            if number:
                with open(next(data.glob("MANIFEST-*")), "r+b") as file:
                    file.write(b"xxxx")
            engine.write([([], {key: value})])
            engine.flush()
    assert is_damaged(data)
    assert salvage(data, tmp_path / "data.new", 1, marks_of(1)) == ([], False)
    with closing(SparedEngine(str(tmp_path / "data.new"))) as engine:
        assert dict(engine.scan(b"m", b"n")) == model


def flush_records(engine: SparedEngine, *keys: int) -> Records:
    """Write one table for each key, and return the records."""
    model = dict(record(key, 0) for key in keys)
    for key, value in model.items():
        engine.write([([], {key: value})])
        engine.flush()
    return model


def salvaged(data: Path) -> Records:
    """The users' records after a salvage that has reported no loss."""
    fresh = data.with_name("data.new")
    assert salvage(data, fresh, 1, marks_of(1)) == ([], False)
    with closing(SparedEngine(str(fresh))) as engine:
        return dict(engine.scan(b"m", b"n"))


def test_a_manifest_that_is_cut_between_two_records_costs_no_table(tmp_path: Path) -> None:
    data = tmp_path / "data"
    with closing(SparedEngine(str(data))) as engine:
        model = flush_records(engine, 0)
        (manifest,) = data.glob("MANIFEST-*")
        size = manifest.stat().st_size
        model |= flush_records(engine, 1, 2)
    os.truncate(manifest, size)
    assert is_damaged(data)
    assert salvaged(data) == model


def test_a_cut_manifest_is_found_in_a_store_from_a_macos_archive(tmp_path: Path) -> None:
    with closing(SparedEngine(str(tmp_path))) as engine:
        flush_records(engine, 0)
        (manifest,) = tmp_path.glob("MANIFEST-*")
        size = manifest.stat().st_size
        flush_records(engine, 1)
    for table in list(tmp_path.rglob("*.sst")):
        table.with_name(f"._{table.name}").write_bytes(b"attributes")
    os.truncate(manifest, size)
    with pytest.raises(EngineDamaged):
        check_manifest(tmp_path)


@pytest.mark.parametrize("begun", [False, True])
def test_a_copy_of_a_running_engine_may_have_a_newer_spare_manifest(
    tmp_path: Path, begun: bool
) -> None:
    """`cp` may reach `spare` after another flush, whose table it has copied in part or not at all."""
    data, copy = tmp_path / "data", tmp_path / "copy"
    with closing(SparedEngine(str(data))) as engine:
        model = flush_records(engine, 0)
        shutil.copytree(data, copy, ignore=shutil.ignore_patterns("spare"))
        flush_records(engine, 1)
        shutil.copytree(data / "spare", copy / "spare")
    if begun:
        table = max(data.glob("*.sst"))
        (copy / table.name).write_bytes(table.read_bytes()[:100])
    check_manifest(copy)
    with closing(SparedEngine(str(copy))) as engine:
        assert dict(engine.scan(b"m", b"n")) == model


def test_a_manifest_that_is_cut_while_the_engine_runs_keeps_its_copy(tmp_path: Path) -> None:
    data = tmp_path / "data"
    with closing(SparedEngine(str(data))) as engine:
        model = flush_records(engine, 0, 1, 2)
        (manifest,) = data.glob("MANIFEST-*")
        os.truncate(manifest, manifest.stat().st_size - 20)
        engine.keep()
    assert is_damaged(data)
    assert salvaged(data) == model


def fill_manifest(data: Path, left: int) -> Path:
    """Append a record without effect, after which the first block has `left` bytes, or one more."""
    (manifest,) = data.glob("MANIFEST-*")
    content = manifest.read_bytes()
    # This sets the number of RocksDB's previous log, which is 0 already.
    payload = b"\x09\0" * ((_BLOCK_BYTES - left - len(content) - _head.size) // 2)
    head = _head.pack(_masked(crc32c(b"\1" + payload)), len(payload), 1)
    manifest.write_bytes(content + head + payload)
    return manifest


@pytest.mark.parametrize("left", [0, 5, 7, 8, 10])
def test_tables_can_be_left_out_wherever_the_manifest_ends(tmp_path: Path, left: int) -> None:
    data = tmp_path / "data"
    with closing(RocksEngine(str(data))) as engine:
        for step in (1, 2):
            state = ShardState(applied_index=step, slot_high=16383)
            engine.write([([], {state_key(0): encode_state(state), b"m": b"%d" % step})])
            engine.flush()
    fill_manifest(data, left)
    max(data.glob("*.sst")).write_bytes(bytes(1000))
    log = ShardRecovery.empty(0)
    log.compacted, log.entries = (1, 1), entries(2, 5)
    older = leave_out_newest(data, Recovery({0: log}))
    assert older is not None
    assert salvaged(older) == {b"m": b"1"}


@pytest.mark.parametrize("key_bytes", [BLOCK // 2, _BLOCK_BYTES // 2])
def test_a_power_cut_may_spare_only_the_end_of_what_a_flush_adds_to_the_manifest(
    tmp_path: Path, key_bytes: int
) -> None:
    """A flush adds two records at once. The second one has a checksum of its own, and so has the part of the
    first one that is in another block."""
    data, after = tmp_path / "data", tmp_path / "after" / "data"
    with closing(SparedEngine(str(data))) as engine:
        model = flush_records(engine, 0)
        shutil.copytree(data, after)
        engine.write([([], {b"m" * key_bytes: b"long"})])
        engine.flush()
    (manifest,) = after.glob("MANIFEST-*")
    whole = (data / manifest.name).read_bytes()
    manifest.write_bytes(manifest.read_bytes().ljust(BLOCK, b"\0") + whole[BLOCK:])
    assert is_damaged(after)
    assert salvaged(after) == model


def test_zeros_in_front_of_another_table_are_no_torn_tail(tmp_path: Path) -> None:
    data = tmp_path / "data"
    with closing(RocksEngine(str(data))) as engine:
        (manifest,) = data.glob("MANIFEST-*")
        size = manifest.stat().st_size
        for key in (b"m" * (BLOCK // 2), b"m"):
            engine.write([([], {key: b"value"})])
            engine.flush()
    whole = manifest.read_bytes()
    manifest.write_bytes(whole[:size].ljust(BLOCK, b"\0") + whole[BLOCK:])
    with pytest.raises(EngineDamaged, match=f"at byte {size}"):
        salvaged(data)


@pytest.mark.slow
def test_tables_can_be_left_out_if_the_manifest_ends_within_a_long_record(tmp_path: Path) -> None:
    """The part of the record that is in the first block has a checksum of its own."""
    data = tmp_path / "data"
    with closing(RocksEngine(str(data))) as engine:
        for step, key in enumerate((b"m", b"m", b"m" * _BLOCK_BYTES), 1):
            state = ShardState(applied_index=step, slot_high=16383)
            engine.write([([], {state_key(0): encode_state(state), key: b"%d" % step})])
            engine.flush()
    (manifest,) = data.glob("MANIFEST-*")
    os.truncate(manifest, _BLOCK_BYTES)
    sorted(data.glob("*.sst"))[1].write_bytes(bytes(1000))
    log = ShardRecovery.empty(0)
    log.compacted, log.entries = (1, 1), entries(2, 5)
    older = leave_out_newest(data, Recovery({0: log}))
    assert older is not None
    assert salvaged(older) == {b"m": b"1"}


def test_a_power_cut_may_take_only_the_middle_of_what_a_flush_adds_to_the_manifest(
    tmp_path: Path,
) -> None:
    data, after = tmp_path / "data", tmp_path / "after" / "data"
    with closing(SparedEngine(str(data))) as engine:
        model = flush_records(engine, 0)
        shutil.copytree(data, after)
        engine.write([([], {b"m" * BLOCK: b"long"})])
        engine.flush()
    (manifest,) = after.glob("MANIFEST-*")
    whole = (data / manifest.name).read_bytes()
    manifest.write_bytes(whole[:BLOCK] + bytes(BLOCK) + whole[2 * BLOCK :])
    assert is_damaged(after)
    assert salvaged(after) == model


@pytest.fixture
def narrow_tables(monkeypatch: pytest.MonkeyPatch) -> None:
    """As in older releases, a table with state records need not overlap the others."""
    monkeypatch.setattr("quoit.storage.engine._OWN_END", b"")


@pytest.mark.slow
@pytest.mark.usefixtures("narrow_tables")
@pytest.mark.parametrize("merges_states", [False, True])
def test_a_second_salvage_leaves_out_no_table_of_the_first_one(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, merges_states: bool
) -> None:
    """A large copy has several tables. The first one has the applied index of all, so the log does not have
    what is in the others."""
    data, fresh = tmp_path / "data", tmp_path / "first" / "data"
    model = {b"m1": b"1", b"m2": b"2"}
    state = encode_state(ShardState(applied_index=1, slot_high=16383))
    with closing(RocksEngine(str(data))) as engine:
        engine.write([([], {state_key(0): state, **model})])
        engine.flush()
    write = RocksEngine.write

    def overflow(self: RocksEngine, groups: list[Group]) -> None:
        write(self, groups)
        if groups[0][1].keys() & model.keys():
            self.flush()

    with monkeypatch.context() as patch:
        patch.setattr("quoit.runtime.salvage._RECORDS_AT_ONCE", 2)
        patch.setattr(RocksEngine, "write", overflow)
        salvage(data, fresh, 1, marks_of(1))
    with closing(RocksEngine(str(fresh))) as engine:
        assert len(engine.new_tables()) == 3
        if merges_states:
            engine._rocks.db.compact_range(state_key(0), state_key(0))
    log = ShardRecovery.empty(0)
    log.compacted = (1, 1)
    # The tables of a salvage must be safe even without the guess which ones RocksDB has passed over.
    monkeypatch.setattr("quoit.runtime.newest_tables._dispensable", RocksEngine.new_tables)
    assert salvaged(leave_out_newest(fresh, Recovery({0: log})) or fresh) == model


@pytest.mark.slow
def test_tables_that_are_newer_than_a_salvage_can_be_left_out(tmp_path: Path) -> None:
    data, fresh = tmp_path / "data", tmp_path / "first" / "data"
    for step, place in enumerate((data, fresh), 1):
        with closing(RocksEngine(str(place))) as engine:
            state = ShardState(applied_index=step, slot_high=16383)
            engine.write([([], {state_key(0): encode_state(state), b"m": b"%d" % step})])
            engine.flush()
        if place == data:
            salvage(data, fresh, 1, marks_of(1))
    max(fresh.glob("*.sst")).write_bytes(bytes(1000))
    log = ShardRecovery.empty(0)
    log.compacted, log.entries = (1, 1), entries(2, 5)
    older = leave_out_newest(fresh, Recovery({0: log}))
    assert older is not None
    assert salvaged(older) == {b"m": b"1"}


def flush_state(engine: RocksEngine, applied_index: int, items: Records) -> None:
    state = encode_state(ShardState(applied_index=applied_index, slot_high=16383))
    engine.write([([], {state_key(0): state, **items})])
    engine.flush()


def log_between(compacted: int, last: int) -> Recovery:
    log = ShardRecovery.empty(0)
    log.compacted, log.entries = (compacted, 1), entries(compacted + 1, last)
    return Recovery({0: log})


@pytest.mark.usefixtures("narrow_tables")
def test_a_table_stays_if_its_applied_index_was_merged_before_it(tmp_path: Path) -> None:
    """RocksDB flushes by itself when its memory is full, so a table may have no state record. It merges a
    newer table first if the two do not overlap."""
    data = tmp_path / "data"
    with closing(RocksEngine(str(data))) as engine:
        engine.write([([], {b"m2": b"2"})])
        engine.flush()
        flush_state(engine, 1, {b"m1": b"1"})
        engine._compactor._merge_new()
        flush_state(engine, 2, {b"m3": b"3"})
        damaged, _ = engine.new_tables()
    (data / damaged).write_bytes(bytes(1000))
    older = leave_out_newest(data, log_between(1, 2))
    assert older is not None
    assert salvaged(older) == {b"m1": b"1", b"m2": b"2"}


def test_a_table_without_states_is_left_out_if_it_is_newer_than_all_merged_ones(
    tmp_path: Path,
) -> None:
    data = tmp_path / "data"
    with closing(RocksEngine(str(data))) as engine:
        flush_state(engine, 1, {b"m1": b"1"})
        engine._compactor._merge_new()
        engine.write([([], {b"m2": b"2"})])
        engine.flush()
        (damaged,) = engine.new_tables()
    (data / damaged).write_bytes(bytes(1000))
    older = leave_out_newest(data, log_between(1, 2))
    assert older is not None
    assert salvaged(older) == {b"m1": b"1"}


@pytest.mark.parametrize("pages", [b"f", b"l", b"fl"])
def test_a_lost_library_can_be_loaded_again(pages: bytes) -> None:
    source = "#!lua name=lib\nredis.register_function('one', function() return 1 end)"
    cluster = Cluster(1)
    assert Client(cluster, 1).ask("FUNCTION", "LOAD", source) == b"$3\r\nlib\r\n"
    cluster.stop(1)
    below, (prefix, _) = cluster.engines[1], libraries_range(0)
    gaps = [(prefix + bytes([kind]), prefix + bytes([kind + 1])) for kind in pages]
    below.write([(gaps, {})])
    cluster.engines[1] = LossyEngine(below, 1000, 1_000_000, [Loss(1, gaps, None)])
    cluster.start(1)
    cluster.settle()
    client = Client(cluster, 1)
    assert client.ask("FUNCTION", "LOAD", source) == b"$3\r\nlib\r\n"
    assert client.ask("FCALL", "one", "0") == b":1\r\n"
    assert client.ask("FUNCTION", "DELETE", "lib") == b"+OK\r\n"
    assert client.ask("FCALL", "one", "0") == b"-ERR Function not found\r\n"


@pytest.mark.parametrize("slot", [0, 8192])
@pytest.mark.parametrize("lost", [(b"c", b"d"), (b"f", b"g"), (b"c", b"ly")])
def test_loading_all_libraries_again_brings_back_what_one_shard_has_lost(
    slot: int, lost: tuple[bytes, bytes]
) -> None:
    sources = [
        f"#!lua name={name}\nredis.register_function('{name}', function() return 1 end)\n"
        f"redis.register_contract{{name='{name}', keys='{name}*', callback=function() error('no') end}}"
        for name in "xy"
    ]
    cluster = Cluster(1, shards=2)
    for source in sources:
        assert Client(cluster, 1).ask("FUNCTION", "LOAD", source).startswith(b"$1")
    cluster.stop(1)
    below, (prefix, _) = cluster.engines[1], libraries_range(slot)
    gaps = [(prefix + lost[0], prefix + lost[1])]
    below.write([(gaps, {})])
    cluster.engines[1] = LossyEngine(below, 1000, 1_000_000, [Loss(1, gaps, None)])
    cluster.start(1)
    cluster.settle()
    client = Client(cluster, 1)
    for source in sources:
        assert client.ask("FUNCTION", "LOAD", "REPLACE", source).startswith(b"$1")
    for key in ("x{a}", "x{b}", "y{a}", "y{b}"):
        assert client.ask("FCALL", key[0], "1", key) == b":1\r\n"
        assert client.ask("SET", key, "1").startswith(b"-REFUSED")


@pytest.mark.parametrize("slot", [0, 8192])
def test_a_dump_has_the_library_that_one_shard_has_lost(slot: int) -> None:
    cluster = Cluster(1, shards=2)
    client = Client(cluster, 1)
    for name in "xy":
        source = f"#!lua name={name}\nredis.register_function('{name}', function() return '{name * 50}' end)"
        client.ask("FUNCTION", "LOAD", source)
    dump, sources = client.ask("FUNCTION", "DUMP"), client.ask("FUNCTION", "LIST", "WITHCODE")
    cluster.stop(1)
    below, (prefix, _) = cluster.engines[1], libraries_range(slot)
    gaps = [(prefix + b"c", prefix + b"ly")]
    below.write([(gaps, {})])
    cluster.engines[1] = LossyEngine(below, 1000, 1_000_000, [Loss(1, gaps, None)])
    cluster.start(1)
    cluster.settle()
    client = Client(cluster, 1)
    assert client.ask("FUNCTION", "DUMP") == dump
    assert client.ask("FUNCTION", "list", "withcode") == sources
    # Some programs load their library only if it is not listed.
    assert client.ask("FUNCTION", "LIST", "LIBRARYNAME", "x") == b"*0\r\n"
    assert b"libraries_count\r\n:1\r\n" in client.ask("FUNCTION", "STATS")
    payload = dump.partition(b"\r\n")[2][:-2]
    assert client.ask("FUNCTION", "RESTORE", payload, "REPLACE") == b"+OK\r\n"
    for key in ("x{a}", "x{b}", "y{a}", "y{b}"):
        assert client.ask("FCALL", key[0], "1", key).startswith(b"$50")


def store_of(client: Client) -> Mock:
    """One side of `quoit copy`."""

    def call(db: int, *words: bytes | str) -> object:
        reader = hiredis.Reader()
        reader.feed(client.ask(*words))
        return reader.gets()

    def run(db: int, commands: list[tuple[str, ...]]) -> list[object]:
        return [call(db, *words) for words in commands]

    return Mock(db=None, is_quoit=True, call=call, run=run, now_ms=lambda: 0)


@pytest.mark.parametrize("names", ["ab", "abcdefghij"])
def test_a_copy_brings_back_the_library_that_one_shard_has_lost(tmp_path: Path, names: str) -> None:
    source, cluster = Client(Cluster(1), 1), Cluster(1, shards=2)
    for client in source, Client(cluster, 1):
        for name in names:
            code = f"#!lua name={name}\nredis.register_function('{name}', function() return 1 end)"
            client.ask("FUNCTION", "LOAD", code)
    cluster.stop(1)
    below, (prefix, _) = cluster.engines[1], libraries_range(0)
    gaps = [(prefix + b"la", prefix + b"lb")]
    below.write([(gaps, {})])
    cluster.engines[1] = LossyEngine(below, 1000, 1_000_000, [Loss(1, gaps, None)])
    cluster.start(1)
    cluster.settle()
    target = Client(cluster, 1)
    ledger = Ledger(tmp_path, "job")
    try:
        copier = Copier(store_of(source), store_of(target), ledger, Options())
        for copier.writes, different in (False, 1), (True, 0), (False, 0):
            copier.libraries(tally := Tally())
            assert tally.different == different
    finally:
        ledger.close(remove=True)
    assert [target.ask("FCALL", "a", "1", key) for key in "ab"] == [b":1\r\n"] * 2


def test_a_removed_replica_hides_no_lost_pages() -> None:
    """Its record still names its slots, which another shard has brought back after a split or a merge."""
    states = [
        ShardState(slot_high=16383, removed=True),
        ShardState(seq=10, slot_low=1, slot_high=16383),
    ]
    engine = MemoryEngine()
    for shard, state in enumerate(states):
        engine.write([([], {marks_of(1) + state_key(shard): encode_state(state)})])
    lossy = LossyEngine(engine, 0, 1_000_000, [Loss(1, [(b"s", b"t")], None)])
    old, new = (generation_prefix(physical_key(0, b"hash"), seq) for seq in (10, 11))
    with pytest.raises(CommandError, match="LOST"):
        lossy.read(old + bytes(5))
    with pytest.raises(CommandError, match="LOST"):
        lossy.walk(old, new)
    assert lossy.read(new + bytes(5)) is None


@pytest.mark.parametrize("has_since", ["nothing", "a snapshot", "entries", "a new replica"])
def test_a_removed_replica_needs_no_log_unless_it_has_returned(
    tmp_path: Path, has_since: str
) -> None:
    data = tmp_path / "data"
    with closing(RocksEngine(str(data))) as engine:
        flush_state(engine, 1, {b"m1": b"1", state_key(1): encode_state(ShardState(removed=True))})
        flush_state(engine, 2, {b"m2": b"2"})
        damaged, _ = engine.new_tables()
    (data / damaged).write_bytes(bytes(1000))
    recovery = log_between(1, 2)
    log = recovery.shards[1] = ShardRecovery.empty(1)
    log.compacted = (7, 3 if has_since == "a snapshot" else 0)
    log.entries = [Entry(8, 3, EMPTY, b"")] if has_since == "entries" else []
    log.damaged = has_since == "a new replica"
    assert (leave_out_newest(data, recovery) is not None) == (has_since == "nothing")


def test_other_users_cannot_read_salvaged_data(tmp_path: Path) -> None:
    with closing(RocksEngine(str(tmp_path / "data"))) as engine:
        flush_state(engine, 1, {b"m1": b"1"})
    salvage(tmp_path / "data", tmp_path / "data.new", 1, marks_of(1))
    assert not (tmp_path / "data.new").stat().st_mode & 0o077


@pytest.mark.slow
def test_no_key_is_lost_with_the_first_block_of_a_shard_that_peers_have(tmp_path: Path) -> None:
    """The gap begins before the first slot."""
    data = tmp_path / "data"
    state = ShardState(applied_index=1, slot_high=16383, members=Members((1, 2, 3)))
    items: dict[bytes, bytes | None] = dict(record(key, 0) for key in range(KEYS))
    with closing(SparedEngine(str(data))) as engine:
        engine.write([([], {**items, state_key(0): encode_state(state)})])
        engine.flush()
    spoil(next(data.glob("*.sst")), 0)
    assert salvage(data, tmp_path / "data.new", 1, marks_of(1)) == ([], True)


@pytest.mark.slow
def test_a_full_disk_does_not_pass_for_an_unreadable_engine(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def refuse(_: int) -> None:
        raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))

    with closing(SparedEngine(str(tmp_path))) as engine:
        flush_state(engine, 1, {b"m1": b"1"})
    max(tmp_path.glob("MANIFEST-*")).unlink()
    with monkeypatch.context() as patch, pytest.raises(DiskFull, match="make room"):
        patch.setattr(os, "fsync", refuse)
        open_damaged(tmp_path)
    with closing(open_damaged(tmp_path)) as mended:
        assert mended.get(b"m1") == b"1"
