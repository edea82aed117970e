"""KEYS: collects the names of all keys of a database, a page at a time.

A shard with a million keys needs seconds for all of them. So the client's node asks for pages, and other
clients' commands run between two of them. Each round asks as many shards as the reply probably has room for.
Like SCAN, this finds every key that exists all the time, and it finds no key twice. Later commands of the
client wait for the reply.
"""

from collections.abc import Callable
from itertools import islice
from typing import Protocol

from quoit.base import limits
from quoit.base.seams import Clock
from quoit.data.commands.keyspace import within
from quoit.data.errors import TOO_MANY_NAMES
from quoit.data.own_keys import OwnPage
from quoit.data.rights import decode_rights
from quoit.data.table import COMMANDS
from quoit.node.config import NodeConfig
from quoit.node.fanout import MOVED, MOVING, NO_LEADER, leaderless, led_here, probe
from quoit.node.router import Router
from quoit.shard.items import Item
from quoit.wire import resp

__all__ = ["Listing"]

_PAGE_KEYS = b"10000"
"""SCAN looks at no more. This takes 10 to 30 ms. With smaller pages, the messages would take longer than the
search."""
_FIRST_SHARDS = 16
"""How many shards the first round asks, when the size of a page is still unknown. The pages of hundreds of
shards could take gigabytes."""
_TOO_LARGE = resp.error(TOO_MANY_NAMES)

Ask = Callable[[list[tuple[int, int, list[bytes]]], Callable[[list[bytes]], None]], None]
"""See Moments.ask."""


class Dispatcher(Protocol):
    """What this needs from its node."""

    clock: Clock
    config: NodeConfig
    router: Router

    def leader_of(self, shard: int) -> int:
        """The shard's leader as far as this node knows, or 0."""
        ...

    def answer(self, shard: int, item: Item, reply: bytes) -> None:
        """Send the item's final reply to its origin."""
        ...

    def repeat(self, ask: Callable[[], None]) -> None:
        """Call `ask` at the next tick."""
        ...


class Listing:
    """One client's KEYS.

    item      its only command is KEYS
    shard     the shard for which the dispatcher has accepted the item
    cursors   (shard, first slot, last slot) -> where its next page begins. Shards that are done are left out.
              The shard that has waited longest is first
    unasked   how many of these have not sent a page yet
    largest   the length of the largest page so far; 0 before the first one
    pages     the encoded names so far; `count` is their number and `size` their length
    until_us  when to stop beginning again, because shards have split or merged; 0 once each has sent a page
    """

    __slots__ = (
        "ask_shards", "count", "cursors", "dispatcher", "item", "largest", "pages", "shard", "size",
        "unasked", "until_us",
    )  # fmt: skip

    def __init__(self, dispatcher: Dispatcher, ask: Ask, shard: int, item: Item) -> None:
        self.dispatcher = dispatcher
        self.ask_shards = ask
        self.shard = shard
        self.item = item
        self.until_us = 0

    def begin(self) -> None:
        """Begin with the first pages of the database's shards."""
        router, db = self.dispatcher.router, self.item.db
        shards = router.database(db)
        if self.item.origin.led_only:
            missing = leaderless(self.dispatcher, shards)
            if missing is not None and self._may_repeat():
                self.ask_shards([(missing, 0, probe(router, missing))], self._probed)
                return
            shards = led_here(self.dispatcher, shards)
        self.cursors = {
            place: b"%d" % (0 if db else place[1] << 32)
            for place in router.ranges()
            if place[0] in shards
        }
        self.pages: list[bytes] = []
        self.count = self.size = self.largest = 0
        self.unasked = len(self.cursors)
        if self.cursors:
            self._ask()
        else:
            self._finish(resp.bulk_array([]))

    def _probed(self, replies: list[bytes]) -> None:
        if replies[0].startswith(NO_LEADER):
            self._finish(replies[0])
        else:
            self.dispatcher.repeat(self.begin)

    def _ask(self) -> None:
        db = self.item.db
        pattern = self.item.args.commands[0][2][1]
        scan = COMMANDS[b"SCAN"]
        guard = within(scan).name.encode()
        options = [b"MATCH", pattern, b"COUNT", _PAGE_KEYS]
        room = limits.KEYS_BYTES_MAX - self.size
        at_once = room // self.largest + 1 if self.largest else _FIRST_SHARDS
        requests = [
            (shard, db, [guard, b"%d" % low, b"%d" % high, b"SCAN", cursor, *options])
            for (shard, low, high), cursor in islice(self.cursors.items(), at_once)
        ]
        self.ask_shards(requests, self._answered)

    def _answered(self, replies: list[bytes]) -> None:
        if self.item.origin.closed:
            # Nobody needs the rest.
            self._finish(resp.bulk_array([]))
            return
        errors = [reply for reply in replies if reply[:1] == b"-"]
        if errors:
            self._failed(errors)
            return
        self.unasked = max(0, self.unasked - len(replies))
        if not self.unasked:
            self.until_us = 0
        rights = decode_rights(self.item.args.rights) if self.item.args.rights else None
        for place, reply in zip(list(self.cursors), replies, strict=False):
            self.largest = max(self.largest, len(reply))
            _, _, cursor, head, names = reply.split(b"\r\n", 4)
            if rights is not None and not rights.reads_all:
                own = OwnPage(rights, self.item.db, 0, 0)
                own.add(names)
                head, _, names = resp.bulk_array([key for _, key in own.found]).partition(b"\r\n")
            self.pages.append(names)
            self.count += int(head[1:])
            self.size += len(names)
            del self.cursors[place]
            if cursor != b"0" and int(cursor) >> 32 <= place[2]:
                self.cursors[place] = cursor
        if self.size > limits.KEYS_BYTES_MAX:
            self._finish(_TOO_LARGE)
        elif self.cursors:
            self._ask()
        else:
            self._finish(b"*%d\r\n%b" % (self.count, b"".join(self.pages)))

    def _failed(self, errors: list[bytes]) -> None:
        others = [error for error in errors if error != MOVED]
        if others:
            self._finish(others[0])
            return
        # The map of this node or of a leader is old. Begin again, so that no key counts twice.
        if self._may_repeat():
            self.dispatcher.repeat(self.begin)
        else:
            self._finish(MOVING)

    def _may_repeat(self) -> bool:
        now_us = self.dispatcher.clock.now_us()
        self.until_us = self.until_us or now_us + self.dispatcher.config.leader_wait_us
        return now_us < self.until_us

    def _finish(self, reply: bytes) -> None:
        self.pages = []
        self.dispatcher.answer(self.shard, self.item, reply)
