"""The Redis clients of the command line. They never retry, so the caller sees the outcome of each write, and
they give up after a few seconds."""

import os
import re
import socket
import ssl
import sys
from collections.abc import Sequence
from contextlib import suppress
from enum import Enum
from functools import cache
from typing import Any
from urllib.parse import quote, urlsplit

import redis
from redis.backoff import NoBackoff
from redis.retry import Retry

from quoit.base.words import url_host
from quoit.cli.admin_client import is_here, look_here
from quoit.cli.credentials import HOW_TO_TRUST, known
from quoit.cli.password import password_from_environment, user_from_environment
from quoit.client.nodes import NodeConnection, TlsFiles, TlsNodeConnection
from quoit.client.place import NODES, PORT, parse
from quoit.client.pool import Pool
from quoit.runtime.tls import NEEDS_TLS

__all__ = [
    "as_typed",
    "call",
    "connect",
    "connect_carefully",
    "connect_url",
    "for_commands",
    "is_verified",
]

ANSWER_S = 8.0
"""Longer than a node waits to learn the outcome of a write."""
CONNECT_S = 2.0
_PING = b"*1\r\n$4\r\nPING\r\n"
_REPLY_BYTES_MAX = 4096
_REDIS_PORT = 6379
"""Where redis-py connects if a URL has no port."""
_OF_PROGRAMS = ("max_age", "decode_responses")
"""Options that the URL of a program may have. Commands ignore them, because they need current bytes."""
_LOGIN = re.compile(r"^\w+://[^/?#]*@")
_REFUSED_BY_URLLIB = re.compile(r"[\[\]]|[^\x00-\x7f]")
"""Characters that `quoit.connect` accepts in a password, although urllib may refuse them."""
_ESCAPED = re.compile("[\udc80-\udcff]")
"""How Python represents the bytes that it could not decode."""


class _Check(Enum):
    """What a connection finds out about its node before it logs in."""

    AUTHORITY = "whether the known authorities verify it"
    NEEDS_TLS = "whether it needs TLS, because no node has said so yet"


def connect(port: int) -> redis.Redis:
    """A client of the node at `port` of this machine."""
    return redis.Redis(
        port=port, socket_timeout=ANSWER_S, socket_connect_timeout=CONNECT_S, retry=_never()
    )


def connect_url(url: str) -> redis.Redis:
    """A client of the node at `redis://[:PASSWORD@]HOST:PORT/DB`. If the URL has no password, the client
    takes it from the environment. Raises ValueError if the URL is invalid, and PermissionError if the
    password or the authority cannot be read. It uses TLS by the rules of admin_client.py. Of several
    hosts, it takes the first that answers. `_usual_port` replaces a missing port."""
    url = _LOGIN.sub(lambda login: _REFUSED_BY_URLLIB.sub(lambda one: quote(one[0]), login[0]), url)
    url, check = _with_tls(_of_one_host(url))
    parts = urlsplit(url)
    given = known.login if parts.scheme == "rediss" else password_from_environment
    password = None if parts.password else given()
    found: redis.Redis = redis.Redis.from_url(
        url,
        # A node that needs no password refuses one that comes without a user name.
        **(
            {"username": user_from_environment(), "password": as_typed(password)}
            if password
            else {}
        ),
        socket_timeout=ANSWER_S,
        socket_connect_timeout=CONNECT_S,
        retry=_never(),
    )
    # Only `quoit.connect` knows `wait`.
    for name in ("wait", *_OF_PROGRAMS):
        found.connection_pool.connection_kwargs.pop(name, None)
    if parts.scheme == "rediss":
        found.connection_pool.connection_class = _Verified if check is _Check.AUTHORITY else _Tls
    elif check is _Check.NEEDS_TLS:
        found.connection_pool.connection_class = _Asking
    return found


def connect_carefully(url: str) -> redis.Redis:
    """Like `connect_url`, for any store and for long work: as with `quoit.connect`, the client goes on if a
    node dies, and each write takes effect once."""
    url = for_commands(url)
    place = parse(url)
    if place.kind != NODES:
        return Pool.client(url)
    host, port = _best_of(place.hosts, url)
    scheme, _, rest = url.partition(":")
    probed, check = _with_tls(
        f"{scheme}://{f'[{host}]' if ':' in host else host}:{port}?{url.partition('?')[2]}"
    )
    scheme = probed.partition(":")[0]
    given = known.login if scheme == "rediss" else password_from_environment
    password = None if place.options.get("password") else given()
    options: dict[str, Any] = {}
    if check is _Check.AUTHORITY:
        options["connection_class"] = _VerifiedNode
    elif check is _Check.NEEDS_TLS:
        options["connection_class"] = _AskingNode
    if password:
        options |= {"username": user_from_environment(), "password": as_typed(password)}
    return Pool.client(f"{scheme}:{rest}", **options)


def for_commands(url: str) -> str:
    """The URL without the options that suit only programs."""
    address, _, query = url.partition("?")
    query = "&".join(one for one in query.split("&") if one.partition("=")[0] not in _OF_PROGRAMS)
    return f"{address}?{query}" if query else address


def _of_one_host(url: str) -> str:
    """The URL with one host and its port."""
    found = re.fullmatch(r"((?i:rediss?)://(?:[^/?]*@)?)([^/?@]+)([/?].*)?", url, re.DOTALL)
    if found is None:
        return url
    if "," in found[2]:
        host, port = _best_of(parse(url).hosts, url)
    elif (parts := urlsplit(url)).hostname and parts.port is None:
        host, port = parts.hostname, _usual_port(parts.hostname)
    else:
        return url
    return f"{found[1]}{f'[{host}]' if ':' in host else host}:{port}{found[3] or ''}"


