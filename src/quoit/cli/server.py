"""The connection of a command such as `quoit kv` to the client port of a node."""

import os
import re
import sys
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from glob import escape, glob
from pathlib import Path
from typing import Annotated, Any, NoReturn
from urllib.parse import quote

import redis
import typer

import quoit
from quoit.base.errors import UNREADABLE_TLS_FILE, BadRequest
from quoit.cli.clients import as_typed, call, connect_carefully, connect_url, is_verified
from quoit.cli.credentials import certificate_advice, known
from quoit.cli.password import HOW_TO_GIVE, without_password
from quoit.cli.shared import (
    AUTH,
    CONNECT,
    FAILED,
    NOT_FOUND,
    UNAVAILABLE,
    USAGE,
    fail,
)
from quoit.client.errors import REFUSED_CERTIFICATE, DirectoryUnusable
from quoit.client.place import parse
from quoit.runtime.directory import has_only_backups
from quoit.runtime.nesting import check_not_nested
from quoit.runtime.paths import expanded

__all__ = ["DEFAULT_URL", "AsJson", "Server", "Url"]

Url = Annotated[
    str, typer.Option(envvar="QUOIT_URL", help="Address of any node, or file:DIRECTORY.")
]
AsJson = Annotated[bool, typer.Option("--json", help="Machine-readable output.")]
DEFAULT_URL = "redis://127.0.0.1:7379/0"

# The first word of the server's error -> (exit code, error code of --json).
_REFUSALS = {
    "CLUSTERDOWN": (UNAVAILABLE, "SHARD_NO_LEADER"),
    "TRYAGAIN": (UNAVAILABLE, "TRY_AGAIN"),
    "BUSY": (UNAVAILABLE, "OVERLOADED"),
    "UNKNOWN": (FAILED, "MAYBE_APPLIED"),
}
_BROKEN = re.compile(r"(?:Timeout|while) (?:reading|writing)|closed by server")
"""Only the text of redis-py's error tells a connection that has failed from one that was never made."""


def _node_in(directory: str) -> str:
    """The `file:` address of the node with this data directory, or of one of its workers, or "". Workers
    that are ready come first, because the others may have been removed."""
    for home in (directory, os.path.join(directory, "sealed")):
        workers = sorted(glob(os.path.join(escape(home), "worker-*[0-9]")))
        workers.sort(key=lambda worker: not os.path.exists(f"{worker}.ready"))
        for place in map(os.path.abspath, (home, *workers)):
            if os.path.exists(os.path.join(place, "node.json")):
                return f"file://{quote(place)}"
    return ""


def _is_nested(directory: str) -> bool:
    """Whether the client will refuse to create a store here, because of another one."""
    try:
        with suppress(OSError):
            check_not_nested(Path(directory))
    except BadRequest:
        return True
    return False


