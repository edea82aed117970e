"""`quoit copy` copies keys between Redis and quoit, or between two stores of quoit."""

import os
import re
import select
import signal
import sqlite3
import ssl
import sys
import time
from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager, suppress
from pathlib import Path
from typing import Annotated

import msgspec
import typer

from quoit.base.errors import UNREADABLE_TLS_FILE, QuoitError
from quoit.base.slots import DATABASES
from quoit.cli import shared
from quoit.cli.credentials import Credentials, certificate_advice
from quoit.cli.interruption import interruptible
from quoit.cli.progress import say, showing
from quoit.cli.shared import fail, new_app, print_json, run_app
from quoit.copying.copier import Options, Tally, announcing_waits
from quoit.copying.errors import Denied, Unreachable, Unsuitable
from quoit.copying.move import move
from quoit.copying.store import Store
from quoit.data.errors import CommandError
from quoit.runtime.paths import expanded

__all__ = ["main"]

app = new_app()

_LINE_S = 10.0
_AGAIN = "the same command continues the copy"
_IN_USE = "if clients write to the source, use --follow, and if they write to the target, stop them"
_HUNG_UP = re.compile(r"redis://.*Connection (closed by server|reset by peer)")
"""How a port that needs TLS looks without a password: redis-py ignores the error for its CLIENT SETINFO."""
_NOT_READ = ("QUOIT_PASSWORD_FILE", "QUOIT_PASSWORD")
_LOST = (
    "warning: the source has lost keys to damage on its disk (`quoit status` says more). They were neither "
    "copied nor compared, and the target does not know that they are missing"
)


class _Operator:
    """The user of the command. Everything goes to standard error.

    is_asked        whether the signal to cut over has come
    is_interrupted  whether a finalizer has swallowed a KeyboardInterrupt. The next step raises it again
    _written        keys written since the last line
    _was_in_use     whether clients have written to the source since the last line
    _change_s       when a round last wrote something or found the source in use; None before the first round
    _round_s        when the previous round ended
    """

    def __init__(self, idle_s: float | None, as_json: bool) -> None:
        self._idle_s, self._as_json = idle_s, as_json
        self.is_asked = self.is_interrupted = False
        self._written = 0
        self._was_in_use = False
        self._line_s = self._round_s = 0.0
        self._change_s: float | None = None

    def say(self, text: str) -> None:
        if not self._as_json:
            say(text)

    @contextmanager
    def showing(self, what: str) -> Iterator[Callable[[float, int], None]]:
        with showing(what, quiet=self._as_json) as show:

            def progress(part: float, size: int) -> None:
                if self.is_interrupted:
                    raise KeyboardInterrupt
                show(part, size)

            yield progress

    def cuts_over(
        self, written: int, backlog: int, *, is_in_use: bool = False, is_complete: bool = True
    ) -> bool:
        if self.is_interrupted:
            raise KeyboardInterrupt
        now_s = time.monotonic()
        if self._change_s is None:
            _has_pressed_enter()  # What was typed during the copy is no answer.
            how = "press Enter, or run" if _has_keyboard() else "run"
            self.say("following the source. To finish, stop its writers; then")
            self.say(f"  {how}: kill -USR1 {os.getpid()}")
            if self._idle_s is not None:
                self.say(f"  it also finishes by itself after {self._idle_s:g} s without a change")
            self._line_s = now_s + _LINE_S
        if self._change_s is None or written or is_in_use:
            self._change_s = now_s
        self._written += written
        self._was_in_use |= is_in_use
        if now_s >= self._line_s:
            self.say(
                f"following: {self._written:,} written since the last line, {backlog:,} waiting"
                + ("; clients still write to the source" if self._was_in_use else "")
            )
            self._was_in_use = False
            self._written, self._line_s = 0, now_s + _LINE_S
        known_s = now_s if is_complete else max(self._round_s, self._change_s)
        self._round_s = now_s
        is_idle = self._idle_s is not None and known_s - self._change_s >= self._idle_s
        return is_idle or self.is_asked or _has_pressed_enter()


def _has_keyboard() -> bool:
    """Whether the terminal is ours. A job in the background would be stopped if it read from it."""
    with suppress(OSError, ValueError):
        return os.tcgetpgrp(sys.stdin.fileno()) == os.getpgrp()
    return False


def _has_pressed_enter() -> bool:
    is_ready = _has_keyboard() and select.select([sys.stdin], [], [], 0)[0]
    return bool(is_ready) and b"\n" in os.read(sys.stdin.fileno(), 4096)


