"""Files of other programs in the folder `data`, as with `--data-dir .` in a project."""

import errno
import os
from contextlib import closing
from pathlib import Path

import pytest
from rocksdict import Options, Rdict

from quoit.base.errors import BadRequest, EngineDamaged
from quoit.runtime import linked_engine
from quoit.runtime.damaged_engine import open_damaged
from quoit.runtime.foreign_data import delete_engine, keep_foreign_data
from quoit.runtime.lost import note_loss
from quoit.runtime.spares import SparedEngine, mend
from quoit.shard.state import ShardState, encode_state, state_key
from quoit.storage.api import Recovery
from quoit.storage.engine import RocksEngine
from quoit.storage.log_format import segment_name
from tests.unit.runtime.test_quarantine import fill, opened

FOREIGN = ["2024.log", "LOGINS", "photos/1.jpg", "x.csv"]
LEFT_BY_SALVAGES = ["000009.sst.new", "beside/CURRENT", "older/CURRENT", "unreadable-IDENTITY.orig"]


def create(folder, names):
    for name in names:
        (folder / name).parent.mkdir(parents=True, exist_ok=True)
        (folder / name).touch()


def files(folder):
    return sorted(str(one.relative_to(folder)) for one in folder.rglob("*") if one.is_file())


def set_aside(home):
    opened(home).found(EngineDamaged("block 7"), 1000)
    opened(home).repair(lambda: Recovery({}), 1)


@pytest.mark.slow
@pytest.mark.parametrize("foreign", [[], FOREIGN])
def test_a_rebuild_deletes_all_files_of_the_engine_and_no_others(tmp_path, foreign):
    data = tmp_path / "data"
    for _ in range(2):
        with closing(SparedEngine(str(data))) as engine:
            engine.fill({b"m1": b"value"})
            engine.flush()
    note_loss(data, "block 7", [])
    create(data, LEFT_BY_SALVAGES + foreign)
    set_aside(tmp_path)
    opened(tmp_path).release()
    assert files(tmp_path) == ["damage.json", *(f"data.before-quoit-1/{one}" for one in foreign)]
    assert len(os.listdir(tmp_path)) == 1 + bool(foreign)


def test_damage_during_a_rebuild_keeps_foreign_files_too(tmp_path):
    for name in ("first.csv", "second.csv"):
        fill(tmp_path)
        create(tmp_path / "data", [name])
        set_aside(tmp_path)
    opened(tmp_path).release()
    kept = ["data.before-quoit-1/second.csv", "data.before-quoit-2/first.csv"]
    assert files(tmp_path) == ["damage.json", *kept]


@pytest.mark.parametrize("step", ["unlink", "rename"])
def test_the_next_process_finishes_an_interrupted_deletion(tmp_path, monkeypatch, step):
    def crash(*_):
        raise SystemExit

    fill(tmp_path)
    create(tmp_path / "data", ["x.csv"])
    set_aside(tmp_path)
    with monkeypatch.context() as patch, pytest.raises(SystemExit):
        patch.setattr(Path, step, crash)
        opened(tmp_path).release()
    assert opened(tmp_path).rebuilding
    opened(tmp_path).release()
    assert files(tmp_path) == ["damage.json", "data.before-quoit-1/x.csv"]


def test_nothing_is_deleted_behind_a_link(tmp_path):
    create(tmp_path / "elsewhere", ["000007.sst", "x.csv"])
    (tmp_path / "data").symlink_to("elsewhere")
    set_aside(tmp_path)
    opened(tmp_path).release()
    assert files(tmp_path / "data.damaged") == ["000007.sst", "x.csv"]


