"""Exceptions of quoit's clients. They derive from those of redis-py."""

import contextlib
import re
from collections.abc import Iterator

import redis

__all__ = [
    "REFUSED_CERTIFICATE",
    "ChangesGone",
    "DirectoryUnusable",
    "OutcomeUnknown",
    "explaining_options",
    "in_seconds",
]

REFUSED_CERTIFICATE = re.compile(r"_ALERT_(?:UNKNOWN_CA|\w*CERTIFICATE)")
"""The TLS alerts with which a node refuses a client's certificate. It sends them only in the handshake, so it
has read no command. With TLS 1.3, the client sees them only when it waits for its first reply."""


class OutcomeUnknown(redis.ConnectionError):
    """The write was applied once or not at all, and the client could not learn which in time. If the message
    says that it was applied, only its reply is lost. Wait a second and read the data before you repeat it."""


class DirectoryUnusable(redis.ConnectionError):
    """No server can run for the directory. The message says why. Nothing was changed."""


class ChangesGone(redis.ResponseError):
    """The store no longer has the changes behind a consumer's offset, or it is another store."""


@contextlib.contextmanager
def explaining_options() -> Iterator[None]:
    """Add advice to the TypeError that a new connection raises for an unknown option. That happens in the
    first command, so the traceback does not show where the option came from."""
    try:
        yield
    except TypeError as error:
        if "unexpected keyword argument" not in str(error):
            raise
        raise TypeError(
            f"{error}; check the options in the store's address and those of the client. Besides those of "
            "redis-py, there are wait, max_age and, for a directory, idle_s"
        ) from error
    except UnboundLocalError as error:
        # Before 7.2, redis-py hides any exception in its check of `protocol`, even that of a signal handler.
        if error.__context__ is None or "variable 'p'" not in str(error):
            raise
        raise error.__context__ from None


def in_seconds(option: str, value: float | str) -> float:
    """The value of an option as a number. Raises a ValueError that names the option."""
    try:
        return float(value)
    except ValueError:
        raise ValueError(f"{option} must be a number of seconds, not {value!r}") from None
