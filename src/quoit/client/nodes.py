"""Connections to a cluster. Each goes to one node, and to another node when that one fails.

Every node serves every key, so a client needs only one connection. The connections of a pool share a list of
the nodes, so when one of them finds that a node has failed, the others avoid that node, too.
"""

import errno
import logging
import os
import re
import socket
from contextlib import suppress
from copy import copy
from functools import partial
from stat import S_ISREG
from typing import Any

import redis
from redis.asyncio.connection import Connection as AsyncConnection
from redis.asyncio.connection import SSLConnection as AsyncSSLConnection
from redis.connection import Connection, SSLConnection

from quoit.base.errors import UNREADABLE_TLS_FILE
from quoit.client import frozen, tls_contexts
from quoit.client.careful import BROKEN, AsyncCareful, Careful, async_retry, sync_retry
from quoit.client.clock import real_s
from quoit.client.errors import REFUSED_CERTIFICATE
from quoit.client.first_address import CUT_OFF, Order, Trial
from quoit.client.interrupts import is_own, raise_own
from quoit.client.kinds import Sent, name_of
from quoit.client.max_age import WITHOUT_DATA, Answers, milliseconds
from quoit.client.numbers import Numbers
from quoit.client.patience import TIMEOUT_S
from quoit.client.place import Place
from quoit.client.tls_socket import keep_encrypted, wrap_safely

__all__ = ["Hosts", "TlsFiles", "arguments", "async_arguments"]

_logger = logging.getLogger("quoit")
_CONNECT_S = 1.0
_KEEPALIVE = {"TCP_KEEPIDLE": 30, "TCP_KEEPALIVE": 30, "TCP_KEEPINTVL": 5, "TCP_KEEPCNT": 3}
"""A command that waits for ever notices a dead machine only through TCP's probes. redis-py sends them by
default only since 8.0. Linux has the first of these options, and macOS the second."""
_SILENCE_S = 45
"""After this time, the probes have failed. Nodes keep the receipt of a write for much longer."""
_REFUSALS = (redis.AuthenticationError, redis.ResponseError)
_UNTRUSTED = "has a certificate that this client does not accept"


class Hosts(Order):
    """The addresses of the nodes, the preferred one first.

    failures  the number of failed connections to each address, without logins that were `refused`
    stalls    how many of these failures suggest that the node is frozen or cut off
    answers   when each node answered last, if the pool accepts old data
    _lost     the addresses whose failure was logged, and to which no connection was made since
    _silences  for each address, how long interrupted logins have waited since its last connection or failure,
              and when the last of them ended
    """

    def __init__(self, hosts: tuple[tuple[str, int], ...]) -> None:
        super().__init__(hosts)
        self.answers = Answers(hosts)
        self.failures = dict.fromkeys(hosts, 0)
        self.stalls = dict.fromkeys(hosts, 0)
        self._lost: dict[tuple[str, int], None] = {}
        self._silences: dict[tuple[str, int], tuple[float, float]] = {}

    def avoid(self, host: tuple[str, int], *, is_lost: bool = True, is_stall: bool = True) -> None:
        """Count a failure of `host`, and move it to the end if it is the preferred one."""
        self.failures[host] += 1
        self.stalls[host] += is_stall
        self.refused(host, is_lost=is_lost)

    def refused(
        self, host: tuple[str, int], *, is_lost: bool = True, reason: str = "does not answer"
    ) -> None:
        """Let new connections prefer another address. The open ones stay, because they may work and could not
        be opened again: the node may be full, the password changed, or the name server down."""
        if is_lost and host not in self._lost and len(self.failures) > 1:
            self._lost[host] = None
            _logger.warning("quoit node %s:%d %s; trying the others", *host, reason)
        self.pass_over(host)

    def pass_over(self, host: tuple[str, int]) -> None:
        self._silences.pop(host, None)
        super().pass_over(host)

    def interrupted(self, host: tuple[str, int], since_s: float, limit_s: float | None) -> None:
        """A login that began at `since_s` was interrupted. Prefer the next node when such logins have waited
        for `limit_s` together. Otherwise a program with a shorter time limit would never leave a dead one.
        A trial ends at once, because the pool has a node that works."""
        now_s = real_s()
        waited_s, ended_s = self._silences.get(host, (0.0, since_s))
        waited_s += now_s - max(since_s, ended_s)
        self._silences[host] = waited_s, now_s
        if host == self.on_trial or (limit_s and waited_s >= limit_s):
            # The node may only be slow, so this counts no failure, which would close its other connections.
            self.pass_over(host)

    def reached(self, host: tuple[str, int]) -> None:
        """A connection to `host` was made."""
        self._silences.pop(host, None)
        if host in self._lost:
            self._lost.pop(host, None)
            _logger.info("quoit node %s:%d answers again", *host)


