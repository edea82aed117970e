"""Which connections of a node are encrypted: its certificates, its ports, and the cluster's setting `plain`.

A node without TLS accepts plain connections whatever the setting says, because nobody could reach it
otherwise. The socket in the data directory never has TLS.
"""

import asyncio
import os
import ssl
import time
from collections import Counter
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Any, Literal

import structlog

from quoit.base.errors import BadRequest
from quoit.cluster.status import TlsStatus
from quoit.runtime import pem
from quoit.runtime.descriptors import BACKLOG_MAX, others_possible, shortened
from quoit.runtime.options import NodeOptions, TlsOptions
from quoit.runtime.tls import NEEDS_TLS, Entrance
from quoit.wire.handshake import STRONG_SECRET_BYTES, secrets_in

if TYPE_CHECKING:
    from quoit.runtime.certificates import Certificates, Sources

__all__ = ["Encryption", "write_ca"]

Port = Literal["clients", "peers", "admin", "local admin"]

_LOOK_S = 1.0
"""How often a node reads its secret and the company's certificate again."""
_ANSWER_S = 2.0
"""How long plain connections to the admin port stay after `plain off`. One of them awaits the answer."""
_ADDRESSES_MAX = 20
_HTTP_ERROR = b'{"error": {"code": "TLS_NEEDED", "message": "this port needs TLS; use https://"}}'
_NEEDS_HTTPS = (
    b"HTTP/1.1 426 Upgrade Required\r\nUpgrade: TLS/1.3, HTTP/1.1\r\nConnection: close\r\n"
    b"Content-Type: application/json\r\nContent-Length: %d\r\n\r\n%s"
) % (len(_HTTP_ERROR), _HTTP_ERROR)

logger = structlog.get_logger("quoit")


