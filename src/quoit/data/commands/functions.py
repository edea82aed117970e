"""Commands on libraries of Lua functions: FUNCTION, FCALL, FCALL_RO and CONTRACTS."""

import msgspec

from quoit.base import limits
from quoit.data.commands.dump import LIBRARIES, open_, seal
from quoit.data.commands.keyspace import scan_filter
from quoit.data.commands.parse import integer_or_none
from quoit.data.commands.scripting import (
    FLAGS_OF_CALLS,
    first_line,
    give_way,
    keys_and_arguments,
    keys_of_call,
    unquoted,
)
from quoit.data.deadline import Overdue
from quoit.data.errors import CommandError
from quoit.data.glob import Glob
from quoit.data.scripts.cache import Usage, digest
from quoit.data.scripts.contracts import CONTRACTS_MAX, LEVEL
from quoit.data.scripts.interpreter import FLAGS, check_branches, check_length, interpreter
from quoit.data.scripts.library import (
    Contract,
    Library,
    body,
    contracts,
    delete,
    function,
    libraries,
    library,
    loaded,
    put,
)
from quoit.data.table import COMMANDS, INTERNAL, Context, Spec, command, subcommand_error
from quoit.data.view import View
from quoit.wire import resp

__all__ = ["CHANGES_LIBRARIES", "FUNCTION_ALL", "LOADED", "check_library_length", "fcall"]

CHANGES_LIBRARIES = (b"LOAD", b"DELETE", b"FLUSH", b"RESTORE")
"""Subcommands of FUNCTION."""

_NAME = (
    "ERR Library names can only contain letters, numbers, or underscores(_) and must be at least "
    "one character long"
)
_HELP = (
    "FUNCTION <subcommand> [<arg> [value] [opt] ...]. Subcommands are:",
    "LOAD [REPLACE] <FUNCTION CODE>",
    "    Creates a library with the given code, on every shard.",
    "DELETE <LIBRARY NAME>",
    "    Deletes a library.",
    "LIST [LIBRARYNAME PATTERN] [WITHCODE]",
    "    Lists libraries with their functions.",
    "DUMP",
    "    Returns all libraries as a payload for FUNCTION RESTORE.",
    "RESTORE <PAYLOAD> [FLUSH|APPEND|REPLACE]",
    "    Adds the libraries of a payload. FLUSH deletes all others, REPLACE replaces those with equal names.",
    "STATS",
    "    Returns the number of libraries and functions.",
    "KILL",
    "    Always an error, because functions that run for too long end by themselves.",
    "FLUSH [ASYNC|SYNC]",
    "    Deletes all libraries.",
    "HELP",
    "    Prints this help.",
)

_POLICIES = (b"FLUSH", b"APPEND", b"REPLACE")
_encode_sources = msgspec.msgpack.Encoder().encode
_decode_sources = msgspec.msgpack.Decoder(list[bytes]).decode


def _plain(text: bytes) -> str:
    return text.decode("utf-8", "surrogateescape")


def _library_name(source: bytes) -> bytes:
    """The name in the first line of a library, as in `#!lua name=mylib`."""
    if source[:2] != b"#!":
        raise CommandError("ERR Missing library metadata")
    engine, *options = first_line(source[2:]) or [b""]
    name = None
    for option in map(unquoted, options):
        key, _, value = option.partition(b"=")
        if key.lower() != b"name":
            raise CommandError(f"ERR Invalid metadata value given: {_plain(option)}")
        if name is not None:
            raise CommandError("ERR Invalid metadata value, name argument was given multiple times")
        name = value
    if name is None:
        raise CommandError("ERR Library name was not given")
    if not name.replace(b"_", b"a").isalnum():
        raise CommandError(_NAME)
    if engine.lower() != b"lua":
        raise CommandError(f"ERR Engine '{_plain(engine)}' not found")
    return name


def check_library_length(source: bytes) -> None:
    """Raise CommandError if the library is too long. Only a valid first line does not count."""
    if len(source) > limits.SCRIPT_BYTES_MAX:
        _library_name(source)
        check_length(body(source))