class _Node(Trial):
    """What synchronous and asyncio connections share.

    hosts       the list of nodes that the pool's connections share
    host, port  the node of the present or the latest connection
    _failures   the number of that node's failures when the connection was opened
    _told_s     when it told the node about the pool's answers from other nodes (max_age.py)
    """

    hosts: Hosts
    host: str
    port: int
    numbers: Numbers
    socket_connect_timeout: Any
    socket_keepalive: Any
    socket_keepalive_options: Any
    _failures = 0
    _told_s = 0.0
    _age_ms: int
    _bound: bool
    _limits_silence: bool
    _logs_in: bool
    _name: Any
    _sent: Sent
    _unread: float

    def limit_silence(self, blocks_s: float) -> None:
        # TCP sends no probes while a command is unacknowledged, but repeats it for 15 minutes. The limit must
        # not stay, because it also ends a connection whose node has only stopped reading a long pipeline.
        is_long = blocks_s >= _SILENCE_S
        if is_long == self._limits_silence:
            return
        if self.socket_keepalive and self.socket_keepalive_options == _probes():
            self._limits_silence = is_long
            limit_ms = _SILENCE_S * 1000 if is_long else 0
            # Only Linux has this option, and the connection may be closed or simulated.
            try:
                writer = getattr(self, "_writer", None)
                sock = writer.get_extra_info("socket") if writer else self._sock  # type: ignore[attr-defined]
                sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_USER_TIMEOUT, limit_ms)
            except (AttributeError, OSError) as error:
                raise_own(error)

    def preferences(self) -> tuple[Any, ...]:
        if not self._age_ms:
            return ()
        self._told_s = real_s()
        return self.hosts.answers.readonly((self.host, self.port), self._age_ms)

    def note_answer(self) -> None:
        # The messages of a subscriber are no answers.
        if not (self._logs_in or self._unread < 0 or self._shows_no_data()):
            self.hosts.answers.note((self.host, self.port))

    def _shows_no_data(self) -> bool:
        """Whether the reply that has just come depends on no key. A node that is cut off still gives such
        replies, and if they counted, no other node of its site could answer old reads afterwards."""
        if self._name:
            return not self._unread and name_of(self._name) in WITHOUT_DATA
        # Before the reply to EXEC, the node has only queued commands.
        return self._sent is Sent.ATOMIC and self._unread > 0

    def _must_move(self) -> bool:
        """Whether a connection that accepts old data has to be opened again: the pool prefers another node,
        or it has had an answer that this connection's node may not know. A subscriber stays, because it would
        lose messages, and redis-py asks before each of them."""
        # An asyncio subscriber calls `connect` within its own login, when it subscribes again.
        if not self._age_ms or self._bound or self._logs_in or self._unread < 0:
            return False
        host, hosts = (self.host, self.port), self.hosts
        return hosts.nearest() != host or hosts.answers.elsewhere_s(host) >= self._told_s

    def _is_behind(self) -> bool:
        # No pool checks the connection of a single client, whose pipelines may use another node.
        if not self._told_s or self.numbers.busy:
            return False
        return self.is_connected and self._must_move()  # type: ignore[attr-defined]

    def avoid(self, *, is_lost: bool = True, is_stall: bool = True) -> None:
        if self._logs_in and not is_stall:
            self.hosts.refused((self.host, self.port), is_lost=is_lost)
        else:
            self.hosts.avoid((self.host, self.port), is_lost=is_lost, is_stall=is_stall)

    def _note_failed_login(self, error: Exception) -> None:
        """Prefer another node. If this one may be gone, its other connections could hang, so they move."""
        if str(error) == CUT_OFF:
            self.hosts.refused((self.host, self.port), is_lost=False)
        elif "CERTIFICATE_VERIFY_FAILED" in str(error):
            # If the certificate has expired, the open connections work and could not be opened again.
            self.hosts.refused((self.host, self.port), reason=_UNTRUSTED)
        elif _spares_open_connections(error) or self._lacks_ports(error):
            self.hosts.refused((self.host, self.port))
        else:
            self.avoid(is_stall=self._is_stall(error))  # type: ignore[attr-defined]

    def _lacks_ports(self, error: Exception) -> bool:
        """Whether a login has failed because this machine has no free local port."""
        cause = error.__context__
        return isinstance(cause, OSError) and cause.errno == errno.EADDRNOTAVAIL

    def _note_interruption(self, error: BaseException, since_s: float) -> None:
        """Count the time of a login if `error` is a cancellation, or comes from a signal handler."""
        if not isinstance(error, Exception) or is_own(error):
            self.hosts.interrupted((self.host, self.port), since_s, self.socket_connect_timeout)

    def _is_suspect(self) -> bool:
        """Whether another connection to the same node has failed since this one was opened. If the node
        hangs, a command on this connection would wait for a whole time-out, too."""
        # An asyncio subscriber asks this within its own login, where it must not begin another one.
        return not self._logs_in and self.hosts.failures[self.host, self.port] != self._failures


