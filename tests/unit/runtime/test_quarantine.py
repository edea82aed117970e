"""What is noted of damage, what is set aside, and when a node gives up."""

import errno
from pathlib import Path

import pytest
from structlog.testing import CapturingLogger

from quoit.base.errors import Corruption, DiskFault, DiskFull, Diverged, EngineDamaged
from quoit.quorum.agreement import CONFIG, Entry
from quoit.quorum.members import Members, encode_members
from quoit.runtime import quarantine
from quoit.runtime.quarantine import Quarantine
from quoit.runtime.spares import SparedEngine
from quoit.shard.state import ShardState, encode_state, state_key
from quoit.storage.api import Recovery, ShardRecovery
from tests.known_limits import beyond

HOUR_MS = 3_600_000


def opened(tmp_path, alone=False):
    return Quarantine(str(tmp_path), node=1, alone=alone)


def fill(tmp_path, text="one"):
    (tmp_path / "data").mkdir()
    (tmp_path / "data" / "000007.sst").write_text(text)


def kept(tmp_path):
    return (tmp_path / "data.damaged" / "000007.sst").read_text()


def test_a_damaged_engine_is_set_aside_at_the_next_start_and_deleted_when_all_is_rebuilt(tmp_path):
    fill(tmp_path)
    first = opened(tmp_path)
    first.repair(lambda: Recovery({}), 1)
    assert not first.rebuilding
    assert first.found(EngineDamaged("block 7"), 1000)
    assert (tmp_path / "data" / "000007.sst").exists()
    second = opened(tmp_path)
    second.repair(lambda: Recovery({}), 1)
    assert second.rebuilding == "block 7"
    assert not (tmp_path / "data").exists()
    assert kept(tmp_path) == "one"
    # A crash while it is rebuilt: what is there now stays.
    fill(tmp_path, "new")
    third = opened(tmp_path)
    third.repair(lambda: Recovery({}), 1)
    assert third.rebuilding == "block 7"
    third.release()
    assert not (tmp_path / "data.damaged").exists()
    assert (tmp_path / "data" / "000007.sst").read_text() == "new"
    assert not opened(tmp_path).rebuilding


@pytest.mark.parametrize("crash", ["before the rename", "after the rename", "renamed twice"])
def test_a_crash_while_it_is_set_aside_changes_nothing(tmp_path, crash):
    fill(tmp_path)
    opened(tmp_path).found(EngineDamaged("block 7"), 1000)
    if crash != "before the rename":
        (tmp_path / "data").rename(tmp_path / "data.damaged")
    if crash == "renamed twice":
        (tmp_path / "data").mkdir()
    opened(tmp_path).repair(lambda: Recovery({}), 1)
    opened(tmp_path).repair(lambda: Recovery({}), 1)
    assert kept(tmp_path) == "one"
    assert not (tmp_path / "data").exists()


@pytest.mark.xfail(strict=True, raises=DiskFault, reason="overlayfs renames no folder of an image")
def test_a_damaged_engine_from_a_container_image_is_set_aside(tmp_path, monkeypatch):
    rename = Path.rename

    def rename_unless_lower(old, new):
        if old == tmp_path / "data":
            raise OSError(errno.EXDEV, "Invalid cross-device link")
        return rename(old, new)

    fill(tmp_path)
    monkeypatch.setattr(Path, "rename", rename_unless_lower)
    opened(tmp_path).found(EngineDamaged("block 7"), 1000)
    opened(tmp_path).repair(lambda: Recovery({}), 1)
    assert kept(tmp_path) == "one"


@pytest.mark.slow
@pytest.mark.parametrize("alone", [False, True])
def test_the_error_says_what_to_do_with_a_folder_of_a_container_image(tmp_path, monkeypatch, alone):
    def refuse(old, new):
        raise OSError(errno.EXDEV, "Invalid cross-device link")

    (store if alone else fill)(tmp_path)
    opened(tmp_path).found(EngineDamaged("block 7"), 1000, alone=alone)
    with monkeypatch.context() as lower, pytest.raises(DiskFault, match="a copy of itself"):
        lower.setattr(Path, "rename", refuse)
        opened(tmp_path).repair(lambda: Recovery({}), 1)
    opened(tmp_path).repair(lambda: Recovery({}), 1)
    assert stored(tmp_path) == b"one" if alone else kept(tmp_path) == "one"


