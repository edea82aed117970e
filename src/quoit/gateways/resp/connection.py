"""The connection of one client. It parses commands, passes them to the node, and takes their replies.

The class has the methods of asyncio's Protocol and uses nothing else of asyncio, so a command needs no future
or task. gate.py decides about the commands that cannot go straight to the node. Four base classes, each
built on the one before, have the other jobs of a connection:

    outlet.py     the slots for the replies, and the phases of a connection's life
    modes.py      the client's user, MULTI, subscriptions, tracking and CLIENT REPLY
    footprint.py  the queues of commands, and how much memory the client holds
    ending.py     the ways in which the node ends the connection

Backpressure: The connection stops reading while the client leaves too many replies unread, while too many
commands have no reply, or while too many reply bytes wait for earlier replies. Commands that were already
parsed then wait in `_backlog`. This bounds the memory that a client can use. Many clients send a whole
pipeline before they read the first reply, so the limit for unread replies is far above the transport's
high-water mark.

Bugs: An exception in the node stops the node, because it may have left the node's state inconsistent
(`Host.crash`). All other exceptions end only this connection.
"""

from collections import deque
from collections.abc import Callable
from functools import partial
from time import CLOCK_BOOTTIME, clock_gettime_ns
from typing import TYPE_CHECKING, Any

from quoit.data.table import COMMANDS, Spec
from quoit.gateways.resp.client import Client
from quoit.gateways.resp.ending import Ending
from quoit.gateways.resp.gate import answer_own, refuse, run_checked
from quoit.gateways.resp.intake import PIPELINE_BYTES, PIPELINE_COMMANDS
from quoit.gateways.resp.nowhere import Nowhere
from quoit.gateways.resp.outlet import CLOSED, DRAINING, LINGERING, OPEN, REFUSING
from quoit.gateways.resp.own import full_name, may_be_long, unknown_command, wrong_arity
from quoit.gateways.resp.room import COUNTED_BYTES_MIN
from quoit.gateways.resp.traffic import SAMPLE_NS, is_timed
from quoit.gateways.resp.transaction import Transaction
from quoit.node.session import Session
from quoit.wire import resp

if TYPE_CHECKING:
    from quoit.gateways.resp.gateway import Host, RespGateway

__all__ = ["RespConnection"]

_LARGE = 64 * 1024
"""When the replies to a chunk of commands reach this size, they are sent before the rest of the chunk
runs."""
_KEPT_BYTES_MAX = 1024 * 1024
"""No further command runs while the gateway's own commands that wait, such as PUBLISH, have more bytes."""