_MALFORMED = (
    (
        r"\[X509(\] PEM lib|: NO_CERTIFICATE_OR_CRL_FOUND)",
        ["ca_certs"],
        "expected certificates in PEM",
    ),
    (
        r"\[SSL\] PEM lib|\[PEM|\[X509: KEY_VALUES_MISMATCH|\[SSL: NO_CERTIFICATE_ASSIGNED",
        ["certfile", "keyfile"],
        "expected a certificate and its own key in PEM",
    ),
)
"""How an error of `ssl` about a file's content begins, the options that may name it, and what to say."""


class TlsFiles:
    """Makes a TLS connection of redis-py name a file that it cannot use. The errors of `ssl` do not."""

    def _error_message(self, exception: BaseException) -> str:
        if isinstance(exception, FileNotFoundError | PermissionError | IsADirectoryError):
            for option in ("certfile", "keyfile", "ca_certs"):
                path = getattr(self, option)
                # This does not open the file, because a pipe can be read only once.
                if path and (os.path.isdir(path) or not os.access(path, os.R_OK)):
                    # A key that was given instead of its file must stay out of logs.
                    name = "" if _may_be_key(str(path)) else f" {path}"
                    return f"{UNREADABLE_TLS_FILE}{name} (ssl_{option}): {exception.strerror}"
        if _is_about_ca_data(exception, getattr(self, "ca_data", None)):
            reason = "expected certificates in PEM (str) or DER (bytes)"
            return f"{UNREADABLE_TLS_FILE} content in ssl_ca_data: {reason}"
        for sign, options, reason in _MALFORMED:
            if re.match(sign, str(exception)):
                files: dict[str, str] = {}
                for option in options:
                    # A value that is no file may be the key itself.
                    if (path := getattr(self, option)) and os.path.exists(path):
                        files.setdefault(path, option)
                names = [f"{path} (ssl_{option})" for path, option in files.items()]
                if names:
                    return f"{UNREADABLE_TLS_FILE} {' or '.join(names)}: {reason}"
        return str(super()._error_message(exception))  # type: ignore[misc]


def _is_about_ca_data(exception: BaseException, data: str | bytes | None) -> bool:
    """Whether `ssl_ca_data` is at fault. This loads it again, because a damaged chain causes the same errors
    there as in `ssl_certfile`."""
    import ssl  # A client without TLS also works in a Python that lacks this module.

    if data and isinstance(exception, ssl.SSLError):
        try:
            ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT).load_verify_locations(cadata=data)
        except (ssl.SSLError, TypeError):
            return True
    return False