class Server:
    """A connection to one node. An error ends the command with the matching exit code. With `data_dir`, it
    goes to the socket in that directory, which needs no password. So it does if the password that it has
    found in a node's directory no longer works. A `careful` one goes on with another node if its own dies."""

    def __init__(
        self, url: str, as_json: bool, data_dir: str = "", *, careful: bool = False
    ) -> None:
        self.as_json = as_json
        node = _node_in(expanded(data_dir)) if data_dir else ""
        if data_dir and not node:
            from quoit.runtime.sealed_directory import why_no_node

            fail(NOT_FOUND, "NOT_FOUND", why_no_node(Path(expanded(data_dir))), as_json=as_json)
        self.url = url = node or url
        try:
            connect = connect_carefully if careful or url.startswith("file:") else connect_url
            self.client = quoit.connect(url) if data_dir else connect(url)
        except ValueError as error:
            self._bad_url(error)
        except PermissionError as error:
            fail(AUTH, "UNAUTHENTICATED", str(error), as_json=as_json)

    def warn_if_new(self) -> None:
        """Warn if the first command will create a store. After a typing error, it would pass for the real
        one."""
        if self.url.startswith("file:"):
            directory = parse(self.url).name
            is_new = not os.path.isdir(os.path.join(directory, "log"))
            if is_new and not (has_only_backups(Path(directory)) or _is_nested(directory)):
                from quoit.runtime.sealed_directory import why_hidden

                text = f"there is no store in {directory}; creating an empty one"
                print(f"quoit: warning: {why_hidden(Path(directory)) or text}", file=sys.stderr)

    def warn_if_partial(self) -> bool:
        """Warn if the address is the port for clients of Redis Cluster, and return whether it is. A SCAN
        there leaves out the shards that other nodes lead, without an error."""
        # Unlike INFO, HELLO needs no right. Before version 6.2, Redis refuses it: the command is unknown,
        # lacks an argument, or is not allowed.
        facts = self.call("HELLO", expected_error="command") or {}
        if isinstance(facts, list):
            facts = dict(zip(facts[::2], facts[1::2], strict=True))
        if facts.get(b"mode") != b"cluster":
            return False
        print(
            "quoit: warning: this is the port for clients of Redis Cluster, so the result may leave out "
            "shards that other nodes lead; use the ordinary port",
            file=sys.stderr,
        )
        return True

    def write(self, *words: Any) -> Any:
        """The reply to a command that changes something, and so may take effect without a reply."""
        return self.call(*words, writes=True)

    def call(self, *words: Any, writes: bool = False, expected_error: str = "") -> Any:
        """The reply to one command, or None for an error whose text contains `expected_error`."""
        with self.failing(writes=writes):
            try:
                return call(self.client, *map(as_typed, words))
            except (TypeError, ValueError) as error:
                self._check_url()
                fail(FAILED, "MAYBE_APPLIED", f"{words[0]} may have taken effect, but failed: {error!r}",
                     as_json=self.as_json)  # fmt: skip
            except redis.AuthenticationError:
                if not (node := self._own_node()):
                    raise
            except redis.ResponseError as error:
                if expected_error and expected_error in str(error):
                    return None
                raise
        self.url, self.client = node, quoit.connect(node)
        return self.call(*words, writes=writes, expected_error=expected_error)

    @contextmanager
    def failing(self, *, writes: bool = False) -> Iterator[None]:
        """Inside this block, an error of `client` ends the command."""
        try:
            yield
        except redis.AuthenticationError:
            fail(AUTH, "UNAUTHENTICATED", "wrong or missing password",
                 f"{HOW_TO_GIVE}, or give --url redis://:PASSWORD@HOST:PORT/DB",
                 as_json=self.as_json)  # fmt: skip
        except redis.exceptions.NoPermissionError as error:
            fail(AUTH, "FORBIDDEN", str(error), "QUOIT_USER names the user", as_json=self.as_json)
        except redis.ResponseError as error:
            self._refused(error)
        except DirectoryUnusable as error:
            fail(CONNECT, "CANNOT_CONNECT", str(error), as_json=self.as_json)
        except redis.RedisError as error:
            message = f"no answer from {without_password(self.url)}: {error}"
            broke = _BROKEN.search(str(error)) and not REFUSED_CERTIFICATE.search(str(error))
            if isinstance(error, quoit.OutcomeUnknown) or (writes and broke):
                fail(CONNECT, "MAYBE_APPLIED", message,
                     "the change may have been applied; check before you repeat it",
                     as_json=self.as_json)  # fmt: skip
            if isinstance(error, redis.InvalidResponse):
                fail(CONNECT, "CANNOT_CONNECT",
                     f"{without_password(self.url)} does not speak the Redis protocol",
                     "--url and QUOIT_URL take a node's Redis port (7379 by default), not its admin port",
                     as_json=self.as_json)  # fmt: skip
            if str(error).startswith(UNREADABLE_TLS_FILE):
                message = str(error)
            fail(CONNECT, "CANNOT_CONNECT", message,
                 certificate_advice(error)
                 or "check that a node runs (`quoit serve`), and that --url or QUOIT_URL names it",
                 as_json=self.as_json)  # fmt: skip

    def _check_url(self) -> None:
        """End the command if redis-py refuses the options of the URL, which it does only when it connects."""
        try:
            call(self.client, "PING")
        except (TypeError, ValueError) as error:
            self._bad_url(error)
        except redis.RedisError:
            return

    def _bad_url(self, error: Exception) -> NoReturn:
        if self.url.startswith("memory:"):
            fail(USAGE, "USAGE", "a store in memory exists only inside its program",
                 "to look at the data from here, let the program use file:./data",
                 as_json=self.as_json)  # fmt: skip
        shown = without_password(self.url)
        # The reason may quote a part of the password.
        why = f": {error}" if shown == self.url else "; check its port, password and options"
        fail(USAGE, "USAGE", f"{shown!r} is not an address{why}",
             "write it as in redis://127.0.0.1:7379/0 or file:./data", as_json=self.as_json)  # fmt: skip

    def _own_node(self) -> str:
        """The address of the directory whose authority has verified the node, if nobody has named a user."""
        # urlsplit refuses some passwords and lists of hosts.
        address, _, query = self.url.partition("?")
        if address.startswith("file:") or "@" in address or query:
            return ""
        pool = self.client.connection_pool
        node = _node_in(known.directory) if is_verified(pool) and known.is_owner else ""
        return node and f"{node}?db={pool.connection_kwargs.get('db', 0)}"

    def _refused(self, error: redis.ResponseError) -> NoReturn:
        text = str(error)
        code, kind = _REFUSALS.get(text.partition(" ")[0], (FAILED, "REFUSED"))
        # redis-py strips the first word from errors for which it has a class.
        if isinstance(error, redis.exceptions.ClusterDownError):
            code, kind = _REFUSALS["CLUSTERDOWN"]
        elif isinstance(error, redis.exceptions.TryAgainError):
            code, kind = _REFUSALS["TRYAGAIN"]
        if text.startswith("WRONGTYPE"):
            fail(
                code,
                kind,
                text,
                "in redis-cli, TYPE shows what the key holds",
                as_json=self.as_json,
            )
        fail(code, kind, text, as_json=self.as_json)
