"""`quoit backup` copies a running store, and restores it as of any moment."""

import math
import os
import re
import shlex
import signal
import sys
import time
from bisect import bisect
from collections.abc import Iterator
from contextlib import closing, contextmanager, suppress
from pathlib import Path
from typing import Annotated, Any

import msgspec
import redis
import typer
from redis.exceptions import NoPermissionError

import quoit
from quoit.backup.archive import Archive, Backup
from quoit.backup.coverage import Moments
from quoit.backup.create import create as create_backup
from quoit.backup.errors import (
    Conflict,
    Damaged,
    NoRoom,
    NoSuchMoment,
    Refused,
    Unavailable,
    Unreachable,
    WrongKey,
)
from quoit.backup.flushes import Flush, find_flushes
from quoit.backup.place import open_place
from quoit.backup.prune import KEEP_MIN_S, prune
from quoit.backup.restore import restore as restore_backup
from quoit.backup.source import WAIT_S, Source
from quoit.backup.verify import Survey, survey
from quoit.base.errors import BadRequest, QuoitError
from quoit.cli import shared
from quoit.cli.any_node import AnyNode
from quoit.cli.clients import for_commands
from quoit.cli.cluster_client import size
from quoit.cli.credentials import certificate_advice
from quoit.cli.interruption import interrupted_by
from quoit.cli.moments import local_time, parse_moment
from quoit.cli.new_store import building, print_next
from quoit.cli.password import HOW_TO_GIVE
from quoit.cli.progress import say, showing
from quoit.cli.shared import fail, new_app, print_json, run_app, warn_if_address
from quoit.client.errors import DirectoryUnusable
from quoit.client.place import DIRECTORY, NODES, parse
from quoit.runtime.directory import has_only_backups
from quoit.runtime.disk import survived
from quoit.runtime.paths import expanded, is_dir
from quoit.runtime.sealed_directory import is_encrypted, master_key

__all__ = ["main"]

app = new_app(
    "Back up a running store, and restore any moment. Example: quoit backup create ./backups",
    group=True,
)

Where = Annotated[str, typer.Argument(metavar="PLACE", help="A directory, or s3://BUCKET/FOLDER.")]
KeyFile = Annotated[
    str | None,
    typer.Option(envvar="QUOIT_KEY_FILE", help="File with the key of encrypted backups."),
]
KeyCommand = Annotated[
    str | None, typer.Option(envvar="QUOIT_KEY_COMMAND", help="Command that prints that key.")
]
AsJson = Annotated[bool, typer.Option("--json", help="Machine-readable output.")]

_ANSWER_S = 30.0
_UNITS_S = {"s": 1, "m": 60, "h": 3600, "d": 86400}
_KEY_VARIABLES = ("QUOIT_KEY", "QUOIT_KEY_FILE", "QUOIT_KEY_COMMAND")
_LIKE_REMOTE = re.compile(r"(?!file:)[\w.@-]+:\D")
"""An address for scp, or that of a bucket with a slash missing. A time such as 10:15 does not match."""
_AGAIN_S = 60.0
"""With --every, a run that has failed is repeated after this time at the latest."""
_LOST = (
    "warning: the store has lost keys to damage on its disk (`quoit status` says more). This backup may lack "
    "them, or parts of large values, and a restore will not say so. Older backups may still have them, so "
    "none is removed until you accept the loss"
)


