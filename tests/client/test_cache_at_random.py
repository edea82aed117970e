"""A client with a cache gets the same replies as one without, whatever it did before."""

import random
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import Any

import pytest

import quoit
from tests.client.interruptions import interrupted
from tests.real.nodes import until

cache = pytest.importorskip("redis.cache", reason="this redis-py has no cache")
pytestmark = pytest.mark.filterwarnings("ignore::pytest.PytestUnraisableExceptionWarning")

_KEYS = ["{x}a", "{x}b", "{x}c"]
_PLACES = 400
"""A command passes fewer places at which it can be interrupted, and a pipeline more."""


class InterruptedByLimit(Exception):
    """What a time limit of the program raises."""


def _interrupt() -> None:
    raise InterruptedByLimit


def _write(db: Any, keys: list[str], step: int) -> None:
    assert db.mset(dict.fromkeys(keys, step)) is True


def _read(db: Any, keys: list[str], step: int) -> None:
    assert len(db.mget(keys)) == len(keys)


def _pipeline(db: Any, keys: list[str], step: int, *, transaction: bool = False) -> None:
    pipeline = db.pipeline(transaction=transaction).echo(step).set(keys[0], step).get(keys[0])
    assert pipeline.execute() == [b"%d" % step, True, b"%d" % step]


def _watch(db: Any, keys: list[str], step: int) -> None:
    with db.pipeline() as pipeline:
        pipeline.watch(*keys)
        before = pipeline.get(keys[0])
        pipeline.multi()
        assert pipeline.getset(keys[0], step).execute() == [before]


_ACTIONS: list[Callable[[Any, list[str], int], None]] = [
    _write,
    _read,
    _pipeline,
    partial(_pipeline, transaction=True),
    _watch,
]


def _agree(db: Any, plain: Any, keys: list[str]) -> bool:
    values = plain.mget(keys)
    return bool(db.mget(keys) == values and db.get(keys[0]) == values[0])


@pytest.mark.slow
@pytest.mark.parametrize("kind", ["memory", pytest.param("file", marks=pytest.mark.real)])
def test_a_cache_changes_no_reply(kind: str, tmp_path: Path) -> None:
    url = f"memory:{tmp_path.name}" if kind == "memory" else f"file:{tmp_path}/data?idle_s=1"
    rng = random.Random(1)
    plain = quoit.connect(url)
    pooled = quoit.connect(url, protocol=3, cache_config=cache.CacheConfig())
    clients = [pooled, pooled, pooled.client()]
    for step in range(300):
        keys = rng.sample(_KEYS, rng.randint(1, len(_KEYS)))
        action, db = rng.choice(_ACTIONS), rng.choice([*clients, plain])
        if db is plain or rng.random() < 0.5:
            action(db, keys, step)
        else:
            # The outcome of a write is open then, so these go to keys that nobody compares.
            keys = keys if action is _read else [f"{{x}}{step}"]
            with suppress(InterruptedByLimit), interrupted(rng.randrange(_PLACES), _interrupt):
                action(db, keys, step)
        if rng.random() < 0.5:
            agree = partial(_agree, rng.choice(clients), plain, rng.sample(_KEYS, 2))
            assert agree() or (kind == "file" and until(agree, "the news")), step


@pytest.mark.slow
def test_an_interrupted_read_does_not_make_a_later_write_fail(tmp_path: Path) -> None:
    """Since 8.2, the cache has an index of its keys, and updates it in a separate step."""
    db = quoit.connect(f"memory:{tmp_path.name}", protocol=3, cache_config=cache.CacheConfig())
    for place in range(1, _PLACES):
        db.mget("a", "b")
        with suppress(InterruptedByLimit), interrupted(place, _interrupt):
            db.get("a")
        assert db.incr("a") == place
        assert db.get("a") == b"%d" % place
        db.delete("b")
        db.set("a", place)
