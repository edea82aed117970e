"""Keeps a TLS socket from bypassing its encryption, or using another file, while it is being closed.

Python's `SSLSocket.shutdown` turns encryption off first, and lets other threads run before the system has
shut the socket down. Whatever they send meanwhile, such as a value or a password, goes out as it is. And
until the socket is closed, they receive encrypted bytes, which a parser takes for the rest of a value.

OpenSSL has its own copy of the descriptor's number, and uses it again after each wait. If another thread or a
signal handler has closed the socket by then, the number may belong to a file of the program. OpenSSL would
write the rest of a value into that file, or read from it.

While Python wraps a socket, two objects own its descriptor for a moment. After an exception of a signal
handler, both would close it, and the second one could close a file of the program.
"""

import errno
import os
from collections.abc import Callable
from socket import socket
from ssl import SSLSocket
from traceback import walk_tb
from typing import Any

__all__ = ["keep_encrypted", "wrap_safely"]

_METHODS = ("shutdown", "recv", "recv_into")


class _Socket(SSLSocket):
    def shutdown(self, how: int) -> None:
        """Shut the socket down before its encryption ends. The second system call can raise OSError, which
        redis-py ignores."""
        super(SSLSocket, self).shutdown(how)
        super().shutdown(how)

    def send(self, data: Any, flags: int = 0) -> Any:
        return self._with_descriptor(super().send, data, flags)

    def recv(self, buflen: int = 1024, flags: int = 0) -> Any:
        return super().recv(buflen, flags) if flags else self._decrypt(buflen, None)

    def recv_into(self, buffer: Any, nbytes: int | None = None, flags: int = 0) -> Any:
        if flags:
            return super().recv_into(buffer, nbytes, flags)
        return self._decrypt(nbytes or len(buffer), buffer)

    def _decrypt(self, size: int, buffer: Any) -> Any:
        """Like `read`, but after a shutdown this fails as a closed socket does."""
        try:
            return self._with_descriptor(self.read, size, buffer)
        except ValueError as error:
            if self._sslobj is not None:  # type: ignore[attr-defined]
                raise
            raise OSError(errno.EBADF, os.strerror(errno.EBADF)) from error

    def _with_descriptor(self, call: Callable[..., Any], *args: Any) -> Any:
        """The result of `call`, during which the descriptor stays open. Python frees it only when the
        socket's files are closed, too."""
        with self.makefile("rb", buffering=0):
            if self._closed:  # type: ignore[attr-defined]
                # `close` may have looked for files before this one existed.
                raise OSError(errno.EBADF, os.strerror(errno.EBADF))
            return call(*args)


def keep_encrypted(sock: object) -> None:
    """Protect `sock`, unless a library has replaced the methods concerned. gevent and Eventlet do that, and
    run no other task during a shutdown."""
    kind = type(sock)
    if not issubclass(kind, SSLSocket) or SSLSocket.__module__ != "ssl":
        return
    if kind is SSLSocket:
        sock.__class__ = _Socket
    elif all(getattr(kind, name) is getattr(SSLSocket, name) for name in _METHODS):
        # truststore has a subclass for each context.
        sock.__class__ = type(kind.__name__, (_Socket, kind), {})


def wrap_safely(wrap: Callable[[socket], Any], plain: socket) -> Any:
    """The TLS socket that `wrap` makes of `plain`. After an exception, only one has the descriptor."""
    try:
        return wrap(plain)
    except BaseException as error:
        for frame, _ in walk_tb(error.__traceback__):
            made = frame.f_locals.get("self") if frame.f_globals.get("__name__") == "ssl" else None
            if isinstance(made, SSLSocket) and made.fileno() == plain.fileno() >= 0:
                made.detach()
        del frame  # It refers to this frame, and the cycle would keep the TLS context.
        raise
