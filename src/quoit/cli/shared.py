"""What all commands share: running a typer application, exit codes, and the format of errors."""

import json
import re
import sys
from contextvars import ContextVar
from itertools import pairwise
from typing import Any, NoReturn

import typer

from quoit.cli.admin_client import WrongPort, fetch_status
from quoit.cli.openssl import in_plain_words
from quoit.cli.password import without_password

__all__ = [
    "AUTH", "CONFLICT", "CONNECT", "FAILED", "NOT_FOUND", "OK", "UNAVAILABLE",
    "UNHEALTHY", "USAGE", "admin_option", "fail", "fetch_status", "finite", "how_to_reach", "new_app",
    "print_json", "print_line", "run_app", "warn_if_address",
]  # fmt: skip

# docs/reference/cli.md publishes these numbers, so their meaning must not change.
OK = 0
FAILED = 1
USAGE = 2
CONNECT = 3
NOT_FOUND = 4
CONFLICT = 5
UNHEALTHY = 6
AUTH = 7
UNAVAILABLE = 8
INTERRUPTED = 130

API_VERSION = "quoit/v1"
_RETRYABLE = (CONNECT, UNAVAILABLE)
_CONTROL = re.compile(r"[\x00-\x1f\x7f-\x9f]")
_ADDRESS = re.compile(r"(?i)\b\w+:(?=//|\S*(?:@|password=))\S*?(?=[')]?[.:]?(?:\s|$))")
_AS_PATH = re.compile(r"\b(rediss?):/(?!/)((?:.*@)?\S*[^\s:'])")
"""An address that was given in the place of a file. As a path, it has lost one of its two slashes."""
_PLAIN_ADMIN = re.compile(r"(https?://)?[\w.:\[\]-]+:\d+/?")
_ASKS_A_NODE = re.compile(r"quoit (status|settings|node ls|shard ls|job show)")
_admin: ContextVar[str] = ContextVar("admin", default="")
"""The `--admin` of the running command. A suggested command needs it, too, or it would ask the node on this
machine, which may be down or belong to another cluster."""

# These are UsageError and ClickException. Typer exports neither: since 0.29 it contains its own copy of
# click, and older versions import the real one. Both are ancestors of BadParameter in every version.
_UsageError: Any = typer.BadParameter.__mro__[1]
_CommandError: Any = typer.BadParameter.__mro__[2]


def new_app(text: str = "", *, group: bool = False) -> typer.Typer:
    """A typer application that prints plain errors. `text` is the help of a `group`, which it also prints
    when no subcommand is given. A single command takes its help from its docstring."""
    return typer.Typer(
        help=text, add_completion=False, rich_markup_mode=None, pretty_exceptions_enable=False,
        no_args_is_help=group,
    )  # fmt: skip


def admin_option(text: str) -> Any:
    """The option `--admin`, with this help. It also takes the address of a view of the console."""
    return typer.Option(envvar="QUOIT_ADMIN", help=text, callback=_without_view)


def _without_view(admin: str) -> str:
    # A "#" in a password is no fragment, and the error for such an address must recognize the password.
    return admin if "@" in admin else admin.partition("/#")[0]


def finite(seconds: float) -> float:
    """The callback for an option that is a time. It refuses one whose milliseconds exceed 64 bits."""
    if seconds * 1000 >= 2**63:
        raise typer.BadParameter("this time is too long")
    return seconds


def run_app(app: typer.Typer, argv: list[str], name: str) -> int:
    """Run `app` on `argv` and return its exit code."""
    command = typer.main.get_command(app)
    before = _admin.set(_admin_in(argv))
    try:
        result = command.main(argv, prog_name=f"quoit {name}", standalone_mode=False)
    except _UsageError as error:
        _show_usage_error(error, argv)
        return USAGE
    except _CommandError as error:
        error.show()
        return FAILED
    except typer.Exit as error:
        return error.exit_code
    except (typer.Abort, KeyboardInterrupt):
        return INTERRUPTED
    finally:
        _admin.reset(before)
    return result if isinstance(result, int) else OK


def _admin_in(argv: list[str]) -> str:
    """The value of the last `--admin`. It is empty if there is none, or if it may contain a password."""
    words = [part for word in argv for part in word.split("=", 1)]
    given = [_without_view(value) for option, value in pairwise(words) if option == "--admin"]
    return given[-1] if given and _PLAIN_ADMIN.fullmatch(given[-1]) else ""


