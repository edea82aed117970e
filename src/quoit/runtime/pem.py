"""Reads certificates and keys as people store them: PEM (RFC 7468) with any line ends, indentation, byte
order mark or text around it, or a single one in DER."""

import base64
import binascii
import codecs
import re
from pathlib import Path

from quoit.base.errors import BadRequest

__all__ = ["blocks", "certificates", "is_cut_off", "read", "trimmed"]

_BLOCK = re.compile(r"-----BEGIN\s+([A-Z0-9\s]+?)-----(.*?)-----END", re.DOTALL)
_SEQUENCE = b"\x30\x81", b"\x30\x82"
"""How certificates and keys in DER begin. In those below 128 bytes, the second byte is the length itself."""


def read(path: str) -> bytes:
    """The content of a file. Raises BadRequest."""
    try:
        return Path(path).read_bytes()
    except OSError as error:
        raise BadRequest(f"{path} cannot be read: {error.strerror}") from None


def trimmed(data: bytes) -> bytes:
    """The content of a file with a secret, with Unix line ends and without any white space around it."""
    text = data.decode("utf-8", "surrogateescape")
    return text.replace("\r\n", "\n").strip().encode("utf-8", "surrogateescape")


def blocks(data: bytes, label: str, name: str) -> list[bytes]:
    """In DER, the blocks whose label ends with `label`. Raises BadRequest, with the file's `name`, if there
    is none or one is damaged."""
    is_short_der = list(data[:2]) == [0x30, len(data) - 2]
    if (is_short_der or data.startswith(_SEQUENCE)) and b"-----BEGIN" not in data:
        return [data]
    wide = data.startswith((codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE))
    text = data.decode("utf-16" if wide else "utf-8", "replace")
    found = []
    for kind, body in _BLOCK.findall(text):
        if not " ".join(kind.split()).endswith(label):
            continue
        if "ENCRYPTED" in kind or "Proc-Type:" in body:
            raise BadRequest(f"{name} has a passphrase; remove it with: openssl pkey -in {name}")
        try:
            found.append(base64.b64decode("".join(body.split()), validate=True))
        except (binascii.Error, ValueError):
            raise BadRequest(f"a {label.lower()} in {name} is damaged") from None
    if not found:
        raise BadRequest(f"{name} contains no {label.lower()} (-----BEGIN {label}-----)")
    return found


def is_cut_off(data: bytes) -> bool:
    """Whether the last block has no end, so that `blocks` passes over it. This does not understand UTF-16."""
    return data.rfind(b"-----BEGIN") > data.rfind(b"-----END")


def certificates(data: bytes, name: str) -> list[bytes]:
    """The certificates in a file, in DER. Raises BadRequest."""
    return blocks(data, "CERTIFICATE", name)
