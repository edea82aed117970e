"""The commands with which docs/how-to/run-a-cluster.md copies a store with one node."""

import os
import random
import re
import shutil
import subprocess
from pathlib import Path

import pytest

from quoit.cli.main import dispatch
from quoit.data.keys import physical_key
from quoit.node.config import NodeConfig, PeerAddress
from quoit.quorum.agreement import EMPTY, Entry
from quoit.runtime.disk import RealDisk
from quoit.runtime.nodes_file import completed, view_of, write_view
from quoit.storage.api import ShardUpdate
from quoit.storage.engine import RocksEngine
from quoit.storage.log import Log
from quoit.storage.recovery import look_at
from tests.unit.storage.helpers import write

GUIDE = Path(__file__).parents[3] / "docs" / "how-to" / "run-a-cluster.md"


def run_recipe(place):
    """Run the guide's commands without their last check, and return the exit code."""
    (commands,) = re.findall(r"(mkdir [^`]*)quoit repair copy", GUIDE.read_text())
    return subprocess.run(["sh", "-c", f"{commands}true"], cwd=place, check=False).returncode


def test_a_copy_does_not_share_a_linked_engine_with_the_original(tmp_path):
    for name in ("data/log/synced.mark", "data/log/1.log", "data/node.json", "elsewhere/table"):
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).touch()
    (tmp_path / "data" / "data").symlink_to(tmp_path / "elsewhere")
    assert run_recipe(tmp_path) == 0
    (tmp_path / "copy" / "data" / "table").unlink()
    assert (tmp_path / "elsewhere" / "table").exists()


@pytest.fixture
def store(tmp_path, capsys):
    directory, nodes = tmp_path / "store", (PeerAddress(1, "n1"),)
    node = completed(NodeConfig(node_id=1, cluster_id="local", nodes=nodes), None)
    write_view(RealDisk(str(directory)), view_of(node, nodes))
    for _ in range(2):
        assert dispatch(["repair", str(directory)]) == 0
    assert "warning" not in capsys.readouterr().err
    return directory


@pytest.mark.slow
@pytest.mark.parametrize("part", ["data", "log"])
def test_repair_warns_that_it_changes_the_files_behind_a_link(part, store, tmp_path, capsys):
    elsewhere = (store / part).rename(tmp_path / "elsewhere")
    (store / part).symlink_to(elsewhere)
    before = set(elsewhere.iterdir())
    assert dispatch(["repair", str(store)]) == 0
    assert set(elsewhere.iterdir()) != before
    warning = capsys.readouterr().err
    assert f"{part} is a link" in warning
    assert "--accept-loss can damage the original" in warning


@pytest.mark.slow
def test_repair_warns_of_a_copy_that_consists_of_hard_links(store, tmp_path, capsys):
    """Both directories have the same mark, so writes to one look like lost writes to the other."""
    shutil.copytree(store, tmp_path / "copy", copy_function=os.link)
    assert dispatch(["repair", str(tmp_path / "copy")]) == 0
    assert "hard link" in capsys.readouterr().err


def append(directory, indexes):
    """Open the log as a start does, and pause after each entry."""
    log, _ = Log.open(RealDisk(str(directory / "log")), 1 << 16)
    for index in indexes:
        write(log, ShardUpdate(0, None, [Entry(index, 1, EMPTY, b"")], None, None))
        yield
    log.close()


def last_index(directory):
    return look_at(RealDisk(str(directory / "log"))).scans[0].last_index


@pytest.mark.slow
@pytest.mark.parametrize("writes", [1, 2])
def test_the_commands_refuse_to_overwrite_an_earlier_copy(writes, store, tmp_path):
    """The segment that the first check has added would hide all later writes."""
    running = append(store.rename(tmp_path / "data"), range(1, 2 + writes))
    next(running)
    check = ["repair", str(tmp_path / "copy")]
    assert run_recipe(tmp_path) == 0
    assert dispatch(check) == 0
    list(running)
    status = run_recipe(tmp_path)
    assert dispatch(check) == 0
    assert last_index(tmp_path / "copy") == 1
    assert status != 0


@pytest.mark.slow
def test_a_copy_that_is_put_over_the_original_does_not_undo_later_writes(store, tmp_path):
    list(append(store, [1]))
    copy = shutil.copytree(store, tmp_path / "copy")
    list(append(store, [2]))
    shutil.copytree(copy, store, dirs_exist_ok=True)
    assert dispatch(["repair", str(store)]) == 0
    assert (last_index(copy), last_index(store)) == (1, 2)


@pytest.mark.slow
@pytest.mark.parametrize(
    "name", ["log/whole-pages", "audit", "has-password", "password", "secret", "ca.pem"]
)
def test_the_guide_names_what_its_commands_leave_out(name, store, tmp_path):
    (store.rename(tmp_path / "data") / name).touch()
    assert run_recipe(tmp_path) == 0
    assert not (tmp_path / "copy" / name).exists()
    section = GUIDE.read_text().partition("### A store with one node")[2].partition("\n## ")[0]
    assert f"`{name}`" in section


@pytest.mark.slow
def test_repair_notices_a_damaged_value_if_it_reads_the_data(store, capsys):
    data, draw = store / "data", random.Random(1)
    values = {physical_key(0, b"%d" % number): draw.randbytes(4000) for number in range(200)}
    engine = RocksEngine(str(data), RealDisk(str(data)).free_bytes)
    engine.write([([], values)])
    engine.flush()
    engine.close()
    (table,) = data.glob("*.sst")
    assert dispatch(["repair", str(store), "--read-data"]) == 0
    with table.open("r+b") as file:
        file.seek(400_000)
        file.write(bytes(4096))
    assert dispatch(["repair", str(store)]) == 0
    assert dispatch(["repair", str(store), "--read-data"]) == 1
    assert "the data are damaged" in capsys.readouterr().err


@pytest.mark.slow
@pytest.mark.parametrize(
    ("files", "old", "new"),
    [("OPTIONS-*", "num_levels=7", "num_levels=1"), ("rocksdict-config.json", "true", "false")],
)
def test_damaged_options_do_not_keep_repair_from_reading_the_data(store, files, old, new):
    engine = RocksEngine(str(store / "data"))
    engine.write([([], {physical_key(0, b"key"): b"value"})])
    engine.flush()
    engine.erase()
    engine.close()
    for path in (store / "data").glob(files):
        path.write_text(path.read_text().replace(old, new))
    assert dispatch(["repair", str(store), "--read-data"]) == 0
