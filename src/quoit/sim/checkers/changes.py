"""The check FEED: consumers get every change once, in the order of its key, and none that never happened.

Each key has one writer, which sends one write at a time and gives the key up after an unknown outcome. So the
order of a key's writes is known, and the value of each one is its number. A consumer is owed the writes that
were sent after it got its first ID with `+`.

The check sees only strings that are set: no deletions, expiry or flushes. It accepts every GONE, and does not
compare the order of different keys.
"""

from collections.abc import Callable

import msgspec

from quoit.sim.history import FAIL, OK, UNKNOWN

__all__ = ["Offset", "Write", "Writes"]


class Write(msgspec.Struct):
    """One write to one key.

    is_joint  whether its command has other keys, too. Its change may then follow the acknowledgement
    ended_us  when its outcome became known
    was_seen  whether any consumer has got its change
    """

    key: bytes
    number: int
    sent_us: int
    is_joint: bool
    outcome: str = UNKNOWN
    ended_us: int = 0
    was_seen: bool = False

    def __str__(self) -> str:
        return f"write {self.number} of {self.key.decode()} (sent at {self.sent_us / 1e6:.6f})"


class Offset(msgspec.Struct):
    """How far a consumer has read.

    since_us  when it got its first ID
    last      key -> the number of the newest write that it has got
    """

    id: bytes
    since_us: int
    last: dict[bytes, int] = {}


class Writes:
    """All writes to the keys that consumers follow.

    of_key  key -> its writes, by their numbers. Only the last one can have an unknown outcome
    """

    def __init__(self, fail: Callable[[str], None]) -> None:
        self.fail = fail
        self.of_key: dict[bytes, list[Write]] = {}

    def begin(self, key: bytes, now_us: int, *, is_joint: bool) -> Write:
        """Record that the next write to the key is sent."""
        writes = self.of_key.setdefault(key, [])
        writes.append(Write(key, len(writes), now_us, is_joint))
        return writes[-1]

    def end(self, write: Write, outcome: str, now_us: int) -> None:
        """Record the outcome of a write."""
        write.outcome, write.ended_us = outcome, now_us
        if outcome == FAIL and write.was_seen:
            self.fail(f"a consumer got {write}, which never happened")

    def decide(self, is_stored: Callable[[bytes, bytes], bool], now_us: int) -> None:
        """Replace the unknown outcomes by what the replicas hold, when no write is under way any more."""
        for *_, write in self.of_key.values():
            if write.outcome == UNKNOWN:
                has_happened = is_stored(write.key, b"%d" % write.number)
                self.end(write, OK if has_happened else FAIL, now_us)

    def got(self, offset: Offset, key: bytes, value: bytes) -> None:
        """Check the change that follows `offset`, and note it there."""
        writes, last = self.of_key.get(key, []), offset.last.get(key, -1)
        number = int(value) if value.isdigit() else len(writes)
        if number >= len(writes) or writes[number].outcome == FAIL:
            self.fail(f"after {offset.id!r} came {key!r} = {value!r}, which never happened")
            return
        if number <= last:
            self.fail(f"after {offset.id!r} came {writes[number]} again or out of order")
        for write in writes[last + 1 : number]:
            if _is_owed(offset, write):
                self.fail(f"after {offset.id!r} came write {number}, but {write} is missing")
        writes[number].was_seen = True
        offset.last[key] = number

    def got_nothing(self, offset: Offset, asked_us: int, *, is_final: bool) -> None:
        """Check the reply that nothing follows `offset`. `is_final`: no transaction is left unfinished."""
        for key, writes in self.of_key.items():
            for write in writes[offset.last.get(key, -1) + 1 :]:
                is_due = is_final or (write.ended_us < asked_us and not write.is_joint)
                if is_due and _is_owed(offset, write):
                    self.fail(f"nothing came after {offset.id!r}, but {write} is missing")


def _is_owed(offset: Offset, write: Write) -> bool:
    return write.outcome == OK and write.sent_us > offset.since_us
