"""Runs the commands that other nodes forward to this one. forwarding.py is the other end.

A pipeline's commands keep their order, because they run in bursts (session.py). This node keeps an account
for each pipeline of another node (`RemoteOrigin`). After it has refused a command, or sent more replies than
a client should get at once, it refuses the pipeline's commands until the next burst.

If readers ask for more than the connection to their node can carry, their replies wait (links.py). A reply
for another pipeline passes them if it is small, or carries what a blocking command has taken, which would be
lost if it came too late. No reply passes an earlier one of its own pipeline.
"""

from collections import deque
from typing import Protocol

from quoit.base import limits
from quoit.base.errors import Overloaded, PeerFault
from quoit.base.slots import DATABASES, META_DB
from quoit.data.errors import CommandError
from quoit.data.table import INTERNAL, Spec
from quoit.node.frames import (
    AFTER_WRITE,
    BURST_SHIFT,
    FOLLOWS,
    ONCE,
    PROTO3,
    SESSION_SHIFT,
    SPANNING_FLAG,
    THROTTLED,
    TRANSACTION,
    WATCH_VERSIONS,
    Forward,
    Frame,
    TransactionForward,
    decode_once,
    decode_transaction,
)
from quoit.node.links import Links
from quoit.node.session import FIRST_WAITING
from quoit.shard.account import Account
from quoit.shard.batch import EXEC, SPANNING, VERSIONS, Transaction, find
from quoit.shard.items import Item, Origin
from quoit.shard.receipts import Once
from quoit.wire import resp

__all__ = ["Receiver", "RemoteOrigin"]

_CANNOT_WAIT = (
    b"-ERR BLOCK is possible when this node has been upgraded; repeat the command without it\r\n"
)
_BUSY = b"-BUSY too many commands wait on this node, nothing was changed; try again\r\n"


class Network(Protocol):
    """What the receiver needs from its node."""

    links: Links
    outcome_wait_us: int

    def outgoing(self, peer: int) -> Frame:
        """The frame that will be sent to `peer` at the end of this turn."""
        ...

    def receive(self, shard: int, item: Item, after_write: bool) -> bool:
        """Run a peer's command. False if this node does not lead the shard. May raise Overloaded."""
        ...

    def leader_of(self, shard: int) -> int:
        """The shard's leader as far as this node knows, or 0."""
        ...


class RemoteOrigin(Origin, Account):
    """The account of a pipeline on the node `peer`. It sends replies there.

    burst        the burst of the newest command
    has_moved    whether this node has refused a command of that burst because it does not lead the shard
    first        the newest command before which everything had been answered
    first_flags  its flags
    given_up     how often `peer` may have given up the commands that it had sent before (Dispatcher.give_up)
    """

    __slots__ = ("burst", "first", "first_flags", "given_up", "has_moved", "network", "peer")

    def __init__(self, network: Network, peer: int) -> None:
        super().__init__()
        self.network = network
        self.peer = peer
        self.burst = -1
        self.has_moved = False
        self.given_up = 0
        self.first = self.first_flags = 0

    @property
    def owner(self) -> Account:
        return self

    def begin_burst(self) -> None:
        super().begin_burst()
        self.has_moved = False

    def deliver(self, ticket: int, reply: bytes) -> None:
        links = self.network.links
        size = len(reply)
        if (
            self.peer in links.passing
            and self._may_pass(ticket, size)
            and links.pass_waiting(self.peer, ticket, reply)
        ):
            return
        replies = links.outgoing(self.peer).replies
        if size <= limits.FRAME_BYTES_SOFT:
            replies.append((ticket, reply))
            return
        # An end without parts means that the reply is too large.
        if size <= limits.FORWARDED_REPLY_BYTES_MAX:
            step = limits.FRAME_BYTES_SOFT
            replies.extend((-ticket, reply[at : at + step]) for at in range(0, size, step))
        replies.append((-ticket, b""))

    def _may_pass(self, ticket: int, size: int) -> bool:
        flags = self.first_flags
        takes = flags & ONCE and flags >> SESSION_SHIFT >= FIRST_WAITING
        size_max = limits.FRAME_BYTES_SOFT if takes else limits.REPLY_BYTES_SMALL
        return ticket == self.first and size <= min(size_max, limits.FRAME_BYTES_SOFT)

    def note_refusal(self, once: Once | None) -> None:
        """A command gets an error without having run. If it is a repetition, the rest of the burst goes
        back, because the original could still run after it."""
        if once is not None and once.is_again:
            self.hold()

    def refuse(self, ticket: int, leader: int) -> bool:
        self.hold()
        self.has_moved = self.has_moved or leader != THROTTLED
        self.network.outgoing(self.peer).refused.append((ticket, leader))
        return True


