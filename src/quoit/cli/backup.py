"""`quoit backup` copies a running store, and restores it as of any moment."""

import sys
from collections.abc import Iterator
from contextlib import closing, contextmanager
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Annotated, Any

import redis
import typer
from redis.exceptions import NoPermissionError

import quoit
from quoit.backup.archive import Archive, Backup
from quoit.backup.coverage import Moments
from quoit.backup.create import create as create_backup
from quoit.backup.errors import Conflict, Damaged, NoSuchMoment, Unavailable
from quoit.backup.place import open_place
from quoit.backup.restore import restore as restore_backup
from quoit.backup.source import WAIT_S, Source
from quoit.backup.verify import Survey, survey
from quoit.base.errors import QuoitError
from quoit.cli import shared
from quoit.cli.cluster_client import size
from quoit.cli.password import HOW_TO_GIVE, password_from_environment
from quoit.cli.progress import showing
from quoit.cli.shared import fail, new_app, print_json, run_app
from quoit.client.directory_server import log_to
from quoit.client.place import DIRECTORY, NODES, parse
from quoit.runtime.paths import expanded

__all__ = ["main"]

app = new_app(
    "Back up a running store, and restore any moment. Example: quoit backup create ./backups",
    group=True,
)

Where = Annotated[str, typer.Argument(metavar="PLACE", help="The directory for the backups.")]
AsJson = Annotated[bool, typer.Option("--json", help="Machine-readable output.")]

_EPOCH = datetime.fromtimestamp(0, UTC)
_MICROSECOND = timedelta(microseconds=1)
_ANSWER_S = 30.0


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
    json: AsJson = False,
) -> None:
    """Make a backup. The first one copies everything, later ones only what is new."""
    with _errors(place, json), closing(_connect(url, json)) as client:
        source = Source(client, wait)
        source.record()  # A wrong address should not leave an empty directory behind.
        archive = Archive(open_place(place, create=True))
        with showing("copying", quiet=json) as progress:
            backup = create_backup(source, archive, full=full, progress=progress)
    if json:
        print_json("Backup", _facts(backup))
        return
    print(f"backed up as of {_time(backup.moment)}: {_kind(backup)}, {size(backup.size)}")
    if backup.previous and backup.restores != [(backup.previous + 1, backup.moment)]:
        print("the logs no longer had all changes since the last backup; of the time since then,")
        _print_moments(backup.restores)


@app.command()
def ls(place: Where, json: AsJson = False) -> None:
    """List the backups, and the times that a restore can choose."""
    with _errors(place, json):
        found = survey(Archive(open_place(place)), reads_all=False)
    for backup in () if json else found.backups:
        print(f"{_time(backup.moment)}  {_kind(backup):<11}  {size(backup.size):>9}")
    _report(found, json)


@app.command()
def verify(place: Where, json: AsJson = False) -> None:
    """Read every object, and say which times can be restored. Fails if something is damaged."""
    with _errors(place, json), showing("reading", quiet=json) as progress:
        found = survey(Archive(open_place(place)), reads_all=True, progress=progress)
        if not (found.backups or found.problems):
            raise NoSuchMoment("this place has no backups")
    if not (json or found.problems):
        print(f"all objects are whole: {size(sum(one.size for one in found.backups))}")
    _report(found, json)


@app.command()
def restore(
    place: Where,
    directory: Annotated[str, typer.Argument(help="A new or empty directory for the store.")],
    at: Annotated[
        str,
        typer.Option(
            help='A time such as "2026-12-17 10:15", local unless it has an offset, or a moment from '
            "--json. Default: the newest backup."
        ),
    ] = "",
    json: AsJson = False,
) -> None:
    """Create a store with the data, the users and the settings of a backup."""
    moment = _moment(at, json) if at else None
    output = log_to(sys.stderr)
    try:
        with _errors(place, json), showing("restoring", quiet=json) as progress:
            archive = Archive(open_place(place))
            restored = restore_backup(archive, Path(expanded(directory)), moment, progress)
    finally:
        output.finish()
    if json:
        print_json("Restore", {"moment": restored.moment, "keys": restored.keys})
        return
    keys = "1 key" if restored.keys == 1 else f"{restored.keys:,} keys"
    print(f"restored {keys} as of {_time(restored.moment)}")
    print(f"  quoit serve --data-dir {directory}")