@pytest.mark.slow
@pytest.mark.parametrize(
    "name",
    [
        "20240101.blob", "5.dbtmp", "OPTIONS-2024.csv", "LOG", "LOG.old.1", "spare/parts.csv",
        "mail.trash", ".trash", "MANIFEST-20240101", "IDENTITY", "rocksdict-config.json",
    ],
)  # fmt: skip
def test_the_starts_of_a_new_node_delete_no_foreign_file(tmp_path, name):
    create(tmp_path / "data", [name])
    (tmp_path / "data" / name).write_text("mine")
    keep_foreign_data(tmp_path, lambda text: None)
    for _ in range(3):
        SparedEngine(str(tmp_path / "data")).close()
    assert [one.read_text() for one in tmp_path.glob(f"data*/{name}")].count("mine") == 1


@pytest.mark.parametrize("name", ["18446744073709551615.ldb", "METADB-18446744073709551615"])
def test_a_new_engine_does_not_number_its_files_after_a_foreign_one(tmp_path, name):
    """RocksDB goes on behind the highest number that it finds, and crashes if that overflows."""
    create(tmp_path / "data", [name])
    keep_foreign_data(tmp_path, lambda text: None)
    assert files(tmp_path) == [f"data.before-quoit-1/{name}"]


@pytest.mark.slow
@pytest.mark.parametrize("name", ["MANIFEST-2024.csv", "MANIFEST-20240101"])
@pytest.mark.parametrize("others", [[], ["20240101.blob", "OPTIONS-2024.csv"]])
def test_a_file_with_a_name_like_a_manifest_does_not_make_a_folder_an_engine(
    tmp_path, name, others
):
    names = sorted([name, *others])
    create(tmp_path / "data", names)
    keep_foreign_data(tmp_path, lambda text: None)
    SparedEngine(str(tmp_path / "data")).close()
    assert files(tmp_path / "data.before-quoit-1") == names


@pytest.mark.slow
@pytest.mark.parametrize("name", ["nodes.jsonl", "node.json5"])
def test_a_file_with_a_name_like_those_of_a_node_does_not_end_the_protection(tmp_path, name):
    create(tmp_path, [name, "data/20240101.blob"])
    keep_foreign_data(tmp_path, lambda text: None)
    SparedEngine(str(tmp_path / "data")).close()
    assert len(list(tmp_path.glob("data*/20240101.blob"))) == 1


@pytest.mark.parametrize(
    "sign", ["data/000007.sst", "data/spare/MANIFEST-000005", f"log/{segment_name(1)}"]
)
def test_an_engine_that_has_lost_current_and_the_small_files_stays_in_place(tmp_path, sign):
    create(tmp_path, [sign, "data/MANIFEST-000005"])
    keep_foreign_data(tmp_path, pytest.fail)


@pytest.mark.slow
def test_a_folder_for_trash_is_safe_where_it_is(tmp_path):
    create(tmp_path / "data", [".trash/note.txt"])
    keep_foreign_data(tmp_path, pytest.fail)
    SparedEngine(str(tmp_path / "data")).close()
    assert files(tmp_path / "data" / ".trash") == ["note.txt"]


@pytest.mark.slow
@pytest.mark.parametrize("is_raw", [True, False])
@pytest.mark.parametrize("key", [b"user:1", state_key(0)])
def test_the_database_of_another_program_is_refused_and_stays_as_it_is(tmp_path, is_raw, key):
    with closing(Rdict(str(tmp_path / "data"), Options(raw_mode=is_raw))) as other:
        other[key] = b"value"
    before = {name: (tmp_path / name).read_bytes() for name in files(tmp_path)}
    with pytest.raises(BadRequest, match="another program"):
        keep_foreign_data(tmp_path, pytest.fail)
    assert {name: (tmp_path / name).read_bytes() for name in files(tmp_path)} == before


@pytest.mark.slow
def test_the_dated_log_of_another_program_does_not_make_its_database_ours(tmp_path):
    Rdict(str(tmp_path / "data")).close()
    create(tmp_path, ["log/2024-01-01.log"])
    with pytest.raises(BadRequest, match="another program"):
        keep_foreign_data(tmp_path, pytest.fail)


