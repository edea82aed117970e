"""Commands that run Lua scripts: EVAL, EVALSHA, their read-only forms, and SCRIPT.

A script runs once, on the leader of its keys' shard, and the log stores its effects like those of any other
command. Unlike in Redis, a script that fails changes nothing.
"""

import re
from itertools import chain

from quoit.base import limits
from quoit.data.commands.parse import integer
from quoit.data.errors import CommandError, KeyElsewhere
from quoit.data.scripts.cache import digest
from quoit.data.scripts.interpreter import FLAGS, check_length, interpreter
from quoit.data.table import COMMANDS, Context, command, numbered_keys, subcommand_error
from quoit.data.view import View
from quoit.wire import resp

__all__ = [
    "FLAGS_OF_CALLS",
    "check_script_length",
    "eval_",
    "first_line",
    "give_way",
    "keys_and_arguments",
    "keys_of_call",
    "unquoted",
]

_NOSCRIPT = "NOSCRIPT No matching script. Please use EVAL."
FLAGS_OF_CALLS = ("noscript", "stale", "skip_monitor", "no_mandatory_keys")
_COMPLEXITY = "Depends on the script that is executed"
_NO_WRITES = "no-writes"
_QUOTED = re.compile(rb"""(\w++=)(["'])(\S*)\2""")

_HELP = (
    "SCRIPT <subcommand> [<arg> [value] [opt] ...]. Subcommands are:",
    "EXISTS <sha1> [<sha1> ...]",
    "    Returns for each script whether all leaders have cached it.",
    "FLUSH [ASYNC|SYNC]",
    "    Removes all scripts from the cache.",
    "KILL",
    "    Always an error, because scripts that run for too long end by themselves.",
    "LOAD <script>",
    "    Adds a script to the caches of all leaders without running it.",
    "HELP",
    "    Prints this help.",
)


def keys_of_call(args: list[bytes]) -> list[bytes]:
    """The keys of a command like `EVAL script numkeys [key ...] [arg ...]`."""
    return numbered_keys(2)(args)[1:]


def keys_and_arguments(args: list[bytes]) -> tuple[list[bytes], list[bytes]]:
    """KEYS and ARGV of such a command. Raises CommandError if numkeys is invalid."""
    count = integer(args[2])
    if count > len(args) - 3:
        raise CommandError("ERR Number of keys can't be greater than number of args")
    if count < 0:
        raise CommandError("ERR Number of keys can't be negative")
    return args[3 : 3 + count], args[3 + count :]


def first_line(source: bytes) -> list[bytes]:
    """The words in the first line of a script or library."""
    return source.split(b"\n", 1)[0].split()


def unquoted(option: bytes) -> bytes:
    """An option of that line without the quotes around its value."""
    found = _QUOTED.fullmatch(option)
    return found[1] + found[3] if found else option


def _shebang(source: bytes) -> set[str] | None:
    """The flags in the first line of a script, as in `#!lua flags=no-writes`, or None without such a line."""
    if source[:2] != b"#!":
        return None
    first, *others = first_line(source)
    # The line does not count toward the length of a script, so it may repeat an option a million times.
    words = chain([first], map(unquoted, dict.fromkeys(others)))
    options = (one for word in words for one in word.decode("utf-8", "surrogateescape").split())
    engine = next(options)
    if engine != "#!lua":
        raise CommandError(f"ERR Unexpected engine in script shebang: {engine}")
    named: set[str] = set()
    for option in options:
        name, _, value = option.partition("=")
        if name != "flags":
            raise CommandError(f"ERR Unknown lua shebang option: {option}")
        for flag in value.split(",") if value else ():
            if flag not in FLAGS:
                raise CommandError(f"ERR Unexpected flag in script shebang: {flag}")
            named.add(flag)
    return named


def _body(source: bytes) -> bytes:
    """The script without its shebang. An empty line replaces it, so that line numbers stay correct."""
    return source[len(source.split(b"\n", 1)[0]) :] if source[:2] == b"#!" else source


def check_script_length(source: bytes) -> None:
    """Raise CommandError if the script is too long. Only a valid shebang does not count."""
    if len(source) > limits.SCRIPT_BYTES_MAX:
        _shebang(source)
        check_length(_body(source))


def _define(context: Context, source: bytes) -> bytes:
    """Compile a script, add it to the cache, and return its digest."""
    name = digest(source)
    interpreter(context.scripts).define(name, _body(source))
    context.scripts.add(name, source)
    return name


def give_way(view: View, context: Context) -> None:
    """Raise KeyElsewhere if this is a read and scripts have already run for long in this turn. The script
    then joins a batch, and batches let the node send its heartbeats first."""
    if not view.is_batch and context.scripts.must_pause():
        raise KeyElsewhere([])


