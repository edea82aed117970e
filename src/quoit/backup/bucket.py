"""A place in a bucket of an object store. obstore finds the endpoint and the credentials in the environment,
under the names that each cloud uses."""

import os
import re
import time
from codecs import BOM_UTF8
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from datetime import timedelta
from typing import Any, TypeVar

from obstore.exceptions import (
    AlreadyExistsError,
    BaseError,
    PermissionDeniedError,
    UnauthenticatedError,
)
from obstore.store import from_url

from quoit.backup.errors import BackupError, Refused, Unreachable

__all__ = ["Bucket"]

_SCHEMES = ("s3", "gs", "az")
_TIMEOUTS = {"connect_timeout": timedelta(seconds=5), "timeout": timedelta(seconds=60)}
_RETRIES: Any = {"max_retries": 4, "retry_timeout": timedelta(seconds=15)}
_PATIENCE_S = 15.0
"""A request that has failed for so long is not repeated. So one without an answer ends within 75 seconds and
one pause."""
_PAUSE_S = 0.5
_BAD_TOKEN = ("ExpiredToken", "InvalidToken")
"""S3 sends these with status 400."""

T = TypeVar("T")


class _BadToken(Refused):
    """If the token has worked before, a new one may be on its way."""


class Bucket:
    """A Place at an address such as s3://BUCKET/FOLDER. The bucket must exist."""

    def __init__(self, url: str) -> None:
        scheme, _, rest = url.partition("://")
        # These messages do not repeat the address, which may contain a secret.
        if scheme not in _SCHEMES:
            raise Refused(
                f"{scheme}:// is no place for backups; name a directory, s3://, gs:// or az://"
            )
        if not re.fullmatch(r"[\w.-]+(/[^?#@]*)?", rest):
            raise Refused(
                f"write {scheme}://BUCKET/FOLDER, and put credentials into the environment"
            )
        self.url = url
        self._has_answered = False
        # With any options for its client, obstore no longer reads this variable.
        allows_http = os.environ.get("AWS_ALLOW_HTTP", "").lower() in ("1", "true")
        client: Any = {**_TIMEOUTS, "allow_http": allows_http}
        with self._errors():
            self._store = from_url(url, client_options=client, retry_config=_RETRIES)

    def create(self, name: str, data: bytes) -> bool:
        def put() -> bool:
            with suppress(AlreadyExistsError):
                self._store.put(name, data, mode="create")
                return True
            # obstore raises that also for status 409, which only says that another request was under way.
            with suppress(FileNotFoundError):
                self._store.head(name)
                return False
            raise Unreachable(f"cannot use {self.url}: it is busy with {name}; try again")

        return self._patiently(put)

    def read(self, name: str) -> bytes | None:
        return self._if_found(lambda: self._get(name))

    def has(self, name: str) -> bool:
        return self._if_found(lambda: self._store.head(name)) is not None

    def ages(self, folder: str = "") -> dict[str, float]:
        found = self._patiently(lambda: self._store.list_with_delimiter(folder or None))["objects"]
        now_s = time.time()
        return {one["path"]: now_s - one["last_modified"].timestamp() for one in found}

    def folders(self) -> list[str]:
        return list(self._patiently(self._store.list_with_delimiter)["common_prefixes"])

    def delete(self, name: str) -> None:
        self._if_found(lambda: self._store.delete(name))

    def _get(self, name: str) -> bytes:
        reply = self._store.get(name)
        is_page = reply.attributes.get("Content-Type", "").startswith("text/html")
        data = bytes(reply.bytes())
        # A proxy may send its own page with status 200. The object would count as damaged, and --keep would
        # remove what it needs. A tool may have uploaded real objects with this type, but none begins so.
        if is_page and data.removeprefix(BOM_UTF8).lstrip().startswith(b"<"):
            raise Unreachable(
                f"cannot use {self.url}: it has sent a web page instead of {name}; "
                "check the endpoint and the proxy"
            )
        return data

    def _if_found(self, request: Callable[[], T]) -> T | None:
        def attempt() -> T | None:
            with suppress(FileNotFoundError):
                return request()
            return None

        return self._patiently(attempt)

    def _patiently(self, request: Callable[[], T]) -> T:
        """Repeat a request that fails, because hours of work may depend on it. obstore gives up within a
        second, and does not repeat a write whose connection was reset or a reply that was cut off."""
        end_s = time.monotonic() + _PATIENCE_S
        while True:
            try:
                with self._errors():
                    result = request()
            except (Unreachable, _BadToken):
                # If it has never answered, the settings are probably wrong.
                if not self._has_answered or time.monotonic() >= end_s:
                    raise
                time.sleep(_PAUSE_S)
            else:
                self._has_answered = True
                return result

    @contextmanager
    def _errors(self) -> Iterator[None]:
        try:
            yield
        except (OSError, ValueError, BaseError) as error:
            raise _explained(self.url, error) from error
        except NotImplementedError as error:
            raise Refused(
                f"cannot use {self.url}: the environment turns off conditional writes, which backups need"
            ) from error
        except BaseException as error:
            # obstore panics if it cannot build a request, and no module exports the class of that error.
            if type(error).__name__ != "PanicException":
                raise
            raise Refused(
                f"cannot make a request to {self.url}; check that the endpoint in the environment begins "
                "with https:// or http://, and that no variable ends with a space or a line break"
            ) from error


def _explained(url: str, error: Exception) -> BackupError:
    """obstore has one exception for most failures, so this reads its text."""
    text = str(error)
    # The text names the endpoint, whose address may contain a password with any characters. This can remove
    # more than the password, so the status and the code come from the whole text.
    first_line = re.sub(r"(?<=://).*@", "", text.partition("\n")[0])
    status = re.search(r"status code: (\d+)[\w ]*", text)
    # The rest of a server's answer may repeat the request with its session token.
    code = re.search(r"<Code>(\w+)</Code>", text) or re.search(r"\(code: (\w+)\)", text)
    reason = code[1] if code else status[0] if status else first_line
    is_refused = isinstance(error, PermissionDeniedError | UnauthenticatedError)
    # S3 denies a deletion with status 200.
    is_refused |= reason in ("AccessDenied", *_BAD_TOKEN)
    if is_refused or (status and status[1] in ("401", "403")):
        kind = _BadToken if reason in _BAD_TOKEN else Refused
        return kind(f"{url} refuses access ({reason}); check the credentials and their rights")
    if isinstance(error, FileNotFoundError) or (status and status[1] == "404"):
        return Refused(f"the bucket of {url} does not exist ({reason}); create it first")
    if text.startswith("Generic URL error"):
        return Refused(f"{url} is not a valid address ({reason})")
    if "object with invalid path" in text:
        return BackupError(
            f"cannot list {url} ({reason}); rename or delete the objects whose names begin like that"
        )
    if "BadScheme" in text:
        return Refused(f"the endpoint of {url} has no TLS; to accept that, set AWS_ALLOW_HTTP=true")
    if "error sending request" in reason:
        server = re.search(r"https?://([^/\s]+)", reason)
        reason = f"{server[1] if server else 'its server'} does not answer"
    return Unreachable(
        f"cannot use {url}: {reason}; check the endpoint, the region and the network"
    )
