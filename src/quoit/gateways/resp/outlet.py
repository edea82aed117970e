"""The sending side of a client's connection (connection.py): replies in order, and messages between them.

Each command reserves a slot for its reply in a list, and the slot's ticket is a number that only grows. Slots
are filled in any order. All complete replies at the front of the list go out in one write.

Phases: A connection only goes forward through these phases, and may skip some.

    phase      later commands  replies                  begins
    OPEN       run             written once complete    with the connection
    REFUSING   get an error    written once complete    when the node stops, on the directory's socket
    DRAINING   are ignored     written once complete    with QUIT, a protocol error or the node's stop
    LINGERING  are ignored     written ones may arrive  when all are written, or with CLIENT KILL
    CLOSED     are ignored     dropped                  when it is aborted or lost (but see nowhere.py)
"""

from collections.abc import Callable
from functools import partial
from time import CLOCK_BOOTTIME, clock_gettime_ns
from typing import TYPE_CHECKING, Any

from quoit.gateways.resp.gathering import PIECE_BYTES, Gathering
from quoit.gateways.resp.nowhere import Nowhere
from quoit.gateways.resp.own import address
from quoit.gateways.resp.room import COUNTED_BYTES_MIN
from quoit.gateways.resp.sizes import Sizes
from quoit.node.numbering import Counted
from quoit.node.session import Session
from quoit.runtime.descriptors import unsent_bytes

if TYPE_CHECKING:
    from quoit.gateways.resp.gateway import RespGateway

__all__ = ["CLOSED", "DRAINING", "LINGERING", "OPEN", "REFUSING", "Outlet"]

OPEN, REFUSING, DRAINING, LINGERING, CLOSED = range(5)
"""See the module's docstring."""
_LINGER_S = 10.0
"""How long a client has to close its connection after the last reply has left."""
_SENDING_BYTES = 256 * 1024
"""A client that sends this much in that time gets more time, because it may be in the middle of a command."""


class _Followed:
    """Adds the messages that have come meanwhile to a reply, after `change` if there is one."""

    __slots__ = ("change", "messages")

    def __init__(self, change: Callable[[bytes], bytes] | None) -> None:
        self.change = change
        self.messages: list[bytes] = []

    def __call__(self, reply: bytes) -> bytes:
        if self.change is not None:
            reply = self.change(reply)
        return reply + b"".join(self.messages)


