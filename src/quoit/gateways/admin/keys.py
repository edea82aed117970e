"""Keys with which those who have the cluster's secret use the admin port. They need no password, which may
have changed since their settings were written. Whoever has the secret can be a node, so a key gives no new
rights.

    key = hexadecimal HMAC-SHA256(secret, "quoit admin " + purpose + " 1"), in the header Quoit-Key

A node's key may travel without TLS, so it only reads where the nodes are. To join, a node must also prove
the secret itself. The owner's key is for the `quoit` command on a node's machine. It may do everything, but
only with TLS.
"""

import hmac
from typing import Literal

from quoit.wire.handshake import secrets_in

__all__ = ["KEY_HEADER", "Purpose", "key_fits", "key_of"]

KEY_HEADER = "Quoit-Key"

Purpose = Literal["node", "owner"]


def key_of(secret: bytes, purpose: Purpose) -> str:
    """The key of the first secret in this text."""
    return hmac.new(
        secrets_in(secret)[0], f"quoit admin {purpose} 1".encode(), "sha256"
    ).hexdigest()


def key_fits(key: str, secret: bytes, purpose: Purpose) -> bool:
    """Whether `key` belongs to any of the secrets in this text."""
    return key.isascii() and any(
        hmac.compare_digest(key, key_of(one, purpose)) for one in secrets_in(secret)
    )
