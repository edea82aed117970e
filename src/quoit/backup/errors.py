"""What can go wrong with backups. Each message says what to do next."""

from quoit.base.errors import QuoitError

__all__ = [
    "BackupError",
    "Conflict",
    "Damaged",
    "Incomplete",
    "Missing",
    "NoRoom",
    "NoStore",
    "NoSuchMoment",
    "NotDurable",
    "Refused",
    "Unavailable",
    "Unreachable",
    "Unreadable",
    "WrongKey",
]


class BackupError(QuoitError):
    """A place or a directory cannot be used, or the store has refused."""


class Conflict(BackupError):
    """The place has backups of another store, or the directory has data."""


class Damaged(BackupError):
    """An object is missing, or is not what was written."""


class Missing(Damaged):
    """The place says that it has no such object. A proxy may say that while its server is down."""


class Unreadable(Damaged):
    """The disk cannot read an object. On a network file system, that may pass."""


class NoRoom(BackupError):
    """The disk of a directory is full, or the quota is used up."""


class NotDurable(BackupError):
    """The new store is in its directory, but a power cut could undo that."""


class Incomplete(BackupError):
    """The remaining nodes are known to lack data, and nobody has accepted that."""


class NoStore(BackupError):
    """A directory is not the data directory of a node."""


class NoSuchMoment(BackupError):
    """No backup has the moment."""


class Refused(BackupError):
    """The bucket's address or credentials are wrong, or it lacks what backups need."""


class Unreachable(BackupError):
    """The bucket did not answer in time, or has failed."""


class WrongKey(BackupError):
    """The backups need a key, another key, or none."""


class Unavailable(BackupError):
    """The store did not answer in time, or a shard had no leader."""
