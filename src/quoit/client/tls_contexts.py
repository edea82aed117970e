"""Lets the connections of a pool share their TLS context when they open together.

redis-py up to 8.1 reads all certificates of the system for each connection, and the event loop stands still
meanwhile. With a hundred tasks, that takes longer than their logins may. Later releases have a cache, but
threads that begin together all miss it.
"""

import os
import threading
import time
from collections.abc import Callable
from dataclasses import dataclass
from stat import S_ISDIR, S_ISREG
from typing import Any
from weakref import WeakKeyDictionary

from redis.asyncio.connection import RedisSSLContext
from redis.connection import SSLConnection

from quoit.client.clock import real_s
from quoit.client.interrupts import raise_own

__all__ = ["for_threads", "load"]

_SHARED_S = 10.0
"""After this time, a new connection sees changes of the system's certificates and in `ssl_ca_path`."""
_BUILD_S = 2.0
"""How long threads wait for the one that builds their context."""
_POLL_S = 0.02
_OPTIONS = ("ssl_", "ca_", "cert", "keyfile", "check_hostname")
"""The prefixes of the attributes that hold a synchronous connection's TLS options."""

_latest: WeakKeyDictionary[object, tuple[list[Any], float, Any]] = WeakKeyDictionary()
"""Pool -> what its latest context was made from, until when it is shared, and the context."""


def load(tls: RedisSSLContext, pool: object, files: list[tuple[int, int, int, int]] | None) -> None:
    """Give `tls` its context, unless it has one. `files` identifies the versions of the certificate files.
    Raises OSError if these cannot be used."""
    if type(tls) is not RedisSSLContext or tls.context:
        tls.get()
        return
    wanted = [files, *[getattr(tls, name, None) for name in tls.__slots__]]
    source, until_s, context = _latest.get(pool, ([], 0.0, None))
    if source == wanted and real_s() < until_s:
        tls.context = context
    else:
        _latest[pool] = wanted, real_s() + _SHARED_S, tls.get()


@dataclass(repr=False)
class _Build:
    """A context for threads.

    source   what it is made from, which may include a password
    until_s  until when others wait for it or, once it is there, use it
    thread   the thread that builds it
    context  None until it is built
    """

    source: list[Any]
    until_s: float
    thread: int
    context: Any = None


_builds: WeakKeyDictionary[object, _Build] = WeakKeyDictionary()
"""The latest build of each pool."""


def for_threads(connection: SSLConnection, pool: object, build: Callable[[], Any]) -> Any:
    """The pool's shared context, made with `build` if needed. None if this connection must not share one.

    This takes no lock, which a fork or a signal handler could leave locked. A race only costs another build.
    """
    import ssl  # A client without TLS also works in a Python that lacks this module.

    # A library that replaces the class may check the certificate after the handshake.
    if ssl.SSLContext.__module__ != "ssl":
        # Contexts from before gevent's patching fail, and redis-py's cache returns them while they exist.
        _builds.clear()
        return None
    source = _source(connection)
    if source is None:
        return None
    other = _builds.get(pool)
    while other is not None and other.source == source and real_s() < other.until_s:
        if other.context is not None:
            return other.context
        if other.thread == threading.get_ident():
            break  # A signal handler has interrupted the build, which cannot go on meanwhile.
        time.sleep(_POLL_S)
    own = _Build(source, real_s() + _BUILD_S, threading.get_ident())
    try:
        _builds[pool] = own
        own.context = build()
    finally:
        own.until_s = 0.0 if own.context is None else real_s() + _SHARED_S
    return own.context


def _source(connection: SSLConnection) -> list[Any] | None:
    """The process, options and file versions that determine a context, or None if it must not be shared."""
    # OCSP checks the certificate after the handshake.
    if connection.ssl_validate_ocsp or connection.ssl_validate_ocsp_stapled:
        return None
    paths = (connection.ca_certs, connection.ca_path, connection.certfile, connection.keyfile)
    try:
        files = [os.stat(path) for path in paths if path]
    except OSError as error:
        raise_own(error)
        return None
    if not all(S_ISREG(one.st_mode) or S_ISDIR(one.st_mode) for one in files):
        return None  # A pipe may give something else each time.
    return [
        os.getpid(),
        {name: one for name, one in vars(connection).copy().items() if name.startswith(_OPTIONS)},
        [(one.st_ino, one.st_size, one.st_mtime_ns, one.st_ctime_ns) for one in files],
    ]
