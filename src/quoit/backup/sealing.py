"""Encrypts an object with the STREAM construction (Hoang, Reyhanitabar, Rogaway and Vizár, 2015).

    "QBK" | version u8 | length of the head u32 BE | head | salt (16 bytes) | chunks

    head   JSON: {"wraps": ...}, a random data key under the master key, as in runtime/sealed_directory.py
    key    HMAC-SHA256(data key, "quoit backup 1" | salt)
    chunk  AES-256-GCM of 256 KiB. Its nonce is its number (u88 BE), then 1 for the last one and 0 for others.
           Its associated data are all bytes before the chunks, and the object's name

So nobody without the key can change, reorder, shorten or rename an object unnoticed.
"""

import hmac
import json
import os
import struct

from cryptography.exceptions import InvalidTag
from cryptography.hazmat.primitives.ciphers.aead import AESGCM

from quoit.backup.errors import Damaged, WrongKey
from quoit.runtime.sealed_directory import wrapped, wrapping_key

__all__ = ["is_sealed", "seal", "unseal"]

_MAGIC = b"QBK\x01"
_START = struct.Struct(">4sI")
_CHUNK_BYTES = 256 * 1024
_SALT_BYTES = _TAG_BYTES = 16
_NONCE_BYTES = 12


def is_sealed(data: bytes) -> bool:
    """Whether `seal` has made these bytes."""
    return data.startswith(_MAGIC)


def seal(name: str, plain: bytes, master: bytes) -> bytes:
    """The bytes to store under this name."""
    key, salt = os.urandom(32), os.urandom(_SALT_BYTES)
    head = json.dumps({"wraps": wrapped(key, master)}).encode()
    front = _START.pack(_MAGIC, len(head)) + head + salt
    cipher, bound = _cipher(key, salt), front + name.encode()
    chunks = (cipher.encrypt(nonce, chunk, bound) for nonce, chunk in _chunks(plain, _CHUNK_BYTES))
    return front + b"".join(chunks)


def unseal(name: str, data: bytes, master: bytes) -> bytes:
    """What was sealed. Raises WrongKey or Damaged."""
    own, wrapping = wrapping_key(master)
    try:
        end = _START.size + _START.unpack_from(data)[1]
        wraps = dict(json.loads(data[_START.size : end])["wraps"])
        if own not in wraps:
            raise WrongKey("these backups are encrypted with another key; nothing was changed")
        wrap = bytes.fromhex(wraps[own])
        key = AESGCM(wrapping).decrypt(wrap[:_NONCE_BYTES], wrap[_NONCE_BYTES:], None)
        front = data[: end + _SALT_BYTES]
        cipher, bound = _cipher(key, front[end:]), front + name.encode()
        chunks = _chunks(data[len(front) :], _CHUNK_BYTES + _TAG_BYTES)
        return b"".join(cipher.decrypt(nonce, chunk, bound) for nonce, chunk in chunks)
    except (InvalidTag, KeyError, TypeError, ValueError, struct.error):
        raise Damaged(f"{name} is damaged") from None


def _cipher(key: bytes, salt: bytes) -> AESGCM:
    return AESGCM(hmac.digest(key, b"quoit backup 1" + salt, "sha256"))


def _chunks(data: bytes, size: int) -> list[tuple[bytes, memoryview]]:
    """(nonce, chunk) for at least one chunk."""
    view = memoryview(data)
    return [
        (number.to_bytes(11, "big") + bytes((at + size >= len(data),)), view[at : at + size])
        for number, at in enumerate(range(0, len(data) or 1, size))
    ]