def _check_contracts(view: View, name: bytes, own: list[Contract], context: Context) -> None:
    """Raise CommandError unless the library `name` may have these contracts."""
    if context.level < LEVEL:
        raise CommandError(
            "ERR nodes of older releases would not enforce contracts, nothing was changed; finish the "
            "upgrade first"
        )
    others = [one.name for one in contracts(view) if one.library != name]
    if len(others) + len(own) > CONTRACTS_MAX:
        raise CommandError(
            f"ERR too many contracts (at most {CONTRACTS_MAX} in all libraries), nothing was changed"
        )
    for one in own:
        if one.name in others:
            raise CommandError(f"ERR Contract {_plain(one.name)} already exists")


def _check_author(command: str, context: Context) -> None:
    """Raise CommandError unless the client may add contracts with this command."""
    rights = context.rights
    if rights is not None and not rights.may_add_contracts(command):
        raise CommandError(
            "NOPERM contracts reach all keys, nothing was changed; to add one, a user needs the rule ~* "
            f"or +{command}"
        )


def _load(
    view: View, options: list[bytes], context: Context, before_restore: list[Contract] | None = None
) -> bytes:
    """FUNCTION LOAD. FUNCTION RESTORE deletes libraries first, so it passes the former contracts."""
    source = options[-1]
    for option in options[:-1]:
        if option.upper() != b"REPLACE":
            raise CommandError(f"ERR Unknown option given: {_plain(option)}")
    name = _library_name(source)
    old = library(view, name)
    if old is not None and len(options) == 1 and old.source != source:
        # Loading the same source again is no error, unlike in Redis, because an earlier attempt may have been
        # applied although its reply was lost.
        raise CommandError(f"ERR Library '{_plain(name)}' already exists")
    check_library_length(source)  # Counting the branches in many megabytes takes seconds.
    check_branches(source)
    known = digest(source)
    lua, copy = interpreter(context.scripts), known + context.scripts.token
    functions, registered = lua.load(copy, body(source), view, context)
    own = [Contract(contract, keys, name, known) for contract, keys in registered]
    if own:
        former = contracts(view) if before_restore is None else before_restore
        if own != [one for one in former if one.library == name]:
            command = "function|load" if before_restore is None else "function|restore"
            _check_author(command, context)
        _check_contracts(view, name, own, context)
    elif not functions:
        raise CommandError("ERR No functions registered")
    for function_name, _, _ in functions:
        other = function(view, function_name)
        if other is not None and other.library != name:
            raise CommandError(f"ERR Function {_plain(function_name)} already exists")
    if old is not None:
        delete(view, name, old)
    put(view, name, Library(known, source, functions), own)
    lua.keep_only(name, copy)
    return resp.bulk(name)


def _flag_set(flags: list[bytes], proto: int) -> bytes:
    """Each of a function's flags once, in the order of Redis."""
    return resp.set_([b"+%b\r\n" % flag for flag in map(str.encode, FLAGS) if flag in flags], proto)


def _describe(name: bytes, one: Library, code: bool, proto: int) -> bytes:
    functions = [
        resp.mapping(
            [
                (resp.bulk(b"name"), resp.bulk(function_name)),
                (
                    resp.bulk(b"description"),
                    resp.null(proto) if description is None else resp.bulk(description),
                ),
                (resp.bulk(b"flags"), _flag_set(flags, proto)),
            ],
            proto,
        )
        for function_name, flags, description in one.functions
    ]
    facts = [
        (resp.bulk(b"library_name"), resp.bulk(name)),
        (resp.bulk(b"engine"), resp.bulk(b"LUA")),
        (resp.bulk(b"functions"), resp.array(functions)),
    ]
    if code:
        facts.append((resp.bulk(b"library_code"), resp.bulk(one.source)))
    return resp.mapping(facts, proto)


def _list(view: View, options: list[bytes], context: Context) -> bytes:
    code = False
    glob: Glob | None = None
    rest = list(options)
    while rest:
        option = rest.pop(0)
        if option.upper() == b"WITHCODE" and not code:
            code = True
        elif option.upper() == b"LIBRARYNAME" and glob is None:
            if not rest:
                raise CommandError("ERR library name argument was not given")
            glob = Glob(rest.pop(0), nocase=True)
        else:
            raise CommandError(f"ERR Unknown argument {_plain(option)}")
    matches = scan_filter(view, glob)
    return resp.array(
        [
            _describe(name, one, code, context.proto)
            for name, one in libraries(view)
            if matches is None or matches(name)
        ]
    )


