"""One page of a SCAN for a user who may not read all keys.

An ordinary cursor is the hash of the next key, and the size of a page shows what lies between two keys.
Either would confirm a guessed name. So this page, with its cursor, depends on the user's own keys alone.
"""

from quoit.base import limits
from quoit.data.commands.keyspace import scan_reply
from quoit.data.keys import blurred, physical_key, position_of
from quoit.data.rights import Rights

__all__ = ["OwnPage"]


class OwnPage:
    """Collects the user's keys from the pages of ordinary SCANs.

    start  the position at which the first of them began
    count  the COUNT of the client's command, or fewer once the user's names exceed the limit of KEYS
    found  (position, key), in the order of the SCAN
    size   the length of these keys
    """

    __slots__ = ("count", "db", "found", "rights", "size", "start")

    def __init__(self, rights: Rights, db: int, start: int, count: int) -> None:
        self.rights = rights
        self.db = db
        self.start = start
        self.count = count
        self.found: list[tuple[int, bytes]] = []
        self.size = 0

    def add(self, page: bytes) -> None:
        """Take the user's keys from these encoded bulk strings."""
        at = 0
        while at < len(page):
            begin = page.index(b"\r\n", at) + 2
            end = begin + int(page[at + 1 : begin - 2])
            key = page[begin:end]
            if self.rights.sees(key):
                self.found.append((position_of(physical_key(self.db, key)), key))
                self.size += len(key)
                if self.size > limits.KEYS_BYTES_MAX:
                    self.count = min(self.count, len(self.found))
            at = end + 2

    @property
    def is_full(self) -> bool:
        """Whether it has as many keys as the reply may have."""
        return len(self.found) >= self.count

    def reply(self, reached: int) -> bytes:
        """The reply, when the SCANs have come to the cursor `reached`. If the page is not full and keys are
        left, the cursor is rounded down so far that it tells no more than how dense the keys are."""
        if self.is_full:
            reached = self.found[self.count - 1][0] + 1
        elif reached:
            reached = blurred(self.start, reached)
        return scan_reply(reached, [key for at, key in self.found if at < reached or not reached])
