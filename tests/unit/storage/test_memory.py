"""The engine of a `memory:` store."""

from quoit.storage.memory import MemoryEngine


def test_finished_scans_leave_nothing_behind_although_nobody_writes() -> None:
    engine = MemoryEngine()
    engine.write([([], {b"a": b"1", b"b": b"2"})])
    slow = engine.scan(b"a", b"z")
    for _ in range(1000):
        list(engine.scan(b"a", b"z"))
    assert len(engine._scans) < 10
    engine.write([([], {b"a": None, b"b": b"3"})])
    assert list(slow) == [(b"a", b"1"), (b"b", b"2")]