def test_damage_while_the_data_are_rebuilt_keeps_what_was_there_first(tmp_path):
    fill(tmp_path)
    for text in ("half", "half again"):
        opened(tmp_path).found(EngineDamaged(text), 1000)
        opened(tmp_path).repair(lambda: Recovery({}), 1)
        fill(tmp_path, text)
    assert kept(tmp_path) == "one"
    assert opened(tmp_path).rebuilding == "half again"


@pytest.mark.parametrize(
    "is_deleting", [False, beyond("the node keeps the rest of the first engine instead", True)]
)
def test_a_second_damage_leaves_all_files_of_one_engine(tmp_path, monkeypatch, is_deleting):
    def stop_halfway(folder, **_):
        (folder / "000007.sst").unlink()
        raise SystemExit

    def fill_two(text):
        fill(tmp_path, text)
        (tmp_path / "data" / "000008.sst").write_text(text)

    fill_two("first")
    opened(tmp_path).found(EngineDamaged("block 7"), 1000)
    running = opened(tmp_path)
    running.repair(lambda: Recovery({}), 1)
    fill_two("new")
    if is_deleting:
        with monkeypatch.context() as patch, pytest.raises(SystemExit):
            patch.setattr(quarantine, "delete_engine", stop_halfway)
            running.release()
    opened(tmp_path).found(EngineDamaged("block 8"), 2000)
    opened(tmp_path).repair(lambda: Recovery({}), 1)
    tables = [path.read_text() for path in tmp_path.glob("data*/*.sst")]
    assert tables == ["new" if is_deleting else "first"] * 2


@pytest.mark.parametrize("alone", [False, True])
def test_a_damaged_log_is_a_reason_to_start_again_and_leaves_the_engine_alone(tmp_path, alone):
    fill(tmp_path)
    assert opened(tmp_path, alone=alone).found(Corruption("entry 3"), 1000)
    again = opened(tmp_path)
    again.repair(lambda: Recovery({}), 1)
    assert (tmp_path / "data").exists() and not again.rebuilding


def test_nothing_is_set_aside_without_peers(tmp_path):
    fill(tmp_path)
    assert opened(tmp_path, alone=True).found(EngineDamaged("block 7"), 1000)
    with pytest.raises(
        Corruption,
        match=r"knows of no other copy. Nothing was removed.*for `record`.*replace this node",
    ):
        opened(tmp_path, alone=True).repair(lambda: Recovery({}), 1)
    assert (tmp_path / "data" / "000007.sst").exists()


def test_the_owner_of_the_only_copy_keeps_it_although_there_are_other_nodes(tmp_path):
    fill(tmp_path)
    assert opened(tmp_path).found(EngineDamaged("block 7"), 1000, alone=True)
    with pytest.raises(Corruption, match="Nothing was removed"):
        opened(tmp_path).repair(lambda: Recovery({}), 1)
    assert (tmp_path / "data" / "000007.sst").exists()


@pytest.mark.parametrize("voters", [(1,), (1, 2, 3)])
def test_the_last_flush_says_who_has_the_data_if_the_caller_does_not(tmp_path, voters):
    is_alone = voters == (1,)
    engine = SparedEngine(str(tmp_path / "data"))
    engine.write([([], {state_key(0): encode_state(ShardState(members=Members(voters)))})])
    engine.flush()
    engine.close()
    assert opened(tmp_path, alone=not is_alone).found(EngineDamaged("block 7"), 1000)
    opened(tmp_path).repair(lambda: Recovery({}), 1)
    assert (tmp_path / "data").exists() == is_alone
    assert (tmp_path / "data.damaged").exists() != is_alone


def store(tmp_path):
    engine = SparedEngine(str(tmp_path / "data"))
    engine.write(
        [([], {b"m1": b"one", state_key(0): encode_state(ShardState(members=Members((1,))))})]
    )
    engine.flush()
    engine.close()
    assert opened(tmp_path).found(EngineDamaged("block 7"), 1000, alone=True)


