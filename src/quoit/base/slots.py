"""Slots: the 16384 hash buckets to which all keys belong.

The slot of a key is the CRC16 (CCITT/XMODEM) of its hash tag modulo 16384. This is the definition of Redis
Cluster, so cluster-aware clients compute the same slots. The hash tag is the text between the first `{` and
the next `}`, or the whole key if there is no such text
(https://redis.io/docs/latest/operate/oss_and_stack/reference/cluster-spec/, "Hash tags").

Database 0 uses all slots. All keys of any other database are in a single slot, its home slot.
"""

from binascii import crc_hqx

from quoit.base.ids import Slot
from quoit.base.limits import SLOTS

__all__ = ["BRACE",
    "DATABASES", "META_DB", "META_SHARD", "META_SLOT", "hash_tag", "home_slot", "slot_for", "slot_of",
]  # fmt: skip

DATABASES = 16
"""Number of databases for clients."""
META_DB = DATABASES
"""The database with the cluster's record. Its home slot follows the others, and clients cannot select it."""
META_SHARD = 65535
"""The shard with the cluster's record. Other shards have lower ids."""
META_SLOT = SLOTS
"""The meta shard's only slot. It follows those of the ring."""

BRACE = ord("{")
"""Python 3.11 finds a number in bytes ten times as fast as a string of one byte."""
_MASK = SLOTS - 1


def hash_tag(key: bytes) -> bytes:
    """The part of `key` that determines its slot."""
    start = key.find(b"{")
    if start >= 0:
        end = key.find(b"}", start + 1)
        if end > start + 1:
            return key[start + 1 : end]
    return key


def slot_of(key: bytes) -> Slot:
    """The slot of `key` in database 0."""
    if BRACE in key:
        key = hash_tag(key)
    return crc_hqx(key, 0) & _MASK


_HOME = (*(crc_hqx(b"db:%d" % db, 0) & _MASK for db in range(DATABASES)), SLOTS)


def home_slot(db: int) -> Slot:
    """The slot of all keys in database `db`, which must not be 0."""
    return _HOME[db]


def slot_for(db: int, key: bytes) -> Slot:
    """The slot of `key` in database `db`."""
    return _HOME[db] if db else slot_of(key)
