"""HTTP requests to a node's admin port. They carry the password, which a port that other machines can reach
requires.

A request has TLS if its address begins with https://, or if it goes to another machine and an authority is
known (credentials.py). On this machine it is plain first, and is repeated with TLS if the node asks for that.
"""

import base64
import http.client
import ipaddress
import json
import os
import re
import ssl
import time
from http import HTTPStatus
from typing import Any
from urllib.parse import quote

from quoit.base.words import url_host
from quoit.cli.credentials import HOW_TO_TRUST, certificate_advice, known, unverified
from quoit.cli.password import HOW_TO_GIVE, password_from_environment, user_from_environment
from quoit.gateways.admin.keys import KEY_HEADER

__all__ = [
    "AdminError", "Unanswered", "WrongPort", "ask", "download", "fetch_authorities", "fetch_status",
    "is_here", "look_here",
]  # fmt: skip

_ASKS_FOR_MORE = (HTTPStatus.UNAUTHORIZED, HTTPStatus.UPGRADE_REQUIRED)
_CLOSED = (ConnectionResetError, BrokenPipeError, ssl.SSLEOFError, http.client.IncompleteRead)
_HOST = re.compile(r"[^\x00-\x20\x7f]+")
"""For other hosts, http.client raises InvalidURL, which is no ValueError."""
_RETRY_S = 0.1
_UNFIT_FOR_A_HEADER = re.compile(r"[\x00-\x08\x0a-\x1f\x7f]|[ \t]\Z")

_OTHER_CLUSTER = (
    "that node may belong to another cluster; check the address, the secret and cluster_id"
)


class AdminError(Exception):
    """The node answered with an error.

    status  the HTTP status
    code    the error's code for programs
    more    the whole error object, which may name the leader's address
    """

    def __init__(self, status: int, error: dict[str, Any]) -> None:
        super().__init__(str(error.get("message", f"the node answered {status}")))
        self.status = status
        self.code = str(error.get("code", ""))
        self.more = error


class Unanswered(OSError):
    """A POST was sent but got no response, so the node may have carried it out."""


class WrongPort(OSError):
    """Something other than the admin API has answered."""


def ask(admin: str, path: str, body: Any = None, timeout_s: float = 2.0) -> Any:
    """The JSON response of the node at `admin` (`host:port`) to a GET of `path`, or to a POST if there is a
    body. Raises OSError if no node answers, PermissionError if the password or the certificate is wrong,
    ValueError if `admin` is not an address, and AdminError if the node answers with an error."""
    data = download(admin, path, body, timeout_s)
    try:
        return json.loads(data)
    except json.JSONDecodeError as error:
        raise WrongPort(f"{admin} does not speak the admin API") from error


def download(admin: str, path: str, body: Any = None, timeout_s: float = 2.0) -> bytes:
    """Like `ask`, but return the response as bytes."""
    host, port = _place(admin)
    here = is_here(host)
    tls = admin.startswith("https://") or (
        not admin.startswith("http://")
        and (bool(known.token) or (not here and bool(known.authorities())))
    )
    if tls and here:
        look_here(admin, timeout_s)
    if not (tls or here) and password_from_environment():
        # A node that refuses plain requests must not cost the user the password's secrecy.
        probe = _Connection(host, port, timeout_s, None)
        if _exchange(probe, admin, "/livez", None, {})[0] == HTTPStatus.UPGRADE_REQUIRED:
            raise PermissionError(f"{url_host(host)}:{port} needs TLS; {HOW_TO_TRUST}")
    status, data = _request(admin, path, body, timeout_s, tls=tls)
    # A request that was refused like this has changed nothing.
    if not tls and here and status in _ASKS_FOR_MORE:
        if look_here(admin, timeout_s) or (
            status != HTTPStatus.UNAUTHORIZED and known.authorities()
        ):
            status, data = _request(admin, path, body, timeout_s, tls=True)
    if status == HTTPStatus.UPGRADE_REQUIRED:
        raise PermissionError(f"{url_host(host)}:{port} needs TLS; {HOW_TO_TRUST}")
    if status == HTTPStatus.UNAUTHORIZED:
        raise PermissionError(f"wrong or missing password for {admin}; {HOW_TO_GIVE}")
    if status >= HTTPStatus.BAD_REQUEST:
        raise AdminError(status, _error_of(data))
    return data


