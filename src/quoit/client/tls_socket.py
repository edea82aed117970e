"""Keeps a TLS socket from sending plain text while another thread closes it.

Python's `SSLSocket.shutdown` turns encryption off first, and lets other threads run before the system has
shut the socket down. Whatever they send meanwhile, such as a value or a password, goes out as it is.
"""

from ssl import SSLSocket

__all__ = ["keep_encrypted"]


class _Socket(SSLSocket):
    def shutdown(self, how: int) -> None:
        """Shut the socket down before its encryption ends. The second system call can raise OSError, which
        redis-py ignores."""
        super(SSLSocket, self).shutdown(how)
        super().shutdown(how)


def keep_encrypted(sock: object) -> None:
    """Protect `sock`, unless a library has replaced its class. gevent and Eventlet run no other task during
    a shutdown."""
    if type(sock) is SSLSocket and SSLSocket.__module__ == "ssl":
        sock.__class__ = _Socket