def stored(tmp_path):
    engine = SparedEngine(str(tmp_path / "data"))
    value = engine.get(b"m1")
    engine.close()
    return value


@pytest.mark.parametrize("from_log", [False, True])
@pytest.mark.parametrize("step", range(4))
def test_a_crash_at_any_step_of_a_salvage_changes_nothing(tmp_path, monkeypatch, step, from_log):
    store(tmp_path)
    monkeypatch.setattr(
        quarantine, "log_has_all", lambda _log, _shards, own: from_log and bool(own)
    )
    steps = iter(range(100))

    def crashing(operation):
        def run(*args):
            if next(steps) == step:
                raise DiskFull("full")
            return operation(*args)

        return run

    first = opened(tmp_path)
    first._write, first._rename = crashing(first._write), crashing(first._rename)
    with pytest.raises(DiskFull):
        first.repair(lambda: Recovery({}), 1)
    for _ in range(2):
        opened(tmp_path).repair(lambda: Recovery({}), 1)
        assert stored(tmp_path) == (None if from_log else b"one")
    assert sorted(path.name for path in tmp_path.glob("data*")) == ["data", "data.damaged-1"]


@pytest.mark.parametrize("voters", [(1,), (1, 2)])
def test_a_node_that_has_got_peers_since_the_last_flush_is_rebuilt_by_them(tmp_path, voters):
    store(tmp_path)
    log = ShardRecovery.empty(0)
    log.entries = [Entry(1, 1, CONFIG, encode_members(Members(voters)))]
    again = opened(tmp_path)
    again.repair(lambda: Recovery({0: log}), 1)
    assert (tmp_path / "data.damaged").exists() == bool(again.rebuilding) == (len(voters) > 1)
    assert (tmp_path / "data.damaged-1").exists() == (len(voters) == 1)


def test_a_salvage_without_room_leaves_no_half_copy(tmp_path, monkeypatch):
    store(tmp_path)

    def full(_data, fresh, *_, **__):
        fresh.mkdir()
        raise DiskFull("full")

    monkeypatch.setattr(quarantine, "salvage", full)
    with pytest.raises(DiskFull):
        opened(tmp_path).repair(lambda: Recovery({}), 1)
    assert [path.name for path in tmp_path.glob("data*")] == ["data"]


def test_half_a_copy_does_not_replace_data_that_somebody_has_moved_away(tmp_path):
    """It would have the applied index of all data, so nobody would notice that keys are missing."""
    store(tmp_path)
    (tmp_path / "data.new").mkdir()
    (tmp_path / "data").rename(tmp_path / "elsewhere")
    opened(tmp_path).repair(lambda: Recovery({}), 1)
    assert not (tmp_path / "data").exists()


def test_a_copy_that_is_made_again_does_not_count_as_complete(tmp_path, monkeypatch):
    """The first process ends before it renames anything, and the second one while it copies."""
    store(tmp_path)

    def killed(*_, **__):
        (tmp_path / "data.new").mkdir(exist_ok=True)
        raise SystemExit

    for place, name in ((Quarantine, "_rename"), (quarantine, "salvage")):
        with monkeypatch.context() as patch, pytest.raises(SystemExit):
            patch.setattr(place, name, killed)
            opened(tmp_path).repair(lambda: Recovery({}), 1)
    (tmp_path / "data").rename(tmp_path / "elsewhere")
    opened(tmp_path).repair(lambda: Recovery({}), 1)
    assert not (tmp_path / "data").exists()


def test_other_damage_between_the_renames_of_a_salvage_does_not_cost_the_copy(tmp_path):
    store(tmp_path)
    first = opened(tmp_path)

    def crashing(old, new):
        old.rename(new)
        raise DiskFault("crash")

    first._rename = crashing
    with pytest.raises(DiskFault):
        first.repair(lambda: Recovery({}), 1)
    assert opened(tmp_path).found(Corruption("log"), 2000, alone=True)
    opened(tmp_path).repair(lambda: Recovery({}), 1)
    assert stored(tmp_path) == b"one"


def test_nothing_is_set_aside_for_other_reasons(tmp_path):
    for error in (Diverged("digest"), DiskFault("sync"), ValueError("bug")):
        assert not opened(tmp_path).found(error, 1000)
    assert not (tmp_path / "damage.json").exists()


