"""Limits that docs/explanation/storage-and-damage.md and docs/how-to/run-a-cluster.md state for repairs and
copies of a store with one node."""

import os
import shutil
from pathlib import Path

import pytest

from quoit.backup.new_store import build_store
from quoit.base.errors import DataLost
from quoit.cli import main
from quoit.cluster.changes import BeginMerge, DeleteUsers
from quoit.cluster.state import ClusterState
from quoit.data.keys import physical_key
from quoit.data.record import STRING, encode_record
from quoit.data.users import User
from quoit.runtime.driver import Driver
from quoit.storage.api import Engine
from tests.known_limits import beyond
from tests.unit.cli.test_repair_before_splits import (
    LOWER,
    UPPER,
    change,
    change_setting,
    live,
    repair_without_data,
    split,
)
from tests.unit.cli.test_repair_record import change_record, repair_without
from tests.unit.runtime.test_driver import OK, Client, until

pytestmark = pytest.mark.slow

ONE = b"$1\r\n1\r\n"


def ask(directory: Path, *words: str) -> bytes:
    """Start the node for one command."""
    replies = []

    async def work(driver: Driver) -> None:
        replies.append(await Client(driver).insist(*words))

    live(directory, work)
    return replies[0]


@pytest.fixture
def restored(tmp_path: Path) -> Path:
    """A restored store with the key `a` and the user `alice`."""

    def fill(engine: Engine) -> int:
        engine.write([([], {physical_key(0, b"a"): encode_record(STRING, 1, 0, b"1")})])
        return 1

    assert build_store(tmp_path / "new", fill, 0, ClusterState(users={"alice": User()})) == 1
    return tmp_path / "new"


@pytest.mark.parametrize(
    "part", ["log", beyond("restored keys are in no entry of the log", "data")]
)
def test_a_restored_store_keeps_its_keys_in_a_repair(restored: Path, part: str) -> None:
    repair_without(restored, [part])
    assert ask(restored, "GET", "a") == ONE


@pytest.mark.parametrize(
    "file", ["intact", *(beyond("the log has no users", one) for one in ("missing", "unreadable"))]
)
def test_a_repair_keeps_the_users_of_a_restored_store_or_warns(
    restored: Path, capsys: pytest.CaptureFixture[str], file: str
) -> None:
    for path in restored.glob("record.json*"):
        if file == "missing":
            path.unlink()
        elif file == "unreadable":
            path.write_bytes(b"{")
    repair_without(restored, ["data"])
    if file == "unreadable":  # The node's error says to remove the file.
        for path in restored.glob("record.json*"):
            path.unlink()
    has_warned = "passwords" in "".join(capsys.readouterr())
    assert has_warned or "alice" in change_record(restored, 77).users


@pytest.mark.parametrize(
    "merges", [False, beyond("a repair does not replay a new half beside a merge", True)]
)
def test_a_new_half_without_a_gap_keeps_its_writes_although_data_were_deleted(
    tmp_path: Path, merges: bool
) -> None:
    """The merge does not concern the half with the key."""

    async def write(driver: Driver) -> None:
        await change_setting(driver)
        await split(driver, 0, 8192)
        assert await Client(driver).insist("SET", UPPER, "1") == OK
        await split(driver, 0, 4096)
        if merges:
            await change(driver, BeginMerge(2))
            await until(lambda: len(driver.member.cluster.state.shards) == 2)

    live(tmp_path, write)
    repair_without_data(tmp_path, has_gap=True)
    assert ask(tmp_path, "GET", UPPER) == ONE


@pytest.mark.parametrize(
    "changes", [False, beyond("a repair replays no new half beside a change of members", True)]
)
def test_a_new_half_keeps_its_writes_although_another_shard_has_had_a_learner(
    tmp_path: Path, changes: bool
) -> None:
    async def write(driver: Driver) -> None:
        await change_setting(driver)
        await split(driver, 0, 8192)
        assert await Client(driver).insist("SET", UPPER, "1") == OK
        core = driver.node.replicas[0].core
        for members in (core.members.with_learner(2), core.members) if changes else ():
            core.change(members, driver.clock.now_us())
            assert await Client(driver).insist("SET", LOWER, "1") == OK

    live(tmp_path, write)
    repair_without_data(tmp_path, has_gap=True)
    assert ask(tmp_path, "GET", UPPER) == ONE


