"""The ways in which a node ends the connection of a client (connection.py).

A reply may have the only copy of a popped element. So the ways differ mainly in which replies still arrive:

    way       commands that have begun  complete replies  used for
    `finish`  are answered              are sent          QUIT, protocol errors
    `leave`   are, unless they block    are sent          the node's stop
    `kill`    are not answered          are sent          CLIENT KILL, missed messages, a deleted user
    `abort`   are not answered          are dropped       limits of memory, bugs
    `drop`    are not answered          are dropped       clients that must run nothing more

The first three wait for the client if closing at once could cost it a reply. The node and the driver hold
some replies until a later turn, so call `RespGateway.fill_ready` before `leave` and `kill`.
docs/explanation/what-acknowledged-means.md lists the cases in which a client still misses a reply.
"""

import os
import socket
from collections import deque
from collections.abc import Callable
from contextlib import suppress
from typing import TYPE_CHECKING

from quoit.base import limits
from quoit.gateways.resp.footprint import Footprint
from quoit.gateways.resp.outlet import CLOSED, DRAINING, LINGERING, REFUSING
from quoit.node.session import Session

if TYPE_CHECKING:
    from quoit.gateways.resp.gateway import Host, RespGateway

__all__ = ["Ending"]

_KILLED_S = 10.0
"""How long a killed client has to read what is left in the kernel and in the transport."""
_KILLED_BYTES_MAX = 64 * 1024
"""It gets no time if the transport holds more than this, which is the transport's high-water mark."""