def _run(
    view: View, args: list[bytes], context: Context, known: bytes | None, read_only: bool
) -> bytes:
    """Run the cached script `known`, or args[1] if that is None."""
    give_way(view, context)
    keys, argv = keys_and_arguments(args)
    source = args[1] if known is None else known
    flags = _shebang(source)
    if flags is not None:
        if read_only and _NO_WRITES not in flags:
            raise CommandError("ERR Can not execute a script with write flag using *_ro command.")
        read_only = _NO_WRITES in flags
    lua = interpreter(context.scripts)
    if known is None:
        name = _define(context, source)
    else:
        name = args[1].lower()
        lua.define(name, _body(source))
    return lua.run(name, keys, argv, view, context, read_only)


def _find(args: list[bytes], context: Context) -> bytes:
    source = context.scripts.find(args[1].lower())
    if source is None:
        raise CommandError(_NOSCRIPT)
    return source


@command(
    "EVAL",
    -3,
    write=True,
    last_key=-1,
    find_keys=keys_of_call,
    group="scripting",
    since="2.6.0",
    flags=FLAGS_OF_CALLS,
    complexity=_COMPLEXITY,
    summary="Runs a Lua script. A script that fails changes nothing.",
)
def eval_(view: View, args: list[bytes], context: Context) -> bytes:
    """EVAL script numkeys [key ...] [arg ...]."""
    return _run(view, args, context, None, False)


@command(
    "EVAL_RO",
    -3,
    last_key=-1,
    find_keys=keys_of_call,
    group="scripting",
    since="7.0.0",
    flags=FLAGS_OF_CALLS,
    complexity=_COMPLEXITY,
    summary="Runs a read-only Lua script.",
)
def eval_ro(view: View, args: list[bytes], context: Context) -> bytes:
    """EVAL_RO script numkeys [key ...] [arg ...]."""
    return _run(view, args, context, None, True)


@command(
    "EVALSHA",
    -3,
    write=True,
    last_key=-1,
    find_keys=keys_of_call,
    group="scripting",
    since="2.6.0",
    flags=FLAGS_OF_CALLS,
    complexity=_COMPLEXITY,
    summary="Runs a cached Lua script by its SHA1.",
)
def evalsha(view: View, args: list[bytes], context: Context) -> bytes:
    """EVALSHA sha1 numkeys [key ...] [arg ...]."""
    return _run(view, args, context, _find(args, context), False)


@command(
    "EVALSHA_RO",
    -3,
    last_key=-1,
    find_keys=keys_of_call,
    group="scripting",
    since="7.0.0",
    flags=FLAGS_OF_CALLS,
    complexity=_COMPLEXITY,
    summary="Runs a cached read-only Lua script by its SHA1.",
)
def evalsha_ro(view: View, args: list[bytes], context: Context) -> bytes:
    """EVALSHA_RO sha1 numkeys [key ...] [arg ...]."""
    return _run(view, args, context, _find(args, context), True)


@command(
    "SCRIPT",
    -2,
    first_key=0,
    fanout="all-alike",
    group="scripting",
    since="2.6.0",
    flags=("noscript",),
    subcommands={"EXISTS": -3, "FLUSH": -2, "HELP": 2, "KILL": 2, "LOAD": 3},
    refused={"DEBUG": "ERR SCRIPT DEBUG is not supported"},
    complexity="O(N) with N the number of scripts, or the length of the script",
    summary="Loads Lua scripts into the script cache, looks them up, and empties the cache.",
)
def script(view: View, args: list[bytes], context: Context) -> bytes:
    """SCRIPT EXISTS | FLUSH | HELP | KILL | LOAD. Every shard's leader runs it."""
    problem = subcommand_error(COMMANDS[b"SCRIPT"], args)
    if problem:
        raise CommandError(problem)
    name = args[1].upper()
    scripts = context.scripts
    if name == b"LOAD":
        _shebang(args[2])
        loaded = _define(context, args[2])
        scripts.relied_on(loaded, args[2])
        return resp.bulk(loaded)
    if name == b"EXISTS":
        found = [(one.lower(), scripts.find(one.lower())) for one in args[2:]]
        for known, source in found:
            if source is not None:
                scripts.relied_on(known, source)
        return resp.array([resp.integer(source is not None) for _, source in found])
    if name == b"KILL":
        raise CommandError("NOTBUSY No scripts in execution right now.")
    if name == b"HELP":
        return resp.simple_array(_HELP)
    if len(args) > 3 or (len(args) == 3 and args[2].upper() not in (b"ASYNC", b"SYNC")):
        raise CommandError("ERR SCRIPT FLUSH only support SYNC|ASYNC option")
    scripts.clear()
    scripts.flushed()
    return resp.OK