class RespConnection(Ending):
    """See the module's docstring. The commands that the gateway answers itself use the public attributes.

    client    what CLIENT LIST shows besides (client.py)
    failed_change  since when its last change of users had waited, and the ticket after the commands that
              were behind it when it failed in an outage; otherwise that ticket is 0
    publishing  (ticket, transaction) while the node runs an EXEC with a PUBLISH; otherwise None
    _later    functions to call when the present commands have their slots
    _wants_turn  whether one of the running commands has asked for a turn of the node
    _gave_way  whether the backlog and `_ordered` wait for a later pass of the event loop (intake.py)
    _is_stale  whether the backlog has also waited for something else, such as a leader or a pause
    """

    __slots__ = (
        "_gave_way",
        "_is_stale",
        "_later",
        "_wants_turn",
        "client",
        "failed_change",
        "publishing",
    )

    def __init__(
        self, gateway: "RespGateway", host: "Host", client_id: int, *, trusted: bool = False
    ) -> None:
        super().__init__(gateway, host, Session(self, client_id), trusted=trusted)
        self.client = Client(host.commands.wall_ms)
        self.failed_change = (0, 0)
        self.publishing: tuple[int, Transaction] | None = None
        self._later: list[Callable[[], None]] = []
        self._wants_turn = False
        self._gave_way = self._is_stale = False

    # The transport's side

    def connection_made(self, transport: Any) -> None:
        self._transport = transport
        gateway = self.gateway
        gateway.connections_received += 1
        if gateway.refuses or (gateway.has_left and not self.trusted):
            self.abort()
            return
        if len(gateway.clients) >= gateway.settings.clients_max:
            gateway.connections_rejected += 1
            transport.write(b"-ERR max number of clients reached\r\n")
            self.close()
            return
        gateway.access.follow(self.host.member.users)
        gateway.clients[self.session.id] = self
        gateway.access.greet(self, transport.get_extra_info("quoit_user"))
        gateway.keepalive.apply(self.socket())
        if gateway.doubts:
            gateway.drop_gone([self])

    def connection_lost(self, error: Exception | None) -> None:
        if self._goes_on_alone():
            return
        self._phase = CLOSED
        self.gateway.access.note_gone(self)
        # Large requests and replies must be free at once. The garbage collector hardly ever runs, so there
        # must be no cycle of references, and the node may keep only the session, for commands under way.
        self.session.forget_sink()
        if self._waiting and self.host.member.waiting.has_waited(self.session):
            self._run_before_wait()
            self.session.given_up = True  # See `stop_blocking`.
        stays_open = self._leave_to_transaction()
        while self._ordered:
            _, run = self._ordered.popleft()
            # The earlier commands run, too, unless the client sends all of them again.
            if not self.session.given_up:
                run()
        self._parser.discard()
        self._backlog.clear()
        self._slots.clear()
        if self._congested:
            self._transport.discard()
        self._postponed = b""
        self._later.clear()
        self._after.clear()
        self._delayed.clear()
        self.multi = None
        self.unsubscribe()
        self.cache(None)
        self.gateway.monitors.end(self)
        self._set_unread(0)
        self.gateway.room.forget(self)
        self.gateway.clients.pop(self.session.id, None)
        if not stays_open:
            self.host.commands.close_session(self.session)

    def _goes_on_alone(self) -> bool:
        """Go on without the client if work is left (nowhere.py). Returns whether the connection does."""
        soon, waiting = self.gateway.intake.soon, self.host.member.waiting
        has_work = self._ordered or self.publishing or (self._backlog and self._gave_way)
        is_over = self._phase >= LINGERING or self._sends_again or waiting.has_waited(self.session)
        if soon is None or is_over or not has_work:
            return False
        self._transport, self._congested, self._eof = Nowhere(self, soon), False, True
        if self._is_stale or not self._gave_way:
            self.finish()
        waiting.note_gone(self.session)
        self.stop_blocking()
        self.resume_writing()
        return True

    def _leave_to_transaction(self) -> bool:
        """Let a transaction whose writes are under way still publish its messages. Returns whether there is
        one. It then closes the session itself."""
        session, publishing, self.publishing = self.session, self.publishing, None
        # An earlier command may be a blocking one, which must learn at once that the client has gone.
        if publishing is None or self._waiting > 1 or self._sends_again:
            return False
        session.sink, session.blocked = publishing[1], False
        return True

    def eof_received(self) -> bool:
        """The client will send nothing more. Returns True to stay open until it has all its replies."""
        self._eof = True
        if self._phase == LINGERING or not (self._slots or self._backlog):
            if self._congested:
                self._transport.flush()
            return False
        self.stop_blocking()
        return True

    def stop_blocking(self) -> None:
        """Let no command wait for an element any more, because the client has probably gone."""
        waiting = self.host.member.waiting
        has_more = len(self._slots) > 1 or self._backlog or self._reading_paused
        if has_more and waiting.has_waited(self.session):
            if self.unanswered(waiting.of[self.session].item.ticket):
                self.gateway.fill_ready([self])  # One of these replies may have a popped element.
            self._run_before_wait()
            self._send_last()
            # As in Redis, the later commands never run. Nobody would get their replies.
            waiting.dismiss(self.session)
            self._end_blocked()
        else:
            waiting.end_input(self.session)
        self.host.kick()

    def data_received(self, data: bytes) -> None:
        gateway = self.gateway
        gateway.input_bytes += len(data)
        now_ns = clock_gettime_ns(CLOCK_BOOTTIME)
        if now_ns > gateway.late_ns:
            gateway.on_late()
        if self._phase >= DRAINING:
            self._discard(len(data))
            return
        if self.completing and (self.guest or self._postponed):
            # The parser's limits depend on the log-in, so `complete` reads this.
            self._postponed += data
            return
        if len(data) > PIPELINE_BYTES and gateway.intake.must_wait(self.go_on):
            self._postponed = data
            self._pause_reading()
            self._report()
            return
        if now_ns > gateway.sample_ns and self._timed is None:
            self._take_timed(data, now_ns)
        else:
            self._take(data)

    def _take_timed(self, data: bytes, now_ns: int) -> None:
        """Run the commands in `data`, and measure the time until those that begin now are answered."""
        self.gateway.sample_ns = now_ns + SAMPLE_NS
        first = self._base + len(self._slots)
        self._take(data)
        end = self._base + len(self._slots)
        # A reply that waits behind a blocking command says nothing about the node's speed.
        may_block = self._blocking >= self._base
        if end > first and not may_block and self.multi is None and is_timed(self.client.last):
            self._timed = (now_ns, end)
            self._end_timing(now_ns, end)

    def go_on(self) -> None:
        """Read the input that had to wait for another pass of the event loop."""
        self._look_at_clock()
        data, self._postponed = self._postponed, b""
        if self._phase >= DRAINING:
            self._discard(len(data))
            return
        try:
            self._take(data)
            if self._reading_paused and not self._must_wait():
                self._continue()
        except Exception as error:
            self.give_up(error)

    def _look_at_clock(self) -> None:
        """Notice that the event loop stood still, before any command runs that has waited here since."""
        if clock_gettime_ns(CLOCK_BOOTTIME) > self.gateway.late_ns:
            self.gateway.on_late()

    def _take(self, data: bytes) -> None:
        """Run the commands in `data`."""
        gateway = self.gateway
        parser = self._parser
        commands = parser.feed(data)
        idle = not (self._slots or self._special or parser.error)
        if len(commands) == 1 and idle and self._run_one(commands[0]):
            if self._counted or len(data) >= COUNTED_BYTES_MIN:
                self._report()
            return
        if self.completing or ((self._backlog or self._lacks_room()) and not self.guest):
            self._backlog += commands
        elif self.guest:
            self._run_guest(commands)
        elif commands:
            self._run(deque(commands))
        slots = self._slots
        if slots and not (
            self._waiting or self._phase >= DRAINING or parser.error or self._backlog
        ):
            # A short version of `_settle` for the usual case, in which every command has its reply.
            reply = b"".join(slots)  # type: ignore[arg-type]
            self._base += len(slots)
            self._held = 0
            slots.clear()
            if reply:
                gateway.output_bytes += len(reply)
                self._transport.write(reply)
                if self._congested:
                    self._weigh()
        else:
            self._settle()
            if self._backlog and not self._must_wait():
                # The node's turn has already answered what these commands waited for.
                self._continue()
        if (
            not commands
            or self._counted
            or self._backlog
            or self.multi is not None
            or len(data) + self._memory_of_replies() >= COUNTED_BYTES_MIN
        ):
            self._received()

    def _run_guest(self, commands: list[list[bytes]]) -> None:
        """Run each command before the next one is parsed, because a successful AUTH raises the parser's
        limits."""
        while commands:
            if self._backlog:
                self._backlog += commands
            else:
                self._run(deque(commands))
            if self._phase >= DRAINING or self.completing:
                break
            commands = self._parser.feed(b"")

    def resume_writing(self) -> None:
        """The transport's buffer has drained."""
        was_congested = self._congested
        if was_congested and self._transport.feed():
            return
        self._congested = self.session.blocked = False
        self._set_unread(0)
        if was_congested:
            gathering, self._transport = self._transport, self._transport.transport
            gathering.flush()
        self._report()
        if self.session.waiting:
            self.host.kick()
        try:
            self._continue()
        except Exception as error:
            self.give_up(error)

    # Running commands

    def _run(self, commands: deque[list[bytes]]) -> None:
        """Run the commands. If the client must wait, the rest becomes the backlog. It may be long, and one
        command at a time may run, so nothing here copies it."""
        submit = self.host.commands.submit
        session = self.session
        find = COMMANDS.get
        calls = self.gateway.calls
        slots = self._slots
        add = slots.append
        ticket = self._base + len(slots)
        special = self._special
        waiting = 0
        room = self.host.commands.room() - self._waiting
        has_room_behind = self.host.commands.has_room_behind
        size = 0
        spec: Spec | None = None
        multi: Transaction | None = None
        self._running = True
        try:
            while commands:
                args = commands.popleft()
                spec = find(args[0]) or find(args[0].upper())
                if special and spec is not None and self._is_held(spec):
                    self._is_paused = True
                    self.gateway.pause.watch(self)
                    commands.appendleft(args)
                    self._backlog = commands
                    break
                if spec is None:
                    reply: bytes | None = self._muted(refuse(self, unknown_command(args)), ticket)
                else:
                    count = len(args)
                    arity = spec.arity
                    if count != arity and (arity > 0 or count < -arity):
                        reply = self._muted(refuse(self, wrong_arity(spec)), ticket)
                    else:
                        calls[spec.name] += 1
                        if special:
                            stops = self._phase == REFUSING
                            multi = self.multi
                            reply = run_checked(self, spec, args, ticket, stops=stops)
                            # Noting a denial for ACL LOG and the audit log takes as long as many reads.
                            is_long = (reply is not None and reply.startswith(b"-NOPERM")) or (
                                spec.handler is None
                                and may_be_long(spec, args, subscribes=bool(self.subscriptions))
                            )
                            reply = self._muted(reply, ticket, spec.name)
                            special = self._special
                            if self.completing or (is_long and commands and self._give_way()):
                                self._backlog, commands = commands, deque()  # This ends the loop.
                        elif spec.handler is None:
                            reply = answer_own(self, spec, args, ticket)
                            special = self._special
                            reply = self._muted(reply, ticket) if special else reply
                            if self.completing or (
                                commands and may_be_long(spec, args) and self._give_way()
                            ):
                                self._backlog, commands = commands, deque()
                        else:
                            reply = submit(session, ticket, spec, args)
                add(reply)
                ticket += 1
                if reply is None:
                    waiting += 1
                    self._waiting += 1
                    if spec is not None and spec.waits is not None:
                        self._count_wait(ticket - 1, spec, args)
                    elif spec is not None and spec.handler is None:
                        self._count_own(ticket - 1, spec, args, multi)
                    if commands and (
                        waiting >= room
                        or (
                            (session.waiting or not session.may_run)
                            and not has_room_behind(session)
                        )
                    ):
                        commands.extend(self._backlog)
                        self._backlog, commands = commands, deque()  # This ends the loop.
                    continue
                size += len(reply)
                if size > _LARGE or self._phase >= DRAINING:
                    self._held += size
                    size = waiting = 0
                    if self._phase >= DRAINING:
                        break
                    self._send()
                    ticket = self._base + len(slots)
                    if self._phase >= DRAINING:
                        break
                    if commands and self._must_wait():
                        self._backlog = commands
                        break
            self._held += size
            self.client.active_ms = self.host.commands.wall_ms
            if spec is not None:
                self.client.last = full_name(spec, args)
            self._running = False
            while self._later:
                self._later.pop(0)()
            if self._kept.total >= COUNTED_BYTES_MIN:
                self._report()
        except Exception as error:
            self._running = False
            self._crash(error)
            return
        if self._waiting or self._wants_turn:
            self._wants_turn = False
            self.host.kick()

    def _run_one(self, args: list[bytes]) -> bool:
        """A short version of `_run` for the usual case without pipelining: a single data command while no
        other one is open. Returns False if this is another case; then nothing was done."""
        spec = COMMANDS.get(args[0])
        if spec is None or spec.handler is None or self._backlog:
            return False
        if len(args) != spec.arity and (spec.arity > 0 or len(args) < -spec.arity):
            return False
        commands = self.host.commands
        self.gateway.calls[spec.name] += 1
        client = self.client
        client.last = spec.name
        client.active_ms = commands.wall_ms
        try:
            reply = commands.submit(self.session, self._base, spec, args)
        except Exception as error:
            self._crash(error)
            return True
        if reply is None:
            self._slots.append(None)
            self._waiting += 1
            if spec.waits is not None:
                self._count_wait(self._base, spec, args)
            self.host.kick()
        elif (size := len(reply)) > _LARGE:
            self._slots.append(reply)
            self._held += size
            self._settle()
        else:
            self._base += 1
            self.gateway.output_bytes += size
            self._transport.write(reply)
            if self._congested:
                self._weigh()
        return True

    def _give_way(self) -> bool:
        """Whether the next commands have to wait, because this pass of the event loop has taken long."""
        self._gave_way = self._gave_way or self.gateway.intake.give_way(self._next_pass)
        return self._gave_way

    def _next_pass(self) -> None:
        self._look_at_clock()
        self._gave_way = False
        self.flush()

    def _crash(self, error: Exception) -> None:
        """Stop the node, because it has raised `error`."""
        self.host.crash(error)
        self.abort()

    # Replies

    def fill(self, ticket: int, reply: bytes) -> None:
        """Put the reply to a command into its slot. The node calls this for commands that it did not answer
        at once."""
        if self.publishing is not None and self.publishing[0] == ticket:
            self._ordered.append((ticket, partial(self.publishing[1].complete, reply)))
            self.publishing = None
            return
        if self._phase == CLOSED:
            return
        # A transaction may publish something to this client, which then comes after its reply.
        while self._after and (change := self._after.pop(ticket, None)) is not None:
            try:
                reply = change(reply)
            except Exception as error:
                self.give_up(error)
                return
        if self._kept.total:
            self._kept.release(ticket)
        if self._following.total:
            self._following.release(ticket)
        if self._phase == LINGERING:
            reply = b""  # It would never be sent, and no limit for unread replies would count it.
        self._slots[ticket - self._base] = reply
        self._waiting -= 1
        self._held += len(reply)

    def flush(self) -> None:
        """Send the replies that are complete, and continue with commands that had to wait."""
        if self._phase == CLOSED:
            return
        if self.session.waiting:
            self.host.kick()
        try:
            if self._ordered:
                self._run_ordered()
                while self._later and not self._running:
                    self._later.pop(0)()
            self._send()
            if self.caching is not None:
                self.caching.sent(self._base)
            if self._reading_paused:
                self._continue()
            elif self._phase >= DRAINING or self._eof:
                self._settle()
        except Exception as error:
            self.give_up(error)
        if self._counted or self._held >= COUNTED_BYTES_MIN or self.session.watched:
            self._report()

    def _settle(self) -> None:
        """Send replies after commands have run. Then pause reading or close the connection if necessary."""
        parser = self._parser
        if parser.error and self._phase < DRAINING and not self._backlog:
            self._phase = DRAINING
            if not parser.silent:
                reply = self.gateway.count_error(resp.error(f"ERR Protocol error: {parser.error}"))
                self._slots.append(reply)
                self._held += len(reply)
        self._send()
        self._is_stale = bool(self._backlog) and (self._is_stale or not self._gave_way)
        if self._phase >= DRAINING or self._eof:
            if self.is_reset and not self._gave_way:
                self.finish()  # The backlog could run much later, and overwrite newer values.
            if not self._slots and (self._phase >= DRAINING or not self._backlog):
                self._end()
        elif self._backlog or self._must_wait():
            self._pause_reading()

    # Backpressure

    def _must_wait(self) -> bool:
        settings = self.gateway.settings
        return (
            self.session.blocked
            or self.completing
            or self._is_paused
            or self._gave_way
            or bool(self._postponed)
            or self._waiting > settings.unanswered_max
            # Half of the room has to be free, so that commands do not go on one by one.
            or (
                self._waiting > self.host.commands.room() // 2
                # A single command may block for ever, and only reading shows at once that the client is gone.
                and bool(self._waiting > 1 or self._backlog or self._parser.waiting_bytes())
            )
            or self._memory_of_replies() > settings.held_bytes_max
            or (self._lacks_room() and bool(self._backlog or self._parser.waiting_bytes()))
        )

    def _lacks_room(self) -> bool:
        """Whether the next command has to wait here, and not in the node, for the replies to earlier ones."""
        return self._waiting > 0 and (
            self._kept.total > _KEPT_BYTES_MAX
            or not self.host.commands.has_room_behind(self.session)
        )

    def _pause_reading(self) -> None:
        if not self._reading_paused and self._phase < DRAINING and not self._eof:
            self._reading_paused = True
            self._transport.pause_reading()
            self.gateway.watch_unheard(self)

    @property
    def is_unheard(self) -> bool:
        """Whether the node does not read from the client, and so would not notice that it hangs up."""
        return self._reading_paused

    def _continue(self, *, has_turn: bool = False) -> None:
        """Run the backlog and then resume reading, as far as nothing forces the client to wait. `has_turn`:
        it has waited for the pipelines of other clients already."""
        while not self._must_wait():
            if self._backlog:
                self._look_at_clock()
            if not self._backlog or self._phase >= DRAINING:
                if self._reading_paused and not (
                    self._crowded or self._phase >= DRAINING or self._eof
                ):
                    self._reading_paused = False
                    self._transport.resume_reading()
                break
            is_long = len(self._backlog) > PIPELINE_COMMANDS
            if is_long and not has_turn and self.gateway.intake.must_wait(self._take_turn):
                self._gave_way = True
                break
            has_turn = False
            backlog, self._backlog = self._backlog, deque()
            self._run(backlog)
            self._send()
        self._settle()
        if self._counted or self._backlog:
            self._report()

    def _take_turn(self) -> None:
        """Go on with the backlog, which has waited for the pipelines of other clients."""
        self._gave_way = False
        if self._phase < CLOSED:
            try:
                self._continue(has_turn=True)
            except Exception as error:
                self.give_up(error)
            self.flush()

    @property
    def waits(self) -> bool:
        """Whether this client waits for the node, so that it is not its fault if nothing happens. A client
        that does not read, or is in a blocking command, might wait for ever."""
        session = self.session
        if session.blocked or session in self.host.member.waiting.of:
            return False
        return self._waiting > 0 or self._is_paused or self._gave_way or bool(self._postponed)

    def admit(self) -> None:
        """Read from the client again, because there is room for what it sends."""
        self._crowded = False
        if self._reading_paused and self._phase < CLOSED:
            try:
                self._continue()
            except Exception as error:
                self.give_up(error)

    # For the commands

    def run_in_order(self, ticket: int, run: Callable[[], bytes]) -> bytes | None:
        """Run a command of the gateway when all earlier commands of the client have their replies, and a
        pass of the event loop has time for it. Returns its reply, or None if that comes later."""
        session = self.session
        if ticket < 0 or not (
            session.under_way or session.waiting or self._ordered or self._give_way()
        ):
            return run()
        self._ordered.append((ticket, run))
        return None

    @property
    def takes_turns(self) -> bool:
        """False while the client's messages are published all at once, because its connection ends."""
        return self._phase < CLOSED and not self._gave_way

    def _run_ordered(self) -> None:
        at = 0
        # A turn in between could send replies, and so move the slots.
        was_running, self._running = self._running, True
        while self._ordered and not self._gave_way:
            ticket, run = self._ordered[0]
            at = self._slots.index(None, at)
            if at != ticket - self._base or self._give_way():
                break
            self._ordered.popleft()
            self.fill(ticket, run())
        self._running = was_running
        if self._wants_turn:
            self._wants_turn = False
            self.kick()

    @property
    def is_paused(self) -> bool:
        """Whether a command of this client is held back (see `_is_held`)."""
        return self._is_paused

    def resume(self) -> None:
        """Go on with the command that was held back."""
        if self._is_paused:
            self._is_paused = False
            if self._sends_again and self._phase == OPEN:
                self.gateway.keepalive.apply(self.socket())  # This undoes `Pause.watch`.
            self._continue()

    def complete(self, ticket: int, reply: bytes) -> None:
        """Answer the command for which later ones wait, and go on with these. Not for use in a turn."""
        self.completing = False
        self.fill(ticket, reply)
        # The parser has kept what a guest has sent after its AUTH. That has to run before `flush` closes the
        # connection of a client that sends nothing more.
        self.go_on()
        self.flush()

    def kick(self) -> None:
        """Let the node take a turn after the present commands. In the middle of them, it would bring replies
        for which this connection is not ready, and would not see what the present command does."""
        if self._running:
            self._wants_turn = True
        elif self._phase >= LINGERING:
            # Thousands of subscribers may leave together, and each turn sends a frame to all peers.
            self.gateway.intake.once(self.host.kick)
        else:
            self.host.kick()

    def start_later(self, start: Callable[[], None]) -> None:
        """Call `start` as soon as the present commands have their reply slots."""
        if self._running:
            self._later.append(start)
        else:
            start()

    @property
    def commands_received(self) -> int:
        """How many commands the node has read from the client, whole or in part."""
        return self.next_ticket + len(self._backlog) + bool(self._parser.waiting_bytes())