# Typer would quote surplus arguments, which can contain a password.
@app.command(context_settings={"allow_extra_args": True})
def copy(
    context: typer.Context,
    source: Annotated[str, typer.Argument(help="redis://HOST[:PORT], rediss://... or file:DIR.")],
    target: Annotated[
        str, typer.Argument(help="The same. HOST/N or DIR?db=N copies only one database.")
    ],
    keys: Annotated[
        list[str] | None,
        typer.Option(metavar="PATTERN", help="Only the keys that match, and no libraries."),
    ] = None,
    follow: Annotated[
        bool, typer.Option("--follow", help="Go on copying changes, until Enter or SIGUSR1.")
    ] = False,
    until_idle: Annotated[
        float | None,
        typer.Option(min=0, metavar="SECONDS", help="Follow until nothing changes for so long."),
    ] = None,
    replace: Annotated[
        bool,
        typer.Option("--replace", help="Overwrite keys that the target has with other values."),
    ] = False,
    delete: Annotated[
        bool, typer.Option("--delete", help="Delete keys and libraries that only the target has.")
    ] = False,
    check: Annotated[bool, typer.Option("--check", help="Only compare; write nothing.")] = False,
    json: Annotated[bool, typer.Option("--json", help="Machine-readable output.")] = False,
) -> None:
    """Copy all keys and libraries from SOURCE to TARGET, and compare both sides. Each can be Redis or quoit.

    Passwords can be in QUOIT_SOURCE_PASSWORD and QUOIT_TARGET_PASSWORD; QUOIT_PASSWORD and
    QUOIT_PASSWORD_FILE are ignored. The exit code is 0 if the target has everything, 5 if it had other values
    for some keys, and 1 if keys differ for another reason."""
    follow = follow or until_idle is not None
    if context.args:
        hint = "put a pattern in quotes, as in --keys 'user:*'"
        fail(shared.USAGE, "USAGE", "give one source and one target", hint, as_json=json)
    if check and (follow or replace or delete):
        message = "--check writes nothing, so it cannot follow, replace or delete"
        fail(shared.USAGE, "USAGE", message, as_json=json)
    options = Options(os.fsencode(keys[-1]) if keys else None, replace, delete)
    operator = _Operator(until_idle, json)
    if keys and len(set(keys)) > 1:
        operator.say(
            f"warning: only the last --keys counts ({keys[-1]!r}); run one copy for each pattern"
        )
    state = _state_directory(json)
    with (
        _errors(json, only_check=check),
        _signals(operator, only_check=check),
        announcing_waits(operator.say),
        closing(_store(source, "source", json, must_exist=True)) as old,
        closing(_store(target, "target", json, must_exist=check)) as new,
    ):
        _warn_of_numbered_directory(new, operator)
        tally = move(old, new, options, operator, state, follow=follow, only_check=check)
    if keys and keys[-1] and not tally.keys:
        operator.say(f"warning: no key of the source matches {keys[-1]!r}")
    _report(tally, json, only_check=check)


def _state_directory(as_json: bool) -> Path:
    try:
        return Path(os.environ.get("XDG_STATE_HOME") or Path.home() / ".local" / "state") / "quoit"
    except RuntimeError:  # A container's user may have only a number.
        message = "there is no home directory for the state file"
        fail(
            shared.USAGE, "USAGE", message, "XDG_STATE_HOME chooses another place", as_json=as_json
        )


def _store(url: str, role: str, as_json: bool, *, must_exist: bool) -> Store:
    # QUOIT_PASSWORD is not used, because it would be sent to both sides.
    password = os.environ.get(f"QUOIT_{role.upper()}_PASSWORD", "")
    store = Store(url, role, password=password, **_authority(url))
    if must_exist and store.directory and not os.path.exists(Path(store.directory, "node.json")):
        from quoit.runtime.sealed_directory import why_no_store

        # A client would create an empty store there, and --delete would then empty the target.
        fail(shared.NOT_FOUND, "NO_SUCH_STORE", why_no_store(store.directory), as_json=as_json)
    return store


def _authority(url: str) -> dict[str, str]:
    """The argument of `Store` for QUOIT_CA. It is the path if redis-py can read that file, so that a long
    copy notices a new authority. For a pipe or another format, it is the content."""
    path = expanded(os.environ.get("QUOIT_CA", ""))
    if not (url.startswith("rediss:") and os.path.exists(path)) or "ssl_ca_certs=" in url:
        return {"ca": path}
    if os.path.isfile(path):
        with suppress(OSError):
            ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT).load_verify_locations(path)
            return {"ca": path}
    try:
        return {"ca_data": Credentials().authorities()}
    except PermissionError as error:
        raise Unreachable(f"{UNREADABLE_TLS_FILE}: {error}") from None


