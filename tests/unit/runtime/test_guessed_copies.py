"""A node that has lost its engine and the spare copies guesses whether others have its data.
docs/explanation/storage-and-damage.md says how the guess can be wrong."""

from pathlib import Path

import pytest

from quoit.base.errors import Corruption, EngineDamaged
from quoit.cluster.state import ClusterState, Settings
from quoit.placement.shard_map import ShardRange
from quoit.runtime.directory import DirectoryLock
from quoit.runtime.opening import DataDirectory
from quoit.runtime.record_file import write_record
from quoit.runtime.seams import RealClock
from tests.unit.runtime.test_driver import options


def start(tmp_path: Path, at_first: int, now: int) -> DataDirectory:
    """Open and close the directory of one of three nodes, whose replication factor changes to `now`."""
    settings = options(tmp_path, ports=(0, 0, 0), engine="rocks", replication_factor=at_first)
    record = ClusterState(
        version=1,
        shards=(ShardRange(0, 0, 16383, (1, 2, 3)[:now]),),
        settings=Settings(replication_factor=now),
    )
    directory = DataDirectory(settings, DirectoryLock(tmp_path / "n1"), RealClock())
    try:
        directory.open()
        write_record(directory.files, record)
        directory.log.close()
        directory.engine.close()
    except EngineDamaged as error:
        assert directory.quarantine.found(error, 1000)
    finally:
        directory.lock.release()
    return directory


def lose_engine(tmp_path: Path, at_first: int, now: int) -> None:
    """Overwrite all files of the engine, and let the node notice it."""
    start(tmp_path, at_first, now)
    for path in (tmp_path / "n1" / "data").rglob("*"):
        if path.is_file():
            path.write_bytes(b"garbage")
    assert start(tmp_path, at_first, now).quarantine.advice


@pytest.mark.slow
def test_after_the_factor_was_raised_the_node_stays_down_until_its_engine_is_moved(
    tmp_path: Path,
) -> None:
    lose_engine(tmp_path, at_first=1, now=3)
    with pytest.raises(Corruption, match="knows of no other copy"):
        start(tmp_path, at_first=1, now=3)
    (tmp_path / "n1" / "data").rename(tmp_path / "away")
    (tmp_path / "n1" / "damage.json").unlink()
    assert not start(tmp_path, at_first=1, now=3).quarantine.advice


@pytest.mark.slow
def test_after_the_factor_was_lowered_the_node_keeps_its_files_and_counts_on_its_peers(
    tmp_path: Path,
) -> None:
    lose_engine(tmp_path, at_first=3, now=1)
    assert start(tmp_path, at_first=3, now=1).quarantine.rebuilding
    assert (tmp_path / "n1" / "data.damaged" / "CURRENT").read_bytes() == b"garbage"
