"""The names of a database module (PEP 249). Exceptions, Row, adapters and converters are those of sqlite3."""

from sqlite3.dbapi2 import (
    PARSE_COLNAMES,
    PARSE_DECLTYPES,
    Binary,
    DatabaseError,
    DataError,
    Date,
    DateFromTicks,
    Error,
    IntegrityError,
    InterfaceError,
    InternalError,
    NotSupportedError,
    OperationalError,
    PrepareProtocol,
    ProgrammingError,
    Row,
    Time,
    TimeFromTicks,
    Timestamp,
    TimestampFromTicks,
    Warning,
    complete_statement,
    register_adapter,
    register_converter,
)  # fmt: skip

try:
    import apsw
except ModuleNotFoundError as error:
    raise ModuleNotFoundError(
        'SQL in quoit needs the package apsw; install it with: pip install "apsw>=3.55"',
        name="apsw",
    ) from error

from quoit.client.errors import OutcomeUnknown
from quoit.client.sql.connection import Connection, Cursor, connect
from quoit.client.sql.tasks import Queued

__all__ = [
    "PARSE_COLNAMES", "PARSE_DECLTYPES", "Binary", "Connection", "Cursor", "DataError", "DatabaseError",
    "Date", "DateFromTicks", "Error", "IntegrityError", "InterfaceError", "InternalError",
    "NotSupportedError", "OperationalError", "OutcomeUnknown", "PrepareProtocol", "ProgrammingError", "Row",
    "Time", "TimeFromTicks", "Timestamp", "TimestampFromTicks", "Warning", "apilevel", "complete_statement",
    "connect", "paramstyle", "redis_of", "register_adapter", "register_converter", "sqlite_version",
    "sqlite_version_info", "threadsafety",
]  # fmt: skip

apilevel = "2.0"
paramstyle = "qmark"
threadsafety = 2
sqlite_version = apsw.sqlite_lib_version()
sqlite_version_info = tuple(map(int, sqlite_version.split(".")))


def redis_of(session: object, *, mapper: object = None) -> Queued:
    """Like `Connection.redis`, for a Session or a Connection of SQLAlchemy. Each command joins the
    transaction that is open then, or begins one. A Session with several engines uses that of the class
    `mapper`."""
    from quoit.client.sql.sqlalchemy import Joining

    return Joining(session, mapper)