def _may_be_key(text: str) -> bool:
    """Whether this looks like PEM or bare base64."""
    # The shortest key has 64 characters, and a URL turns `+` into a space.
    return re.search(r"-----BEGIN|[A-Za-z0-9+/ ]{64}", text) is not None


def _probes() -> dict[int, int]:
    """The options of `_KEEPALIVE` that this system has."""
    return {
        getattr(socket, name): value for name, value in _KEEPALIVE.items() if hasattr(socket, name)
    }


def _is_about_file(error: Exception) -> bool:
    """Whether one of the client's TLS files is at fault. Blaming a node would close its working connections,
    which could not be opened again."""
    return str(error).startswith(UNREADABLE_TLS_FILE)


def _is_too_old(error: Exception) -> bool:
    """Whether a node has refused a repeated write because of its age. It is healthy, and the others would
    say the same."""
    return "sent too long ago to be recognized" in str(error)


def _spares_open_connections(error: Exception) -> bool:
    """Whether a login has failed because the node is full or refuses the client's certificate, the name
    server is down, or the client has too many open files. An unknown host name does not count, because its
    machine may be gone."""
    cause = error.__context__
    if isinstance(cause, socket.gaierror):
        return cause.errno == socket.EAI_AGAIN
    # A lookup of glibc can report EBUSY when it cannot open a file.
    if isinstance(cause, OSError) and cause.errno in (errno.EMFILE, errno.ENFILE, errno.EBUSY):
        return True
    return "max number of clients" in str(error) or bool(REFUSED_CERTIFICATE.search(str(error)))


def _all_failed(errors: list[Exception]) -> Exception:
    """The exception to raise when no node could be reached."""
    if len(errors) == 1:
        return errors[0]
    return redis.ConnectionError("none of the nodes answers: " + " ".join(map(str, errors)))


class NodeConnection(_Node, Careful, Connection):
    """A connection for redis.Redis.

    _stalls  the number of its node's stalls when the connection was opened
    _cached_failures  the number of its node's failures when the connection was opened, or last emptied the
             cache because of one
    _logins  how many logins are under way. Each thread of a subscriber connects if it finds no connection
    _patience  the `socket_timeout` from before these logins
    """

    _stalls = _cached_failures = _logins = 0
    _patience: float | None = None

    def __init__(self, hosts: Hosts, max_age: float | None = None, **options: Any) -> None:
        self.hosts = hosts
        self._age_ms = milliseconds(max_age)
        host, port = next(iter(hosts))
        super().__init__(**{**options, "host": host, "port": port})

    def connect(self) -> None:
        # The pool calls this before it hands out the connection, and a subscriber before each message.
        must_leave = self.is_connected and (self._is_suspect() or self._must_move())
        if must_leave and not self._has_messages():
            self.disconnect()
        super().connect()

    def _connect(self) -> Any:
        try:
            self.host.encode("idna")
        except UnicodeError as error:
            raise_own(error)
            # The lookup would raise this error, which redis-py does not take for a failed connection.
            raise socket.gaierror(socket.EAI_NONAME, "This is not a valid host name") from None
        return super()._connect()

    def _lacks_ports(self, error: Exception) -> bool:
        if not super()._lacks_ports(error):
            return False
        # Unlike asyncio, redis-py reports only the error of a name's last address. On a machine without IPv6,
        # such an address causes the same error, which hides that the node is gone.
        try:
            found = socket.getaddrinfo(self.host, self.port, self.socket_type, socket.SOCK_STREAM)
        except OSError as failure:
            raise_own(failure)
            return False
        return len({family for family, *_ in found}) == 1

    def _is_suspect(self) -> bool:
        if self._unread < 0:
            # A subscriber loses messages when it moves, and notices by itself that its node has died.
            return self.hosts.stalls[self.host, self.port] != self._stalls
        return super()._is_suspect()

    def can_read(self, timeout: float = 0) -> bool:
        """The cache asks this before it uses a value that this connection has read. If another connection has
        failed at the same node, that node may be frozen and report no changes."""
        if self.has_cache:
            failures = self.hosts.failures[self.host, self.port]
            if failures != self._cached_failures:
                self.forget_cached()
                self._cached_failures = failures
        return super().can_read(timeout)

    def _has_messages(self) -> bool:
        """Whether this is a subscriber that has yet to read something."""
        try:
            return self._unread < 0 and self.can_read()
        except BROKEN:
            return False

    def _introduce(self) -> None:
        if self._begin_trial():
            self.send_command("CLUSTER", "INFO", check_health=False)
            info = None
            with suppress(redis.ResponseError):
                info = self.read_response()
            self._end_trial(info)
        super()._introduce()

    def connect_check_health(
        self, check_health: bool = True, retry_socket_connect: bool = True
    ) -> None:
        """Connect to the first node that answers, and log in."""
        if self.is_open():
            return
        errors: list[Exception] = []
        if self._usual_s:
            # The program has ended a blocking command with `disconnect`.
            self._wait_as_usual()
        present = self.socket_timeout
        patience = self._patience = self._patience if self._logins else present
        self._logins += 1
        try:
            for host in self._addresses():
                # A node that hangs still accepts connections, so the login needs a short time-out as well.
                self.socket_timeout = self.socket_connect_timeout
                self.host, self.port = host
                self._failures = self._cached_failures = self.hosts.failures[host]
                self._stalls = self.hosts.stalls[host]
                self._is_trial = host == self.hosts.on_trial
                since_s = real_s()
                try:
                    super().connect_check_health(check_health, retry_socket_connect=False)
                    self.hosts.reached(host)
                    break
                except _REFUSALS as error:
                    if not self._fails_trial(error):
                        raise
                    errors.append(error)
                except BROKEN as error:
                    if _is_about_file(error) or _is_too_old(error):
                        raise
                    errors.append(error)
                    self._note_failed_login(error)
                except BaseException as error:
                    self._note_interruption(error, since_s)
                    raise
            else:
                raise _all_failed(errors)
            # Each error forms cycles with the frames that it has left. They would keep this connection and
            # its TLS context, which fails in a child that gevent has patched (tls_contexts.py).
            for unused in errors:
                unused.__traceback__ = unused.__context__ = unused.__cause__ = None
            self.socket_timeout = patience
            self.update_current_socket_timeout(patience)
        except BaseException:
            # An exception of the program can come even after the login.
            self.disconnect()
            self.socket_timeout = patience
            raise
        finally:
            self._logins -= 1