class Encryption:
    """The encryption of one node. `setting` returns the cluster's setting `plain`. Raises BadRequest if the
    company's certificate cannot be used.

    certificates  for new connections; None if the node has no TLS
    plain_peers   returns the names of the peers with which the node talks without TLS
    _was_plain    the setting when `follow` last looked
    _problem      why changed files could not be used, or ""
    _ca_is_due    whether the file of the authorities is out of date, because it could not be written
    """

    def __init__(self, options: NodeOptions, setting: Callable[[], bool]) -> None:
        self._options = options
        self._setting = setting
        self._entrances: dict[Port, Entrance] = {}
        self._was_plain = setting()
        self._problem = ""
        self._ca_is_due = False
        self._watch: asyncio.Task[None] | None = None
        self.plain_peers: Callable[[], list[str]] = list
        self.certificates: Certificates | None = None
        _warn_of_text(options.secret)
        if options.tls is not None:
            from quoit.runtime.certificates import Sources

            sources = self._with_company_files(options.tls, Sources(options.secret))
            self.certificates = self._made(options.tls, sources)

    @property
    def plain(self) -> bool:
        """Whether connections without TLS are accepted."""
        return self.dialing is None or self._setting()

    @property
    def dialing(self) -> ssl.SSLContext | None:
        """The context with which to dial peers, or None if the node has no authority."""
        return self.certificates.dialing if self.certificates is not None else None

    @property
    def file_expires_s(self) -> int:
        """The Unix time at which the company's certificate expires, or 0 if the node has none."""
        made = self.certificates
        return made.expires_s if made is not None and made.sources.certificates else 0

    def guarded(self, port: Port, make: Callable[[], Any]) -> Callable[[], Any]:
        """What creates the first protocol of each connection at this port. `make` creates the real one."""
        if self.certificates is None or (port == "peers" and self.dialing is None):
            return make
        if port not in self._entrances:
            clients = port == "clients"
            self._entrances[port] = Entrance(
                partial(self._context, port),
                # What goes to a loopback address does not leave the machine.
                lambda: self.plain or port == "local admin",
                NEEDS_TLS if clients else b"" if port == "peers" else _NEEDS_HTTPS,
                max(1, shortened(BACKLOG_MAX) // 2 if clients else others_possible()),
            )
        return partial(self._entrances[port].door, make)

    def _context(self, port: Port) -> ssl.SSLContext:
        name = {"clients": "clients", "peers": "accepting"}.get(port, "admin")
        context: ssl.SSLContext = getattr(self.certificates, name)
        return context

    def follow(self) -> bool:
        """If `plain` was just turned off, end the accepted connections without TLS, and return True."""
        was, self._was_plain = self._was_plain, self._setting()
        if self.plain or not was:
            return False
        logger.info("plain_off")
        for port, entrance in self._entrances.items():
            if port == "admin":
                asyncio.get_running_loop().call_later(_ANSWER_S, entrance.cut_plain)
            else:
                entrance.cut_plain()
        return True

    def cut_waiting(self) -> None:
        """End the connections that have not come as far as their protocol."""
        for entrance in self._entrances.values():
            entrance.cut_waiting()

    def status(self) -> TlsStatus:
        """What the admin port reports."""
        tls, certificates = self._options.tls, self.certificates
        if tls is None or certificates is None:
            return TlsStatus(missing=self._options.why_no_tls)
        entrance = self._entrances.get("clients")
        addresses = Counter(
            str((one.get_extra_info("peername") or ("unknown",))[0])
            for one in (entrance.plain() if entrance is not None else ())
        )
        return TlsStatus(
            enabled=True,
            missing=self._options.why_no_tls,
            plain=self.plain,
            plain_clients=addresses.total(),
            plain_addresses=dict(addresses.most_common(_ADDRESSES_MAX)),
            plain_peers=self.plain_peers(),
            authorities=[one.fingerprint for one in certificates.authorities],
            certificate_file=tls.cert_file,
            expires_s=certificates.expires_s,
            problem=self._problem,
        )

    # Files that change

    def start(self) -> None:
        """Begin to watch the files."""
        if self._options.tls is not None:
            self._watch = asyncio.get_running_loop().create_task(self._keep(self._options.tls))

    def stop(self) -> None:
        """Stop watching them."""
        if self._watch is not None:
            self._watch.cancel()

    async def _keep(self, tls: TlsOptions) -> None:
        told_s = 0
        while True:
            await asyncio.sleep(_LOOK_S)
            try:
                renewed, problem = await asyncio.to_thread(self._renewed, tls)
            except (BadRequest, OSError, RuntimeError) as error:  # The last: no more threads.
                problem, renewed = str(error), None
            if problem and problem != self._problem:
                logger.warning("certificates_kept", reason=problem)
            self._problem = problem
            if renewed is not None:
                self.certificates, self._options.secret = renewed, renewed.sources.secret
                logger.info("certificates_renewed", expires_s=renewed.expires_s)
                _warn_of_text(renewed.sources.secret)
            if self.file_expires_s != told_s and self.file_expires_s < time.time():
                told_s = self.file_expires_s
                logger.error(
                    "certificate_expired",
                    file=tls.cert_file,
                    help="new clients fail until you replace it; the node needs no restart",
                )

    def _renewed(self, tls: TlsOptions) -> "tuple[Certificates | None, str]":
        """New certificates if the present ones are out of date, and why a file is unfit, or "". An unfit file
        holds up nothing else: a certificate would expire, or the peers would get a secret that this node
        lacks."""
        present = made = self.certificates
        problem = ""
        if made is None:
            return None, problem
        for read in (self._with_secret, self._with_company_files):
            try:
                sources = read(tls, made.sources)
                if sources != made.sources:
                    made = self._made(tls, sources)
            except BadRequest as error:
                problem = problem or str(error)
        if made.is_old(int(time.time())):
            made = self._made(tls, made.sources)
        if self._ca_is_due:
            self._save_ca(tls, made)
        return (None if made is present else made), problem

    def _with_secret(self, tls: TlsOptions, present: "Sources") -> "Sources":
        # A pipe can be read only once, and some people delete the file after the start.
        if not tls.authority or not os.path.isfile(tls.secret_file):
            return present
        secret = pem.trimmed(pem.read(tls.secret_file))
        # At the start, a bare CR ends a line of `secret_file`, but stays in the data directory's own file.
        if b"\r" not in present.secret:
            secret = secret.replace(b"\r", b"\n")
        if not set(secrets_in(secret)) & set(secrets_in(present.secret)):
            if len(secrets_in(present.secret)[0].splitlines()) > 1:
                raise BadRequest(
                    f"all former lines of {tls.secret_file} are one secret, which can be changed only while "
                    "all nodes are stopped; put them back before you restart a single node"
                )
            raise BadRequest(
                f"{tls.secret_file} has none of the secrets that are in use; keep the old one in a line of "
                f"its own, and give each line at least {STRONG_SECRET_BYTES} characters"
            )
        return present._replace(secret=secret)

    def _with_company_files(self, tls: TlsOptions, present: "Sources") -> "Sources":
        if not tls.cert_file:
            return present
        certificates = _content(tls.cert_file, present.certificates)
        # Clients may need the missing rest, so a file that is cut off must not replace a whole one.
        was_whole = present.certificates and not pem.is_cut_off(present.certificates)
        if was_whole and pem.is_cut_off(certificates):
            raise BadRequest(f"{tls.cert_file} ends in the middle of a certificate or key")
        is_apart = tls.key_file not in ("", tls.cert_file)
        key = _content(tls.key_file, present.key) if is_apart else certificates
        return present._replace(certificates=certificates, key=key)

    def _made(self, tls: TlsOptions, sources: "Sources") -> "Certificates":
        from quoit.runtime.certificates import Certificates

        made = Certificates(self._options, tls, sources, int(time.time()))
        self._save_ca(tls, made)
        return made

    def _save_ca(self, tls: TlsOptions, made: "Certificates") -> None:
        """Write the file of the authorities if it is out of date. Logs only the first failure in a row."""
        from quoit.runtime.authority import fingerprint_of

        was_due, self._ca_is_due = self._ca_is_due, False
        stored: list[str] = []
        with suppress(BadRequest):
            stored = list(map(fingerprint_of, pem.certificates(pem.read(tls.ca_file), "")))
        if made.ca and stored != [one.fingerprint for one in made.authorities]:
            try:
                write_ca(tls.ca_file, made.ca)
            except OSError as error:  # A node must also start on a full disk.
                self._ca_is_due = True
                if not was_due:
                    logger.warning("not_saved", reason=f"{tls.ca_file}: {error.strerror}")


def _warn_of_text(secret: bytes) -> None:
    """Warn if one of several secrets looks like a comment, or like the first line of a key in PEM. A node
    cannot skip that line, because its peers and the programs' `ca.pem` may depend on it."""
    lines = secrets_in(secret)
    if len(lines) > 1 and any(line.startswith(b"#") or len(line.split()) > 1 for line in lines):
        logger.warning(
            "secret_weak",
            meaning="each line of the secret gives full access by itself, and one looks like a comment",
            help="change the secret as if it was stolen; see docs/how-to/encrypt-connections.md",
        )


def _content(path: str, known: bytes) -> bytes:
    """The content of a file, or what is `known` of a pipe. Reading that again would find nothing, or wait
    for ever."""
    with suppress(OSError):
        if known and Path(path).is_fifo():
            return known
    return pem.read(path)


def write_ca(path: str, text: str) -> None:
    """Replace the file of the authorities at once. The workers of a machine may do so at the same time. It
    is not synced, because each start repairs it. Raises OSError."""
    draft = Path(f"{path}.{os.getpid()}")
    try:
        draft.write_text(text)
        draft.chmod(0o644)
        draft.replace(path)
    finally:
        draft.unlink(missing_ok=True)
