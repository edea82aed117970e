"""The bytes of one example of everything that nodes send to each other or store. `python -m
tests.released.encoded` writes `encoded.json`, with which test_encoded.py compares them.

The examples of messages are made from the types of their fields, so no message can be forgotten. record.py
also runs this file with the code of a released commit.
"""

import hashlib
import importlib
import json
import pkgutil
import random
import sys
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path
from typing import Any
from zlib import crc32

import msgspec
from msgspec import inspect

__all__ = ["FILE", "encoded", "structs"]

FILE = Path(__file__).parent / "encoded.json"
PACKAGES = (
    "quorum", "raft", "paxos", "placement", "wire", "detector", "storage", "data", "shard", "node",
    "cluster", "runtime",
)  # fmt: skip
IN_FILES = (
    "storage.identity._Stored", "storage.peer_marks._Stored", "runtime.nodes_file.ClusterView",
    "runtime.upgraded_file._Upgraded", "runtime.quarantine._Note", "runtime.lost._Note",
    "cluster.state.ClusterState",
)  # fmt: skip
"""What is stored as JSON."""
NUMBERS = (
    "storage.log_format", "quorum.agreement", "node.frames", "node.services.snapshot_sending",
    "data.record",
)  # fmt: skip
"""Modules whose constants are in messages or records."""
MOVED = {
    "quoit.node.services.wanted_keys": "quoit.node.services.waiting",
    "quoit.node.services.merges": "quoit.node.services.splitting",
}
"""Module -> the module under whose name earlier releases have recorded its messages."""
SHOWN_MAX = 600
"""Longer values are replaced by a checksum."""
DEPTH_MAX = 8
"""Some types contain themselves."""

COMMANDS = """
SET text hello
SET expires hello PXAT 4000000000000
SETRANGE long 9000 end
HSET hash a 1 b 2
HSET fields a 1 b 2
HPEXPIREAT fields 4000000000000 FIELDS 1 a
RPUSH list a b c
SADD set a b c
ZADD sorted 1 a 2.5 b
XADD stream 1-1 a 1
XADD stream 2-1 a 2 b 3
XGROUP CREATE stream group 0
XREADGROUP GROUP group ann COUNT 1 STREAMS stream >
PFADD visitors a b c
GEOADD places 13.361389 38.115556 Palermo
"""
"""Commands that store one value of each kind."""
LARGE = ("HSET hash+ {0} {0}", "RPUSH list+ {0}", "SADD set+ {0}", "ZADD sorted+ {0} {0}",
         "XADD stream+ {0}-1 a {0}")  # fmt: skip
"""Commands that are repeated with many numbers, until the value needs several records."""
LIBRARY = "#!lua name=l\nredis.register_function('f', function() end)"


def encoded() -> dict[str, str]:
    """Name -> bytes, as JSON or in hexadecimal."""
    found = dict(_messages())
    found.update(_numbers())
    found.update(_log())
    found.update(_keys())
    found.update(_values())
    return found


# Messages and small files


def structs() -> dict[str, Any]:
    """Name -> type of everything that is stored or sent as a whole or as a part."""
    for package in PACKAGES:
        place = importlib.import_module(f"quoit.{package}")
        for module in pkgutil.walk_packages(place.__path__, f"{place.__name__}."):
            importlib.import_module(module.name)
    found = {}
    for kind in _below(msgspec.Struct):
        home = MOVED.get(kind.__module__, kind.__module__)
        name = f"{home}.{kind.__name__}".removeprefix("quoit.")
        # Tests of upgrades have imported other releases of the same modules.
        current: Any = getattr(sys.modules.get(kind.__module__), kind.__name__, None)
        if name.split(".")[0] in PACKAGES and current is kind:
            config = kind.__struct_config__
            if config.array_like or config.tag is not None or name in IN_FILES:
                found[name] = kind
    return dict(sorted(found.items()))


def _below(kind: Any) -> Iterator[Any]:
    for one in kind.__subclasses__():
        yield one
        yield from _below(one)


def _messages() -> Iterator[tuple[str, str]]:
    for name, kind in structs().items():
        example = _example(inspect.type_info(kind), "", 0)
        if name in IN_FILES:
            yield name, msgspec.json.encode(example).decode()
        else:
            yield name, msgspec.msgpack.encode(example).hex()