@app.command()
def create(
    place: Where,
    url: Annotated[
        str, typer.Option(envvar="QUOIT_URL", help="The store: redis://HOST[,HOST...] or file:DIR.")
    ] = "redis://127.0.0.1:7379",
    full: Annotated[bool, typer.Option("--full", help="Depend on no earlier backup.")] = False,
    wait: Annotated[
        float, typer.Option(min=0, help="Seconds to wait for a shard without a leader.")
    ] = WAIT_S,
    every: Annotated[
        str | None,
        typer.Option(
            metavar="TIME", help="Go on until stopped, with a backup every 30s, 5m, 1h..."
        ),
    ] = None,
    keep: Annotated[
        str | None,
        typer.Option(metavar="TIME", help="Remove what no restore to the last 12h, 7d... needs."),
    ] = None,
    key_file: KeyFile = None,
    key_command: KeyCommand = None,
    json: AsJson = False,
) -> None:
    """Make a backup. The first one copies everything, later ones only what is new."""
    _warn_if_empty("--every", every, "only one backup is made")
    _warn_if_empty("--keep", keep, "no old backup is removed")
    every_s = _seconds("--every", every, json) if every else None
    keep_s = max(_seconds("--keep", keep, json), KEEP_MIN_S) if keep else math.inf
    key = _key(key_file, key_command, json)
    if key is None and "" in (key_file, key_command, *map(os.environ.get, _KEY_VARIABLES)):
        say("quoit: warning: the key's option or variable is empty, so the backup is not encrypted")
    if "://" not in place:
        _warn_of_directory(place)
    is_first = True

    def has_backup() -> None:
        nonlocal is_first
        is_first = False

    def run() -> None:
        with closing(_connect(url, json)) as client:
            source = Source(client, wait, None if json else say)
            with _bad_options(json):
                source.record()  # A wrong address should not leave an empty directory behind.
            # If the directory vanishes later, its disk is probably not mounted.
            archive = Archive(open_place(place, create=is_first), key)
            try:
                with showing("copying", quiet=json) as progress:
                    backup = create_backup(
                        source,
                        archive,
                        full=full and is_first,
                        chain_s=keep_s / 2,
                        progress=progress,
                        has_full=has_backup,
                    )
            except NoRoom as error:
                raise NoRoom(f"{error}; {_make_room(source, archive, keep_s)}") from error
            has_backup()
            removed, has_lost = 0, False
            try:
                # This comes after the backup, whose reads may be the first to find the damage.
                has_lost = source.has_lost_keys()
                removed = prune(archive, keep_s) if keep and not has_lost else 0
            finally:
                _print_backup(backup, removed, has_lost, json)

    if every_s is None:
        with _errors(place, json):
            run()
        return
    with suppress(KeyboardInterrupt), interrupted_by(signal.SIGTERM):
        while True:
            began_s, pause_s = time.monotonic(), every_s
            try:
                with _errors(place, json):
                    run()
            except typer.Exit as error:
                # Waiting does not help against these. Rights that have worked before may come back.
                hopeless = (shared.USAGE, shared.CONFLICT, *((shared.AUTH,) if is_first else ()))
                if error.exit_code in hopeless:
                    raise
                pause_s = min(every_s, _AGAIN_S)
            except BrokenPipeError:
                raise
            except OSError as error:
                # The output may go to a file on a full disk.
                say(f"quoit: {error}")
                pause_s = min(every_s, _AGAIN_S)
            time.sleep(max(0.0, began_s + pause_s - time.monotonic()))


@app.command()
def ls(
    place: Where, key_file: KeyFile = None, key_command: KeyCommand = None, json: AsJson = False
) -> None:
    """List the backups, and the times that a restore can choose."""
    key = _key(key_file, key_command, json)
    with _errors(place, json):
        found = survey(Archive(open_place(place), key), reads_all=False)
    for backup in () if json else found.backups:
        print(f"{local_time(backup.moment)}  {_kind(backup):<11}  {size(backup.size):>9}")
    _report(found, json)


@app.command()
def verify(
    place: Where, key_file: KeyFile = None, key_command: KeyCommand = None, json: AsJson = False
) -> None:
    """Read every object, and say which times can be restored. Fails if something is damaged."""
    key = _key(key_file, key_command, json)
    with _errors(place, json), showing("reading", quiet=json) as progress:
        found = survey(Archive(open_place(place), key), reads_all=True, progress=progress)
        if not (found.backups or found.problems):
            raise NoSuchMoment("this place has no backups")
    if not (json or found.problems):
        print(f"all objects are whole: {size(sum(one.size for one in found.backups))}")
    _report(found, json)


