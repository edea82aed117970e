"""`quoit contract` lists the contracts of a store, and tries new ones on a copy of its keys."""

import sys
from collections.abc import Iterator
from pathlib import Path
from secrets import token_hex
from typing import Annotated, Any

import redis
import typer

import quoit
from quoit.base.limits import BULK_BYTES_DEFAULT
from quoit.cli.clients import call
from quoit.cli.columns import aligned
from quoit.cli.server import DEFAULT_URL, AsJson, Server, Url
from quoit.cli.shared import (
    FAILED,
    NOT_FOUND,
    UNHEALTHY,
    USAGE,
    fail,
    new_app,
    print_json,
    print_line,
    run_app,
)
from quoit.data.errors import TOO_LONG_TO_READ, TOO_MUCH
from quoit.data.glob import Glob

__all__ = ["main"]

app = new_app("List contracts, or try them on the keys. Example: quoit contract ls", group=True)

_FIGURES = ("calls", "refusals", "time_us")
_SCAN_COUNT = 500
_TOO_SLOW = "the command ran for too long"
"""If a contract has taken the time, the error begins with REFUSED instead."""
_TOO_LARGE = (TOO_LONG_TO_READ.removeprefix("ERR "), TOO_MUCH.removeprefix("ERR "), _TOO_SLOW)


def _text(raw: bytes) -> str:
    return raw.decode("utf-8", "backslashreplace")


def _database(server: Server) -> int:
    return int(server.client.connection_pool.connection_kwargs.get("db", 0))


def _summed(rows: list[list[Any]]) -> list[dict[str, Any]]:
    """The contracts in a reply to CONTRACTS, each with the sums of all shards."""
    found: dict[bytes, dict[str, Any]] = {}
    for name, library, keys, *figures in rows:
        names = {"name": _text(name), "library": _text(library), "keys": _text(keys)}
        contract = found.setdefault(name, names | dict.fromkeys(_FIGURES, 0))
        for figure, count in zip(_FIGURES, figures, strict=True):
            contract[figure] += count
    return list(found.values())


@app.command()
def ls(url: Url = DEFAULT_URL, json: AsJson = False) -> None:
    """List the contracts, with the calls, refusals and time that today's leaders have counted."""
    server = Server(url, json)
    server.warn_if_new()
    # Only database 0 is in all shards. A user may begin there, even without the right to SELECT it.
    server.client.connection_pool.connection_kwargs["db"] = 0
    server.warn_if_partial()
    contracts = _summed(server.call("CONTRACTS"))
    if json:
        print_json("Contracts", contracts)
    elif not contracts:
        print("no library has a contract")
    else:
        rows = [("NAME", "LIBRARY", "KEYS", "CALLS", "REFUSALS", "TIME")]
        rows += [
            (one["name"], one["library"], one["keys"], f"{one['calls']:,}", f"{one['refusals']:,}",
             f"{one['time_us'] / 1000:,.1f} ms")
            for one in contracts
        ]  # fmt: skip
        for line in aligned("<<<>>>", rows):
            print_line(line)


def _keys(server: Server, pattern: str) -> Iterator[bytes]:
    cursor = 0
    while True:
        cursor, keys = server.call("SCAN", cursor, "MATCH", pattern, "COUNT", _SCAN_COUNT)
        yield from keys
        if int(cursor) == 0:
            return


def _unless_too_large(client: redis.Redis, command: str, key: bytes, *words: Any) -> Any:
    """The reply to a command, or False if the key is too large for it. Other errors name the key."""
    try:
        return call(client, command, key, *words)
    except redis.ResponseError as error:
        if str(error).startswith(_TOO_LARGE):
            return False
        error.args = (f"{error} (key {_text(key)!r})",)
        raise


def _fits(payload: Any) -> bool:
    """Whether RESTORE can take this result of DUMP. A store closes the connection for a longer argument."""
    return bool(payload) and len(payload) <= BULK_BYTES_DEFAULT


def _copy(server: Server, copy: redis.Redis, pattern: str) -> set[bytes]:
    """Copy the keys that match `pattern`. Returns those that are too large for that."""
    skipped = set()
    for key in _keys(server, pattern):
        with server.failing():
            payload = _unless_too_large(server.client, "DUMP", key)
        left_ms = server.call("PTTL", key)
        # The key may have been deleted since the scan.
        if payload is None or left_ms == -2:
            continue
        ttl_ms = 0 if left_ms < 0 else left_ms + 1
        if not (
            _fits(payload) and _unless_too_large(copy, "RESTORE", key, ttl_ms, payload, "REPLACE")
        ):
            skipped.add(key)
    return skipped