class Ending(Footprint):
    """See the module's docstring. It is a base class of the connection, because it works on its slots.

    trusted   whether this is a client of the data directory's socket
    _eof      whether the client will send nothing more
    _reading_paused  whether the transport passes on no input
    _is_paused  whether the backlog waits for the end of a CLIENT PAUSE, or for the client's messages
    _delayed  ticket -> the function that returns a reply which waits for other nodes (see `delay`)
    """

    __slots__ = ("_delayed", "_eof", "_is_paused", "_reading_paused", "trusted")

    def __init__(
        self, gateway: "RespGateway", host: "Host", session: Session, *, trusted: bool
    ) -> None:
        super().__init__(gateway, host, session)
        self.trusted = trusted
        self._delayed: dict[int, Callable[[], bytes]] = {}
        self._eof = self._reading_paused = self._is_paused = False

    # RespConnection implements these.

    def fill(self, ticket: int, reply: bytes) -> None:
        """Put the reply to a command into its slot."""
        raise NotImplementedError

    def flush(self) -> None:
        """Send the replies that are complete."""
        raise NotImplementedError

    def kick(self) -> None:
        """Let the node take a turn."""
        raise NotImplementedError

    def _run(self, commands: deque[list[bytes]]) -> None:
        """Run the commands."""
        raise NotImplementedError

    # The last replies

    def delay(self, ticket: int, reply: Callable[[], bytes], size: int) -> None:
        """Let a reply wait for `end_delay`. It is sent earlier if the node ends the connection. `size` is
        about how much memory `reply` keeps until then."""
        self._delayed[ticket] = reply
        self._kept.add(ticket, size)

    def end_delay(self, ticket: int) -> None:
        """Send the delayed reply, unless `_send_last` has done so already."""
        reply = self._delayed.pop(ticket, None)
        if reply is not None:
            self.fill(ticket, reply())
            self.flush()

    def _run_before_wait(self) -> None:
        """Run the gateway's commands that precede the blocking one. They only wait for a later pass of the
        event loop."""
        blocking = self.host.member.waiting.of[self.session].item.ticket
        # A turn in between could end the wait, and begin the later commands.
        was_running, self._running = self._running, True
        while self._ordered and self._ordered[0][0] < blocking:
            ticket, run = self._ordered.popleft()
            self.fill(ticket, run())
        self._running = was_running

    def _send_last(self) -> None:
        """Send what is ready, because the connection is about to end. That includes the delayed replies,
        since a reply behind them may have the only copy of an element."""
        while self._delayed:
            ticket, reply = self._delayed.popitem()
            self.fill(ticket, reply())
        self._send()

    def _end(self) -> None:
        """Close the connection, once all replies are sent."""
        if self._phase >= LINGERING:
            return
        self._phase = LINGERING
        self._backlog.clear()
        self._postponed = b""  # It could count as too much late input, and abort the transport.
        is_early = self._parser.error or self._transport.get_write_buffer_size()
        is_early = is_early or (not self._eof and self._left_in_kernel())
        lingers = (is_early and not self.guest) or self._linger_bytes > 0
        if lingers and not self._eof and self._transport.can_write_eof():
            # Closing while the client still sends would reset the connection, and the client would lose the
            # last replies.
            self._linger_bytes = limits.BULK_BYTES_MAX
            with suppress(OSError):  # asyncio's own loop raises this after a reset.
                self._transport.write_eof()
            self._close_later()
            self.unsubscribe()
            if self._reading_paused:
                self._reading_paused = False
                self._transport.resume_reading()
        else:
            self._transport.close()

    def _end_blocked(self) -> None:
        """Close the connection without a reply to its blocking command. It lingers only if earlier replies
        are still unsent, because they may have the only copy of an element."""
        if self._phase < LINGERING:
            self._linger_bytes = 0
            self._end()

    # The node stops

    @property
    def busy(self) -> bool:
        """Whether commands or replies are waiting, or the client has not received all replies."""
        if self._phase == CLOSED:
            return False
        if self._transport.get_write_buffer_size():
            return True
        if self._phase < LINGERING:
            return bool(self._slots or self._backlog or self._postponed)
        # The replies in the slots are never sent, but messages may have yet to be published. The kernel would
        # drop its replies if the client sent anything after the end of the process.
        return bool(self._ordered) or self._left_in_kernel() > 0

    @property
    def is_blocked(self) -> bool:
        """Whether a blocking command of the client has begun, and has no reply yet."""
        return self.session in self.host.member.waiting.of

    def leave(self) -> None:
        """End the connection because the node stops. Commands that have begun are answered, and no others
        run.

        A client of the data directory's socket learns which commands did not run, and sends them again.
        Clients of a port only see that the connection ends. Many clients then send the last command again by
        themselves, but would pass an error on to their program."""
        waiting = self.host.member.waiting
        is_blocked = self.is_blocked
        has_messages = bool(self._ordered) and is_blocked
        if has_messages:
            # The replies to commands that have run may wait behind them.
            self._run_before_wait()
        if is_blocked:
            self._send_last()
        waits = waiting.leave(self.session, self._end_blocked)
        if self.trusted and self._phase < DRAINING and not waits:
            self._refuse_the_rest()
            return
        self._backlog.clear()
        self._enter(DRAINING)
        self._linger_bytes = limits.BULK_BYTES_MAX
        self.flush()
        if has_messages:
            self.kick()

    def _refuse_the_rest(self) -> None:
        """Answer all commands that the client has sent with an error. From now on, it cannot send any more.
        The connection ends when everything is read and answered."""
        self._phase = REFUSING
        self._crowded = self._is_paused = False
        self.refresh()
        descriptor = self.descriptor()
        if descriptor >= 0:
            with socket.socket(fileno=os.dup(descriptor)) as same, suppress(OSError):
                same.shutdown(socket.SHUT_RD)
        backlog, self._backlog = self._backlog, deque()
        self._run(backlog)
        self.flush()

    # The client is disconnected

    def cancel_pipeline(self) -> None:
        """Do not run the commands that wait on the node, which could take minutes. A single command goes on,
        because it may be a transaction that has yet to publish its messages."""
        if self.session.waiting and self._waiting > 1:
            self.session.given_up = True

    def kill(self) -> None:
        """Disconnect after the replies that are complete. A client that does not read gets little or no time
        for them, because it would stay for ever, and so would its replies."""
        if not self._is_far_behind():
            self._send_last()
        # The transport may report the end much later, and a blocking command must take nothing meanwhile.
        self.host.member.waiting.dismiss(self.session)
        if self._is_far_behind():
            self.abort()
            return
        if not (self._transport.get_write_buffer_size() or self._left_in_kernel()):
            self.close()
            return
        self._end()
        self.gateway.events.later(_KILLED_S, self.abort)
        if self._ordered:
            # No further reply may come that would publish these messages.
            self.gateway.intake.once(self.flush)

    def _is_far_behind(self) -> bool:
        """Whether the transport holds too much for a killed client. `_congested` alone does not say so,
        because it lasts until the client has read nearly everything."""
        return self._congested and self._transport.get_write_buffer_size() > _KILLED_BYTES_MAX

    def abort(self) -> None:
        """Disconnect at once and discard what is in the transport's buffer."""
        if self._phase < CLOSED:
            self._phase = CLOSED
            if self._waiting:
                # This may be in the middle of a turn, so the wait ends only with `connection_lost`.
                self.host.member.waiting.give_up(self.session)
            self._transport.abort()

    def drop(self) -> None:
        """Disconnect at once, and run none of the client's commands that have not begun."""
        self.session.given_up = True
        self.abort()
