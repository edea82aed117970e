"""Limits the memory that all clients of a node hold together: requests that are not complete, commands that
wait for EXEC or for earlier replies, large blocking commands, replies that nobody has read, subscriptions,
and tracked prefixes.

Each connection says when it holds more or less than before. There is no other work until three quarters of
the limit are in use. Then:

1. Only one of the clients that send large requests goes on, and the others wait. When its request is
   complete, the memory is free again, and the next one goes on. A client that sends slowly loses its turn
   while others wait, and gets another one after them.
2. If clients wait while others neither send nor read anything for some seconds, the largest of these others
   are disconnected. A client with CLIENT NO-EVICT ON stays, but loses its turn.
3. Beyond the limit, the largest clients are disconnected at once. This happens if replies need the memory.
"""

import os
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from typing import Protocol

from quoit.base import limits

__all__ = ["COUNTED_BYTES_MIN", "Holder", "Room", "default_limit", "memory_bytes"]

COUNTED_BYTES_MIN = 16 * 1024
"""Clients that hold less than this do not count."""
_LARGE_BYTES = 256 * 1024
"""Only clients that hold more than this have to wait."""
_LOOK_S = 2.0
_POLL_S = 0.01
"""The event loop serves its sockets before a new timer with this delay fires. Without a delay, it may not."""
_SLOW_BYTES = 256 * 1024
"""A client that sends less than this between two looks loses its turn."""

OWN_GROUPS, GROUPS = Path("/proc/self/cgroup"), Path("/sys/fs/cgroup")
"""The control groups of this process, and of the machine, as cgroups(7) describes them."""


class Holder(Protocol):
    """A client's connection."""

    no_evict: bool

    @property
    def waits(self) -> bool:
        """Whether the client waits for a reply of the node."""
        ...

    @property
    def progress(self) -> int:
        """A number that changes with each of the client's commands, replies and messages, and as it reads."""
        ...

    @property
    def next_ticket(self) -> int:
        """The number of the client's commands that have begun."""
        ...

    def measure(self) -> int:
        """The bytes that this client holds now."""
        ...

    def admit(self) -> None:
        """Read from the client again."""
        ...

    def cut_off(self, reason: str) -> None:
        """Disconnect the client at once."""
        ...