def _refusal(copy: redis.Redis, key: bytes, payload: bytes, until_ms: int) -> str:
    """Write a key again from its DUMP and PEXPIRETIME. Returns the error if that is refused."""
    try:
        call(copy, "RESTORE", key, max(until_ms, 0), payload, "REPLACE", "ABSTTL")
    except redis.ResponseError as error:
        return str(error)
    return ""


def _has_passed(copy: redis.Redis, until_ms: int) -> bool:
    """Whether the copy's clock has reached this result of PEXPIRETIME."""
    if until_ms < 0:
        return False
    seconds, microseconds = call(copy, "TIME")
    return bool(until_ms <= seconds * 1000 + microseconds // 1000)


def _load(copy: redis.Redis, file: Path, source: bytes, as_json: bool) -> list[bytes]:
    """Load the library from a file, and return the patterns of its contracts."""
    try:
        call(copy, "FUNCTION", "LOAD", source)
    except redis.ResponseError as error:
        fail(USAGE, "USAGE", f"{file} is not a valid library: {error}", as_json=as_json)
    patterns = [row[2] for row in call(copy, "CONTRACTS")]
    if not patterns:
        fail(USAGE, "USAGE", f"{file} has no contract",
             "add one with redis.register_contract{name=, keys=, callback=}", as_json=as_json)  # fmt: skip
    return patterns


@app.command()
def test(
    file: Annotated[Path, typer.Argument(help="A library of Lua functions with contracts.")],
    url: Annotated[
        str, typer.Argument(envvar="QUOIT_URL", help="Address of any node, or file:DIRECTORY.")
    ] = DEFAULT_URL,
    keys: Annotated[str, typer.Option(help="Copy only the keys that match this pattern.")] = "*",
    json: AsJson = False,
) -> None:
    """List the keys that a library's contracts would refuse; the exit code is 1 if there are any. This copies
    the database into memory, and writes each key again there. The store itself is only read."""
    try:
        source = file.read_bytes()  # A pipe can be read only once.
    except OSError as error:
        fail(NOT_FOUND, "NOT_FOUND", f"cannot read {file}: {error.strerror}", as_json=json)
    place = f"memory:contract-{token_hex(8)}"
    copy = quoit.connect(place)
    # A mistake in the file should show before the copy begins, but the contracts must not see the copying.
    _load(copy, file, source, json)
    call(copy, "FUNCTION", "FLUSH")
    server = Server(url, json)
    server.warn_if_new()
    is_partial = server.warn_if_partial()
    # A contract may select its own database by number.
    copy = quoit.connect(f"{place}?db={_database(server)}")
    try:
        skipped = _copy(server, copy, keys)
    except redis.ResponseError as error:
        fail(FAILED, "REFUSED", f"cannot copy the keys: {error}",
             "the store must be one of quoit", as_json=json)  # fmt: skip
    patterns = _load(copy, file, source, json)
    checked: dict[bytes, str] = {}
    for key in sorted({key for one in patterns for key in copy.scan_iter(one, _SCAN_COUNT)}):
        # The key may have expired, or the contracts of earlier keys may have changed it.
        until_ms = call(copy, "PEXPIRETIME", key)
        payload = _unless_too_large(copy, "DUMP", key)
        if _fits(payload):
            why = _refusal(copy, key, payload, until_ms)
            if why.startswith(_TOO_SLOW):
                skipped.add(key)
            # If it has expired meanwhile, the contracts may have seen no write, or a deletion.
            elif not _has_passed(copy, until_ms):
                checked[key] = why
        elif payload is not None:
            skipped.add(key)
    for name in map(_text, sorted(skipped)):
        print(f"quoit: {name!r} is too large to copy, and is not checked", file=sys.stderr)
    refused = [(_text(key), why) for key, why in checked.items() if why]
    if json:
        listed = [{"key": key, "error": why} for key, why in refused]
        print_json("ContractTest", {"checked": len(checked), "refused": listed})
    else:
        for key, why in refused:
            print_line(f"{key}: {why}")
        total = "1 key" if len(checked) == 1 else f"{len(checked):,} keys"
        print(f"{len(refused):,} of {total} with a contract would be refused")
    if refused:
        raise typer.Exit(FAILED)
    if is_partial or any(Glob(pattern).matches(key) for pattern in patterns for key in skipped):
        raise typer.Exit(UNHEALTHY)


def main(argv: list[str]) -> int:
    """Run the command and return its exit code."""
    return run_app(app, argv, "contract")
