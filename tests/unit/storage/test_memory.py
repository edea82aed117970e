"""The engine of a `memory:` store."""

import random

import pytest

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


class Key(bytes):
    """Counts how often any key is compared or looked up."""

    uses = 0

    def __lt__(self, other):
        Key.uses += 1
        return super().__lt__(other)

    def __hash__(self):
        Key.uses += 1
        return super().__hash__()


@pytest.mark.slow
@pytest.mark.parametrize(("first", "value"), [(0, None), (1, b"new")])
def test_a_scan_after_a_hundred_changes_does_not_pass_over_all_keys(first, value) -> None:
    keys = [Key(b"%06d" % number) for number in range(100_000)]
    engine = MemoryEngine()
    engine.write([([], dict.fromkeys(keys[::2], b"old"))])
    next(engine.scan(b"", b"z"))
    engine.write([([], dict.fromkeys(keys[first::1000], value))])
    Key.uses = 0
    next(engine.scan(b"", b"z"))
    assert Key.uses < 5000


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(3))
def test_scans_of_thousands_of_changing_keys_agree_with_a_dict(seed) -> None:
    rng, engine, model = random.Random(seed), MemoryEngine(), {}
    for turn in range(300):
        first = rng.randrange(5000)
        low, high = b"%04d" % first, b"%04d" % (first + rng.choice([-9, 0, 50, 700, 4000]))
        reverse = rng.random() < 0.5
        expected = sorted((one for one in model.items() if low <= one[0] < high), reverse=reverse)
        scan = engine.scan(low, high, reverse=reverse)
        ranges = [(low, high)] if rng.random() < 0.1 else []
        value = None if rng.random() < 0.3 else b"%d" % turn
        items = {b"%04d" % (first + at): value for at in range(rng.choice([1, 90, 200, 900]))}
        engine.write([(ranges, items)])
        assert list(scan) == expected
        changed = model | {key: None for key, _ in expected if ranges} | items
        model = {key: value for key, value in changed.items() if value is not None}
    assert engine.data == model
