"""Which missing pages of large values count as lost after a salvage."""

import errno
import os
import random
import shutil
from contextlib import closing
from pathlib import Path

import pytest

from quoit.data.errors import CommandError
from quoit.data.keys import generation_prefix, physical_key, prefix_end
from quoit.quorum.members import Members
from quoit.runtime import lost
from quoit.runtime.lost import Loss, LossyEngine, kept_at, marks_of, note_loss, open_engine
from quoit.runtime.manifest import _has_record
from quoit.runtime.salvage import salvage
from quoit.runtime.spares import SparedEngine
from quoit.shard.state import ShardState, encode_state, state_key
from quoit.storage.memory import MemoryEngine

KEY = physical_key(0, b"a")
PAGES = [generation_prefix(KEY, 10) + number.to_bytes(5, "big") for number in range(3)]


def add_table(path: Path, shard: int, state: ShardState, pages: list[bytes]) -> Path:
    with closing(SparedEngine(str(path / "data"))) as engine:
        engine.write([([], {state_key(shard): encode_state(state), **dict.fromkeys(pages, b"p")})])
        engine.flush()
    return max((path / "data").glob("*.sst"))


def lose_first_block(path: Path, table: Path) -> None:
    table.write_bytes(bytes(8) + table.read_bytes()[8:])
    gaps, _ = salvage(path / "data", path / "new", 1, marks_of(1))
    note_loss(path / "data", "block 0", gaps)
    (path / "data").rename(kept_at(path, 1))
    (path / "new").rename(path / "data")


def opened(path: Path):
    return closing(open_engine(str(path / "data"), 0, 1 << 20)[0])


@pytest.mark.slow
def test_a_lost_page_that_has_become_empty_is_not_lost_any_more(tmp_path: Path) -> None:
    """The log can bring a page back, and HDEL deletes it with its last field. Later commands read it."""
    lose_first_block(tmp_path, add_table(tmp_path, 0, ShardState(seq=11, slot_high=16383), PAGES))
    with opened(tmp_path) as engine:
        engine.write([([], {PAGES[0]: b"replayed"})])
        engine.write([([], {PAGES[0]: None})])
        assert engine.read(PAGES[0]) is None
        assert engine.settle(1000)
        engine.flush()
    with opened(tmp_path) as engine:
        assert engine.read(PAGES[0]) is None
        with pytest.raises(CommandError, match="LOST"):
            engine.read(PAGES[1])