def is_here(host: str) -> bool:
    """Whether a connection to `host` stays on this machine."""
    try:
        address = ipaddress.ip_address(host)
    except ValueError:
        return host == "localhost"
    return address.is_loopback or address.is_unspecified


def look_here(admin: str, timeout_s: float = 2.0) -> bool:
    """Take the credentials from the directory of the node at `admin`, if that is on this machine. Returns
    whether that was possible. An authority that the user or a token has named is never replaced."""
    if known.token or os.environ.get("QUOIT_CA"):
        return False
    try:
        if not is_here(_place(admin)[0]):
            return False
        directory = fetch_authorities(admin, timeout_s).get("directory")
    except (OSError, ValueError, AdminError):
        return False
    return isinstance(directory, str) and known.read_directory(directory)


def fetch_authorities(admin: str, timeout_s: float = 10.0) -> dict[str, Any]:
    """What the node at `admin` says about its authorities. Anybody could have answered; no secret is sent.
    Raises the same errors as `ask`."""
    host, port = _place(admin)
    connection = _Connection(host, port, timeout_s, (unverified(), host))
    status, data = _exchange(connection, admin, "/v1/ca", None, {})
    if status >= HTTPStatus.BAD_REQUEST:
        raise AdminError(status, _error_of(data))
    found = json.loads(data)
    if not isinstance(found, dict) or not isinstance(found.get("pem"), str):
        raise WrongPort(f"{admin} does not speak the admin API")
    return found


class _Connection(http.client.HTTPConnection):
    """A connection with TLS, if `tls` is a context and the name that the certificate must have."""

    def __init__(
        self, host: str, port: int, timeout_s: float, tls: tuple[ssl.SSLContext, str] | None
    ) -> None:
        super().__init__(host, port, timeout=timeout_s)
        self._tls = tls

    def connect(self) -> None:
        super().connect()
        if self._tls is not None:
            self.sock = self._tls[0].wrap_socket(self.sock, server_hostname=self._tls[1])


def _place(admin: str) -> tuple[str, int]:
    address = admin.removeprefix("http://").removeprefix("https://")
    if "@" in address:
        # The password would be sent to a name server, as a part of the host.
        raise ValueError(f"an admin address cannot contain a user or a password; {HOW_TO_GIVE}")
    host, _, port = address.rstrip("/").rpartition(":")
    if not _HOST.fullmatch(host) or not port.isdecimal() or int(port) > 65_535:
        raise ValueError("this is not an address; write it as in 127.0.0.1:7400")
    return host.strip("[]"), int(port)


def _request(admin: str, path: str, body: Any, timeout_s: float, *, tls: bool) -> tuple[int, bytes]:
    host, port = _place(admin)
    password = known.login() if tls else password_from_environment()
    headers: dict[str, str | bytes] = {"Authorization": _login(password)} if password else {}
    if tls and known.token:
        headers["Quoit-Join-Token"] = quote(known.token, errors="surrogateescape")
    if key := known.key(tls=tls):
        headers[KEY_HEADER] = key
    connection = _Connection(host, port, timeout_s, known.context(host) if tls else None)
    return _exchange(connection, admin, path, body, headers)