class Receiver:
    """Decodes forwarded commands, and passes them to their shards.

    origins   (peer, id of a pipeline there) -> its account
    older     the accounts that were not used since `forget_us` was last set. At `forget_us` they are dropped,
              because by then their peers wait for no reply
    arrived   (peer, commands) that wait for a later turn, because there were too many for this one
    _room     how many more commands of peers this turn may run
    _is_open  False once the node is about to end
    """

    __slots__ = ("_is_open", "_room", "arrived", "forget_us", "network", "older", "origins")

    def __init__(self, network: Network) -> None:
        self.network = network
        self.origins: dict[tuple[int, int], RemoteOrigin] = {}
        self.older: dict[tuple[int, int], RemoteOrigin] = {}
        self.forget_us = 0
        self.arrived: deque[tuple[int, list[Forward]]] = deque()
        self._room = limits.TURN_COMMANDS_MAX
        self._is_open = True

    def close(self) -> None:
        """Send all further commands back, because the node would end before it has answered them."""
        self._is_open = False

    def expire(self, now_us: int) -> None:
        """Forget the accounts of idle pipelines."""
        if now_us >= self.forget_us:
            self.forget_us = now_us + 2 * self.network.outcome_wait_us
            self.older, self.origins = self.origins, {}

    def received(self, peer: int, frame: Frame) -> None:
        """Run the commands that `peer` forwarded, as far as this turn has time for them."""
        self.arrived.append((peer, frame.forwards))
        self._run_arrived()

    def give_up(self, peer: int) -> None:
        """See Dispatcher.give_up."""
        for accounts in (self.origins, self.older):
            for origin in accounts.values():
                if peer in (0, origin.peer):
                    origin.given_up += 1
        arrived, self.arrived = self.arrived, deque()
        for sender, forwards in arrived:
            if peer not in (0, sender):
                self.arrived.append((sender, forwards))
                continue
            for request, shard, flags, _, _ in forwards:
                self._account(sender, flags).refuse(request, self.network.leader_of(shard))

    def next_turn(self) -> bool:
        """A turn ends, and there is time for more commands. Returns whether some have waited for that."""
        if self.arrived:
            self._run_arrived()
        self._room = limits.TURN_COMMANDS_MAX
        return bool(self.arrived)

    def _run_arrived(self) -> None:
        while self.arrived and self._room > 0:
            peer, forwards = self.arrived.popleft()
            if len(forwards) > self._room:
                self.arrived.appendleft((peer, forwards[self._room :]))
                forwards = forwards[: self._room]
            self._room -= len(forwards)
            self._run(peer, forwards)

    def _run(self, peer: int, forwards: list[Forward]) -> None:
        for request, shard, flags, db, args in forwards:
            origin = self._account(peer, flags)
            if not flags & FOLLOWS:
                origin.first, origin.first_flags = request, flags
            if not origin.may_run:
                moved = origin.has_moved
                origin.refuse(request, self.network.leader_of(shard) if moved else THROTTLED)
                continue
            once = None
            if flags & ONCE and args:
                *args, last = args
                once = decode_once(last)
            if flags & TRANSACTION and args:
                kind = SPANNING if flags & SPANNING_FLAG else EXEC
                try:
                    message = decode_transaction(args[0])
                except PeerFault as error:
                    origin.deliver(request, resp.error(f"EXECABORT {error}"))
                    continue
                self._received_transaction(origin, kind, message, once, flags, db)
                continue
            spec = VERSIONS if flags & WATCH_VERSIONS else find(args[0]) if args else None
            known = 0 <= db < DATABASES or (db == META_DB and args[0] in INTERNAL)
            if spec is None or not known:
                origin.deliver(request, resp.error("ERR this node does not know that command"))
                continue
            if spec.waits is not None and _cannot_wait(spec, args, flags):
                origin.deliver(request, _CANNOT_WAIT)
                continue
            item = Item(origin, request, spec, args, db, 3 if flags & PROTO3 else 2, once)
            self._receive(origin, shard, item, bool(flags & AFTER_WRITE))

    def _account(self, peer: int, flags: int) -> RemoteOrigin:
        """The account of the pipeline that sent a command with these flags."""
        key = (peer, flags >> SESSION_SHIFT)
        origin = self.origins.get(key)
        if origin is None:
            origin = self.older.pop(key, None) or RemoteOrigin(self.network, peer)
            self.origins[key] = origin
        # This number includes the pipeline's id, which does not change.
        burst = flags >> BURST_SHIFT
        if origin.burst != burst:
            origin.burst = burst
            if not origin.under_way:
                # If commands are still under way, a connection broke, and their replies still use memory.
                origin.begin_burst()
        return origin

    def _received_transaction(
        self,
        origin: RemoteOrigin,
        kind: Spec,
        message: TransactionForward,
        once: Once | None,
        flags: int,
        first_db: int,
    ) -> None:
        commands: list[tuple[int, Spec, list[bytes]]] = []
        for db, args in message.commands:
            spec = find(args[0]) if args else None
            if spec is None or not 0 <= db < DATABASES:
                text = "EXECABORT this node does not know one of the commands"
                origin.deliver(message.request, resp.error(text))
                return
            if message.alone and _cannot_wait(spec, args, flags):
                origin.deliver(message.request, _CANNOT_WAIT)
                return
            commands.append((db, spec, args))
        if not all(0 <= db < DATABASES for db, _, _ in message.watched):
            origin.deliver(message.request, resp.error("EXECABORT there is no such database"))
            return
        watched = {(db, key): version for db, key, version in message.watched}
        transaction = Transaction(watched, commands, message.alone, message.rights)
        item = Item(origin, message.request, kind, transaction, first_db, message.proto, once)
        self._receive(origin, message.shard, item, True)

    def _receive(self, origin: RemoteOrigin, shard: int, item: Item, after_write: bool) -> None:
        try:
            accepted = self._is_open and self.network.receive(shard, item, after_write)
        except Overloaded:
            origin.note_refusal(item.once)
            origin.deliver(item.ticket, _BUSY)
            return
        if not accepted:
            origin.refuse(item.ticket, self.network.leader_of(shard))


def _cannot_wait(spec: Spec, args: list[bytes], flags: int) -> bool:
    """Whether a command that would wait comes from a node of an older release, which knows only XREAD and
    XREADGROUP without BLOCK and would pass the answer for nodes on to its client."""
    if spec.waits is None or flags >> SESSION_SHIFT >= FIRST_WAITING:
        return False
    try:
        return spec.waits(args) is not None
    except CommandError:
        return False
