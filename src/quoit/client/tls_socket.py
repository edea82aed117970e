"""Keeps a TLS socket from bypassing its encryption while another thread closes it.

Python's `SSLSocket.shutdown` turns encryption off first, and lets other threads run before the system has
shut the socket down. Whatever they send meanwhile, such as a value or a password, goes out as it is. And
until the socket is closed, they receive encrypted bytes, which a parser takes for the rest of a value.
"""

import errno
import os
from ssl import SSLSocket
from typing import Any

__all__ = ["keep_encrypted"]

_METHODS = ("shutdown", "recv", "recv_into")


class _Socket(SSLSocket):
    def shutdown(self, how: int) -> None:
        """Shut the socket down before its encryption ends. The second system call can raise OSError, which
        redis-py ignores."""
        super(SSLSocket, self).shutdown(how)
        super().shutdown(how)

    def recv(self, buflen: int = 1024, flags: int = 0) -> Any:
        return super().recv(buflen, flags) if flags else self._decrypt(buflen, None)

    def recv_into(self, buffer: Any, nbytes: int | None = None, flags: int = 0) -> Any:
        if flags:
            return super().recv_into(buffer, nbytes, flags)
        return self._decrypt(nbytes or len(buffer), buffer)

    def _decrypt(self, size: int, buffer: Any) -> Any:
        """Like `read`, but after a shutdown this fails as a closed socket does."""
        try:
            return self.read(size, buffer)
        except ValueError as error:
            if self._sslobj is not None:  # type: ignore[attr-defined]
                raise
            raise OSError(errno.EBADF, os.strerror(errno.EBADF)) from error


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