@app.command()
def flushes(
    place: Where, key_file: KeyFile = None, key_command: KeyCommand = None, json: AsJson = False
) -> None:
    """List each FLUSHALL and FLUSHDB in the backups, and how to restore what it has deleted."""
    key = _key(key_file, key_command, json)
    with _errors(place, json), showing("reading", quiet=json) as progress:
        archive = Archive(open_place(place), key)
        found, problems = find_flushes(archive, progress)
        newest = max(archive.moments(), default=0)
    if json:
        facts = [{**msgspec.structs.asdict(one), "time": local_time(one.moment)} for one in found]
        print_json("Flushes", {"flushes": facts, "problems": problems})
    else:
        for line in [*problems, *map(_flush_text, found)]:
            print(line)
        if not found:
            print(f"found no flush; the newest backup is as of {local_time(newest)}")
            print("to find a later one, make one more backup first")
        elif found[-1].before is not None:
            with_key = "" if key is None else ", with the same key"
            print(
                f"to get the store as it was before the last one{with_key}: "
                f"quoit backup restore {shlex.quote(place)} NEW_DIRECTORY --at {found[-1].before}"
            )
    if problems:
        raise typer.Exit(shared.FAILED)


def _flush_text(flush: Flush) -> str:
    databases = f"database{'s' * (len(flush.databases) > 1)} {', '.join(map(str, flush.databases))}"
    keys = _keys(flush.keys)
    if not flush.is_exact:
        keys = f"at least {keys}" if flush.keys else "an unknown number of keys"
    text = f"{local_time(flush.moment)}  {keys} of {databases}"
    if flush.before is None:
        return f"{text}; no earlier time can be restored"
    if flush.before < flush.moment - 1:
        return f"{text}; the last earlier time is {local_time(flush.before)}: --at {flush.before}"
    return f"{text}; just before it: --at {flush.before}"


def _keys(number: int) -> str:
    return "1 key" if number == 1 else f"{number:,} keys"


@app.command()
def restore(
    place: Where,
    directory: Annotated[str, typer.Argument(help="A new or empty directory for the store.")],
    at: Annotated[
        str | None,
        typer.Option(
            help='A time such as "2026-12-17 10:15", "yesterday 10:15", or 10:15 for today, local unless it '
            "has an offset, or a moment from --json. Default: the newest backup."
        ),
    ] = None,
    key_file: KeyFile = None,
    key_command: KeyCommand = None,
    json: AsJson = False,
) -> None:
    """Create a store with the data, the users and the settings of a backup."""
    warn_if_address(directory, "a new directory", "`quoit copy` brings its keys into another store")
    if has_only_backups(Path(expanded(directory))):
        fail(shared.CONFLICT, "CONFLICT", f"{directory} has backups, so it cannot take the new store",
             f"the backups come first: quoit backup restore {directory} NEW_DIRECTORY",
             as_json=json)  # fmt: skip
    _warn_if_empty("--at", at, "the newest backup is restored")
    moment = parse_moment(at, json) if at else None
    key = _key(key_file, key_command, json)
    with building(), _errors(place, json), showing("restoring", quiet=json) as progress:
        archive = Archive(open_place(place), key)
        try:
            restored = restore_backup(archive, Path(expanded(directory)), moment, progress)
        except NoSuchMoment as error:
            raise NoSuchMoment(f"{error}{_nearest_times(archive, moment)}") from None
    if json:
        print_json("Restore", msgspec.structs.asdict(restored))
        return
    print(f"restored {_keys(restored.keys)} as of {local_time(restored.moment)}")
    # A new directory inherits the encryption of its parent.
    was_encrypted = key is not None and not is_encrypted(Path(expanded(directory)))
    print_next(directory, needed_tls=restored.needed_tls, was_encrypted=was_encrypted)


