"""What `quoit repair --accept-loss` keeps of the entries behind a gap."""

import shutil
from contextlib import closing, suppress
from pathlib import Path

import pytest

from quoit.base.slots import META_SHARD
from quoit.cli import main
from quoit.cluster.command import RECORD_KEY
from quoit.data.collections.list import List
from quoit.data.effects import Effects, decode_effects, encode_effects
from quoit.data.keys import physical_key
from quoit.data.record import STRING, encode_record
from quoit.data.view import View
from quoit.node.config import NodeConfig, PeerAddress
from quoit.quorum.agreement import CONFIG, EFFECTS, EMPTY, GIVE, Entry
from quoit.quorum.members import Members, encode_members
from quoit.runtime.disk import RealDisk
from quoit.runtime.nodes_file import view_of, write_view
from quoit.storage.api import ShardUpdate
from quoit.storage.engine import RocksEngine
from quoit.storage.history_files import Chores
from quoit.storage.log import Log
from quoit.storage.log_format import segment_name
from tests.unit.storage.helpers import write

LISTS = 12
RESTART = -1
"""Stands for the empty entry with which the meta shard begins a new term."""


def new_lists(name: bytes, seq: int) -> bytes:
    """Effects that create large lists."""
    view = View({}.get, lambda low, high: (), 0, 16383)
    view.begin_batch(1_000, seq, {})
    for number in range(LISTS):
        values = List(view, 0, b"%s-%d" % (name, number))
        values.splice(0, 0, [b"x" * 100] * 20)
        values.save()
    return encode_effects(view.finish())


def without_pages(data: bytes) -> bytes:
    effects = decode_effects(data)
    effects.items = {key: raw for key, raw in effects.items.items() if key[:1] == b"m"}
    return encode_effects(effects)


def with_gap(directory: Path, *later: tuple[int, bytes]) -> None:
    """Make a directory whose second entry is damaged."""
    config = NodeConfig(node_id=1, cluster_id="local", nodes=(PeerAddress(1, "n1"),), founders=(1,))
    write_view(RealDisk(str(directory)), view_of(config, config.nodes))
    log, _ = Log.open(RealDisk(str(directory / "log")), 1 << 20)
    entries = [(EFFECTS, new_lists(b"early", 0)), (EFFECTS, new_lists(b"lost", 100)), *later]
    for index, (kind, data) in enumerate(entries, 1):
        write(log, ShardUpdate(0, None, [Entry(index, 1, kind, data)], None, None))
    log.close()
    (directory / "data").mkdir()
    path = directory / "log" / segment_name(1)
    path.write_bytes(path.read_bytes().replace(b"lost-0", b"LOST-0", 1))


def logged(directory: Path) -> bytes:
    log, recovery = Log.open(RealDisk(str(directory / "log")))
    log.close()
    return b"".join(entry.data for entry in recovery.shards[0].entries)


@pytest.mark.parametrize(
    ("flags", "more", "keeps"),
    [([], [], True), (["--stop-at-gap"], [], False), ([], [(GIVE, b"0")], False)],
)
def test_later_writes_are_kept_unless_the_user_or_a_merge_forbids_it(
    tmp_path: Path, flags: list[str], more: list[tuple[int, bytes]], keeps: bool
) -> None:
    with_gap(tmp_path, (EFFECTS, new_lists(b"later", 200)), *more)
    assert main.dispatch(["repair", str(tmp_path), "--accept-loss", *flags]) == 0
    data = logged(tmp_path)
    assert b"early-0" in data
    assert (b"later-0" in data) == keeps


@pytest.mark.slow
@pytest.mark.parametrize("was_asked", [False, True])
def test_the_repair_warns_if_consumers_or_backups_have_read_the_log(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], was_asked: bool
) -> None:
    with_gap(tmp_path, (EFFECTS, new_lists(b"later", 200)))
    if was_asked:
        Chores({}, frozenset(), wanted_ms=1_000).tidy(RealDisk(str(tmp_path / "log")))
    repair = ["repair", str(tmp_path), "--accept-loss"]
    assert main.dispatch(repair) == 0
    assert ("get GONE" in capsys.readouterr().out) == was_asked
    assert main.dispatch(repair) == 0
    assert capsys.readouterr().out == "the log is sound. The node can be started.\n"