class TlsNodeConnection(TlsFiles, NodeConnection, SSLConnection):
    """Like NodeConnection, with TLS."""

    def _connect(self) -> Any:
        sock = super()._connect()
        keep_encrypted(sock)
        return sock

    def _wrap_socket_with_ssl(self, sock: socket.socket) -> Any:
        context = tls_contexts.for_threads(self, self.hosts, self._new_context)
        if context is None:
            return wrap_safely(super()._wrap_socket_with_ssl, sock)
        return wrap_safely(partial(context.wrap_socket, server_hostname=self.host), sock)

    def _new_context(self) -> Any:
        if self.ca_path and hasattr(self, "_build_ssl_context"):
            # redis-py's cache overlooks a file that is overwritten in this directory, and returns the old
            # context for as long as anybody has it, as the pool does.
            return self._build_ssl_context()
        # redis-py up to 8.1 builds a context only to wrap a socket. An unconnected one has no handshake, so
        # other threads do not wait for this one's node.
        with socket.socket() as plain, wrap_safely(super()._wrap_socket_with_ssl, plain) as wrapped:
            return wrapped.context


class AsyncNodeConnection(_Node, AsyncCareful, AsyncConnection):
    """A connection for redis.asyncio.Redis."""

    def __init__(self, hosts: Hosts, max_age: float | None = None, **options: Any) -> None:
        self.hosts = hosts
        self._age_ms = milliseconds(max_age)
        host, port = next(iter(hosts))
        super().__init__(**{**options, "host": host, "port": port})

    def avoid(self, *, is_lost: bool = True, is_stall: bool = True) -> None:
        super().avoid(is_lost=is_lost, is_stall=is_stall)
        if is_lost and is_stall:
            frozen.suspect((self.host, self.port))

    def tls_for_probes(self) -> Any:
        """The TLS context that a new connection would use, or None."""
        return self._connection_arguments().get("ssl")

    def _listen(self) -> None:
        super()._listen()
        frozen.register(self)

    async def connect(self) -> None:
        # A subscriber stays, because it may have unread messages, and another task may be reading them.
        if self.is_connected and self._unread >= 0 and (self._is_suspect() or self._must_move()):
            await self.disconnect(nowait=True)
        await super().connect()

    async def _introduce(self) -> None:
        if self._begin_trial():
            await self.send_command("CLUSTER", "INFO", check_health=False)
            info = None
            with suppress(redis.ResponseError):
                info = await self.read_response()
            self._end_trial(info)
        await super()._introduce()

    async def connect_check_health(
        self, check_health: bool = True, retry_socket_connect: bool = True
    ) -> None:
        if self.is_open():
            return
        errors: list[Exception] = []
        if self._usual_s:
            self._wait_as_usual()
        patience, self.socket_timeout = self.socket_timeout, self.socket_connect_timeout
        try:
            for host in self._addresses():
                self.host, self.port = host
                self._failures = self.hosts.failures[host]
                self._is_trial = host == self.hosts.on_trial
                since_s = real_s()
                try:
                    await super().connect_check_health(check_health, retry_socket_connect=False)
                    self.hosts.reached(host)
                    return
                except _REFUSALS as error:
                    if not self._fails_trial(error):
                        raise
                    errors.append(error)
                except BROKEN as error:
                    if _is_about_file(error) or _is_too_old(error):
                        raise
                    errors.append(error)
                    self._note_failed_login(error)
                except BaseException as error:
                    self._note_interruption(error, since_s)
                    raise
            raise _all_failed(errors)
        finally:
            self.socket_timeout = patience