class Room:
    """See the module's docstring.

    limit    the most bytes that all clients may hold; 0 means that there is no limit
    percent  the part of the machine's memory that `limit` is, or 0 if it was given in bytes
    total    the bytes that they hold
    later    calls a function after some seconds
    _sizes   client -> the bytes that it holds, if they count
    _sender  the client that may send a large request although there is little room
    _waiting  the clients from which the node does not read, in the order in which they came
    _called  whether `later` will call `_let_go_on`
    _looks_soon  whether `_look` is about to run. No waiting client is admitted until then, because it would
             seem idle before the node has read from it
    _seen    what the clients held at the last look, while some are waiting; else None
    _seen_progress  their `progress` at that time. A busy client may hold the same at each look. Clients that
             waited for the node are left out, because it may go on with them only just before the next look
    _seen_sender  the client that had the turn at the last look; _seen_ticket: its `next_ticket` then
    """

    def __init__(self, limit: int) -> None:
        self.limit = limit
        self.percent = 0
        self.total = 0
        self.later: Callable[[float, Callable[[], object]], object] = _in_event_loop
        self._sizes: dict[Holder, int] = {}
        self._sender: Holder | None = None
        self._waiting: dict[Holder, None] = {}
        self._called = self._looks_soon = False
        self._seen: dict[Holder, int] | None = None
        self._seen_progress: dict[Holder, int] = {}
        self._seen_sender: Holder | None = None
        self._seen_ticket = 0

    def change_limit(self, limit: int, percent: int = 0) -> None:
        """Change the limit to a number of bytes, or to a part of the machine's memory, and enforce it."""
        self.limit = memory_bytes() * percent // 100 if percent else limit
        self.percent = percent
        if 0 < self.limit < self.total:
            self._enforce()
        self._go_on_soon()

    def hold(self, client: Holder, size: int) -> None:
        """`client` holds `size` bytes now."""
        self._note(client, size)
        if 0 < self.limit < self.total:
            self._enforce()
        if self._waiting:
            self._go_on_soon()

    def _note(self, client: Holder, size: int) -> None:
        self.total -= self._sizes.pop(client, 0)
        if size >= COUNTED_BYTES_MIN:
            self.total += size
            self._sizes[client] = size
        if client is self._sender and size < _LARGE_BYTES:
            self._sender = None

    def must_wait(self, client: Holder) -> bool:
        """Whether the node should read nothing more from `client`, which has sent a part of a request, until
        it calls `admit`."""
        if not self._is_scarce() or self._sizes.get(client, 0) < _LARGE_BYTES:
            return False
        if self._sender is None and not self._waiting:
            self._sender = client
        if self._sender is client:
            return False
        self._waiting[client] = None
        if self._seen is None:
            self._look_later()
        self._go_on_soon()
        return True

    def forget(self, client: Holder) -> None:
        """`client` is gone."""
        self._waiting.pop(client, None)
        self._note(client, 0)
        self._go_on_soon()

    def _is_scarce(self) -> bool:
        return 0 < self.limit * 3 // 4 < self.total

    def _go_on_soon(self) -> None:
        """Let clients go on if there is room. Do it later, because a connection may be in the middle of its
        commands now."""
        if self._waiting and not self._called and (self._sender is None or not self._is_scarce()):
            self._called = True
            self.later(0, self._let_go_on)

    def _let_go_on(self) -> None:
        self._called = False
        if self._looks_soon:
            return  # `_look` lets them go on.
        while self._waiting and (self._sender is None or not self._is_scarce()):
            client = next(iter(self._waiting))
            del self._waiting[client]
            # A client that has become small may never report its size again, and so would keep the turn.
            if self._is_scarce() and self._sizes.get(client, 0) >= _LARGE_BYTES:
                self._sender = client
            client.admit()

    def _enforce(self) -> None:
        """Disconnect the largest clients, because all together hold too much."""
        self._measure()
        # This leaves some room, so that the next client does not cause another search at once.
        self._disconnect(list(self._sizes), self.limit - self.limit // 16, "they hold the most")

    def _look(self) -> None:
        """Disconnect clients that only hold memory for which others wait."""
        self._looks_soon = False
        self._measure()
        seen, self._seen = self._seen or {}, None
        progress, self._seen_progress = self._seen_progress, {}
        if not self._waiting:
            return
        idle = [
            client
            for client, size in self._sizes.items()
            if client not in self._waiting
            and not client.waits
            and seen.get(client) == size
            and progress.get(client) == client.progress
        ]
        if self._sender in idle or self._sends_slowly(seen):
            self._sender = None
        if self._is_scarce():  # The limit may have been removed just now.
            self._disconnect(idle, self.limit * 3 // 4, "others wait for the memory that it holds")
        # A client that reads slowly may have made room without a word.
        self._go_on_soon()
        if self._waiting:
            self._look_later()

    def _look_later(self) -> None:
        self._seen = dict(self._sizes)
        self._seen_progress = {one: one.progress for one in self._sizes if not one.waits}
        self._seen_sender = self._sender
        self._seen_ticket = 0 if self._sender is None else self._sender.next_ticket
        self.later(_LOOK_S, self._look_soon)

    def _look_soon(self) -> None:
        # A long command may have taken all the time since the last look, so that no socket was served.
        self._looks_soon = True
        self.later(_POLL_S, self._look)

    def _sends_slowly(self, seen: dict[Holder, int]) -> bool:
        """Whether the client that has the turn has hardly used it since the last look."""
        sender = self._sender
        if sender is None or sender is not self._seen_sender:
            return False
        # A client with an endless pipeline waits at each look, too, although nothing holds it up.
        # Only new commands show that: replies also reach a client whose large command waits behind them.
        if sender.waits and sender.next_ticket == self._seen_ticket:
            return False
        # Only growth counts. A client that reads its replies holds less at each look, and may send nothing.
        return self._sizes.get(sender, 0) - seen.get(sender, 0) < _SLOW_BYTES

    def _measure(self) -> None:
        # Clients that read slowly do not say how much they have read.
        for client in list(self._sizes):
            self._note(client, client.measure())

    def _disconnect(self, clients: list[Holder], enough: int, reason: str) -> None:
        """Disconnect the largest of these clients until all together hold at most `enough` bytes."""
        clients.sort(key=lambda client: self._sizes.get(client, 0))
        while clients and self.total > enough:
            client = clients.pop()
            if client in self._sizes and not client.no_evict:
                client.cut_off(reason)
                self.forget(client)


def _in_event_loop(seconds: float, function: Callable[[], object]) -> None:
    import asyncio  # Stores in memory do not need it.

    asyncio.get_running_loop().call_later(seconds, function)


def default_limit() -> int:
    """The limit for a node of this machine."""
    return min(limits.CLIENTS_BYTES_MAX, memory_bytes() // 4)


def memory_bytes() -> int:
    """The memory of the machine, or of the container or service in which this process runs."""
    found = os.sysconf("SC_PAGE_SIZE") * os.sysconf("SC_PHYS_PAGES")
    with suppress(OSError, ValueError):
        for line in OWN_GROUPS.read_text().splitlines():
            _, controllers, own = line.split(":", 2)
            place, name = GROUPS, "memory.max"
            if controllers:  # Version 1 has a tree for each controller.
                place, name = GROUPS / "memory", "memory.limit_in_bytes"
                if "memory" not in controllers.split(","):
                    continue
            group = place / own.lstrip("/")
            for folder in (group, *group.parents):
                with suppress(OSError, ValueError):  # It may be "max", or not there.
                    found = min(found, int((folder / name).read_text()))
    return found