def test_deleted_pages_leave_a_limited_number_of_marks(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(lost, "_PAGE_MARKS_MAX", 2)
    loss = Loss(1, [(b"m", b"t")], None)
    LossyEngine(MemoryEngine(), 0, 1 << 20, [loss]).write([([], dict.fromkeys([*PAGES, KEY]))])
    assert loss.marks == {*PAGES[:2], KEY}


@pytest.mark.slow
def test_the_old_record_of_a_giver_hides_no_lost_pages_of_the_taker(tmp_path: Path) -> None:
    """The spare copy is older than a merge, and the taker has lost its other voters since."""
    three, own = Members((1, 2, 3)), tmp_path / "data" / "spare" / "own"
    add_table(tmp_path, 1, ShardState(seq=5, members=three, slot_low=8192, slot_high=16383), [])
    outdated = own.read_bytes()
    giver = ShardState(seq=11, members=three, given=(0, 8192, 16383), epoch=1)
    table = add_table(tmp_path, 1, giver, PAGES)
    add_table(tmp_path, 0, ShardState(seq=11, members=Members((1,)), slot_high=16383, epoch=2), [])
    own.write_bytes(outdated)
    lose_first_block(tmp_path, table)
    with opened(tmp_path) as engine, pytest.raises(CommandError, match="LOST"):
        engine.read(PAGES[0])


@pytest.mark.parametrize("zeros", [0, 200], ids=["cut off", "zeros"])
def test_later_damage_to_the_manifest_of_the_kept_files_hides_no_loss(
    tmp_path: Path, zeros: int
) -> None:
    """RocksDB would open these files without the table that has the bad block."""
    lose_first_block(tmp_path, add_table(tmp_path, 0, ShardState(seq=11, slot_high=16383), PAGES))
    (manifest,) = kept_at(tmp_path, 1).glob("MANIFEST-*")
    content = manifest.read_bytes()
    records = [at for at in range(len(content)) if _has_record(content, at)]
    # The record that adds the table is followed by the one that ends the flush.
    manifest.write_bytes(content[: records[-2]] + bytes(zeros))
    with opened(tmp_path) as engine, pytest.raises(CommandError, match="LOST"):
        engine.read(PAGES[0])


@pytest.mark.slow
def test_an_earlier_manifest_among_the_kept_files_hides_no_loss(tmp_path: Path) -> None:
    with opened(tmp_path):
        earlier = max((tmp_path / "data").glob("MANIFEST-*")).read_bytes()
    lose_first_block(tmp_path, add_table(tmp_path, 0, ShardState(seq=11, slot_high=16383), PAGES))
    (manifest,) = kept_at(tmp_path, 1).glob("MANIFEST-*")
    manifest.write_bytes(earlier)
    with opened(tmp_path) as engine, pytest.raises(CommandError, match="LOST"):
        engine.read(PAGES[0])


@pytest.mark.slow
def test_a_loss_stays_when_the_bad_block_can_be_read_again(tmp_path: Path) -> None:
    """Only the kernel's cached copy may have been damaged."""
    table = add_table(tmp_path, 0, ShardState(seq=11, slot_high=16383), [KEY, *PAGES])
    intact, value = table.read_bytes(), generation_prefix(KEY, 10)
    lose_first_block(tmp_path, table)
    with opened(tmp_path) as engine:
        engine.write([([], {PAGES[0]: None})])
        (kept_at(tmp_path, 1) / table.name).write_bytes(intact)
        for key in (KEY, PAGES[1]):
            with pytest.raises(CommandError, match="LOST"):
                engine.read(key)
        with pytest.raises(CommandError, match="LOST"):
            engine.walk(value, prefix_end(value))
        assert engine.read(PAGES[0]) is None
        assert engine.read(physical_key(0, b"never")) is None
        engine.write([([], {KEY: None})])
        assert engine.read(KEY) is None


@pytest.mark.slow
def test_a_key_counts_as_missing_if_only_its_own_of_two_bad_blocks_can_be_read_again(
    tmp_path: Path,
) -> None:
    """This is a documented limit. The key looks like one that was salvaged and then deleted."""
    older = add_table(tmp_path, 0, ShardState(seq=11, slot_high=16383), PAGES)
    newer = add_table(tmp_path, 0, ShardState(seq=12, slot_high=16383), [KEY])
    intact = newer.read_bytes()
    newer.write_bytes(bytes(8) + intact[8:])
    lose_first_block(tmp_path, older)
    with opened(tmp_path) as engine, pytest.raises(CommandError, match="LOST"):
        engine.read(KEY)
    (kept_at(tmp_path, 1) / newer.name).write_bytes(intact)
    with opened(tmp_path) as engine:
        assert engine.read(KEY) is None


@pytest.mark.slow
def test_a_salvaged_key_in_a_gap_is_not_lost_after_its_deletion(tmp_path: Path) -> None:
    """The damaged files still have its value, and its deletion leaves no mark."""
    table = add_table(tmp_path, 0, ShardState(seq=11, slot_high=16383), PAGES)
    add_table(tmp_path, 0, ShardState(seq=12, slot_high=16383), [KEY])
    lose_first_block(tmp_path, table)
    with opened(tmp_path) as engine:
        assert engine.losses[0].covers(KEY)
        assert engine.read(KEY) == b"p"
        engine.write([([], {KEY: None})])
        assert engine.read(KEY) is None
        assert not engine.losses[0].marks


@pytest.mark.slow
@pytest.mark.xfail(
    strict=True,
    raises=AssertionError,
    reason="the names of deleted keys that only seemed to be lost stay after the loss is accepted",
)
def test_erasure_removes_the_names_of_keys_that_were_created_after_a_loss(tmp_path: Path) -> None:
    """The filter of the damaged table mistakes one percent of these keys for its own."""
    old = [physical_key(0, b"%d" % number) for number in range(100)]
    new = [physical_key(0, b"session:%d" % number) for number in range(2000)]
    lose_first_block(tmp_path, add_table(tmp_path, 0, ShardState(slot_high=16383), old))
    with opened(tmp_path) as engine:
        engine.write([([], dict.fromkeys(new, b"v"))])
        engine.write([([], dict.fromkeys(new))])
        engine.settle(10_000)
        engine.flush()
    shutil.rmtree(kept_at(tmp_path, 1))
    with opened(tmp_path) as engine:
        engine.erase()
        assert not [key for key, _ in engine.scan(b"", b"z") if b"session:" in key]


@pytest.mark.slow
def test_a_kept_table_that_cannot_be_opened_does_not_stop_the_node(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """RocksDB opens about 36 tables at the start, and the others when a read needs them. A link to itself
    stands for a bad inode or a lack of descriptors."""
    for name in ("_SMALL_TABLE_BYTES", "_TABLE_BYTES"):
        monkeypatch.setattr(f"quoit.storage.rocks.{name}", 4096)
    prefix, value = generation_prefix(KEY, 10), random.Random(1).randbytes(5000)
    pages = [prefix + number.to_bytes(5, "big") for number in range(160)]
    with opened(tmp_path) as engine:
        state = encode_state(ShardState(seq=11, slot_high=16383))
        engine.fill({state_key(0): state, **dict.fromkeys(pages, value)})
        engine.erase()
    table = sorted((tmp_path / "data").glob("*.sst"))[40]
    lose_first_block(tmp_path, table)
    with opened(tmp_path) as engine:
        (page,) = [one for one in pages if engine.get(one) is None]
        kept = kept_at(tmp_path, 1) / table.name
        kept.unlink()
        kept.symlink_to(kept)
        with pytest.raises(CommandError, match="LOST"):
            engine.read(page)
        with pytest.raises(CommandError, match="LOST"):
            engine.walk(prefix, prefix_end(prefix))
        engine.write([([], {page: None})])
        assert engine.read(page) is None


@pytest.mark.slow
@pytest.mark.parametrize("is_table", [True, False], ids=["table", "directory"])
def test_a_bad_inode_among_the_kept_files_does_not_prevent_a_start(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, is_table: bool
) -> None:
    table = add_table(tmp_path, 0, ShardState(seq=11, slot_high=16383), PAGES)
    add_table(tmp_path, 0, ShardState(seq=12, slot_high=16383), [KEY])
    lose_first_block(tmp_path, table)
    bad = kept_at(tmp_path, 1) / (table.name if is_table else "")

    def failing(real):
        def call(path, *args, **named):
            if Path(path).is_relative_to(bad):
                raise OSError(errno.EIO, os.strerror(errno.EIO))
            return real(path, *args, **named)

        return call

    with monkeypatch.context() as patch:
        patch.setattr("quoit.runtime.disk._READ_PAUSES_S", ())
        for name in ("stat", "iterdir"):
            patch.setattr(Path, name, failing(getattr(Path, name)))
        with opened(tmp_path) as engine:
            assert engine.read(KEY) == b"p"
            with pytest.raises(CommandError, match="LOST"):
                engine.read(PAGES[0])