def _warn_of_numbered_directory(target: Store, operator: _Operator) -> None:
    """In `file:./data/2`, the number belongs to the path, although it names a database after a host."""
    path = Path(target.directory)
    is_number = path.name in map(str, range(DATABASES))
    if is_number and target.db is None and not os.path.exists(path / "node.json"):
        operator.say(
            f"warning: the target is a new store in the directory {path}. If you mean database "
            f"{path.name}, write 'file:{path.parent}?db={path.name}'"
        )


@contextmanager
def _signals(operator: _Operator, *, only_check: bool = False) -> Iterator[None]:
    """Let SIGUSR1 cut over. Other signals act as Ctrl-C does, so that the source gets its setting back."""

    def note_interrupt(error: "sys.UnraisableHookArgs") -> None:
        # No exception can leave a finalizer, and each pipeline of redis-py has one.
        if error.exc_type is KeyboardInterrupt:
            operator.is_interrupted = True
        else:
            report(error)

    report, sys.unraisablehook = sys.unraisablehook, note_interrupt
    before = signal.signal(signal.SIGUSR1, lambda *_: setattr(operator, "is_asked", True))
    try:
        with interruptible():
            yield
    except KeyboardInterrupt:
        operator.say("interrupted" if only_check else f"interrupted; {_AGAIN}")
        raise
    finally:
        signal.signal(signal.SIGUSR1, before)
        sys.unraisablehook = report


@contextmanager
def _errors(as_json: bool, *, only_check: bool = False) -> Iterator[None]:
    """End the command with the exit code that fits an error."""
    again = "" if only_check else _AGAIN
    trust = "--ca FILE names the authority to trust, unless the address has ssl_ca_certs"
    try:
        yield
    except (Unsuitable, CommandError) as error:
        fail(shared.USAGE, "USAGE", str(error), as_json=as_json)
    except Denied as error:
        hint = (
            "give passwords in the addresses, or in QUOIT_SOURCE_PASSWORD and QUOIT_TARGET_PASSWORD"
        )
        if unread := [name for name in _NOT_READ if os.environ.get(name)]:
            hint += f"; this command ignores {unread[0]}, which does not say whose password it is"
        fail(shared.AUTH, "UNAUTHENTICATED", str(error), hint, as_json=as_json)
    except Unreachable as error:
        hint = trust if "CERTIFICATE" in str(error) else again
        hint = certificate_advice(error, hint) or hint
        if _HUNG_UP.match(str(error)):
            hint = "if that store needs TLS, write rediss:// and give --ca FILE"
            hint += f"; otherwise {again}" if again else ""
        if "as reply type byte" in str(error):
            hint = "that port does not speak the Redis protocol; a node's Redis port is 7379 by default"
        fail(shared.CONNECT, "CANNOT_CONNECT", str(error), hint, as_json=as_json)
    except (QuoitError, sqlite3.Error) as error:
        hint = trust if "this port needs TLS" in str(error) else again
        fail(shared.FAILED, "FAILED", str(error), hint, as_json=as_json)


def _report(tally: Tally, as_json: bool, *, only_check: bool) -> None:
    wrong = tally.different + tally.conflicts
    if as_json:
        facts = msgspec.structs.asdict(tally)
        facts["repaired"], facts["bytes"] = facts.pop("written"), facts.pop("size")
        del facts["deleted"]  # The comparison does not count those of the copy.
        print_json("Copy", facts)
    else:
        print(f"compared: keys {tally.keys:,}, libraries {tally.libraries:,}, different {wrong:,}")
        if tally.extra:
            print(f"only in the target, and left alone: {tally.extra:,}")
        for example in tally.examples:
            print(f"  {example}")
        if tally.lost:
            print(_LOST, file=sys.stderr)
    if tally.different or (wrong and only_check):
        hint = "" if only_check else f"{_IN_USE}; {_AGAIN}"
        fail(shared.FAILED, "DIFFERENT", "the two sides differ", hint, as_json=as_json)
    if tally.conflicts:
        message = "the target has values that this copy did not write; everything else was copied"
        hint = "if programs have switched to the target, keep its values; otherwise --replace overwrites them"
        fail(shared.CONFLICT, "CONFLICT", message, hint, as_json=as_json)


def main(argv: list[str]) -> int:
    """Run the command and return its exit code."""
    return run_app(app, argv, "copy")