def _show_usage_error(error: Any, argv: list[str]) -> None:
    if type(error).__name__ == "NoArgsIsHelpError":
        # For a group without a subcommand, such as `quoit kv`, the message is the help text.
        print(error.format_message(), file=sys.stderr)
        return
    path = error.ctx.command_path if error.ctx else "quoit"
    message = error.format_message()
    if error.ctx and message.startswith("Got unexpected extra argument"):
        # Nothing tells a password from another word, or from the rest of an address that a space has cut.
        usage = " ".join([path, *error.ctx.command.collect_usage_pieces(error.ctx)])
        message = f"too many arguments; the usage is: {usage}"
    elif error.ctx and getattr(error, "option_name", "") == "--url":
        options = {name for one in error.ctx.command.params for name in one.opts}
        if "--admin" in options and "--url" not in options:
            message = "this command has no --url; name a node's admin port with --admin HOST:PORT"
            if any(word.removeprefix("--url=").startswith("file:") for word in argv):
                message += (
                    ". A `file:` store has such a port only while "
                    "`quoit serve --data-dir DIRECTORY` runs"
                )
    _print_error(
        USAGE, "USAGE", _hiding_passwords(message, argv), f"{path} --help", "--json" in argv
    )


def _hiding_passwords(message: str, argv: list[str]) -> str:
    """A usage error without the passwords of the addresses that it repeats. Only `argv` shows where an
    address with a space ends."""
    for word in sorted(argv, key=len, reverse=True):
        if " " in word and (found := _ADDRESS.search(word.replace(" ", "-"))):
            address = word[found.start() :]
            for form in (address, repr(address)[1:-1]):
                message = message.replace(form, without_password(address))
    return _ADDRESS.sub(lambda found: without_password(found[0]), message)


def how_to_reach(error: Exception) -> str:
    """The hint for a command that got no answer from the admin API. The rest of the cluster may be well."""
    if isinstance(error, ValueError | WrongPort):
        return "--admin and QUOIT_ADMIN take HOST:PORT, with a node's admin port (7400 by default)"
    other = "ask another node with --admin HOST:PORT or QUOIT_ADMIN"
    if isinstance(error, TimeoutError):
        return f"the node may be frozen, overloaded or cut off; {other}"
    return (
        f"the node may have ended or still be starting, which its log shows; {other}; "
        "if you have no cluster yet, start a node with `quoit serve`; a `file:` store has no admin port"
    )


def fail(code: int, kind: str, message: str, hint: str = "", *, as_json: bool = False) -> NoReturn:
    """Print an error with a hint on stderr, and end the command with exit code `code`."""
    if _admin.get() and _ASKS_A_NODE.fullmatch(hint):
        hint += f" --admin {_admin.get()}"
    _print_error(code, kind, in_plain_words(message), hint, as_json)
    raise typer.Exit(code)


def _print_error(code: int, kind: str, message: str, hint: str, as_json: bool) -> None:
    message = _AS_PATH.sub(lambda found: without_password(f"{found[1]}://{found[2]}"), message)
    if as_json:
        retryable = code in _RETRYABLE and kind != "MAYBE_APPLIED"
        error = {"code": kind, "message": message, "hint": hint, "retryable": retryable}
        print(json.dumps({"error": error}), file=sys.stderr)
        return
    print(f"quoit: {message}", file=sys.stderr)
    if hint:
        print(f"  {hint}", file=sys.stderr)


def warn_if_address(name: str, what: str, instead: str) -> None:
    """Warn if the `name` of something that a command creates looks like the address of a store."""
    if name.startswith(("redis://", "rediss://", "file:")):
        text = (
            f"{without_password(name)} is taken as the name of {what}, not as an address; {instead}"
        )
        print(f"quoit: warning: {text}", file=sys.stderr)


def print_line(text: str) -> None:
    """Print a line with names that clients have chosen. They cannot steer a terminal or fake another line
    there. Pipes and files get the text as it is."""
    if sys.stdout.isatty():
        text = _CONTROL.sub(lambda found: repr(found[0])[1:-1], text)
    print(text)


def print_json(kind: str, data: Any) -> None:
    """Print `data` as JSON, with the version of the format."""
    print(json.dumps({"apiVersion": API_VERSION, "kind": kind, "data": data}))
