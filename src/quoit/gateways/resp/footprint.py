"""Counts the memory that one connection (connection.py) holds, for `maxmemory-clients`.

sizes.py estimates the parts, `measure` adds them up, and room.py limits the sum for all clients. Anything
new that a connection keeps for its client belongs in `measure`.

Measuring is too slow for every command. So a connection calls `_report` only if it counts already, or if it
may have reached COUNTED_BYTES_MIN.
"""

from collections import deque
from collections.abc import Callable
from typing import TYPE_CHECKING

from quoit.data.table import Spec
from quoit.gateways.resp.modes import Modes
from quoit.gateways.resp.outlet import CLOSED
from quoit.gateways.resp.room import COUNTED_BYTES_MIN
from quoit.gateways.resp.sizes import (
    NO_COMMANDS,
    LargeWaits,
    Sizes,
    memory_of,
    memory_of_tails,
    memory_of_watches,
)
from quoit.gateways.resp.transaction import Transaction
from quoit.node.session import Session

if TYPE_CHECKING:
    from quoit.gateways.resp.gateway import Host, RespGateway

__all__ = ["Footprint"]

_REPLY_BYTES = 48
"""About what a reply that waits takes besides its own bytes."""


class Footprint(Modes):
    """The queues of a connection and their sizes. This is the `Holder` that room.py sees. It is a base class
    of the connection, because every command reads `_counted` directly.

    no_evict  whether the client stays connected when all clients hold too much memory (room.py)
    _backlog  the commands that are parsed, but have to wait before they run
    _postponed  input that has to wait for the next pass of the event loop (intake.py), or for a log-in
    _ordered  (ticket, function): commands of the gateway that wait for the client's earlier ones
    _running  whether commands are running, so that not all of them have their slots
    _backlog_bytes  at index n, about how much memory the last n commands of the backlog take
    _kept     the arguments or replies of the gateway's commands that wait. The node's limits do not see them
    _large_waits  the large commands that may block
    _counted  the bytes that this client holds, as far as the gateway knows
    _crowded  whether the client has to wait before it sends more, because all clients hold too much memory
    """

    __slots__ = (
        "_backlog", "_backlog_bytes", "_counted", "_crowded", "_kept", "_large_waits", "_ordered",
        "_postponed", "_running", "no_evict",
    )  # fmt: skip

    def __init__(self, gateway: "RespGateway", host: "Host", session: Session) -> None:
        super().__init__(gateway, host, session)
        self.no_evict = False
        self._backlog: deque[list[bytes]] = deque()
        self._postponed = b""
        self._ordered: deque[tuple[int, Callable[[], bytes]]] = deque()
        self._running = False
        self._backlog_bytes = NO_COMMANDS
        self._kept = Sizes()
        self._large_waits = LargeWaits()
        self._counted = 0
        self._crowded = False

    # RespConnection implements these.

    @property
    def waits(self) -> bool:
        """Whether this client waits for the node."""
        raise NotImplementedError

    def admit(self) -> None:
        """Read from the client again, which ends `_crowded`."""
        raise NotImplementedError

    def start_later(self, start: Callable[[], None]) -> None:
        """Call `start` as soon as the present commands have their reply slots."""
        raise NotImplementedError

    # Measuring

    def measure(self) -> int:
        """About how much memory this client holds."""
        if self._phase == CLOSED:
            return 0
        if not (self._backlog or self._running):  # `_run` may give back most of the backlog.
            self._backlog_bytes = NO_COMMANDS
        if self._congested:
            self._set_unread(self._transport.get_write_buffer_size())
        # The commands of the present read are not in `_backlog_bytes` until `_received`.
        size = self._backlog_bytes[min(len(self._backlog), len(self._backlog_bytes) - 1)]
        size += self._parser.waiting_bytes() + self._memory_of_replies()
        size += self._unread + len(self._postponed) + self._kept.total + self._following.total
        size += self._large_waits.measure(self._base) + memory_of_watches(self.session)
        if self.multi is not None:
            size += self.multi.memory
        if self.subscriptions is not None:
            size += self.subscriptions.memory
        if self.caching is not None:
            size += self.caching.memory
        return size

    def _memory_of_replies(self) -> int:
        """About how much memory the replies take that wait for earlier ones, including suppressed replies,
        and the keys that the client's cache needs until they are sent."""
        size = self._held + _REPLY_BYTES * (len(self._slots) - self._waiting)
        return size if self.caching is None else size + self.caching.unsent_memory

    def buffered(self) -> tuple[int, int, int]:
        """The bytes of incomplete commands, the number of waiting replies, and their bytes."""
        return self._parser.waiting_bytes(), len(self._slots), self._held

    def count_until_reply(self, ticket: int, size: int) -> None:
        """Count `size` bytes, which must not be 0, until the present command has its reply."""
        self._kept.add(ticket, size)

    def _count_wait(self, ticket: int, spec: Spec, args: list[bytes]) -> None:
        """Count a command that may block, until it has its reply. The node's limits leave it out."""
        self.may_block(ticket)
        if self._large_waits.add(ticket, spec, args):
            self.holds_more()

    def _count_own(
        self, ticket: int, spec: Spec, args: list[bytes], multi: Transaction | None
    ) -> None:
        """Count what the gateway keeps of one of its own commands, until that has its reply. `multi` is the
        transaction that was open before the command."""
        if spec.name == "EXEC" and multi is not None and self.completing:
            self._kept.add(ticket, multi.memory)
        elif self._ordered and self._ordered[-1][0] == ticket:
            self._kept.add(ticket, memory_of(args))

    # Reporting to room.py

    def _received(self) -> None:
        """Count what the client has sent, and stop reading if there is no room for more."""
        self._backlog_bytes = memory_of_tails(self._backlog)
        self._report()
        # Do not stop a client between two commands, because an EXEC would make room.
        if (
            self._parser.waiting_bytes()
            and self._phase < CLOSED
            and self.gateway.room.must_wait(self)
        ):
            self._crowded = True
            self._pause_reading()

    def holds_more(self) -> None:
        """The present command makes the node keep something for this client."""
        self.start_later(self._report)

    def _report(self) -> None:
        """Tell the gateway how much memory this client holds."""
        size = self.measure()
        if size != self._counted:
            self._counted = size if size >= COUNTED_BYTES_MIN else 0
            self.gateway.room.hold(self, size)

    def cut_off(self, reason: str) -> None:
        """Disconnect the client because the clients of the node hold too much memory."""
        import structlog

        structlog.get_logger("quoit").warning(
            "client_disconnected",
            client=self.session.id,
            address=self.address("peername"),
            bytes=self._counted,
            reason=f"the clients hold more memory than maxmemory-clients allows, and {reason}",
        )
        self.host.commands.counters["clients_evicted"] += 1
        self.abort()