def _nearest_times(archive: Archive, moment: int | None) -> str:
    """The end of an error message, with the times before and after a moment that no backup has."""
    moments = archive.moments()
    if moment is None or not moments:
        return ""
    if moment > moments[-1]:
        return f". The newest backup is as of {local_time(moments[-1])}"
    ranges = survey(archive, reads_all=False).restores
    place = bisect(ranges, (moment, moment))
    nearest = ranges[max(0, place - 1) : place + 1]
    times = ", or ".join(
        f"from {local_time(first)} to {local_time(last)}" for first, last in nearest
    )
    return f". Nearest to it, a restore can choose any time {times}" if times else ""


def _warn_if_empty(option: str, value: str | None, effect: str) -> None:
    """An empty value usually comes from a variable that a script has not set."""
    if value == "":
        say(f"quoit: warning: {option} is empty, so {effect}")


def _warn_of_directory(place: str) -> None:
    """Warn if the user has probably meant something else than this directory."""
    if not place:
        say("quoit: warning: PLACE is empty, so the backup goes into the current directory")
    elif _LIKE_REMOTE.match(place):
        say(
            "quoit: warning: PLACE is taken as a directory on this machine; to keep backups elsewhere, "
            "write s3://BUCKET/FOLDER or mount a disk"
        )
    elif os.path.exists(expanded(f"{place}/node.json")):
        say(
            "quoit: warning: PLACE is the data directory of a store, so the backup would be lost with it; "
            "PLACE is where the backup goes, and --url names the store"
        )
    else:
        warn_if_address(place, "a directory for backups", "--url names the store")


def _key(file: str | None, command: str | None, as_json: bool) -> bytes | None:
    given = "" if file or command else os.environ.get("QUOIT_KEY", "")
    try:
        return master_key(given, expanded(file or ""), command or "")
    except BadRequest as error:
        fail(shared.USAGE, "USAGE", str(error), as_json=as_json)


def _seconds(option: str, text: str, as_json: bool) -> float:
    match = re.fullmatch(r"([0-9]{1,5}(?:\.[0-9]+)?)([smhd])", text)
    if match is None or not float(match[1]):
        hint = "write a number above 0 and a unit, as in 30s, 5m, 12h or 7d"
        fail(
            shared.USAGE, "USAGE", f"{option} {text} is not a length of time", hint, as_json=as_json
        )
    return float(match[1]) * _UNITS_S[match[2]]


def _make_room(source: Source, archive: Archive, keep_s: float) -> str:
    """Remove old backups from a full disk, and return what to do next. Ages count from the newest backup, so
    however long the runs fail, they remove only what its own run would have removed with `keep_s`."""
    if keep_s < math.inf and not source.has_lost_keys() and (removed := prune(archive, keep_s)):
        return f"{_removal(removed)}, so try again"
    return "set a shorter --keep, add room, or name another place"


def _connect(url: str, as_json: bool) -> redis.Redis | AnyNode:
    try:
        store = parse(url)
        is_missing = store.kind == DIRECTORY and not is_dir(Path(store.name, "log"))
    except PermissionError:
        raise
    except OSError as error:
        fail(shared.CONNECT, "CANNOT_CONNECT", f"cannot read the store: {error}", as_json=as_json)
    except ValueError as error:
        fail(shared.USAGE, "USAGE", str(error), as_json=as_json)
    if is_missing:
        from quoit.runtime.sealed_directory import why_no_store

        # A client would create an empty store there, and its backups would look fine.
        fail(shared.NOT_FOUND, "NO_SUCH_STORE", why_no_store(store.name), as_json=as_json)
    if store.kind == NODES:
        return AnyNode(url)
    with _bad_options(as_json):
        return quoit.connect(for_commands(url), socket_timeout=_ANSWER_S)


@contextmanager
def _bad_options(as_json: bool) -> Iterator[None]:
    """End the command if redis-py refuses an option of the address. It checks some only when it connects."""
    try:
        yield
    except (AttributeError, TypeError, ValueError) as error:
        hint = "check the options of the address; those for TLS need rediss://"
        fail(shared.USAGE, "USAGE", f"cannot connect: {error}", hint, as_json=as_json)