def _dump(view: View) -> bytes:
    sources = [one.source for _, one in libraries(view)]
    return resp.bulk(seal(LIBRARIES, _encode_sources(sources)))


def _restore(view: View, args: list[bytes], context: Context) -> None:
    if len(args) > 4:
        raise CommandError(
            f"ERR unknown subcommand or wrong number of arguments for '{_plain(args[1])}'. "
            "Try FUNCTION HELP."
        )
    policy = args[3].upper() if len(args) == 4 else b"APPEND"
    if policy not in _POLICIES:
        raise CommandError(
            "ERR Wrong restore policy given, value should be either FLUSH, APPEND or REPLACE."
        )
    type_, value = open_(args[2])
    try:
        sources = _decode_sources(value) if type_ == LIBRARIES else None
    except msgspec.MsgspecError:
        sources = None
    if sources is None:
        raise CommandError("ERR the payload is not from FUNCTION DUMP, nothing was changed")
    names = dict.fromkeys(map(_library_name, sources))
    former = contracts(view)
    for name, one in libraries(view):
        if policy == b"APPEND" and name in names:
            raise CommandError(f"ERR Library {_plain(name)} already exists")
        if policy == b"FLUSH" or name in names:
            delete(view, name, one)
    # Loading each library may take as long as a script.
    until_us = context.scripts.now_us() + limits.TRANSACTION_US
    for source in sources:
        if context.scripts.now_us() > until_us:
            raise Overdue(limits.TRANSACTION_US)
        _load(view, [source], context, former)


def _stats(view: View, proto: int) -> bytes:
    found = libraries(view)
    counts = [
        (resp.bulk(b"libraries_count"), resp.integer(len(found))),
        (resp.bulk(b"functions_count"), resp.integer(sum(len(one.functions) for _, one in found))),
    ]
    engines = resp.mapping([(resp.bulk(b"LUA"), resp.mapping(counts, proto))], proto)
    facts = [(resp.bulk(b"running_script"), resp.null(proto)), (resp.bulk(b"engines"), engines)]
    return resp.mapping(facts, proto)


@command(
    "FUNCTION",
    -2,
    write=True,
    first_key=0,
    fanout="all-alike",
    group="scripting",
    since="7.0.0",
    flags=("noscript",),
    subcommands={
        "DELETE": 3, "DUMP": 2, "FLUSH": -2, "HELP": 2, "KILL": 2, "LIST": -2, "LOAD": -3,
        "RESTORE": -3, "STATS": 2,
    },
    complexity="O(N) with N the number of libraries, or the length of the code",
    summary="Loads, lists, saves and deletes libraries of Lua functions.",
)  # fmt: skip
def function_(view: View, args: list[bytes], context: Context) -> bytes:
    """FUNCTION DELETE | DUMP | FLUSH | HELP | KILL | LIST | LOAD | RESTORE | STATS. Every shard runs it."""
    problem = subcommand_error(COMMANDS[b"FUNCTION"], args)
    if problem:
        raise CommandError(problem)
    name = args[1].upper()
    if name == b"LOAD":
        return _load(view, args[2:], context)
    if name == b"LIST":
        return _list(view, args[2:], context)
    if name == b"DUMP":
        return _dump(view)
    if name == b"RESTORE":
        _restore(view, args, context)
        return resp.OK
    if name == b"STATS":
        return _stats(view, context.proto)
    if name == b"KILL":
        raise CommandError("NOTBUSY No scripts in execution right now.")
    if name == b"HELP":
        return resp.simple_array(_HELP)
    if name == b"DELETE":
        old = library(view, args[2])
        if old is None:
            raise CommandError("ERR Library not found")
        delete(view, args[2], old)
        return resp.OK
    if len(args) > 3 or (len(args) == 3 and args[2].upper() not in (b"ASYNC", b"SYNC")):
        raise CommandError("ERR FUNCTION FLUSH only supports SYNC|ASYNC option")
    for library_name, one in libraries(view):
        delete(view, library_name, one)
    return resp.OK


