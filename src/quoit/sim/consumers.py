"""Clients that read the feed of changes (node/services/feed.py), and the clients that write their keys.

A consumer begins with `+`, and again after GONE. It often changes its node. Now and then it goes back to an
offset that it has saved, as a program does after a crash, so it also reads the logs from before splits,
merges and moves. checkers/changes.py judges what the consumers get."""

from collections.abc import Callable
from copy import deepcopy
from typing import Any

from quoit.sim.callers import Caller, Members
from quoit.sim.checkers.changes import Offset, Write, Writes
from quoit.sim.history import FAIL, OK, UNKNOWN
from quoit.sim.workload import Workload

__all__ = ["Consumers"]

_FIRST_NUMBER = 8500
_STREAM = b"__keyspace@0__:fed:*"
_WRITERS = 3
_KEYS_PER_WRITER = 4


class Consumers:
    """The consumers of a run, whose options say how many, and their writers."""

    def __init__(self, workload: Workload, members: Members, fail: Callable[[str], None]) -> None:
        self.writes = Writes(fail)
        count = workload.options.consumers
        self.readers = [
            _Consumer(workload, _FIRST_NUMBER + _WRITERS + at, members, self.writes)
            for at in range(count)
        ]
        writers = [
            _Writer(workload, _FIRST_NUMBER + at, members, self.writes)
            for at in range(_WRITERS if count else 0)
        ]
        self.clients: list[Caller] = [*writers, *self.readers]

    def finish(self) -> None:
        """Let each consumer read to the end. No write or transaction may be under way."""
        for reader in self.readers:
            reader.is_finishing = True
            reader.act()

    def have_finished(self) -> bool:
        """Whether all consumers have read to the end."""
        return not any(reader.is_finishing for reader in self.readers)


class _Writer(Caller):
    """Sets one or two of its keys at a time.

    keys     those that it uses now; `counter` numbers them
    writing  the writes under way
    """

    def __init__(self, workload: Workload, number: int, members: Members, writes: Writes) -> None:
        super().__init__(workload, number, members)
        self.writes = writes
        self.keys: list[bytes] = []
        self.writing: list[Write] = []

    def act(self) -> None:
        """Send the next write."""
        if self.workload.stopped or not self._connect():
            return
        while len(self.keys) < _KEYS_PER_WRITER:
            self.counter += 1
            self.keys.append(b"fed:%d.%d" % (self.number, self.counter))
        is_joint = self.rng.random() < 0.2
        keys = self.rng.sample(self.keys, 2 if is_joint else 1)
        self.writing = [
            self.writes.begin(key, self.place.now_us, is_joint=is_joint) for key in keys
        ]
        pairs = [word for write in self.writing for word in (write.key, b"%d" % write.number)]
        self.call([b"MSET" if is_joint else b"SET", *pairs])

    def ended(self, outcome: str, value: object) -> None:
        """See Caller."""
        for write in self.writing:
            self.writes.end(write, outcome, self.place.now_us)
            if outcome == UNKNOWN:
                self.keys.remove(write.key)
        self.place.after(self.workload.pause_us(), self.act)


class _Consumer(Caller):
    """Reads the changes of all writers' keys.

    offset        how far it has read, or None if it needs an ID
    saved         an earlier offset to which it may go back, or None
    asked_us      when it sent the XREAD under way; blocks: whether that has the option BLOCK
    is_finishing  whether it reads on, although all other clients have stopped
    """

    def __init__(self, workload: Workload, number: int, members: Members, writes: Writes) -> None:
        super().__init__(workload, number, members)
        self.writes = writes
        self.offset: Offset | None = None
        self.saved: Offset | None = None
        self.asked_us = 0
        self.blocks = self.is_finishing = False

    def act(self) -> None:
        """Send the next XREAD."""
        if self.busy or (self.workload.stopped and not self.is_finishing):
            return
        rng = self.rng
        self.unlucky = self.unlucky or rng.random() < 0.3
        if not self._connect():
            return
        if self.saved is None or rng.random() < 0.03:
            self.saved = deepcopy(self.offset)
        elif not self.is_finishing and rng.random() < 0.05:
            self.place.saw("consumers_went_back")
            self.offset = deepcopy(self.saved)
        self.asked_us = self.place.now_us
        self.blocks = not self.is_finishing and rng.random() < 0.3
        options = [b"COUNT", rng.choice((b"1", b"7", b"1000", b"1000"))]
        if self.blocks:
            options += [b"BLOCK", b"200"]
        self.call(
            [b"XREAD", *options, b"STREAMS", _STREAM, self.offset.id if self.offset else b"+"]
        )

    def fill(self, ticket: int, reply: bytes) -> None:
        """See Caller. The feed begins only when the cluster's level has risen."""
        if ticket == self.ticket and reply.startswith(b"-GONE ") and self.offset is not None:
            self.place.saw("changes_gone")
            self.offset = self.saved = None
            self._end(FAIL, None)
        elif ticket == self.ticket and reply.startswith(b"-TRYAGAIN nodes may still run"):
            self._end(FAIL, None)
        else:
            super().fill(ticket, reply)

    def ended(self, outcome: str, value: Any) -> None:
        """See Caller."""
        if outcome == OK and value is not None:
            [(_, entries)] = value
            for entry_id, words in entries:
                self._got(entry_id, dict(zip(words[::2], words[1::2], strict=True)))
        elif outcome == OK and self.offset is not None and not self.blocks:
            self.place.saw("consumers_caught_up")
            self.writes.got_nothing(self.offset, self.asked_us, is_final=self.is_finishing)
            self.is_finishing = False
        self.place.after(self.workload.pause_us(), self.act)

    def _got(self, entry_id: bytes, fields: dict[bytes, bytes]) -> None:
        if self.offset is None:
            self.offset = Offset(entry_id, self.place.now_us)
        if b"progress" not in fields:
            self.place.saw("changes_consumed")
            self.writes.got(self.offset, fields.get(b"key", b""), fields.get(b"value", b""))
        self.offset.id = entry_id