class Outlet:
    """See the module's docstring. It is a base class of the connection, because every command uses its slots
    directly.

    session   what the node remembers about the client
    hears_prefixes  whether a client with tracked prefixes, this one or another, has ever had its names sent
              here. Such names may wait in the node, and messages must not overtake them
    _phase    how far the life of the connection has got (see the module's docstring)
    _slots    replies in the order of their commands; None for those that are missing
    _base     the ticket of _slots[0]
    _waiting  the number of missing replies in _slots
    _held     the number of reply bytes in _slots
    _pushed   the number of messages so far that answer no command
    _after    ticket -> a function that changes the reply before it is sent
    _following  the messages that `_after` will add to replies
    _blocking  the ticket of the latest blocking command that takes something, such as BLPOP
    _congested  whether the transport is above its high-water mark. Then `_transport` is a Gathering
    _unread   the reply bytes that the gateway counts for this client while it is congested
    _linger_bytes  how many bytes may still arrive and be ignored, so that the client gets its last replies; 0
                   if the connection does not wait for that
    _timed    when the request that is being timed arrived, and the ticket after its last command; or None
    """

    __slots__ = (
        "_after", "_base", "_blocking", "_congested", "_following", "_held", "_linger_bytes", "_phase",
        "_pushed", "_slots", "_timed", "_transport", "_unread", "_waiting", "gateway", "hears_prefixes",
        "session",
    )  # fmt: skip

    def __init__(self, gateway: "RespGateway", session: Session) -> None:
        self.gateway = gateway
        self.session = session
        self.hears_prefixes = False
        self._transport: Any = None
        self._phase = OPEN
        self._slots: list[bytes | None] = []
        self._base = 0
        self._waiting = 0
        self._held = 0
        self._pushed = 0
        self._after: dict[int, Callable[[bytes], bytes]] = {}
        self._following = Sizes()
        self._blocking = -1
        self._unread = 0
        self._linger_bytes = 0
        self._timed: tuple[int, int] | None = None
        self._congested = False

    # The subclasses implement these (see connection.py).

    def abort(self) -> None:
        """Disconnect at once."""
        raise NotImplementedError

    def _report(self) -> None:
        """Tell the gateway how much memory this client holds."""
        raise NotImplementedError

    def _pause_reading(self) -> None:
        """Stop reading from the client."""
        raise NotImplementedError

    def _messages_max(self) -> int:
        """The most bytes that may wait for the client when it gets a message."""
        raise NotImplementedError

    # Slots

    @property
    def next_ticket(self) -> int:
        """The ticket of the next command."""
        return self._base + len(self._slots)

    @property
    def is_waiting(self) -> bool:
        """Whether a command has no reply yet."""
        return self._waiting > 0

    @property
    def progress(self) -> int:
        """See Holder."""
        # The kernel takes more from the transport only after the client has read a megabyte or so.
        in_kernel = self._left_in_kernel() if self._congested else 0
        return self.next_ticket + self._base + self._pushed - in_kernel

    def unanswered(self, ticket: int) -> list[int]:
        """The tickets before this one that have no reply."""
        slots = self._slots[: max(0, ticket - self._base)]
        return [number for number, slot in enumerate(slots, self._base) if slot is None]

    def change_reply(self, ticket: int, change: Callable[[bytes], bytes]) -> None:
        """Let `change` make the reply of a command from what the node answers later."""
        outer = self._after.get(ticket)
        self._after[ticket] = (lambda reply: outer(change(reply))) if outer else change

    def may_block(self, ticket: int) -> None:
        """This command may wait for ever before it takes something, as BLPOP does. See `push`."""
        self._blocking = ticket

    # Sending

    def _send(self) -> None:
        slots = self._slots
        if self._phase >= LINGERING:
            return
        if not slots or slots[0] is None:
            if self._held > self.gateway.settings.output_bytes_max:
                self._cut_off()
            return
        if self._waiting:
            count = slots.index(None)
            data = b"".join(slots[:count])  # type: ignore[arg-type]
            del slots[:count]
            self._base += count
        else:
            data = b"".join(slots)  # type: ignore[arg-type]
            self._base += len(slots)
            slots.clear()
        if self._timed is not None:
            self._end_timing(*self._timed)
        if data:
            self._held -= len(data)
            self.gateway.output_bytes += len(data)
            if len(data) > PIECE_BYTES and self._needs_pieces(len(data)):
                self._write_pieces(data)
            else:
                self._transport.write(data)
            if self._congested:
                self._weigh()
            if self._unread + self._held > self.gateway.settings.output_bytes_max:
                self._cut_off()

    def _needs_pieces(self, size: int) -> bool:
        """Whether a large reply is worth another copy: its client is behind, or memory may get scarce."""
        room = self.gateway.room
        is_tight = 0 < room.limit < 8 * (room.total + size)
        return (self._congested or is_tight) and self.descriptor() >= 0

    def _write_pieces(self, data: bytes) -> None:
        """Give the transport only as much as the socket takes now (gathering.py)."""
        for at in range(0, len(data), PIECE_BYTES):
            if self._phase == CLOSED:
                return
            if self._congested:
                self._transport.keep(data, at)
                return
            self._transport.write(data[at : at + PIECE_BYTES])

    def _end_timing(self, began_ns: int, end: int) -> None:
        if self._base >= end:
            self._timed = None
            self.gateway.meter.latency.add((clock_gettime_ns(CLOCK_BOOTTIME) - began_ns) // 1000)

    def push(self, data: bytes) -> None:
        """Send something that answers no command. It comes after the replies to all commands so far, but does
        not wait for that to a last one that may block for ever."""
        if self._phase >= DRAINING:
            return
        self._pushed += 1
        slots: list[Any] = self._slots
        count = len(slots)
        if count and slots[-1] is None and self._base + count - 1 == self._blocking:
            count -= 1
        if not count:
            self.gateway.output_bytes += len(data)
            if len(data) > PIECE_BYTES and self._needs_pieces(len(data)):
                self._write_pieces(data)
            else:
                self._transport.write(data)
            if self._congested:
                self._weigh()
                if self._unread > self._messages_max():
                    self._cut_off()
            return
        last = slots[count - 1]
        if last is not None:
            # This may become long, so do not copy it each time.
            last = last if isinstance(last, bytearray) else bytearray(last)
            slots[count - 1] = last
            last += data
            self._held += len(data)
            self._weigh_messages(self._held)
            return
        ticket = self._base + count - 1
        followed = self._after.get(ticket)
        if not isinstance(followed, _Followed):
            followed = self._after[ticket] = _Followed(followed)
        followed.messages.append(data)
        self._following.add(ticket, len(data))
        self._weigh_messages(self._following.total)

    def _weigh_messages(self, size: int) -> None:
        """A message has to wait for a missing reply, among `size` bytes."""
        if size > self._messages_max():
            self._cut_off()
        elif size >= COUNTED_BYTES_MIN:
            self._report()

    # Clients that do not read

    def pause_writing(self) -> None:
        """The transport's buffer is above its high-water mark."""
        if not self._congested:
            self._congested = True
            self._transport = Gathering(self._transport)
        self._transport.is_full = True
        self._weigh()

    def _weigh(self) -> None:
        """Count the replies that a congested client has not read, and let it wait if there are too many."""
        gateway = self.gateway
        self._report()
        unread = self._unread
        settings = gateway.settings
        if (
            unread > settings.unread_bytes_max
            or gateway.unread_bytes > settings.all_unread_bytes_max
        ):
            self.session.blocked = True
            self._pause_reading()

    def unsent_bytes(self) -> int:
        """The bytes of the replies and messages that this process still holds for the client."""
        if self._phase == CLOSED:
            return 0
        written: int = self._transport.get_write_buffer_size() if self._congested else 0
        return written + self._held + self._following.total

    def _set_unread(self, size: int) -> None:
        self.gateway.unread_bytes += size - self._unread
        self._unread = size

    def _cut_off(self) -> None:
        self.gateway.output_limit_disconnections += 1
        self.abort()

    # The transport

    @property
    def is_reset(self) -> bool:
        """Whether the connection goes on although its client has gone (nowhere.py)."""
        return isinstance(self._transport, Nowhere)

    @property
    def is_ending(self) -> bool:
        """Whether the connection runs no more commands, and drops messages."""
        return self._phase >= DRAINING

    @property
    def _sends_again(self) -> bool:
        """Whether the client may send its unanswered commands again if the connection ends."""
        return self.session.given_up or isinstance(self.session.numbering, Counted)

    def _enter(self, phase: int) -> None:
        """Begin this phase, unless the connection has reached it already."""
        self._phase = max(self._phase, phase)

    def give_up(self, error: Exception) -> None:
        """End this connection after a bug that concerns only it, because its replies may be out of order."""
        import structlog  # This is slow to import, and stores in memory seldom need it.

        structlog.get_logger("quoit").error(
            "connection_failed", client=self.session.id, exc_info=error
        )
        self.abort()

    def finish(self) -> None:
        """Run no more commands, and close the connection when all replies are sent."""
        self._enter(DRAINING)

    def _discard(self, size: int) -> None:
        """Ignore bytes that arrive after the last reply. Reading them ensures that the client gets that
        reply."""
        self._linger_bytes -= size
        if self._linger_bytes < 0 and self._phase == LINGERING:
            self.abort()

    def _close_later(self) -> None:
        """Close the lingering connection if its client does not. It would count toward `maxclients` for ever,
        and a client that never reads would not learn that its commands are ignored."""
        has_unsent = bool(self._transport.get_write_buffer_size())
        look = partial(self._close_if_done, has_unsent, self._left_in_kernel(), self._linger_bytes)
        self.gateway.events.later(_LINGER_S, look)

    def _close_if_done(self, had_unsent: bool, in_kernel: int, linger_bytes: int) -> None:
        if self._phase == CLOSED:
            return
        has_read = self._left_in_kernel() < in_kernel
        if had_unsent or has_read or linger_bytes - self._linger_bytes >= _SENDING_BYTES:
            self._close_later()
        else:
            self.close()

    def _left_in_kernel(self) -> int:
        """The bytes that the kernel has yet to send. It drops them if input reaches a closed socket."""
        return unsent_bytes(self.descriptor())

    def close(self) -> None:
        """Disconnect without waiting for replies. What was already written is still sent."""
        self._enter(LINGERING)
        self._transport.close()

    def address(self, which: str) -> str:
        """The address `peername` or `sockname` as host:port."""
        if isinstance(self._transport, Nowhere):
            return self._transport.addresses[which]
        return address(self._transport, which)

    def asked_for(self, host: str) -> bool:
        """Whether the client is known to have named this host in its TLS handshake."""
        named: str | None = self._transport.get_extra_info("quoit_host")
        return named is not None and named.lower() == host.lower()

    def has_ended_tls(self) -> bool:
        """Whether the client has hung up within TLS. Its socket may still be open."""
        return bool(self._transport.get_extra_info("quoit_ended"))

    def socket(self) -> Any:
        """The socket, or None if there is none."""
        return self._transport.get_extra_info("socket")

    def descriptor(self) -> int:
        """The file descriptor of the socket, or -1 if there is none."""
        found = self.socket()
        return found.fileno() if found is not None else -1