FUNCTION_ALL = Spec(
    name="FUNCTION.ALL",
    arity=-2,
    write=True,
    first_key=0,
    group="scripting",
    flags=("noscript",),
    handler=function_,
)
"""An internal command: FUNCTION in a transaction over all shards, which changes their libraries together. It
has its own name because older releases would run it on one shard."""
INTERNAL[b"FUNCTION.ALL"] = FUNCTION_ALL


def _loaded(view: View, args: list[bytes], context: Context) -> bytes:
    name = _library_name(args[1])
    found = library(view, name)
    if found is not None and not _is_whole(view, name, found):
        return resp.NULL2
    return resp.NULL2 if found is None or found.source != args[1] else resp.bulk(name)


def _is_whole(view: View, name: bytes, found: Library) -> bool:
    """False if a loss of data may have taken functions or contracts of a library, or left the contracts of
    another version. Only its source tells whether it has contracts."""
    versions = {one.digest for one in contracts(view) if one.library == name}
    if versions - {found.digest} or (b"register_contract" in found.source and not versions):
        return False
    return all(function(view, one) is not None for one, _, _ in found.functions)


LOADED = Spec(name="LOADED", arity=2, first_key=0, handler=_loaded)
"""An internal command. It returns the name of the library with this source, or null if it is not loaded."""
INTERNAL[b"LOADED"] = LOADED


def _call(view: View, args: list[bytes], context: Context, read_only: bool) -> bytes:
    give_way(view, context)
    entry = function(view, args[1])
    if entry is None:
        raise CommandError("ERR Function not found")
    if integer_or_none(args[2]) is None:
        raise CommandError("ERR Bad number of keys provided")
    keys, argv = keys_and_arguments(args)
    harmless = b"no-writes" in entry.flags
    if read_only and not harmless:
        raise CommandError("ERR Can not execute a script with write flag using *_ro command.")
    known = loaded(view, entry.library, entry.digest, context)
    lua = interpreter(context.scripts)
    return lua.call_function(known, args[1].lower(), keys, argv, view, context, harmless)


@command(
    "FCALL",
    -3,
    write=True,
    last_key=-1,
    find_keys=keys_of_call,
    group="scripting",
    since="7.0.0",
    flags=FLAGS_OF_CALLS,
    complexity="Depends on the function that is executed",
    summary="Calls a function of a library. A function that fails changes nothing.",
)
def fcall(view: View, args: list[bytes], context: Context) -> bytes:
    """FCALL function numkeys [key ...] [arg ...]."""
    return _call(view, args, context, False)


@command(
    "FCALL_RO",
    -3,
    last_key=-1,
    find_keys=keys_of_call,
    group="scripting",
    since="7.0.0",
    flags=FLAGS_OF_CALLS,
    complexity="Depends on the function that is executed",
    summary="Calls a read-only function of a library.",
)
def fcall_ro(view: View, args: list[bytes], context: Context) -> bytes:
    """FCALL_RO function numkeys [key ...] [arg ...]."""
    return _call(view, args, context, True)


@command(
    "CONTRACTS",
    1,
    first_key=0,
    fanout="all-concat",
    group="scripting",
    since="7.4.0",
    flags=("noscript",),
    complexity="O(N) with N the number of contracts times the number of shards",
    summary="Lists the contracts of each shard, with their calls, refusals and microseconds.",
)
def contracts_(view: View, args: list[bytes], context: Context) -> bytes:
    """CONTRACTS: [name, library, pattern, calls, refusals, microseconds] for each contract, once for each
    shard of the database. The figures are what the shard's leader has counted since it started."""
    totals = context.scripts.usage_in(view.slot_low, view.slot_high)
    rows = []
    for one in contracts(view):
        usage = totals.get(one.name) or Usage()
        names = map(resp.bulk, (one.name, one.library, one.keys))
        figures = map(resp.integer, (usage.calls, usage.refusals, usage.time_us))
        rows.append(resp.array([*names, *figures]))
    return resp.array(rows)