def test_a_file_names_the_collections_if_there_are_many(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    with_gap(tmp_path, (EFFECTS, without_pages(new_lists(b"lost", 100))))
    assert main.dispatch(["repair", str(tmp_path), "--accept-loss"]) == 0
    path = tmp_path / "before-repair" / "collections.txt"
    assert f"and 2 more; {path} names all" in capsys.readouterr().out
    assert path.read_text().count("'lost-") == LISTS


@pytest.mark.slow
def test_other_users_cannot_read_the_names_of_the_collections(tmp_path: Path) -> None:
    with_gap(tmp_path, (EFFECTS, without_pages(new_lists(b"lost", 100))))
    assert main.dispatch(["repair", str(tmp_path), "--accept-loss"]) == 0
    assert not (tmp_path / "before-repair").stat().st_mode & 0o077


@pytest.mark.slow
def test_setting_back_a_missing_value_does_not_delete_it(tmp_path: Path) -> None:
    """A bad block may have taken the value, and a deletion would turn its error LOST into nil."""
    later = without_pages(new_lists(b"lost", 100))
    with_gap(tmp_path, (EFFECTS, later))
    assert main.dispatch(["repair", str(tmp_path), "--accept-loss"]) == 0
    log, recovery = Log.open(RealDisk(str(tmp_path / "log")))
    log.close()
    last = decode_effects(recovery.shards[0].entries[-1].data)
    assert not last.items
    assert last.seq == decode_effects(later).seq


def repaired(directory: Path, later: Effects, stored: dict) -> dict:
    """Repair a store whose engine has `stored`. Returns the items that replace those of `later`."""
    with_gap(directory, (EFFECTS, encode_effects(later)))
    with closing(RocksEngine(str(directory / "data"))) as engine:
        engine.write([([], stored)])
        engine.flush()
    assert main.dispatch(["repair", str(directory), "--accept-loss"]) == 0
    log, recovery = Log.open(RealDisk(str(directory / "log")))
    log.close()
    return decode_effects(recovery.shards[0].entries[-1].data).items


def spliced_jobs(stored: dict, seq: int, popped: int, pushed: int) -> Effects:
    view = View(stored.get, lambda low, high: (), 0, 16383)
    view.begin_batch(1_000, seq, {})
    jobs = List(view, 0, b"jobs")
    jobs.splice(0, popped, [b"x" * 100] * pushed)
    jobs.save()
    return view.finish()


@pytest.mark.parametrize("lacks_page", [False, True])
def test_a_pop_behind_the_gap_is_undone_if_a_salvage_has_lost_another_page(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], lacks_page: bool
) -> None:
    """This is a limit that storage-and-damage.md states."""
    stored, key = spliced_jobs({}, 50, 0, 600).items, physical_key(0, b"jobs")
    pop = spliced_jobs(stored, 200, 1, 0)
    if lacks_page:
        del stored[max(stored.keys() - pop.items.keys())]
    assert repaired(tmp_path, pop, stored) == ({key: stored[key]} if lacks_page else pop.items)
    assert "'jobs'" in capsys.readouterr().out


def test_a_lost_value_that_was_renamed_behind_the_gap_vanishes_but_is_named(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    """This is a limit that storage-and-damage.md states."""
    old, new = physical_key(0, b"jobs"), physical_key(0, b"{jobs}-taken")
    record = spliced_jobs({}, 50, 0, 600).items[old]
    rename = Effects(1_000, 200, {}, [], {old: None, new: record}, False)
    items = repaired(tmp_path, rename, {})
    assert items[old] is None
    assert items.get(new) is None
    assert "'{jobs}-taken'" in capsys.readouterr().out


@pytest.mark.parametrize(
    ("shards", "flags", "warns"),
    [
        ([META_SHARD, 0], [], True),
        ([META_SHARD, META_SHARD], ["--stop-at-gap"], True),
        ([META_SHARD, META_SHARD], [], False),
        ([0, META_SHARD], ["--stop-at-gap"], False),
        ([META_SHARD, RESTART], [], True),
    ],
)
def test_the_repair_says_if_it_may_have_undone_a_change_of_a_password(
    tmp_path: Path,
    capsys: pytest.CaptureFixture[str],
    shards: list[int],
    flags: list[str],
    warns: bool,
) -> None:
    """The first of the two entries is damaged. Each change of the cluster's record writes all of it."""
    config = NodeConfig(node_id=1, cluster_id="local", nodes=(PeerAddress(1, "n1"),), founders=(1,))
    write_view(RealDisk(str(tmp_path)), view_of(config, config.nodes))
    log, _ = Log.open(RealDisk(str(tmp_path / "log")), 1 << 20)
    for at, (shard, name) in enumerate(zip(shards, (b"lost", b"later"), strict=True)):
        if shard == RESTART:
            write(log, ShardUpdate(META_SHARD, None, [Entry(2, 2, EMPTY, b"")], None, None))
            continue
        effects = decode_effects(new_lists(name, 100 * at))
        if shard == META_SHARD:
            effects.items[RECORD_KEY] = encode_record(STRING, effects.seq, 0, b"")
        entry = Entry(shards[: at + 1].count(shard), 1, EFFECTS, encode_effects(effects))
        write(log, ShardUpdate(shard, None, [entry], None, None))
    log.close()
    path = tmp_path / "log" / segment_name(1)
    path.write_bytes(path.read_bytes().replace(b"lost-0", b"LOST-0", 1))
    assert main.dispatch(["repair", str(tmp_path), "--accept-loss", *flags]) == 0
    said = capsys.readouterr().out
    assert "somebody accepted that" in said
    assert ("passwords" in said) == warns


@pytest.mark.slow
def test_an_interrupted_repair_cannot_name_the_values_afterwards(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    """The manual states this limit, and that the old files bring the names back."""

    def interrupted(*_: object) -> None:
        raise KeyboardInterrupt

    with_gap(tmp_path, (EFFECTS, without_pages(new_lists(b"lost", 100))))
    repair = ["repair", str(tmp_path), "--accept-loss"]
    with monkeypatch.context() as patch, suppress(KeyboardInterrupt):
        patch.setattr("quoit.cli.repair._doubts", interrupted)
        main.dispatch(repair)
    assert main.dispatch(repair) == 0
    assert capsys.readouterr().out == "the log is sound. The node can be started.\n"
    for name in ("log", "data"):
        shutil.rmtree(tmp_path / name)
        shutil.copytree(tmp_path / "before-repair" / name, tmp_path / name)
    assert main.dispatch(repair) == 0
    assert "'lost-0'" in capsys.readouterr().out


def test_a_change_of_members_behind_the_gap_costs_the_later_writes(tmp_path: Path) -> None:
    """This is a limit that storage-and-damage.md states."""
    change = CONFIG, encode_members(Members((1,)))
    with_gap(tmp_path, (EFFECTS, new_lists(b"later", 200)), change)
    assert main.dispatch(["repair", str(tmp_path), "--accept-loss"]) == 0
    data = logged(tmp_path)
    assert b"early-0" in data
    assert b"later-0" not in data
