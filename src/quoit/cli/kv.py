"""`quoit kv` reads and writes keys from the command line."""

import base64
import sys
from typing import Annotated, Any

import typer

from quoit.cli.server import DEFAULT_URL, AsJson, Server, Url
from quoit.cli.shared import (
    CONFLICT,
    NOT_FOUND,
    fail,
    finite,
    new_app,
    print_json,
    print_line,
    run_app,
)

__all__ = ["main"]

app = new_app("Get, put, delete and list keys. Example: quoit kv put hello world", group=True)


@app.command()
def get(key: str, url: Url = DEFAULT_URL, json: AsJson = False) -> None:
    """Print the value of a key. The exit code is 4 if the key does not exist."""
    server = Server(url, json)
    server.warn_if_new()
    value = server.call("GET", key)
    if value is None:
        fail(NOT_FOUND, "NOT_FOUND", f"there is no key {key!r}", as_json=json)
    if json:
        print_json("Value", {"key": key, **_shown(value)})
        return
    sys.stdout.flush()
    sys.stdout.buffer.write(value)
    if sys.stdout.isatty():
        sys.stdout.buffer.write(b"\n")
    sys.stdout.buffer.flush()


def _shown(value: bytes) -> dict[str, str]:
    """The value for JSON: as text if it is UTF-8, else in base64."""
    try:
        return {"value": value.decode()}
    except UnicodeDecodeError:
        return {"value_base64": base64.b64encode(value).decode()}


@app.command()
def put(
    key: str,
    value: Annotated[str, typer.Argument(help="The value, or - to read standard input.")],
    ttl: Annotated[
        float, typer.Option(min=0, callback=finite, help="Expire after so many seconds; 0: never.")
    ] = 0,
    if_absent: Annotated[
        bool, typer.Option("--if-absent", help="Fail with exit code 5 if the key exists.")
    ] = False,
    url: Url = DEFAULT_URL,
    json: AsJson = False,
) -> None:
    """Store a value. The command returns once a quorum has it on disk."""
    data = sys.stdin.buffer.read() if value == "-" else value.encode("utf-8", "surrogateescape")
    words: list[Any] = ["SET", key, data]
    if ttl:
        words += ["PX", max(1, int(ttl * 1000))]
    if if_absent:
        words.append("NX")
    if Server(url, json).write(*words) is None:
        fail(CONFLICT, "CONFLICT", f"the key {key!r} exists already; nothing was changed",
             as_json=json)  # fmt: skip
    if json:
        print_json("Stored", {"key": key, "bytes": len(data)})


@app.command(name="del")
def delete(keys: list[str], url: Url = DEFAULT_URL, json: AsJson = False) -> None:
    """Delete keys. The exit code is 4 if none of them existed."""
    server = Server(url, json)
    server.warn_if_new()
    count = sum(server.write("DEL", key) for key in keys)
    if not count:
        fail(NOT_FOUND, "NOT_FOUND", "none of these keys exists", as_json=json)
    if json:
        print_json("Deleted", {"count": count})


@app.command()
def scan(
    pattern: Annotated[str, typer.Argument(help="A glob pattern, such as user:*")] = "*",
    limit: Annotated[int, typer.Option(min=0, help="List at most this many; 0: all.")] = 0,
    url: Url = DEFAULT_URL,
    json: AsJson = False,
) -> None:
    """List keys, one per line."""
    server = Server(url, json)
    server.warn_if_new()
    server.warn_if_partial()
    cursor: Any = 0
    shown: list[str] = []
    count = 0
    while True:
        cursor, keys = server.call("SCAN", cursor, "MATCH", pattern, "COUNT", 500)
        for key in keys[: limit - count] if limit else keys:
            count += 1
            text = key.decode("utf-8", "backslashreplace")
            if json:
                shown.append(text)
            else:
                print_line(text)
        if int(cursor) == 0 or (limit and count >= limit):
            break
    if json:
        print_json("Keys", shown)


def main(argv: list[str]) -> int:
    """Run the command and return its exit code."""
    return run_app(app, argv, "kv")