def _best_of(hosts: Sequence[tuple[str, int]], url: str) -> tuple[str, int]:
    """The first of the URL's hosts that answers. If none does, a host that hangs up is preferred if it gets
    TLS anyway, because it may be a proxy that accepts nothing else. A silent host comes next, because it may
    only be busy, and can then say whether the cluster needs TLS."""
    hung_up, silent = [], []
    for one in hosts:
        if _accepts(*one):
            if len(hosts) == 1 or (answer := _pinged(*one)):
                return one
            if answer is None:
                silent.append(one)
            else:
                hung_up.append(one)
    proxies = [one for one in hung_up if not _begins_plain(url, one[0])]
    return (proxies or silent or hung_up or hosts)[0]


@cache
def _usual_port(host: str) -> int:
    """quoit's port, as for `quoit.connect`; but that of Redis, with a warning, if only that one is open."""
    if _accepts(host, PORT) or not _accepts(host, _REDIS_PORT):
        return PORT
    print(f"quoit: nothing answers at port {PORT} of {host}; using {_REDIS_PORT}", file=sys.stderr)
    return _REDIS_PORT


def _accepts(host: str, port: int) -> bool:
    with suppress(OSError), socket.create_connection((host, port), CONNECT_S):
        return True
    return False


def _with_tls(url: str) -> tuple[str, _Check | None]:
    """The URL, with rediss:// if the node needs it, and what each connection must check."""
    parts = urlsplit(url)
    host = parts.hostname or "localhost"
    if parts.scheme not in ("redis", "rediss") or "ssl_ca_" in parts.query:
        return url, None
    port, here, plain = parts.port or _REDIS_PORT, is_here(host), parts.scheme == "redis"
    if _begins_plain(url, host) and not (answer := _needs_tls(host, port)):
        return url, _Check.NEEDS_TLS if answer is None else None
    if here:
        look_here(os.environ.get("QUOIT_ADMIN") or "127.0.0.1:7400")
    if known.authorities():
        return "rediss:" + url.partition(":")[2], _Check.AUTHORITY
    if plain:
        raise PermissionError(f"{url_host(host)}:{port} needs TLS; {HOW_TO_TRUST}")
    return url, None


def _begins_plain(url: str, host: str) -> bool:
    """Whether a command connects to this host without TLS, unless the node demands it."""
    return url.lower().startswith("redis:") and (is_here(host) or not known.authorities())


def _needs_tls(host: str, port: int) -> bool | None:
    """Ask the node, before a password could go to it without TLS. Returns None if it does not answer. A
    busy node gets as much time for this as for a command."""
    answer = _pinged(host, port, is_patient=True)
    return answer == NEEDS_TLS if answer else None


def _pinged(host: str, port: int, *, is_patient: bool = False) -> bytes | None:
    """The beginning of the answer to a plain PING. Empty if the host hangs up, and None if it is silent."""
    try:
        with socket.create_connection((host, port), CONNECT_S) as probe:
            if is_patient:
                probe.settimeout(ANSWER_S)
            probe.sendall(_PING)
            return probe.recv(len(NEEDS_TLS))
    except ConnectionResetError:
        return b""
    except OSError:
        return None


class _Asking(redis.Connection):
    """A plain connection that sends no password before its node has answered without demanding TLS."""

    def _connect(self) -> socket.socket:
        sock: socket.socket = super()._connect()  # type: ignore[no-untyped-call]
        if not self.password:
            return sock
        try:
            sock.sendall(_PING)
            with sock.makefile("rb", buffering=0) as replies:
                reply = replies.readline(_REPLY_BYTES_MAX)
            if not reply.endswith(b"\n"):
                raise ConnectionResetError("the node has closed the connection")
            if reply.startswith(b"-ERR "):
                raise redis.ConnectionError(reply[5:].decode(errors="replace").strip())
        except BaseException:
            sock.close()
            raise
        return sock


class _AskingNode(NodeConnection, _Asking):
    """The same for `connect_carefully`."""


class _Tls(TlsFiles, redis.SSLConnection):
    """A connection that trusts the authorities of its URL and of the system."""


class _Verified(_Tls):
    """A connection that trusts the authorities of credentials.py."""

    def _connect(self) -> socket.socket:
        # redis-py 5.0 has no method for the handshake alone. `wrap_socket` detaches the plain socket, so
        # `with` closes it only after an error.
        with redis.Connection._connect(self) as sock:  # type: ignore[no-untyped-call]
            context, name = known.context(self.host)
            # Early versions of redis-py lack this option. Lower values would weaken the default.
            if getattr(self, "ssl_min_version", None) == ssl.TLSVersion.TLSv1_3:
                context.minimum_version = ssl.TLSVersion.TLSv1_3
            if self.certfile:
                context.load_cert_chain(self.certfile, self.keyfile, self.certificate_password)
            return context.wrap_socket(sock, server_hostname=name)


class _VerifiedNode(TlsNodeConnection, _Verified):
    """The same for `connect_carefully`."""


def is_verified(pool: redis.ConnectionPool) -> bool:
    """Whether these connections reach only nodes of the authorities in credentials.py."""
    return pool.connection_class in (_Verified, _VerifiedNode)


def as_typed(word: Any) -> Any:
    """The bytes of a word from the command line or the environment that is not UTF-8; else the word."""
    return os.fsencode(word) if isinstance(word, str) and _ESCAPED.search(word) else word


def call(client: redis.Redis, *words: Any) -> Any:
    """The reply to one command. Raises redis.RedisError."""
    return client.execute_command(*words)  # type: ignore[no-untyped-call]


def _never() -> Retry:
    return Retry(NoBackoff(), 0)