@contextmanager
def _errors(place: str, as_json: bool) -> Iterator[None]:
    """End the command with the exit code that fits an error."""
    try:
        yield
    except redis.AuthenticationError:
        message = "wrong or missing password"
        fail(shared.AUTH, "UNAUTHENTICATED", message, HOW_TO_GIVE, as_json=as_json)
    except PermissionError as error:
        fail(shared.AUTH, "UNAUTHENTICATED", str(error), HOW_TO_GIVE, as_json=as_json)
    except NoPermissionError as error:
        hint = "a backup needs a user with +history +quoit|admin %R~*"
        fail(shared.AUTH, "FORBIDDEN", str(error), hint, as_json=as_json)
    except DirectoryUnusable as error:
        fail(shared.CONNECT, "CANNOT_CONNECT", str(error), as_json=as_json)
    except redis.RedisError as error:
        hint = (
            certificate_advice(error)
            or "check that the store runs, and that --url or QUOIT_URL is its redis:// or file: address"
        )
        fail(shared.CONNECT, "CANNOT_CONNECT", str(error), hint, as_json=as_json)
    except Unavailable as error:
        fail(shared.UNAVAILABLE, "TRY_AGAIN", str(error), "quoit status", as_json=as_json)
    except Unreachable as error:
        fail(shared.CONNECT, "CANNOT_CONNECT", str(error), as_json=as_json)
    except Refused as error:
        fail(shared.AUTH, "REFUSED", str(error), as_json=as_json)
    except WrongKey as error:
        hint = "the key comes from --key-file, --key-command, QUOIT_KEY_FILE, QUOIT_KEY_COMMAND or QUOIT_KEY"
        fail(shared.USAGE, "WRONG_KEY", str(error), hint, as_json=as_json)
    except NoSuchMoment as error:
        hint = f"quoit backup ls {place}"
        fail(shared.NOT_FOUND, "NO_SUCH_MOMENT", str(error), hint, as_json=as_json)
    except Damaged as error:
        fail(shared.FAILED, "DAMAGED", str(error), f"quoit backup verify {place}", as_json=as_json)
    except Conflict as error:
        fail(shared.CONFLICT, "CONFLICT", str(error), as_json=as_json)
    except QuoitError as error:
        fail(shared.FAILED, "FAILED", survived(error), as_json=as_json)


def _print_backup(backup: Backup, removed: int, has_lost: bool, as_json: bool) -> None:
    if as_json:
        print_json("Backup", {**_facts(backup), "removed": removed, "lost": has_lost})
    else:
        print(f"backed up as of {local_time(backup.moment)}: {_kind(backup)}, {size(backup.size)}")
        if backup.previous and backup.restores != [(backup.previous + 1, backup.moment)]:
            print(
                "the logs no longer had all changes since the last backup; of the time since then,"
            )
            _print_moments(backup.restores)
        if removed:
            print(_removal(removed))
    sys.stdout.flush()
    if has_lost and not as_json:
        print(_LOST, file=sys.stderr)


def _removal(count: int) -> str:
    return f"removed {count:,} old backup{'s' * (count > 1)}"


def _report(found: Survey, as_json: bool) -> None:
    if as_json:
        backups = [_facts(backup) for backup in found.backups]
        print_json(
            "Backups", {"backups": backups, "restores": found.restores, "problems": found.problems}
        )
    else:
        for problem in found.problems:
            print(problem)
        _print_moments(found.restores)
    if found.problems:
        raise typer.Exit(shared.FAILED)


def _print_moments(ranges: Moments) -> None:
    print("a restore can choose any time" if ranges else "nothing can be restored")
    for first, last in ranges:
        print(f"  from {local_time(first)} to {local_time(last)}")


def _kind(backup: Backup) -> str:
    return "incremental" if backup.previous else "full"


def _facts(backup: Backup) -> dict[str, Any]:
    return {
        "moment": backup.moment, "time": local_time(backup.moment), "full": not backup.previous,
        "bytes": backup.size, "restores": backup.restores,
    }  # fmt: skip


def main(argv: list[str]) -> int:
    """Run the command and return its exit code."""
    return run_app(app, argv, "backup")
