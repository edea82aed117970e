"""Exceptions of quoit's clients. They derive from those of redis-py."""

import redis

__all__ = ["ChangesGone", "DirectoryUnusable", "OutcomeUnknown"]


class OutcomeUnknown(redis.ConnectionError):
    """The write was applied once or not at all, and the client could not learn which in time. If the message
    says that it was applied, only its reply is lost. Wait a second and read the data before you repeat it."""


class DirectoryUnusable(redis.ConnectionError):
    """No server can run for the directory. The message says why. Nothing was changed."""


class ChangesGone(redis.ResponseError):
    """The store no longer has the changes behind a consumer's offset, or it is another store."""