class AsyncTlsNodeConnection(TlsFiles, AsyncNodeConnection, AsyncSSLConnection):
    """Like AsyncNodeConnection, with TLS.

    _loaded  the inode, size and times of each certificate file when it was read; None before that
    """

    _loaded: list[tuple[int, int, int, int]] | None = None

    def __init__(self, hosts: Hosts, max_age: float | None = None, **options: Any) -> None:
        # redis-py 7.1 and older ignore a certificate whose key is in the same file.
        options["ssl_keyfile"] = options.get("ssl_keyfile") or options.get("ssl_certfile")
        super().__init__(hosts, max_age, **options)

    async def _connect(self) -> None:
        # If a file was deleted or is half written, the connection keeps what it has.
        with suppress(OSError):
            self._follow_files()
        tls_contexts.load(self.ssl_context, self.hosts, self._loaded)
        await super()._connect()

    def tls_for_probes(self) -> Any:
        with suppress(OSError):
            self._follow_files()
        return super().tls_for_probes()

    def _follow_files(self) -> None:
        """Read the certificates again if their files have changed. redis-py's asyncio connections read them
        only once, so they could never connect again after the cluster's secret has changed."""
        files = [os.stat(path) for path in (self.ca_certs, self.certfile, self.keyfile) if path]
        # A pipe can be read only once.
        if not all(S_ISREG(one.st_mode) for one in files):
            return
        found = [(one.st_ino, one.st_size, one.st_mtime_ns, one.st_ctime_ns) for one in files]
        if self._loaded not in (None, found):
            renewed = copy(self.ssl_context)
            renewed.context = None
            tls_contexts.load(renewed, self.hosts, found)
            self.ssl_context = renewed
        self._loaded = found


def arguments(place: Place) -> dict[str, Any]:
    """The class of the connections to these nodes, and the arguments for them."""
    return {
        "connection_class": TlsNodeConnection if place.tls else NodeConnection,
        "hosts": Hosts(place.hosts),
        "retry": sync_retry(),
        "socket_timeout": TIMEOUT_S,
        "socket_connect_timeout": _CONNECT_S,
        "socket_keepalive": True,
        "socket_keepalive_options": _probes(),
    }


def async_arguments(place: Place) -> dict[str, Any]:
    """Like `arguments`, for asyncio."""
    return {
        **arguments(place),
        "connection_class": AsyncTlsNodeConnection if place.tls else AsyncNodeConnection,
        "retry": async_retry(),
    }