def _login(password: str) -> bytes:
    """The Authorization header. As text, http.client would send it in Latin-1."""
    user = user_from_environment()
    # Older releases know only the first form. But a header cannot have control characters, and the error
    # would show the password. The node's parser also drops the spaces at the end of a header.
    if user == "default" and not _UNFIT_FOR_A_HEADER.search(password):
        return b"Bearer " + password.encode("utf-8", "surrogateescape")
    return b"Basic " + base64.b64encode(f"{user}:{password}".encode("utf-8", "surrogateescape"))


def _exchange(
    connection: _Connection, admin: str, path: str, body: Any, headers: dict[str, str | bytes]
) -> tuple[int, bytes]:
    """The status and body of the response. A node closes all connections after a freeze, so a request that
    cannot have changed anything gets a second attempt."""
    try:
        return _attempt(connection, admin, path, body, headers)
    except (*_CLOSED, WrongPort) as error:
        is_cut_off = body is None and isinstance(error.__cause__, _CLOSED)
        if isinstance(error, WrongPort) and not is_cut_off:
            raise
    # The node also closes the connections that come while it closes the old ones.
    time.sleep(_RETRY_S)
    return _attempt(connection, admin, path, body, headers)


def _attempt(
    connection: _Connection, admin: str, path: str, body: Any, headers: dict[str, str | bytes]
) -> tuple[int, bytes]:
    payload = None
    if body is not None:
        payload = json.dumps(body)
        headers["Content-Type"] = "application/json"
    may_be_applied = False
    try:
        connection.connect()
        may_be_applied = body is not None
        connection.request("GET" if body is None else "POST", path, payload, headers)
        response = connection.getresponse()
        return response.status, response.read()
    except ssl.SSLCertVerificationError as error:
        # A node that knows its cluster's authority ignores --ca.
        advice = _OTHER_CLUSTER if known.ca and known.node_key else HOW_TO_TRUST
        raise PermissionError(
            f"the certificate of {admin} is not trusted ({error.verify_message}); "
            f"{certificate_advice(error, advice)}"
        ) from None
    except (OSError, http.client.HTTPException) as error:
        if may_be_applied and not _is_wrong_port(connection, error):
            raise Unanswered(str(error)) from error
        if not (may_be_applied or isinstance(error, http.client.HTTPException)):
            raise
        raise WrongPort(f"{admin} does not speak the admin API") from error
    finally:
        connection.close()


def _is_wrong_port(connection: _Connection, error: Exception) -> bool:
    """Whether a POST that ended with `error` went to something other than an HTTP server. A Redis port hangs
    up on a POST, as a dying node does, but it answers a GET without headers."""
    if isinstance(error, ConnectionError):
        connection.close()
        try:
            connection.connect()
            connection.send(b"GET /livez HTTP/1.0\r\n\r\n")
            with http.client.HTTPResponse(connection.sock) as response:
                response.begin()
        except (OSError, http.client.HTTPException) as answer:
            return _is_another_protocol(answer)
    return _is_another_protocol(error)


def _is_another_protocol(error: Exception) -> bool:
    """Whether the answer began with a whole line that is not HTTP. A part of a line proves nothing, because
    a node may have died while it answered."""
    line = str(error) if isinstance(error, http.client.BadStatusLine) else ""
    return line.endswith("\n") and not line.startswith("HTTP/")


def _error_of(data: bytes) -> dict[str, Any]:
    try:
        error = json.loads(data)["error"]
    except (json.JSONDecodeError, KeyError, TypeError):
        return {}
    return error if isinstance(error, dict) else {}


def fetch_status(admin: str, timeout_s: float = 2.0) -> dict[str, Any]:
    """The NodeStatus of the node at `admin` (`host:port`). Raises the same errors as `ask`, but OSError in
    place of AdminError, and PermissionError if the user lacks the right."""
    try:
        found: dict[str, Any] = ask(admin, "/v1/status", timeout_s=timeout_s)
    except AdminError as error:
        if error.status == HTTPStatus.FORBIDDEN:
            raise PermissionError(str(error)) from None
        raise OSError(f"{admin} answered {error.status}") from error
    return found
