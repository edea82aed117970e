"""The rights are checked for the keys that `keys_of` names, so a handler must touch no others."""

import random

import pytest
import redis

import quoit
from quoit.cluster.reports import Reports
from quoit.data import view
from quoit.data.rights import Rights
from quoit.data.table import COMMANDS, keys_of
from quoit.data.users import Selector

VALUES = (
    "SET s 1", "RPUSH l s z", "SADD e s z", "HSET h s 1", "GEOADD z 0 0 s", "XADD x 1-1 s 1",
    "XGROUP CREATE x s 0", "PFADD p s", "RPUSH 1 s", "RPUSH store s",
)  # fmt: skip
WORDS = "s l e h z x p 0 1 1 2 2 * > LEFT MIN AND COUNT STREAMS STORE store GET BY DB"
FORMS = {
    "GEORADIUS z 0 0 1 km": "STORE STOREDIST store ASC COUNT 1 s",
    "GEORADIUSBYMEMBER z s 1 km": "STORE STOREDIST store ASC COUNT 1 s",
    "GEOSEARCHSTORE s z FROMMEMBER s BYRADIUS 1 km": "STORE STOREDIST s",
    "SORT l ALPHA": "STORE GET BY LIMIT 0 * # s",
    "SORT_RO l ALPHA": "STORE GET BY LIMIT 0 * # s",
    "XREAD": "COUNT 1 STREAMS STREAMS x x 0 0",
    "XREADGROUP GROUP s STREAMS": "NOACK STREAMS STREAMS x x 0 >",
    "ZUNIONSTORE s": "1 2 z e WEIGHTS",
    "ZINTERCARD": "1 2 z e LIMIT",
    "LMPOP": "1 2 l LEFT",
    "BLMPOP 1": "1 2 l LEFT",
    "BZMPOP 1": "1 2 z MIN",
}
"""Commands whose keys are hard to find -> the words that may follow."""


def commands(rng, count):
    for spec in COMMANDS.values():
        if spec.handler and spec.first_key and spec.group != "scripting":
            for part, arity in (spec.subcommands or {"": spec.arity}).items():
                for _ in range(count):
                    args = [spec.name, part] if part else [spec.name]
                    size = abs(arity) + (rng.randrange(4) if arity < 0 else 0)
                    yield args + rng.choices(WORDS.split(), k=size - len(args))
    for start, words in FORMS.items():
        for _ in range(20 * count):
            yield start.split() + rng.choices(words.split(), k=rng.randrange(2, 6))
    yield ["GEORADIUS", "z", "0", "0", "1", "km", "STORE", "store", "ASC"]
    yield ["SORT_RO", "l", "ALPHA", "GET", "*"]


@pytest.mark.slow
@pytest.mark.parametrize("count", [2, pytest.param(150, marks=pytest.mark.long)])
def test_an_allowed_command_touches_only_the_keys_that_were_checked(
    quoit_memory, monkeypatch, count
):
    touched, seen = set(), set()
    physical_key = view.physical_key

    def recorded(db, key):
        touched.add(key)
        return physical_key(db, key)

    monkeypatch.setattr(view, "physical_key", recorded)
    monkeypatch.setattr(
        Reports, "measure", lambda self, now_us: None
    )  # It reads keys now and then.
    db = quoit.connect(quoit_memory.url)
    for value in VALUES:
        db.execute_command(*value.split())
    for words in commands(random.Random(count), count):
        args = [word.encode() for word in words]
        spec = COMMANDS[args[0]]
        if len(args) < abs(spec.arity):
            continue
        keys = keys_of(spec, args)
        # Each name is also a prefix, because these have a short cut of their own.
        patterns = tuple(f"~{key.decode().replace('*', '[*]')}*" for key in keys)
        if Rights("u", (Selector(("+@all",), patterns),)).denial(spec, args) is not None:
            continue
        touched.clear()
        # A script that fails changes nothing, so each command finds the same values.
        with pytest.raises(redis.ResponseError, match="undone"):
            db.eval("redis.pcall(unpack(ARGV)) error('undone')", 0, *args)
        assert touched <= set(keys), words
        seen |= touched
    assert b"z" in seen
