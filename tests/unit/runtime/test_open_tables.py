"""The engine's open tables fit into the descriptors that clients may not use."""

import os
import random
import resource
from contextlib import closing

import pytest

from quoit.runtime.descriptors import clients_possible
from quoit.runtime.lost import open_engine
from tests.known_limits import beyond

TABLES = 140


def count_opened(path, monkeypatch, limit):
    """How many files an engine on a small disk has open after it has read all its tables."""
    monkeypatch.setattr(resource, "getrlimit", lambda kind: (limit, limit))
    monkeypatch.setattr("quoit.storage.rocks._SMALL_TABLE_BYTES", 4096)
    value = random.Random(1).randbytes(5000)
    free = 1 << 20
    before = len(os.listdir("/proc/self/fd"))
    with closing(open_engine(str(path), 0, 0, lambda: free)[0]) as engine:
        free = 1 << 40  # Somebody has enlarged the disk.
        engine.fill({b"m%03d" % number: value for number in range(2 * TABLES)})
        engine.erase()
        assert len(list(path.glob("*.sst"))) >= TABLES
        assert sum(1 for _ in engine.scan(b"m", b"n")) == 2 * TABLES
        return len(os.listdir("/proc/self/fd")) - before


@pytest.mark.slow
def test_tables_and_clients_together_do_not_use_up_a_low_limit(tmp_path, monkeypatch):
    assert count_opened(tmp_path / "data", monkeypatch, 256) + clients_possible() < 256


@pytest.mark.slow
def test_the_tables_stay_open_under_an_ordinary_limit(tmp_path, monkeypatch):
    assert count_opened(tmp_path / "data", monkeypatch, 4096) > TABLES * 3 // 4


@pytest.mark.slow
@pytest.mark.parametrize("count", [20, beyond("a large disk keeps 256 tables open", 300)])
def test_all_tables_stay_open_on_a_large_disk(tmp_path, monkeypatch, count):
    """docs/reference/limits.md states this limit."""
    monkeypatch.setattr(resource, "getrlimit", lambda kind: (4096, 4096))
    for name in ("_SMALL_TABLE_BYTES", "_TABLE_BYTES"):
        monkeypatch.setattr(f"quoit.storage.rocks.{name}", 4096)
    data, value = tmp_path / "data", random.Random(1).randbytes(5000)
    with closing(open_engine(str(data), 0, 0, lambda: 1 << 40)[0]) as engine:
        engine.fill({b"m%03d" % number: value for number in range(2 * count)})
        engine.erase()
        list(engine.scan(b"m", b"n"))
        opened = {os.path.realpath(one) for one in os.scandir("/proc/self/fd")}
        assert sum(name.startswith(str(data)) and name.endswith(".sst") for name in opened) >= count
