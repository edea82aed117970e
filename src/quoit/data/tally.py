"""The counts of a shard, which allow DBSIZE and INFO keyspace to answer without iterating over the keys.

They are one map in the shard's state record, and the effects of each batch update it:

    database             -> number of keys
    EXPIRING + database  -> number of keys with an expiry time
    EXPIRY_S + database  -> sum of these expiry times, each a Unix time in seconds

Expired keys count until they are deleted, as in Redis.
"""

from quoit.data.keys import MAIN
from quoit.data.record import EXPIRES, expiry_of

__all__ = [
    "EXPIRING",
    "EXPIRY_S",
    "average_ttl_ms",
    "expiry_changes",
    "expiry_s",
    "keys_of_databases",
]

EXPIRING = 32
EXPIRY_S = 64
_MAIN_BYTE = MAIN[0]
_FAR_S = 1 << 33
"""Later expiry times count as this one (in the year 2242), so the sum of a billion keys fits into 64 bits."""


def expiry_s(record: bytes) -> int:
    """The expiry time that an encoded record adds to EXPIRY_S, or 0 if it never expires."""
    return min(expiry_of(record) // 1000, _FAR_S) if record[0] & EXPIRES else 0


def expiry_changes(
    counts: dict[int, int],
    flushed: list[int],
    replaced: dict[bytes, int],
    overlay: dict[bytes, bytes | None],
) -> dict[int, int]:
    """How a batch changes EXPIRING and EXPIRY_S of `counts`. It flushes some databases and then writes
    `overlay`. `replaced` has the `expiry_s` of the old records, also where the write was undone."""
    changes = {}
    for db in dict.fromkeys(flushed):
        changes[EXPIRING + db] = -counts.get(EXPIRING + db, 0)
        changes[EXPIRY_S + db] = -counts.get(EXPIRY_S + db, 0)
    gone = [
        (physical[1], -1, -second)
        for physical, second in replaced.items()
        if physical in overlay and physical[1] not in flushed
    ]
    new = [
        (physical[1], 1, expiry_s(raw))
        for physical, raw in overlay.items()
        if raw is not None and raw[0] & EXPIRES and physical[0] == _MAIN_BYTE
    ]
    for db, number, seconds in gone + new:
        changes[EXPIRING + db] = changes.get(EXPIRING + db, 0) + number
        changes[EXPIRY_S + db] = changes.get(EXPIRY_S + db, 0) + seconds
    return changes


def keys_of_databases(counts: dict[int, int]) -> dict[int, int]:
    """Database -> number of keys."""
    return {db: count for db, count in counts.items() if db < EXPIRING}


def average_ttl_ms(counts: dict[int, int], db: int, now_ms: int) -> int:
    """The average time to live of a database's keys with an expiry time, to the second; 0 without any."""
    expiring = counts.get(EXPIRING + db, 0)
    # Counts leave out zeros, and the sum is 0 if all keys expired within the first second of 1970.
    return max(0, counts.get(EXPIRY_S + db, 0) * 1000 // expiring - now_ms) if expiring else 0
