"""A place in a bucket of an object store. obstore finds the endpoint and the credentials in the environment,
under the names that each cloud uses."""

import os
import re
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from datetime import timedelta
from typing import Any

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
"""No attempt begins after `retry_timeout`, so a request ends within 75 seconds and one pause."""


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
        # With any options for its client, obstore no longer reads this variable.
        allows_http = os.environ.get("AWS_ALLOW_HTTP", "").lower() in ("1", "true")
        client: Any = {**_TIMEOUTS, "allow_http": allows_http}
        with self._errors():
            self._store = from_url(url, client_options=client, retry_config=_RETRIES)

    def create(self, name: str, data: bytes) -> bool:
        with self._errors(), suppress(AlreadyExistsError):
            self._store.put(name, data, mode="create")
            return True
        return False

    def read(self, name: str) -> bytes | None:
        with self._errors(), suppress(FileNotFoundError):
            return bytes(self._store.get(name).bytes())
        return None

    def has(self, name: str) -> bool:
        with self._errors(), suppress(FileNotFoundError):
            self._store.head(name)
            return True
        return False

    def ages(self, folder: str = "") -> dict[str, float]:
        with self._errors():
            found, now_s = self._store.list_with_delimiter(folder or None)["objects"], time.time()
        return {one["path"]: now_s - one["last_modified"].timestamp() for one in found}

    def folders(self) -> list[str]:
        with self._errors():
            return list(self._store.list_with_delimiter()["common_prefixes"])

    def delete(self, name: str) -> None:
        with self._errors(), suppress(FileNotFoundError):
            self._store.delete(name)

    @contextmanager
    def _errors(self) -> Iterator[None]:
        try:
            yield
        except (OSError, ValueError, BaseError) as error:
            raise _explained(self.url, error) from error


def _explained(url: str, error: Exception) -> BackupError:
    """obstore has one exception for most failures, so this reads its text."""
    text = str(error)
    status = re.search(r"status code: (\d+)[\w ]*", text)
    # The rest of a server's answer may repeat the request with its session token.
    code = re.search(r"<Code>(\w+)</Code>", text)
    reason = code[1] if code else status[0] if status else text.partition("\n")[0]
    is_refused = isinstance(error, PermissionDeniedError | UnauthenticatedError)
    if is_refused or (status and status[1] in ("401", "403")):
        return Refused(f"{url} refuses access ({reason}); check the credentials and their rights")
    if isinstance(error, FileNotFoundError) or (status and status[1] == "404"):
        return Refused(f"the bucket of {url} does not exist ({reason}); create it first")
    if "BadScheme" in text:
        return Refused(f"the endpoint of {url} has no TLS; to accept that, set AWS_ALLOW_HTTP=true")
    if "error sending request" in reason:
        server = re.search(r"https?://([^/\s]+)", reason)
        reason = f"{server[1] if server else 'its server'} does not answer"
    return Unreachable(
        f"cannot use {url}: {reason}; check the endpoint, the region and the network"
    )