def _example(kind: Any, name: str, depth: int) -> Any:
    """A value of this type. It depends on the name of the field, so that exchanged fields are noticed."""
    inner = depth + 1
    match kind:
        case inspect.StructType():
            return kind.cls(
                **{one.name: _example(one.type, one.name, inner) for one in kind.fields}
            )
        case inspect.UnionType():
            types = [one for one in kind.types if not isinstance(one, inspect.NoneType)]
            return _example(types[0], name, depth)
        case inspect.ListType():
            return [_example(kind.item_type, name, inner)] if depth < DEPTH_MAX else []
        case inspect.VarTupleType():
            return (_example(kind.item_type, name, inner),)
        case inspect.TupleType():
            return tuple(
                _example(one, f"{name}{n}", inner) for n, one in enumerate(kind.item_types)
            )
        case inspect.DictType():
            key = _example(kind.key_type, f"{name} key", inner)
            return {key: _example(kind.value_type, name, inner)}
        case inspect.BoolType():
            return True
        case inspect.IntType():
            return crc32(name.encode()) % 100
        case inspect.FloatType():
            return crc32(name.encode()) % 100 + 0.5
        case inspect.StrType():
            return name
        case inspect.BytesType():
            return name.encode().ljust(kind.min_length or 0)[: kind.max_length]
    raise TypeError(f"there is no example of {kind}")


def _numbers() -> Iterator[tuple[str, str]]:
    """Numbers with a meaning inside of messages and records."""
    from quoit.node.service import Service

    for service in sorted(_below(Service), key=lambda one: one.__name__):
        if service.number and service.__module__.startswith(("quoit.node.", "quoit.cluster.")):
            yield f"service {service.__name__}", str(service.number)
    for module in NUMBERS:
        for name, value in sorted(vars(importlib.import_module(f"quoit.{module}")).items()):
            if name.isupper() and name[0] != "_" and type(value) is int:
                if not name.endswith(("_BYTES", "_COST", "_MAX", "_US")):
                    yield f"{module}.{name}", str(value)


# The log


def _log() -> Iterator[tuple[str, str]]:
    from quoit.storage import log_format
    from quoit.storage.mark import MarkBuilder

    parts: list[bytes] = []
    log_format.encode_item(parts, 1, 2, log_format.ENTRY, 3, 4, 5, 6, b"data")
    yield "log item", b"".join(parts).hex()
    yield "log record", log_format.encode_record(1, 2, log_format.FIRST, 3, b"items").hex()
    yield "log file", log_format.segment_name(26)
    mark = MarkBuilder()
    mark.put(1, 2, 3, 4)
    # Every release reads only as far as the slot's length says, so the padding is no part of the format.
    yield "log mark", mark.encode(5).rstrip(b"\0").hex()
    with suppress(ImportError):  # 6bffdb3 has no such file.
        from quoit.sim.disk import SimDisk
        from quoit.storage.small_file import read_file
        from quoit.storage.unheard import note_unheard

        disk = SimDisk(random.Random(1))
        note_unheard(disk, 1, 2)
        yield "log unheard", (read_file(disk, "unheard") or b"").hex()


# The engine


def _keys() -> Iterator[tuple[str, str]]:
    from quoit.data import keys
    from quoit.shard.intents import decision_key, intent_key
    from quoit.shard.state import state_key

    record = keys.physical_key(0, b"{a}b")
    yield "key of a record", record.hex()
    yield "key in database 5", keys.physical_key(5, b"a").hex()
    yield "key of pages", keys.generation_prefix(record, 7).hex()
    yield "key in the expiry index", keys.index_key(8, record).hex()
    yield "key of an intent", intent_key(1, (2, 3, 4)).hex()
    yield "key of a decision", decision_key(1, (2, 3, 4)).hex()
    yield "key of a shard's state", state_key(1).hex()


def _values() -> Iterator[tuple[str, str]]:
    """What commands store in the engine."""
    import quoit.data.commands
    from tests.unit.data.conftest import Shard

    assert quoit.data.commands
    shard = Shard()
    for line in COMMANDS.strip().splitlines():
        before = dict(shard.engine)
        reply = shard.run(*line.split())
        assert reply[:1] != b"-", (line, reply)
        yield line, _changes(before, shard.engine)
    before = dict(shard.engine)
    shard.run("FUNCTION", "LOAD", LIBRARY)
    yield "FUNCTION LOAD", _changes(before, shard.engine)
    for line in LARGE:
        before = dict(shard.engine)
        shard.batch(*(line.format(n).encode().split() for n in range(1, 1001)))
        yield line, _changes(before, shard.engine)


def _changes(before: dict[bytes, bytes], now: dict[bytes, bytes]) -> str:
    """The records that were written."""
    text = " ".join(
        f"{key.hex()}={value.hex()}"
        for key, value in sorted(now.items())
        if before.get(key) != value
    )
    if len(text) > SHOWN_MAX:
        return f"{len(text)} digits, sha256 {hashlib.sha256(text.encode()).hexdigest()}"
    return text


if __name__ == "__main__":
    if sys.argv[1:] == ["show"]:
        json.dump(encoded(), sys.stdout)
    else:
        FILE.write_text(json.dumps(encoded(), indent=0) + "\n")
