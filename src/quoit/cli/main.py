"""The `quoit` command. It imports only the module of the subcommand that runs, so that `quoit version` and
`quoit --help` answer at once. Each module builds its own typer application."""

import gc
import os
import signal
import sys
from collections.abc import Callable
from importlib import import_module
from io import TextIOWrapper

from quoit.cli.nearest import did_you_mean

__all__ = ["COMMANDS", "dispatch", "run"]

COMMANDS: dict[str, tuple[str, str]] = {
    "demo": ("quoit.cli.demo", "watch a cluster lose a node without losing a write"),
    "serve": ("quoit.cli.serve", "run a node"),
    "local": ("quoit.cli.local", "run a whole cluster on this machine"),
    "status": ("quoit.cli.status", "show whether the cluster is healthy"),
    "top": ("quoit.cli.top", "show live what each node does"),
    "node": ("quoit.cli.node", "list the nodes; drain, decommission or remove one"),
    "ring": ("quoit.cli.ring", "show where the replicas are, and rebalance them"),
    "job": ("quoit.cli.job", "follow or cancel the jobs that move replicas"),
    "settings": ("quoit.cli.settings", "show or change the settings of the whole cluster"),
    "shard": ("quoit.cli.shard", "list the shards; move, add or remove their replicas"),
    "user": ("quoit.cli.user", "add users, and change their rights and passwords"),
    "cert": ("quoit.cli.cert", "show what expires; print certificates for programs"),
    "audit": ("quoit.cli.audit", "show who changed what, and check that log"),
    "key": ("quoit.cli.key", "change the key of an encrypted directory; show data at rest"),
    "kv": ("quoit.cli.kv", "get, put, delete and list keys"),
    "sql": ("quoit.cli.sql", "open a SQL shell; import and export SQLite files"),
    "backup": ("quoit.cli.backup", "back up a running store, and restore any moment"),
    "contract": ("quoit.cli.contract", "list the rules for writes, or try new ones on the keys"),
    "copy": ("quoit.cli.copy", "copy keys from or to Redis, also while it is in use"),
    "repair": ("quoit.cli.repair", "repair the log of a node that has no peers"),
    "rescue": ("quoit.cli.rescue", "save the data of a cluster that has lost its majority"),
    "bench": ("quoit.cli.bench", "measure the throughput and latency of a running cluster"),
    "sim": ("quoit.cli.sim", "run simulated clusters with faults"),
    "completion": ("quoit.cli.completion", "print a completion script for bash, zsh or fish"),
    "version": ("", "print the version"),
}

INTERRUPTED = 130


def _help() -> str:
    width = max(len(name) for name in COMMANDS)
    rows = "\n".join(f"  {name:<{width}}  {text}" for name, (_, text) in COMMANDS.items())
    return (
        "quoit: a Redis-compatible store that never loses an acknowledged write.\n\n"
        "  quoit demo                             kill a node of a running cluster and lose nothing\n"
        "  quoit local start --nodes 3 --dir q    start a cluster to experiment with\n"
        "  quoit serve                            start one node on redis://127.0.0.1:7379\n\n"
        f"Commands:\n{rows}\n\n"
        "Run `quoit COMMAND --help` for details. Programs can add --json. quoit sends no telemetry."
    )


def _open_streams() -> None:
    """Open the standard streams that whoever started this process has closed. Otherwise the node's files and
    sockets would get their numbers, and libraries would write messages into them."""
    for name in ("stdin", "stdout", "stderr"):
        if getattr(sys, name) is None:
            # This takes the lowest free number.
            descriptor = os.open(os.devnull, os.O_RDWR)
            setattr(sys, name, os.fdopen(descriptor, "r" if name == "stdin" else "w"))


def _end_on_sigterm() -> None:
    """Let SIGTERM end the first process of a container as it ends any other. The kernel discards the signals
    for which that process has no handler, so a node that was still starting would run until it is killed."""
    if os.getpid() == 1:
        signal.signal(signal.SIGTERM, lambda number, frame: os._exit(128 + number))


def run() -> None:
    """Run the command line of this process and exit. docs/reference/cli.md lists the exit codes."""
    _end_on_sigterm()
    # Imports make many objects and hardly any garbage. Frequent collections would only delay the start.
    gc.set_threshold(50_000)
    _open_streams()
    for stream in (sys.stdout, sys.stderr):
        # A character that the locale cannot print must not end a command.
        if isinstance(stream, TextIOWrapper):
            stream.reconfigure(errors="replace")
    sys.exit(dispatch(sys.argv[1:]))


def _take_ca(argv: list[str]) -> list[str]:
    """The words without `--ca FILE`, which every command accepts. It becomes QUOIT_CA."""
    end = argv.index("--") if "--" in argv else len(argv)
    for place, word in enumerate(argv[:end]):
        if word.startswith("--ca="):
            os.environ["QUOIT_CA"] = word.removeprefix("--ca=")
            return argv[:place] + argv[place + 1 :]
        if word == "--ca" and place + 1 < end:
            os.environ["QUOIT_CA"] = argv[place + 1]
            return argv[:place] + argv[place + 2 :]
    return argv


def _warn_of_user_without_password() -> None:
    """A log-in as that user would break scripts that have run as `default` so far, so this only warns."""
    has_password = os.environ.get("QUOIT_PASSWORD_FILE") or os.environ.get("QUOIT_PASSWORD")
    if os.environ.get("QUOIT_USER", "") not in ("", "default") and not has_password:
        print(
            "quoit: warning: without QUOIT_PASSWORD_FILE or QUOIT_PASSWORD, this command may ignore "
            "QUOIT_USER and act as the user default",
            file=sys.stderr,
        )


def dispatch(argv: list[str]) -> int:
    """Run one command line and return its exit code."""
    argv = _take_ca(argv)
    as_json = argv[:1] == ["--json"]
    words = argv[1:] if as_json else argv
    if not words or words[0] in ("-h", "--help", "help"):
        return _exit_code(_show_help)
    name, rest = words[0], words[1:]
    if name in ("--version", "-V", "version"):
        from quoit.cli.version import show_version

        return _exit_code(lambda: show_version(as_json or "--json" in rest))
    if name not in COMMANDS:
        from quoit.base.addresses import without_password

        near = did_you_mean(name, COMMANDS)
        print(f"quoit: there is no command {without_password(name)!r}.{near}", file=sys.stderr)
        print("  quoit --help", file=sys.stderr)
        return 2
    if as_json and "--json" not in rest:
        # Everything after a `--` is an argument, so the flag goes before it.
        rest.insert(rest.index("--") if "--" in rest else len(rest), "--json")
    # Programs parse the errors of --json and the log of a node, and shells run `completion` at each start.
    if "--json" not in rest and name not in ("serve", "completion"):
        _warn_of_user_without_password()
    return _exit_code(lambda: import_module(COMMANDS[name][0]).main(rest))


def _show_help() -> int:
    print(_help())
    return 0


def _exit_code(command: Callable[[], int]) -> int:
    """The exit code of `command`. Neither Ctrl-C nor a reader that has gone causes a traceback."""
    code = 0
    try:
        code = command()
        sys.stdout.flush()
    except KeyboardInterrupt:
        return INTERRUPTED
    except BrokenPipeError:
        # The reader of a pipe, such as `head`, is done. Python must not flush anything into it at exit.
        sys.stdout = None
    return code
