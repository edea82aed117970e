"""The state of the blocking commands at a node, and the lines in which they wait. waiting.py runs them."""

from collections.abc import Callable
from contextlib import suppress
from itertools import islice
from typing import TYPE_CHECKING

from quoit.data.commands.streams.ids import MAX_ID, parse_id
from quoit.data.commands.streams.reading import parse_reading
from quoit.data.errors import CommandError
from quoit.data.table import Spec, keys_of
from quoit.node.services.wanted_keys import Key, key_bytes
from quoit.node.session import Pipeline
from quoit.shard.batch import MOVING
from quoit.shard.items import Item, Origin
from quoit.shard.receipts import Once
from quoit.wire import resp

if TYPE_CHECKING:
    from quoit.node.services.waiting import Waiting

__all__ = ["ALL", "Line", "Lines", "Wait"]

ALL = b""
"""The kind of those that take nothing away, or have stepped aside. They all look at once."""


class Wait(Origin):
    """A blocking command of a client. It is the origin of its own attempts.

    number    unique among the waits of this node
    item      the client's command
    reads_pending  whether it asks for a consumer's pending entries. Then it waits only for a leader and has
              no deadline, because its client would take null for an empty list
    deadline_us  when the time is over; 0 if never
    kind      the lines in which it waits, see `_kind`
    lines     these lines, once it waits
    shards    those of its keys when `Router.changes` was `routed`
    attempts  how many attempts there were
    trying    whether one is under way
    is_paced  whether that one has waited for its turn in the queue to the leader (line_pacing.py)
    once      the number of the latest one, or None; tried_us: when it began
    stuck_us  when it counts as stuck, unless a leader runs it before; 0 if one has run the latest attempt
    over      the reply if the wait has ended during an attempt, and that finds nothing
    close     disconnects the client in the same case, because the node stops
    null      the reply when the time is over
    spans     whether the latest attempt is a transaction over several shards
    seals     whether the latest attempt seals it
    probes    whether the attempt under way only looks for its receipt
    may_hold  whether the latest attempt was a probe without a reply, which may have got an element
    woken     whether it was told to look after the latest attempt had begun
    follows   whether its attempt has found no changes, and waits for some (feed.py)
    unblocked  whether CLIENT UNBLOCK has ended it
    """

    __slots__ = (
        "_owner", "args", "attempts", "close", "deadline_us", "follows", "is_paced", "item", "kind",
        "lines", "may_hold", "null", "number", "once", "over", "probes", "reads_pending", "routed", "seals",
        "shard", "shards", "spans", "spec", "stuck_us", "tried_us", "trying", "unblocked", "waiting", "woken",
    )  # fmt: skip

    def __init__(
        self, waiting: "Waiting", number: int, shard: int, item: Item, owner: Pipeline
    ) -> None:
        self.waiting = waiting
        self.number = number
        self.shard = shard
        self.item = item
        self.spec: Spec = item.args.spec
        self.args: list[bytes] = item.args.args
        self.reads_pending = _reads_pending(self.spec, self.args)
        self.deadline_us: int = 0 if self.reads_pending else item.args.deadline_us
        self.kind = _kind(self.spec, self.args)
        self.lines: list[Line] = []
        self.shards: set[int] = set()
        self.routed = -1
        self.attempts = self.tried_us = self.stuck_us = 0
        self.once: Once | None = None
        self.trying = self.spans = self.seals = self.probes = self.follows = self.unblocked = False
        self.may_hold = self.woken = self.is_paced = False
        self.over: bytes | None = None
        self.close: Callable[[], None] | None = None
        # If no leader has answered in time, a writer has to ask again as if another one came first.
        self.null = resp.ONE if self.spec.name == "SQL.BEGIN" else resp.null_array(item.proto)
        self._owner = owner

    @property
    def owner(self) -> Pipeline:
        """See Origin. Attempts must not wait for the client's other commands."""
        return self._owner

    @property
    def keys(self) -> list[Key]:
        """The keys that may get something for it."""
        keys = [(self.item.db, key) for key in keys_of(self.spec, self.args)]
        return keys[:1] if self.spec.name in MOVING else keys

    @property
    def size(self) -> int:
        """Roughly how many bytes an attempt takes in a frame."""
        return sum(map(key_bytes, self.args))

    @property
    def has_waited(self) -> bool:
        """Whether it has been in line. Behind other commands, that is so before its first attempt."""
        return bool(self.lines)

    @property
    def is_repeated(self) -> bool:
        """Whether it takes something, and other attempts may run under the same number."""
        once = self.item.once
        return self.takes and once is not None and once.is_again

    @property
    def is_followed(self) -> bool:
        """Whether it takes something, and later commands of a pipeline that may come again wait for it."""
        once, numbering = self.item.once, self.item.origin.numbering
        if once is None or numbering is None:
            return False
        return self.takes and numbering.is_followed(once)

    @property
    def takes(self) -> bool:
        """Whether it takes something out of its keys."""
        return self.spec.write and self.spec.name != "SQL.BEGIN"

    def is_stuck(self, now_us: int) -> bool:
        """Whether it uses several shards, and has waited too long for one of them."""
        return self.spans and 0 < self.stuck_us <= now_us

    def deliver(self, ticket: int, reply: bytes) -> None:
        """See Origin."""
        self.waiting.tried(self, reply)