def test_the_fourth_damage_within_an_hour_stops_the_node(tmp_path):
    for number in range(3):
        assert opened(tmp_path).found(EngineDamaged("again"), 1000 + number)
        opened(tmp_path).repair(lambda: Recovery({}), 1)
        opened(tmp_path).release()
    assert not opened(tmp_path).found(EngineDamaged("again"), 2000)
    assert opened(tmp_path).found(EngineDamaged("again"), HOUR_MS + 1001)


def test_a_note_that_cannot_be_read_throws_nothing_away(tmp_path):
    fill(tmp_path)
    opened(tmp_path).found(EngineDamaged("block 7"), 1000)
    note = tmp_path / "damage.json"
    note.write_bytes(note.read_bytes()[:-9])
    opened(tmp_path).repair(lambda: Recovery({}), 1)
    assert (tmp_path / "data" / "000007.sst").exists()


@pytest.mark.slow
def test_no_changed_bit_in_the_note_keeps_the_node_from_starting(tmp_path):
    fill(tmp_path)
    opened(tmp_path).found(EngineDamaged("block 7"), 1000)
    note = tmp_path / "damage.json"
    whole = note.read_bytes()
    for bit in range(8 * len(whole)):
        changed = bytearray(whole)
        changed[bit // 8] ^= 1 << bit % 8
        note.write_bytes(changed)
        Quarantine(str(tmp_path), alone=False)


def test_the_log_names_files_without_the_path_that_only_this_process_can_use(tmp_path, monkeypatch):
    fill(tmp_path)
    monkeypatch.setattr(quarantine, "logger", CapturingLogger())
    opened(tmp_path).found(EngineDamaged(f"block 7 in {tmp_path}/data/table"), 1000)
    opened(tmp_path).repair(lambda: Recovery({}), 1)
    events = [call.kwargs for call in quarantine.logger.calls]
    assert [event["reason"] for event in events] == ["block 7 in data/table"] * 2
    assert events[1]["kept"] == "data.damaged"


def test_a_rebuild_leaves_the_files_behind_a_link(tmp_path):
    """See "The wrong directory" in docs/explanation/storage-and-damage.md."""
    fill(tmp_path)
    (tmp_path / "data").symlink_to((tmp_path / "data").rename(tmp_path / "elsewhere"))
    opened(tmp_path).found(EngineDamaged("block 7"), 1000)
    opened(tmp_path).repair(lambda: Recovery({}), 1)
    opened(tmp_path).release()
    assert not (tmp_path / "data").is_symlink()
    assert kept(tmp_path) == "one"


def test_a_damaged_engine_at_a_mount_point_stops_each_start_until_it_is_moved(
    tmp_path, monkeypatch
):
    def refuse(old, new):
        raise OSError(errno.EBUSY, "Device or resource busy")

    fill(tmp_path)
    opened(tmp_path).found(EngineDamaged("block 7"), 1000)
    with monkeypatch.context() as mounted:
        mounted.setattr(Path, "rename", refuse)
        for _ in range(2):
            with pytest.raises(DiskFault, match="Device or resource busy"):
                opened(tmp_path).repair(lambda: Recovery({}), 1)
    opened(tmp_path).repair(lambda: Recovery({}), 1)
    assert kept(tmp_path) == "one"


@pytest.mark.parametrize("alone", [False, True])
def test_damage_that_is_found_while_the_old_files_are_deleted_is_not_forgotten(
    tmp_path, monkeypatch, alone
):
    fill(tmp_path)
    opened(tmp_path).found(EngineDamaged("block 7"), 1000)
    running, delete = opened(tmp_path), quarantine.delete_engine
    running.repair(lambda: Recovery({}), 1)
    fill(tmp_path, "new")

    def meeting_damage(folder, **options):
        assert running.found(EngineDamaged("block 8"), 2000, alone)
        delete(folder, **options)

    monkeypatch.setattr(quarantine, "delete_engine", meeting_damage)
    running.release()
    note = opened(tmp_path)._note
    expected = ("", False, "block 8") if alone else ("block 8", True, "")
    assert (note.reason, note.waits, note.salvages) == expected
