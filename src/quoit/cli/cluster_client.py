"""Requests to the cluster through any of its nodes. They follow redirections to the leader of the cluster's
record and wait while it has none. This module also has the options and formats that commands share."""

import sys
import time
from collections.abc import Callable, Sequence
from contextlib import suppress
from functools import cache
from typing import Annotated, Any

import typer

from quoit.base.words import ANYWHERE, url_host
from quoit.cli.admin_client import AdminError, Unanswered, ask, download
from quoit.cli.credentials import known
from quoit.cli.password import without_password
from quoit.cli.shared import (
    AUTH,
    CONFLICT,
    CONNECT,
    FAILED,
    NOT_FOUND,
    UNAVAILABLE,
    USAGE,
    admin_option,
    fail,
    how_to_reach,
)

__all__ = [
    "DEFAULT",
    "HOW_TO_REACH_LEADER",
    "Admin",
    "AsJson",
    "as_safe_as",
    "ask_cluster",
    "entries",
    "recommissioned_text",
    "since",
    "size",
]

DEFAULT = "127.0.0.1:7400"
HOW_TO_REACH_LEADER = (
    "if the leader runs, its admin port may answer only its own machine: run the command there, or set "
    "admin_host on all nodes"
)
Admin = Annotated[str, admin_option("Admin address of any node. For TLS, add --ca FILE.")]
AsJson = Annotated[bool, typer.Option("--json", help="Machine-readable output.")]

_PATIENCE_S = 15.0
_RETRY_S = 0.3
_SILENT_S = 2.0
"""After this time, a message says that the command is still waiting."""
_CODES = {
    400: USAGE, 403: AUTH, 404: NOT_FOUND, 409: CONFLICT, 421: UNAVAILABLE, 503: UNAVAILABLE,
}  # fmt: skip


def ask_cluster(
    admin: str,
    path: str,
    body: Any = None,
    *,
    as_json: bool = False,
    others: Sequence[str] = (),
    by: Callable[..., Any] = ask,
) -> Any:
    """The response to a GET, or to a POST if there is a body. If there is none, the command ends with an
    error. `others` are addresses to which a GET is sent when nobody answers at `admin` any more. Pass
    `by=download` for a response that is not JSON."""
    at = first = admin
    left = list(others)
    began = time.monotonic()
    deadline = began + _PATIENCE_S
    silent = not as_json
    unreached: dict[str, str] = {}
    named: set[str] = set()
    while True:
        try:
            return by(at, path, body, 10.0)
        except AdminError as error:
            leader = _beside(first, str(error.more.get("admin", "")))
            # Silent nodes may have used up the time, so each leader is tried at least once.
            is_new = bool(others and leader) and leader not in named
            named.add(leader)
            wait = error.status in (421, 503) and (is_new or time.monotonic() < deadline)
            if not wait:
                code, text = _CODES.get(error.status, FAILED), str(error)
                hint = "quoit status" if code == UNAVAILABLE else ""
                if leader in unreached:
                    text += f", but {leader} does not answer: {unreached[leader]}"
                    hint = HOW_TO_REACH_LEADER
                fail(code, error.code or "FAILED", text, hint, as_json=as_json)
            # A node that responds like this has changed nothing, so even a POST can be repeated.
            if silent and not is_new and time.monotonic() - began > _SILENT_S:
                silent = False
                what = "the cluster" if error.code == "NOT_YET" else "a leader"
                print(f"still waiting for {what}, for at most {_PATIENCE_S:.0f} s", file=sys.stderr)
            at = as_safe_as(first, leader) if leader else admin
            if error.status == 503 or at == admin:
                time.sleep(_RETRY_S)
        except PermissionError as error:
            fail(AUTH, "UNAUTHENTICATED", str(error), as_json=as_json)
        except Unanswered as error:
            fail(CONNECT, "MAYBE_APPLIED", f"{at} has not answered: {error}",
                 "the change may have been applied; check before you repeat it",
                 as_json=as_json)  # fmt: skip
        except (OSError, ValueError) as error:
            # A node names a leader that has died until the next one is elected.
            may_repeat = body is None or isinstance(error, ConnectionRefusedError)
            if at != admin:
                unreached[at.removeprefix("https://")] = str(error)
            if at != admin and may_repeat and time.monotonic() < deadline:
                at = admin
                time.sleep(_RETRY_S)
                continue
            if left and body is None and isinstance(error, OSError):
                if not named:
                    # No node has answered yet, so the wait for a leader has not begun.
                    began = time.monotonic()
                    deadline = began + _PATIENCE_S
                # The node that has just failed comes last, because it may take a whole time-out again.
                failed = at.rpartition("://")[2]
                left.sort(key=lambda other: _beside(first, other) == failed)
                at = admin = as_safe_as(first, left.pop(0))
                continue
            fail(
                CONNECT, "CANNOT_CONNECT", f"no node answers at {without_password(at)}: {error}",
                how_to_reach(error) if at == admin else HOW_TO_REACH_LEADER, as_json=as_json,
            )  # fmt: skip


def _beside(first: str, other: str) -> str:
    """The address `other`, which the node at `first` has named. Workers that listen everywhere may know each
    other only as 0.0.0.0, which would lead to the user's own machine instead of theirs."""
    host, _, port = other.rpartition(":")
    if host.strip("[]") not in ANYWHERE:
        return other
    return f"{first.rpartition('://')[2].rpartition(':')[0]}:{port}"


def as_safe_as(first: str, other: str) -> str:
    """The address `other`, with https:// if the user has written `first` so. Nodes name each other without a
    scheme, which means TLS only if an authority is known. Behind a proxy they may have no TLS at all.
    A host such as 0.0.0.0 is replaced by that of `first`."""
    other = _beside(first, other)
    if not first.startswith("https://") or "://" in other or known.authorities():
        return other
    try:
        # These errors say nothing against TLS. The request itself will meet them, too.
        with suppress(AdminError, ConnectionRefusedError, TimeoutError):
            download(f"https://{other}", "/livez")
    except (OSError, ValueError) as error:
        _warn_once(f"trying {other} without TLS: {error}")
        return other
    return f"https://{other}"


@cache
def _warn_once(text: str) -> None:
    print(f"quoit: warning: {text}", file=sys.stderr)


def entries(nodes: Sequence[dict[str, Any]]) -> list[str]:
    """The admin addresses of all connected nodes, from the response to GET /v1/nodes."""
    found = []
    for one in nodes:
        record = one["record"]
        host = url_host(record["host"])
        if one["connected"] and record["admin_port"]:
            found.append(f"{host}:{record['admin_port']}")
    return found


def recommissioned_text(node: dict[str, Any]) -> str:
    """What to say after the name of a recommissioned node, given its entry in GET /v1/nodes. The cluster's
    record calls it live even if it does not run."""
    if node["connected"] and node["seen"] == "live":
        return "is live"
    return "is recommissioned, but does not answer; see: quoit node ls"


def since(ms: int) -> str:
    """How long ago a Unix time in milliseconds was, as in `5 min`."""
    seconds = max(0, int(time.time() - ms / 1000))
    for unit, size in (("d", 86_400), ("h", 3_600), ("min", 60)):
        if seconds >= size:
            return f"{seconds // size} {unit}"
    return f"{seconds} s"


def size(amount: float) -> str:
    """A number of bytes with a unit, as in `1.5 MB`."""
    for unit in ("B", "kB", "MB", "GB"):
        if amount < 1000:
            return f"{amount:.0f} {unit}" if unit == "B" else f"{amount:.1f} {unit}"
        amount /= 1000
    return f"{amount:.1f} TB"
