"""Whom the `quoit` command trusts, and how it logs in.

`--ca` or QUOIT_CA names the authority. On a node's machine neither that nor a password is needed: the node
says where its directory is, and whoever may read that finds `ca.pem`, `password` and `secret` there. The
password and the owner's key, which is made from the secret, go only to a node whose certificate that `ca.pem`
verifies.
"""

import os
import ssl
from contextlib import suppress
from dataclasses import dataclass
from typing import Any

from quoit.base.errors import UNREADABLE_TLS_FILE, BadRequest
from quoit.cli.openssl import NO_TLS
from quoit.cli.password import password_from_environment, user_from_environment
from quoit.cli.pipes import remembering_pipes
from quoit.gateways.admin.keys import key_of
from quoit.runtime import pem
from quoit.runtime.paths import expanded
from quoit.runtime.tls import ANY_NODE

__all__ = ["HOW_TO_TRUST", "Credentials", "certificate_advice", "known", "unverified"]

HOW_TO_TRUST = (
    "give --ca FILE or set QUOIT_CA; the file is ca.pem in the data directory of any node"
)
HOW_TO_TRUST_URL = f"{HOW_TO_TRUST}; if the URL has ssl_ca_certs, replace that file instead"
_OF_QUOIT = (("organizationName", "quoit"),)
_read = remembering_pipes(pem.read)


@dataclass
class Credentials:
    """What this process has learned, besides its environment.

    ca        the certificates of the cluster's authorities in PEM
    password  from a node's directory or settings
    token     with which this process joins a cluster
    node_key   with which this process asks other nodes, if it is a node itself (gateways/admin/keys.py)
    directory  that of a node, from which `ca` comes
    owner_key  from the secret in that directory
    """

    ca: str = ""
    password: str = ""
    token: str = ""
    node_key: str = ""
    directory: str = ""
    owner_key: str = ""

    @property
    def is_owner(self) -> bool:
        """Whether the command acts with the rights of a node's directory, because nobody has named a user."""
        named = password_from_environment() or user_from_environment() != "default"
        return bool(self.directory) and not named

    def key(self, *, tls: bool) -> str:
        """The key for a request to an admin port, or ""."""
        return self.node_key or (self.owner_key if tls and self.is_owner else "")

    def login(self) -> str:
        """The password to send with TLS. Raises PermissionError if its file cannot be read."""
        return password_from_environment() or self.password

    def authorities(self) -> str:
        """The certificates to trust, in PEM; "" if none is known. Raises PermissionError if QUOIT_CA names an
        unfit file."""
        path = os.environ.get("QUOIT_CA", "")
        if self.ca or not path:
            return self.ca
        try:
            found = pem.certificates(_read(expanded(path)), path)
            text = "".join(map(ssl.DER_cert_to_PEM_cert, found))
            ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT).load_verify_locations(cadata=text)
        except BadRequest as error:
            raise PermissionError(f"{error}; {HOW_TO_TRUST}") from None
        except ssl.SSLError:
            raise PermissionError(f"a certificate in {path} is damaged; {HOW_TO_TRUST}") from None
        return text

    def context(self, host: str) -> tuple[ssl.SSLContext, str]:
        """The context for a connection to `host`, and the name that its certificate must have. Without known
        authorities, those of the system count."""
        authorities = self.authorities()
        context = ssl.create_default_context(cadata=authorities or None)
        found: list[Any] = context.get_ca_certs() if authorities else []
        derived = found and all(_OF_QUOIT in one["subject"] for one in found)
        return context, ANY_NODE if derived else host

    def read_directory(self, directory: str) -> bool:
        """Take the credentials from a node's directory. Returns whether it could be read.

        Any account of the machine could listen on the port and name a directory. So the files count only if
        they belong to the directory's owner, and are no links to somebody else's."""
        with suppress(OSError, ValueError):
            place = os.open(directory, os.O_RDONLY | os.O_DIRECTORY)
            try:
                ca = _own_file(place, "ca.pem")
                ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT).load_verify_locations(cadata=ca)
                password = secret = ""
                with suppress(FileNotFoundError):
                    password = _own_file(place, "password").strip()
                with suppress(OSError, ValueError):
                    secret = _own_file(place, "secret").strip()
                self.ca, self.password, self.directory = ca, password, directory
                self.owner_key = key_of(secret.encode(), "owner") if secret else ""
                return True
            finally:
                os.close(place)
        return False


def _own_file(place: int, name: str) -> str:
    descriptor = os.open(name, os.O_RDONLY | os.O_NOFOLLOW | os.O_NONBLOCK, dir_fd=place)
    with os.fdopen(descriptor) as file:
        if os.fstat(descriptor).st_uid != os.fstat(place).st_uid:
            raise PermissionError(name)
        return file.read()


def certificate_advice(error: Exception, how_to_trust: str = HOW_TO_TRUST_URL) -> str:
    """What to do if `error` is about a certificate, or "". redis-py keeps only OpenSSL's text."""
    if UNREADABLE_TLS_FILE in str(error):
        return "check the file's path, permissions and content"
    if "ALERT_UNKNOWN_CA" in str(error):
        return "the server does not trust ssl_certfile; `quoit cert client USER` makes a new certificate"
    if NO_TLS in str(error):
        return "check the port; if that store has no TLS, write redis:// instead of rediss://"
    _, refused, reason = str(error).partition("CERTIFICATE_VERIFY_FAILED")
    if "has expired" in reason or "not yet valid" in reason:
        return "replace the certificate (a node's tls_cert_file), or correct this machine's clock"
    if f"is not valid for '{ANY_NODE}'" in reason:
        # The ports for clients always have this name, whichever host the user has written.
        return "this may be a peer port; by default, the admin port is 7400 and the Redis port 7379"
    if "is not valid for" in reason:
        return "use a name that the certificate has; tls_names adds names to one that quoit makes"
    return how_to_trust if refused else ""


def unverified() -> ssl.SSLContext:
    """A context that believes any certificate. Nothing secret may be sent with it."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname = False
    context.verify_mode = ssl.CERT_NONE
    return context


known = Credentials()