@pytest.mark.slow
@pytest.mark.parametrize("sign", ["node.json", "log", "spare", "state"])
def test_the_engine_of_a_node_that_has_lost_other_files_is_not_refused(tmp_path, sign):
    kind = SparedEngine if sign == "spare" else RocksEngine
    with closing(kind(str(tmp_path / "data"))) as engine:
        state = encode_state(ShardState(slot_low=0, slot_high=1))
        engine.fill({state_key(0): state} if sign == "state" else {b"m1": b"value"})
        engine.flush()
    create(tmp_path, {"node.json": ["node.json"], "log": [f"log/{segment_name(1)}"]}.get(sign, []))
    keep_foreign_data(tmp_path, pytest.fail)


def test_a_database_in_which_rocksdb_would_hang_is_refused_unopened(tmp_path, monkeypatch):
    RocksEngine(str(tmp_path / "data")).close()
    (manifest,) = tmp_path.glob("data/MANIFEST-*")
    manifest.write_bytes(manifest.read_bytes() + b"\5" * 50)  # 5 is a type of recycled logs.
    monkeypatch.setattr(linked_engine, "RocksEngine", lambda *_, **__: pytest.fail("it would hang"))
    with pytest.raises(BadRequest, match="another program, or a damaged one"):
        keep_foreign_data(tmp_path, pytest.fail)


def test_a_file_that_cannot_be_deleted_keeps_no_other_one_of_the_engine(tmp_path, monkeypatch):
    folder = tmp_path / "data.damaged"
    (folder / "spare").mkdir(parents=True)
    for name in "000001.sst", "000002.sst", "000003.sst", "x.csv":
        (folder / name).touch()
    unlink, stuck = type(folder).unlink, []

    def failing_once(path):
        if not stuck:
            stuck.append(path.name)
            raise OSError("Input/output error")
        unlink(path)

    monkeypatch.setattr(type(folder), "unlink", failing_once)
    delete_engine(folder, ignore_errors=True)
    assert {path.name for path in folder.iterdir()} == {*stuck, "x.csv"}


def store_beside(data, name):
    """An engine with one record, which has run beside this foreign file. Returns its manifest."""
    create(data, [name])
    (data / name).write_text("mine")
    with closing(SparedEngine(str(data))) as engine:
        engine.fill({b"m1": b"value"})
        engine.flush()
    return data / (data / "CURRENT").read_text().strip()


@pytest.mark.slow
@pytest.mark.parametrize("name", ["MANIFEST-2024.csv", "MANIFEST-000005.bak", "MANIFEST-old/x.csv"])
@pytest.mark.parametrize("lost", ["CURRENT", "manifest"])
def test_a_name_like_that_of_a_manifest_does_not_prevent_a_salvage(tmp_path, name, lost):
    manifest = store_beside(tmp_path, name)
    (manifest if lost == "manifest" else tmp_path / lost).unlink()
    with closing(open_damaged(tmp_path)) as engine:
        assert engine.get(b"m1") == b"value"


@pytest.mark.slow
def test_a_salvage_does_not_undo_the_changes_of_a_foreign_file(tmp_path):
    store_beside(tmp_path, "MANIFEST-2024.csv")
    (tmp_path / "MANIFEST-2024.csv").write_text("edited")
    assert mend(tmp_path) == []
    assert (tmp_path / "MANIFEST-2024.csv").read_text() == "edited"


@pytest.mark.slow
def test_a_salvage_goes_on_after_a_crash_while_it_replaced_an_unreadable_manifest(
    tmp_path, monkeypatch
):
    manifest = store_beside(tmp_path, "x.csv")
    create(tmp_path, [f"{manifest.name}.new"])
    pread = os.pread

    with manifest.open("rb") as bad:

        def failing(descriptor, size, at):
            if os.path.sameopenfile(descriptor, bad.fileno()):
                raise OSError(errno.EIO, os.strerror(errno.EIO))
            return pread(descriptor, size, at)

        monkeypatch.setattr(os, "pread", failing)
        with closing(open_damaged(tmp_path)) as engine:
            assert engine.get(b"m1") == b"value"
