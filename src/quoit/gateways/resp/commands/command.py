"""COMMAND: describes all commands to clients."""

from functools import cache
from typing import TYPE_CHECKING

import msgspec

from quoit.data.categories import categories, parts
from quoit.data.errors import CommandError
from quoit.data.glob import Glob
from quoit.data.table import COMMANDS, Spec, keys_of
from quoit.gateways.resp.own import own, plain
from quoit.wire import resp

if TYPE_CHECKING:
    from quoit.gateways.resp.connection import RespConnection

__all__: list[str] = []

_HELP = (
    "COMMAND <subcommand> [<arg> [value] [opt] ...]. Subcommands are:",
    "(no subcommand)",
    "    Details of all commands.",
    "COUNT",
    "    How many commands there are.",
    "DOCS [<command-name> ...]",
    "    What the commands are for.",
    "GETKEYS <full-command>",
    "    The keys of a command.",
    "INFO [<command-name> ...]",
    "    Details of commands.",
    "LIST [FILTERBY (MODULE <name>|ACLCAT <category>|PATTERN <pattern>)]",
    "    Names of commands.",
    "HELP",
    "    Prints this help.",
)


def _flags(spec: Spec) -> list[str]:
    kind = ["write" if spec.write else "readonly"] if spec.handler is not None else []
    return kind + list(spec.flags) + ["movablekeys"] * (spec.find_keys is not None)


def _positions(spec: Spec) -> tuple[int, int, int]:
    """The first key, the last key and the step, as COMMAND shows them to clients. If the keys have no fixed
    positions, this is the first argument if that is always a key. Otherwise it is zeros, and clients have to
    ask COMMAND GETKEYS."""
    if spec.find_keys is not None:
        always = spec.find_keys([spec.name.encode(), b"key", b"0"]) == [b"key"]
        return (1, 1, 1) if always else (0, 0, 0)
    return (spec.first_key, spec.last_key, spec.key_step) if spec.first_key else (0, 0, 0)


def _key_specs(spec: Spec, proto: int) -> bytes:
    """The positions of the keys in the format of Redis 7, as one range that starts at a fixed position."""
    first, last, step = _positions(spec)
    if not first:
        return resp.array([])
    last = last - first if last >= 0 else last
    number = resp.integer
    begin = resp.mapping(
        [
            (resp.bulk(b"type"), resp.bulk(b"index")),
            (
                resp.bulk(b"spec"),
                resp.mapping([(resp.bulk(b"index"), number(first))], proto),
            ),
        ],
        proto,
    )
    reach = [
        (resp.bulk(b"lastkey"), number(last)),
        (resp.bulk(b"keystep"), number(step)),
        (resp.bulk(b"limit"), number(0)),
    ]
    find = resp.mapping(
        [
            (resp.bulk(b"type"), resp.bulk(b"range")),
            (resp.bulk(b"spec"), resp.mapping(reach, proto)),
        ],
        proto,
    )
    access = b"RW" if spec.write else b"RO"
    flags = resp.set_([resp.simple(access.decode())], proto)
    return resp.array(
        [
            resp.mapping(
                [
                    (resp.bulk(b"flags"), flags),
                    (resp.bulk(b"begin_search"), begin),
                    (resp.bulk(b"find_keys"), find),
                ],
                proto,
            )
        ]
    )


def _details(spec: Spec, proto: int) -> bytes:
    """The ten fields of COMMAND INFO. If a command has subcommands, only those describe their keys."""
    subcommands = parts(spec)
    if subcommands:
        spec = msgspec.structs.replace(spec, first_key=0, handler=None, flags=())
    return resp.array(
        [
            resp.bulk(spec.name.lower().encode()),
            resp.integer(spec.arity),
            resp.set_([resp.simple(flag) for flag in _flags(spec)], proto),
            *map(resp.integer, _positions(spec)),
            resp.set_([resp.simple(f"@{category}") for category in categories(spec)], proto),
            resp.array([]),
            _key_specs(spec, proto),
            resp.array([_details(part, proto) for part in subcommands]),
        ]
    )