@pytest.mark.parametrize(
    "copy_file",
    [shutil.copy2, beyond("both directories have the same mark", os.link, raises=DataLost)],
    ids=["cp -a", "cp -al"],
)
def test_a_store_starts_after_writes_to_its_copy(tmp_path: Path, copy_file) -> None:
    store = tmp_path / "store"
    assert ask(store, "SET", LOWER, "1") == OK
    copy = shutil.copytree(store, tmp_path / "copy", copy_function=copy_file)
    assert ask(copy, "SET", LOWER, "2") == OK
    assert ask(store, "GET", LOWER) == ONE


@pytest.mark.parametrize(
    "follows", [True, beyond("a repair follows the link to the log of the original", False)]
)
def test_a_repair_of_a_copy_leaves_the_original_alone(tmp_path: Path, follows: bool) -> None:
    store = tmp_path / "store"
    assert ask(store, "SET", LOWER, "1") == OK
    (store / "log").symlink_to((store / "log").rename(tmp_path / "elsewhere"))
    copy = shutil.copytree(store, tmp_path / "copy", symlinks=not follows)
    assert ask(store, "SET", UPPER, "damaged value") == OK
    flushed = shutil.copytree(store / "data", tmp_path / "flushed")
    assert ask(store, "SET", UPPER, "1") == OK
    # As after a crash, only the log has the last write, and the engine has the damaged one.
    shutil.rmtree(store / "data")
    flushed.rename(store / "data")
    for path in store.glob("log/[0-9]*.log"):
        path.write_bytes(path.read_bytes().replace(b"damaged value", b"DAMAGED VALUE"))
    assert main.dispatch(["repair", str(copy), "--accept-loss", "--stop-at-gap"]) == 0
    assert ask(store, "GET", UPPER) == ONE


@pytest.mark.parametrize("file", ["intact", "unreadable"])
def test_a_node_starts_after_what_the_repair_advises(restored: Path, file: str, capsys) -> None:
    if file == "unreadable":
        for path in restored.glob("record.json*"):
            path.write_bytes(b"{")
    assert main.dispatch(["repair", str(restored)]) == 0
    if "record.json cannot be read; delete it" in capsys.readouterr().out:
        (restored / "record.json").unlink()
    assert ask(restored, "GET", "a") == ONE


@pytest.mark.parametrize(
    "is_saved", [True, beyond("only the missing entries had the removal", False)]
)
def test_a_removed_user_stays_removed_after_a_repair(restored: Path, is_saved: bool) -> None:
    """The node dies before it flushes its engine, and the log is lost."""
    older = shutil.copytree(restored, restored.with_name("older"))

    async def remove(driver: Driver) -> None:
        await change(driver, DeleteUsers(("alice",)))

    live(restored, remove)
    if is_saved:
        for path in restored.glob("record.json*"):
            shutil.copy(path, older)
    repair_without(older, ["log"])
    assert "alice" not in change_record(older, 77).users


@pytest.mark.parametrize(
    "is_moved_away", [True, beyond("the old manifest does not name the newer tables", False)]
)
def test_a_copy_that_is_put_back_costs_no_table_of_the_original(
    tmp_path: Path, is_moved_away: bool
) -> None:
    store = tmp_path / "store"
    assert ask(store, "SET", LOWER, "1") == OK
    copy = shutil.copytree(store, tmp_path / "copy")
    assert ask(store, "SET", LOWER, "2") == OK
    newest = max(store.glob("data/*.sst")).read_bytes()
    if is_moved_away:
        store.rename(tmp_path / "original")
    shutil.copytree(copy, store, dirs_exist_ok=True)
    ask(store, "GET", LOWER)
    assert any(table.read_bytes() == newest for table in tmp_path.rglob("*.sst"))
