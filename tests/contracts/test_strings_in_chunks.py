"""A contract gets the old value of a string with chunks, such as a bitmap, from the command's undo log."""

import sys
from uuid import uuid4

import pytest

import quoit
from tests.contracts.shop import library

OLD = b"o" * 10_000


@pytest.fixture
def db():
    with quoit.connect(f"memory:{uuid4().hex}") as client:
        yield client


def lines_to_delete(db, count):
    """How many lines of Python a DEL of so many bitmaps runs."""
    keys = [f"k{number}" for number in range(count)]
    for key in keys:
        db.setbit(key, 80_000, 1)
    lines = 0

    def trace(frame, event, arg):
        nonlocal lines
        lines += 1
        return trace if frame.f_globals.get("__name__", "").startswith("quoit.data.") else None

    before = sys.gettrace()
    sys.settrace(trace)
    try:
        assert db.delete(*keys) == count
    finally:
        sys.settrace(before)
    return lines


@pytest.mark.slow
def test_the_work_grows_only_linearly_with_the_number_of_keys(db):
    db.function_load(library("k*", ""))
    assert lines_to_delete(db, 300) < 12 * lines_to_delete(db, 30)


@pytest.mark.parametrize(
    "change",
    [
        "redis.call('SETRANGE', 'k3', 0, key) redis.call('SETRANGE', 'k3', 5000, key)",
        "redis.pcall('LPUSH', 'k3', key) redis.call('APPEND', 'k3', key)",
        "redis.call('DEL', 'k3')",
        "redis.call('FLUSHDB')",
    ],
)
def test_the_contracts_of_earlier_keys_do_not_change_the_old_value(db, change):
    keys = ["k1", "k2", "k3"]
    for key in keys:
        db.setrange(key, 0, OLD)
    db.function_load(library("k*", f"{change} redis.call('SET', 'old', old)"))
    db.eval("for _, key in ipairs(KEYS) do redis.call('SETRANGE', key, 0, 'new') end", 3, *keys)
    assert db.get("old") == OLD