class Line:
    """Commands that wait for the same key and would get the same from it.

    waits    them, in order
    version  the leader says when the key has no longer this version; None if it was not asked since the last
             change
    place    (shard, leader) that was asked; since_us: when. The leader is negative while the line waits for
             its turn to ask again
    routed   what `Router.changes` was when the shard of `place` was last found to be right
    look_us  when all of them have to look again, because they take nothing away and may have seen different
             versions; 0 if they need not
    """

    __slots__ = ("key", "kind", "look_us", "place", "routed", "since_us", "version", "waits")

    def __init__(self, key: Key, kind: bytes) -> None:
        self.key = key
        self.kind = kind
        self.waits: dict[Wait, None] = {}
        self.version: int | None = None
        self.place = (0, 0)
        self.routed = -1
        self.since_us = self.look_us = 0

    @property
    def lookers(self) -> list[Wait]:
        """The commands that look when the key changes: the first one, or all if they take nothing away."""
        return list(islice(self.waits, None if self.kind == ALL else 1))

    def is_moving(self, now_us: int) -> bool:
        """Whether the first command is looking, or will after its probe, and has not waited too long for a
        leader."""
        first = next(iter(self.waits))
        return first.trying and (first.woken or not first.probes) and now_us < first.stuck_us


class Lines(dict[Key, dict[bytes, Line]]):
    """Key -> kind -> line. None of them is empty."""

    def join(self, wait: Wait) -> None:
        """Put the command at the end of the line for each of its keys, unless it has its lines."""
        if not wait.lines:
            for key in wait.keys:
                lines = self.setdefault(key, {})
                line = lines.get(wait.kind)
                if line is None:
                    line = lines[wait.kind] = Line(key, wait.kind)
                line.waits[wait] = None
                wait.lines.append(line)

    def leave(self, wait: Wait) -> None:
        """Take the command out of its lines. It still lists them, so that they can be woken."""
        for line in wait.lines:
            line.waits.pop(wait, None)
            if not line.waits:
                lines = self.get(line.key, {})
                if lines.get(line.kind) is line:
                    del lines[line.kind]
                    if not lines:
                        del self[line.key]


def _reads_pending(spec: Spec, args: list[bytes]) -> bool:
    if spec.name == "XREADGROUP":
        with suppress(CommandError):  # Its first attempt reports the error.
            ids = parse_reading(args, "xreadgroup").ids
            return any(text != b">" and parse_id(text) != MAX_ID for text in ids)
    return False


def _kind(spec: Spec, args: list[bytes]) -> bytes:
    """Commands of the same kind get the same from a key: those for lists, for sorted sets, or for a group of
    a stream."""
    if spec.name in ("XREAD", "SQL.BEGIN"):
        return ALL
    if spec.name == "XREADGROUP":
        with suppress(CommandError):  # Its first attempt reports the error.
            return b"group:" + (parse_reading(args, "xreadgroup").group or b"")
    return spec.group.encode()
