"""Data directories that released commits have written open with today's code, and nothing is missing.
record.py explains the files."""

import json
import shutil
from collections.abc import Iterator
from pathlib import Path

import pytest

from quoit.backup.rescue import rescue
from quoit.data.effects import decode_effects
from quoit.quorum.agreement import EFFECTS
from quoit.runtime.directory import take_over
from quoit.runtime.disk import RealDisk
from quoit.shard.intents import is_intent
from quoit.storage.log import Log
from tests.released.contents import contents
from tests.released.record import HERE, PROTOCOLS, RECORDED, unpack
from tests.upgrade.releases import RELEASED

COMMITS = [
    pytest.param(commit, marks=[pytest.mark.long] if commit in RELEASED[1:-1] else [])
    for commit in RECORDED
]
"""CI opens the directories of the oldest and the newest release."""
pytestmark = [
    pytest.mark.parametrize("commit", COMMITS),
    pytest.mark.parametrize("protocol", PROTOCOLS),
]


@pytest.fixture
def directory(commit: str, protocol: str, tmp_path: Path) -> Iterator[Path]:
    """A copy of a directory that the commit has written."""
    copy = unpack(commit, protocol, tmp_path)
    yield copy
    # The log takes much room, and pytest keeps the folders of tests.
    shutil.rmtree(copy)


def test_a_directory_of_an_older_release_opens_whole(
    commit: str, protocol: str, directory: Path
) -> None:
    found = contents(f"file:{directory}?idle_s=0")
    with take_over(directory):
        pass
    expected = json.loads((HERE / commit / f"{protocol}.json").read_text())
    assert list(found) == list(expected)
    for name, one in expected.items():
        assert found[name] == one, name
    kinds = {one[0] for name, one in expected.items() if name != "libraries"}
    assert kinds == {"string", "hash", "list", "set", "zset", "stream"}


@pytest.mark.slow
def test_a_directory_of_an_older_release_is_rescued_whole(commit, protocol, directory, tmp_path):
    rescued = tmp_path / "rescued"
    rescue([directory], rescued)
    found = contents(f"file:{rescued}?idle_s=0")
    with take_over(rescued):
        pass
    shutil.rmtree(rescued)
    assert found == json.loads((HERE / commit / f"{protocol}.json").read_text())


def test_transactions_were_under_way(directory: Path) -> None:
    _, recovery = Log.open(RealDisk(str(directory / "log")))
    left: dict[bytes, bytes | None] = {}
    for shard in recovery.shards.values():
        for entry in shard.entries:
            if entry.kind == EFFECTS:
                left |= decode_effects(entry.data).transactions
    intents = [key for key, record in left.items() if record is not None and is_intent(key)]
    decisions = [key for key, record in left.items() if record is not None and not is_intent(key)]
    # Two shards have not heard of the decision, and one has prepared another transaction.
    assert decisions
    assert len(intents) >= 3