def _connect(url: str, as_json: bool) -> redis.Redis:
    try:
        store = parse(url)
    except ValueError as error:
        fail(shared.USAGE, "USAGE", str(error), as_json=as_json)
    if store.kind == DIRECTORY and not (Path(store.name) / "log").is_dir():
        # A client would create an empty store there, and its backups would look fine.
        fail(
            shared.NOT_FOUND, "NO_SUCH_STORE", f"there is no store in {store.name}", as_json=as_json
        )
    options: dict[str, Any] = {"socket_timeout": _ANSWER_S}
    if store.kind == NODES and "password" not in store.options:
        if password := password_from_environment():
            options |= {"username": store.options.get("username", "default"), "password": password}
    return quoit.connect(url, **options)


@contextmanager
def _errors(place: str, as_json: bool) -> Iterator[None]:
    """End the command with the exit code that fits an error."""
    try:
        yield
    except (redis.AuthenticationError, PermissionError) as error:
        fail(shared.AUTH, "UNAUTHENTICATED", str(error), HOW_TO_GIVE, as_json=as_json)
    except NoPermissionError as error:
        hint = "a backup needs a user with +history +quoit|admin %R~*"
        fail(shared.AUTH, "FORBIDDEN", str(error), hint, as_json=as_json)
    except redis.RedisError as error:
        hint = "give --url redis://HOST:PORT or --url file:DIRECTORY, or set QUOIT_URL"
        fail(shared.CONNECT, "CANNOT_CONNECT", str(error), hint, as_json=as_json)
    except Unavailable as error:
        fail(shared.UNAVAILABLE, "TRY_AGAIN", str(error), "quoit status", as_json=as_json)
    except NoSuchMoment as error:
        hint = f"quoit backup ls {place}"
        fail(shared.NOT_FOUND, "NO_SUCH_MOMENT", str(error), hint, as_json=as_json)
    except Damaged as error:
        fail(shared.FAILED, "DAMAGED", str(error), f"quoit backup verify {place}", as_json=as_json)
    except Conflict as error:
        fail(shared.CONFLICT, "CONFLICT", str(error), as_json=as_json)
    except QuoitError as error:
        fail(shared.FAILED, "FAILED", str(error), as_json=as_json)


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
        print(f"  from {_time(first)} to {_time(last)}")


def _kind(backup: Backup) -> str:
    return "incremental" if backup.previous else "full"


def _facts(backup: Backup) -> dict[str, Any]:
    return {
        "moment": backup.moment, "time": _time(backup.moment), "full": not backup.previous,
        "bytes": backup.size, "restores": backup.restores,
    }  # fmt: skip


def _time(moment: int) -> str:
    """A moment as a local time, from which `--at` gets the same moment again."""
    return (_EPOCH + moment * _MICROSECOND).astimezone().isoformat(" ", "microseconds")


def _moment(text: str, as_json: bool) -> int:
    try:
        if text.isdecimal() and len(text) > len("YYYYMMDD"):
            return int(text)
        return (datetime.fromisoformat(text).astimezone() - _EPOCH) // _MICROSECOND
    except (ValueError, OverflowError):
        hint = 'write it as in --at "2026-12-17 10:15" or --at 2026-12-17T09:15:30Z'
        fail(shared.USAGE, "USAGE", f"{text!r} is not a time", hint, as_json=as_json)


def main(argv: list[str]) -> int:
    """Run the command and return its exit code."""
    return run_app(app, argv, "backup")