@cache
def _all_details(proto: int) -> bytes:
    """The reply to COMMAND. It takes 10 ms to make, and clients of Redis Cluster ask whenever they start."""
    return resp.array([_details(spec, proto) for spec in COMMANDS.values()])


def _docs(spec: Spec, proto: int) -> bytes:
    facts = [
        (b"summary", resp.bulk(spec.summary.encode())),
        (b"since", resp.bulk(spec.since.encode())),
        (b"group", resp.bulk(spec.group.encode())),
        (b"complexity", resp.bulk(spec.complexity.encode())),
    ]
    if spec.subcommands:
        pairs = [
            (resp.bulk(part.name.lower().encode()), _docs(part, proto)) for part in parts(spec)
        ]
        facts.append((b"subcommands", resp.mapping(pairs, proto)))
    return resp.mapping([(resp.bulk(key), value) for key, value in facts], proto)


def _find(name: bytes) -> Spec | None:
    """Find a command, or a subcommand written as `container|name`. Upper and lower case are equal."""
    container, bar, _ = name.upper().partition(b"|")
    spec = COMMANDS.get(container)
    if spec is None or not bar:
        return spec
    return next((part for part in parts(spec) if part.name.encode() == name.upper()), None)


@own(
    "COMMAND",
    -1,
    group="server",
    since="2.8.13",
    subcommands={"COUNT": 2, "DOCS": -2, "GETKEYS": -3, "HELP": 2, "INFO": -2, "LIST": -2},
    refused={
        "GETKEYSANDFLAGS": "ERR COMMAND GETKEYSANDFLAGS is not supported; use COMMAND GETKEYS"
    },
    summary="About the commands of this server.",
    complexity="O(N) in the number of commands",
)
def command_(connection: "RespConnection", args: list[bytes], ticket: int) -> bytes:
    """COMMAND [COUNT | DOCS | GETKEYS | INFO | LIST | HELP]."""
    proto = connection.session.proto
    if len(args) == 1:
        return _all_details(proto)
    name = args[1].upper()
    if name == b"COUNT":
        return resp.integer(len(COMMANDS))
    if name == b"INFO":
        if len(args) == 2:
            return _all_details(proto)
        # The reply has a null for each command that does not exist.
        found = [_find(wanted) for wanted in args[2:]]
        return resp.array([_details(spec, proto) if spec else resp.null(proto) for spec in found])
    if name == b"DOCS":
        chosen = [_find(wanted) for wanted in args[2:]] if len(args) > 2 else COMMANDS.values()
        pairs = [
            (resp.bulk(spec.name.lower().encode()), _docs(spec, proto)) for spec in chosen if spec
        ]
        return resp.mapping(pairs, proto)
    if name == b"LIST":
        return _list(args)
    if name == b"GETKEYS":
        return _get_keys(args[2:])
    return resp.simple_array(_HELP)


def _list(args: list[bytes]) -> bytes:
    """COMMAND LIST: the names of all commands, each followed by its subcommands."""
    chosen = [one for spec in COMMANDS.values() for one in (spec, *parts(spec))]
    if len(args) == 5 and args[2].upper() == b"FILTERBY":
        kind = args[3].upper()
        if kind == b"PATTERN":
            try:
                glob = Glob(args[4], nocase=True)
            except CommandError as error:
                return resp.error(str(error))
            chosen = [spec for spec in chosen if glob.matches(spec.name.encode())]
        elif kind == b"ACLCAT":
            wanted = plain(args[4]).lower()
            chosen = [spec for spec in chosen if wanted in categories(spec)]
        elif kind == b"MODULE":
            chosen = []
        else:
            return b"-ERR syntax error\r\n"
    elif len(args) != 2:
        return b"-ERR syntax error\r\n"
    return resp.bulk_array([spec.name.lower().encode() for spec in chosen])


def _get_keys(args: list[bytes]) -> bytes:
    spec = _find(args[0])
    if spec is None:
        return b"-ERR Invalid command specified\r\n"
    if not spec.first_key:
        return b"-ERR The command has no key arguments\r\n"
    if len(args) != spec.arity if spec.arity > 0 else len(args) < -spec.arity:
        return b"-ERR Invalid number of arguments specified for command\r\n"
    return resp.bulk_array(keys_of(spec, args))
