"""The soak fills its keys and chronicles first, so that it does not take growing data for a leak."""

import importlib
import os
import random
import sys
from collections.abc import Iterator
from pathlib import Path
from types import ModuleType

import pytest
import redis
from benchmarks import faults, ledger

import quoit
from quoit.base import limits
from quoit.runtime.chronicle_files import ChronicleFiles


@pytest.fixture
def soak(monkeypatch: pytest.MonkeyPatch) -> ModuleType:
    """The script, with few keys. It imports its neighbours without the name of their folder."""
    monkeypatch.setitem(sys.modules, "faults", faults)
    monkeypatch.setitem(sys.modules, "ledger", ledger)
    module = importlib.import_module("benchmarks.soak")
    for name, value in {"KEYS": 3, "ELEMENTS": 4, "SESSIONS": 10}.items():
        monkeypatch.setattr(module, name, value)
    return module


@pytest.fixture
def db() -> Iterator[redis.Redis]:
    with quoit.connect("memory:soak") as client:
        client.flushall()
        yield client


def test_the_keys_are_full_before_the_first_step(soak: ModuleType, db: redis.Redis) -> None:
    soak.soak(lambda: [db], [], lambda: True, rate=1)
    for key in range(soak.KEYS):
        assert db.exists(f"string:{key}", f"count:{key}") == 2
        assert db.hlen(f"hash:{key}") == db.zcard(f"sorted:{key}") == soak.ELEMENTS
        assert db.scard(f"set:{key}") == db.llen(f"list:{key}") == soak.ELEMENTS
    assert all(db.ttl(f"session:{number}") > soak.MONTH_S / 2 for number in range(soak.SESSIONS))


def test_the_steps_add_no_lasting_keys_or_members_except_streams(
    soak: ModuleType, db: redis.Redis
) -> None:
    def contents() -> set[tuple[bytes, bytes]]:
        found = {(key, b"") for key in db.keys("*") if not key.startswith((b"cache:", b"stream:"))}
        for key in db.keys("hash:*"):
            found.update((key, field) for field in db.hkeys(key))
        for key in db.keys("set:*"):
            found.update((key, member) for member in db.smembers(key))
        for key in db.keys("sorted:*"):
            found.update((key, member) for member in db.zrange(key, 0, -1))
        return found

    soak._fill(db)
    filled, rng = contents(), random.Random(1)
    for turn in range(12):
        for step in soak.STEPS:
            if step is not soak._vanish:  # It needs a socket, and completes no command.
                step(db, rng, turn)
                assert contents() <= filled


def test_a_filled_chronicle_has_reached_all_its_limits(soak: ModuleType, tmp_path: Path) -> None:
    soak._fill_chronicle(tmp_path)
    directory = os.open(tmp_path, os.O_RDONLY)
    chronicle = ChronicleFiles(directory).read()
    os.close(directory)
    assert len(chronicle._samples) == limits.CHRONICLE_SAMPLES_MAX
    assert len(chronicle._events) == limits.CHRONICLE_EVENTS_MAX
    assert len(chronicle._leaders) == limits.CHRONICLE_LEADERS_MAX
    assert chronicle._scenes.size > 0.99 * limits.CHRONICLE_SCENE_BYTES_MAX


@pytest.mark.parametrize(
    ("what", "has_grown"), [("memory MB", True), ("entries MB", False), ("replies MB", False)]
)
def test_memory_counts_as_growth_unless_log_entries_or_replies_take_it(
    soak: ModuleType, what: str, has_grown: bool
) -> None:
    calm = dict.fromkeys([*soak.GROWTH, *soak.BOUNDS], 1.0) | {"memory MB": 100.0}
    last = calm | {what: 5.0} | {"memory MB": 104.0}
    assert bool(soak._grown([[calm], [calm], [last]])) == has_grown
