"""Forwards commands to the node that leads their shard. receiver.py is the other end.

If the connection breaks or the reply does not come in time, the outcome of a write is unknown. The node sends
it again, because the leader recognizes it (shard/receipts.py). While some nodes have an older release, it is
sent again only if the other node refused it, which proves that nothing was proposed. Otherwise the client is
told that the outcome is unknown.

A pipeline's commands keep their order, because they run in bursts (session.py).

A read is sent again only if no later write of its session is in progress and no later command of its session
was answered. Otherwise the read could see changes that were made after those commands.
"""

from typing import Any, Protocol

import msgspec

from quoit.base import limits
from quoit.base.seams import Clock, Rng
from quoit.data.scripts.cache import ScriptCache
from quoit.node.attachments import Attachments
from quoit.node.config import NodeConfig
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
    Frame,
    TransactionForward,
    encode_once,
    encode_transaction,
    fits,
)
from quoit.node.large_pops import LargePops
from quoit.node.late_copies import LateCopies
from quoit.node.numbering import Forwards
from quoit.node.session import Pipeline, Session
from quoit.shard.batch import EXEC, SPANNING, VERSIONS, Transaction
from quoit.shard.items import Item
from quoit.shard.receipts import LEVEL, Once

__all__ = ["NOT_FORWARDED", "Forwarder"]

NOT_FORWARDED = (
    b"-ERR too much would be sent to the shard's leader (at most %d MiB, including the names of watched "
    b"keys), nothing was changed; use fewer or shorter keys\r\n" % (limits.FRAME_BYTES_MAX >> 20)
)
"""This is a refusal: no leader has looked for the receipt of an earlier attempt."""
_TOO_LARGE = (
    b"-ERR the reply is too large to be forwarded; ask for less, or connect to the node that leads this "
    b"key's shard\r\n"
)
_TOO_LARGE_APPLIED = (
    b"-UNKNOWN this was applied, but its reply is too large to be forwarded from the node that leads this "
    b"key's shard\r\n"
)
_UNKNOWN = b"-UNKNOWN maybe applied"


class Network(Protocol):
    """What the forwarder needs from its node."""

    config: NodeConfig
    clock: Clock
    counters: dict[str, int]
    level: int
    outcome_wait_us: int
    rng: Rng
    scripts: ScriptCache

    def outgoing(self, peer: int) -> Frame:
        """The frame that will be sent to `peer` at the end of this turn."""
        ...

    def answer(self, shard: int, item: Item, reply: bytes) -> None:
        """Send the item's final reply to its origin."""
        ...

    def unknown(self, shard: int, item: Item) -> None:
        """Tell the item's origin that the outcome is unknown."""
        ...

    def redispatch(
        self, shard: int, item: Item, until_us: int = 0, throttled: bool = False
    ) -> None:
        """Run the item again in a later burst. It was provably not applied. See Dispatcher.redispatch."""
        ...


class Sent(msgspec.Struct):
    """A command that was sent to another node and has no reply so far."""

    peer: int
    shard: int
    item: Item
    deadline_us: int
    until_us: int
    """The command is not sent again after this time."""
    sent_us: int
    parts: list[bytes] | None = None
    """The parts of a large reply that have arrived. LargePops may share this list."""


class Forwarder:
    """Sends commands to other nodes, and waits for their replies.

    sent      request id -> command that has no reply so far, oldest first
    late      the pops that have left `sent` without a reply
    large_pops  collects the replies of those that are being repeated
    shortened (deadline, request ids): writes whose leader has been replaced, with their earlier deadline
    patience_us  no command is overdue before this time, because a node was busy with one long command. Its
              leader may need that node to commit it
    next_id   the id of the next request. Ids are never reused, not even after a restart
    _by_shard  shard -> the ids that were in `sent` while `next_id` was `_by_shard_id`. Some may have left it
    """

    __slots__ = (
        "_attachments", "_by_shard", "_by_shard_id", "large_pops", "late", "network", "next_id",
        "patience_us", "sent", "shortened",
    )  # fmt: skip

    def __init__(self, network: Network, first_id: int) -> None:
        self.network = network
        self.sent: dict[int, Sent] = {}
        self._attachments = Attachments(self.sent, network.config.pending_bytes_max // 8)
        self.late = LateCopies()
        self.large_pops = LargePops(network.answer)
        self.next_id = first_id
        self._by_shard: dict[int, list[int]] = {}
        self._by_shard_id = first_id
        self.shortened: list[tuple[int, list[int]]] = []
        self.patience_us = 0

    def send(
        self, owner: Pipeline, shard: int, peer: int, item: Item, after_write: bool, until_us: int
    ) -> None:
        """Forward the item to `peer`, the leader of `shard`. After `until_us` it is not sent again.
        If it is too large for a frame, answer it with an error."""
        request = self.next_id
        self.next_id = request + 1
        spec, args, size = item.spec, item.args, item.size
        owner.sent_to[shard] = peer
        now_us = self.network.clock.now_us()
        if spec.write and item.once is None:
            item.once = self._number(owner, request)
        deadline = now_us + self.network.outcome_wait_us
        if item.once is not None and item.once.is_again:
            deadline = min(deadline, until_us)
        self.sent[request] = Sent(peer, shard, item, deadline, until_us, now_us)
        frame = self.network.outgoing(peer)
        flags = owner.id << SESSION_SHIFT | owner.burst << BURST_SHIFT
        if spec is EXEC or spec is SPANNING:
            watched = [(*key, version) for key, version in args.watched.items()]
            commands = self.network.scripts.with_sources(
                [(command_db, command_args) for command_db, _, command_args in args.commands]
            )
            message = TransactionForward(
                request, shard, item.proto, watched, commands, args.alone, args.rights
            )
            args = [encode_transaction(message)]
            size = len(args[0])
            flags |= TRANSACTION if spec is EXEC else TRANSACTION | SPANNING_FLAG
        elif spec.group == "scripting":
            self.network.scripts.remember(args)
            args = owner.with_source(shard, item, self.network.scripts)
            if args is not item.args:
                size += len(args[1])
        if size > item.size and not self._attachments.add(request, size - item.size):
            owner.hold()
        if item.proto == 3:
            flags |= PROTO3
        if after_write:
            flags |= AFTER_WRITE
        if spec is VERSIONS:
            flags |= WATCH_VERSIONS
        if owner.under_way > 1:
            flags |= FOLLOWS
        if item.once is not None:
            flags |= ONCE
            args = [*args, encode_once(item.once)]
        forward = (request, shard, flags, item.db, args)
        if size <= limits.FRAME_BYTES_MAX // 2 or fits(Frame(forwards=[forward])):
            frame.forwards.append(forward)
        else:
            del self.sent[request]
            self.network.answer(shard, item, NOT_FORWARDED)

    def take_id(self) -> int:
        """A number that is above the ids of all earlier requests, and below those of all later ones."""
        self.next_id += 1
        return self.next_id - 1

    def _number(self, owner: Pipeline, request: int) -> Once | None:
        """Number a write of a client that does not count its commands itself."""
        if owner.numbering is None:
            if self.network.level < LEVEL or not isinstance(owner, Session):
                return None
            owner.numbering = Forwards(self.network.rng.randrange(0, 1 << 64).to_bytes(8, "big"))
        return owner.numbering.forwarded(request)

    def answered(self, frame: Frame) -> list[tuple[int, int]]:
        """Handle the replies and refusals in `frame`. Return (shard, leader or 0) for each refusal by a node
        that does not lead the shard."""
        take = self.sent.pop
        answer = self.network.answer
        for request, reply in frame.replies:
            sent = take(request, None)
            if sent is not None:
                owner = sent.item.origin.owner
                if request > owner.answered.get(sent.shard, 0):
                    owner.answered[sent.shard] = request
                if sent.item.once is not None and reply.startswith(_UNKNOWN) and self._repeat(sent):
                    continue
                answer(sent.shard, sent.item, reply)
            elif request < 0:
                self._received_part(-request, reply)
            else:
                self.late.answered(request, reply)
                self.large_pops.ended(request, reply)
        hints = []
        for request, leader in frame.refused:
            sent = take(request, None)
            if sent is None:
                self.large_pops.ended(request)
                continue
            if leader == THROTTLED:
                next_tick_us = self.network.clock.now_us() + self.network.config.tick_us
                sent.item.origin.owner.note_throttled(sent.shard, next_tick_us)
                self.network.redispatch(sent.shard, sent.item, throttled=True)
            else:
                if leader == sent.peer:
                    # The command may only lack the leader of another shard, so other clients go on.
                    retry_us = self.network.clock.now_us() + 2 * self.network.config.tick_us
                    sent.item.origin.owner.retry_us[sent.shard] = retry_us
                else:
                    hints.append((sent.shard, leader))
                self.network.redispatch(sent.shard, sent.item, sent.until_us)
        return hints

    def _received_part(self, request: int, part: bytes) -> None:
        sent = self.sent.get(request)
        if sent is None:
            self.large_pops.received_part(request, part)
            return
        if part:
            if sent.parts is None:
                sent.parts = []
            sent.parts.append(part)
            return
        del self.sent[request]
        # An earlier read whose reply was lost must not be sent again now.
        answered = sent.item.origin.owner.answered
        answered[sent.shard] = max(answered.get(sent.shard, 0), request)
        if sent.parts:
            reply = b"".join(sent.parts)
        else:
            reply = _TOO_LARGE_APPLIED if sent.item.spec.write else _TOO_LARGE
        self.network.answer(sent.shard, sent.item, reply)

    def lost(self, peer: int) -> None:
        """The connection to `peer` broke, so commands that were sent there will get no reply."""
        self._time_out([request for request, sent in self.sent.items() if sent.peer == peer])
        self.large_pops.lost(peer)

    def leader_changed(self, shard: int, leader: int, now_us: int) -> None:
        """Send reads again that the previous leader has not answered. Wait two more election time-outs for
        the other commands, not longer, because later commands of their sessions have to wait, too. A leader
        that handed over its leadership replies at once, and one that is cut off never will."""
        older = [request for request, sent in self._sent_for(shard) if sent.peer != leader]
        left = {request: self.sent[request].item for request in self._retry_reads(older)}
        # A write that has changed nothing has no receipt. Its repetition would run after a later read that
        # the previous leader still answers. It could not leave before that read has ended anyway.
        waiting = {item.origin.owner for item in left.values() if item.once is None}
        others = [
            request
            for request, item in left.items()
            if item.origin.owner in waiting or not self._retry_write(request)
        ]
        if leader and others:
            grace_us = 2 * self.network.config.election_timeout_us
            self.shortened.append((now_us + grace_us, others))
            # If the previous leader returns, it must not answer later commands before these are repeated.
            for request in others:
                left[request].origin.owner.hold()

    def _sent_for(self, shard: int) -> list[tuple[int, Sent]]:
        """The shard's items of `sent`, oldest first. Hundreds of shards may change their leaders in one turn,
        and they share a single pass over all commands."""
        if self._by_shard_id != self.next_id:
            self._by_shard_id, self._by_shard = self.next_id, {}
            for request, sent in self.sent.items():
                self._by_shard.setdefault(sent.shard, []).append(request)
        requests = self._by_shard.get(shard, ())
        return [(request, self.sent[request]) for request in requests if request in self.sent]

    def works(self, now_us: int) -> None:
        """A node is busy with one long command, and replies to the others afterwards."""
        self.patience_us = now_us + self.network.outcome_wait_us

    def postpone(self, lost_us: int, now_us: int) -> None:
        """This node was away for so long, and could not read any reply."""
        for sent in self.sent.values():
            latest_us = min(sent.sent_us + limits.COMMAND_US, now_us + self.network.outcome_wait_us)
            sent.deadline_us = max(sent.deadline_us, min(sent.deadline_us + lost_us, latest_us))
        latest_us = now_us + 2 * self.network.config.election_timeout_us
        self.shortened = [
            (min(until_us + lost_us, latest_us), requests) for until_us, requests in self.shortened
        ]

    def expire(self, now_us: int) -> None:
        """Stop waiting for overdue replies."""
        self.late.forget(now_us)
        self.large_pops.expire(now_us)
        self._attachments.forget_answered()
        overdue: list[int] = []
        while self.shortened and self.shortened[0][0] <= now_us:
            overdue += self.shortened.pop(0)[1]
        for request, sent in self.sent.items():
            if sent.deadline_us > now_us:
                break
            if now_us >= self.patience_us or now_us - sent.sent_us > limits.COMMAND_US:
                overdue.append(request)
        if overdue:
            # A request may have reached several deadlines.
            self._time_out(self._defer_repetitions(set(overdue), now_us))

    def _defer_repetitions(self, overdue: set[int], now_us: int) -> list[int]:
        """Go on waiting for the overdue commands whose repetitions would run after a later command of their
        pipeline that may still be answered. They could not leave before that one has ended anyway. Returns
        the other requests, in order."""
        newest = {
            (sent.shard, sent.item.origin.owner): request
            for request, sent in self.sent.items()
            if request not in overdue
        }
        others = []
        for request in sorted(overdue & self.sent.keys()):
            sent = self.sent[request]
            item, owner = sent.item, sent.item.origin.owner
            may_repeat = item.once is not None or _is_read(item)
            is_followed = request < newest.get((sent.shard, owner), 0)
            if may_repeat and is_followed and sent.deadline_us <= now_us < sent.until_us:
                owner.hold()
                # This wait does not use up the time for the repetition (compare Pipeline.delay_us).
                sent.until_us += now_us - sent.deadline_us
                sent.deadline_us = now_us
            else:
                others.append(request)
        return others

    def _time_out(self, requests: list[int]) -> None:
        for request in [one for one in self._retry_reads(requests) if not self._retry_write(one)]:
            sent = self.sent.pop(request, None)
            if sent is not None:
                self.network.unknown(sent.shard, sent.item)

    def _retry_write(self, request: int) -> bool:
        """Send the command again instead of waiting for its reply. Returns as `_repeat` does."""
        sent = self.sent[request]
        # A read before this write must not be sent again, because it might see the write.
        owner = sent.item.origin.owner
        owner.answered[sent.shard] = max(owner.answered.get(sent.shard, 0), request)
        self.late.note(request, sent.item.once, self.network.clock.now_us())
        due_us = min(sent.deadline_us, sent.until_us)
        # Without a repetition, the command may stay in `sent`, where the next parts of its reply arrive.
        if sent.parts is None:
            sent.parts = []
        # This comes first, because the repetition may be refused at once.
        self.large_pops.note(request, sent.peer, sent.shard, sent.item, sent.parts, due_us)
        if not self._repeat(sent):
            return False
        del self.sent[request]
        return True

    def _repeat(self, sent: Sent) -> bool:
        """Send a command again whose outcome is unknown. False if the leader would not recognize it, or if
        its client has waited for too long."""
        once = sent.item.once
        if once is None or self.network.clock.now_us() >= sent.until_us:
            return False
        once.is_again = True
        self.network.counters["writes_repeated"] += 1
        self.network.redispatch(sent.shard, sent.item, sent.until_us)
        return True

    def _retry_reads(self, requests: list[int]) -> list[int]:
        """Send the reads among `requests` again, except those with a later write of their session in progress
        or a later command of it answered. Return the requests that were not sent again."""
        last_write: dict[tuple[int, Any], int] = {}
        for shard in dict.fromkeys(self.sent[one].shard for one in requests if one in self.sent):
            for request, sent in self._sent_for(shard):
                if not _is_read(sent.item):
                    last_write[shard, sent.item.origin.owner] = request
        others = []
        for request in requests:
            command = self.sent.get(request)
            if command is None:
                continue
            shard, owner = command.shard, command.item.origin.owner
            newest = max(owner.answered.get(shard, 0), last_write.get((shard, owner), 0))
            if request <= newest or command.item.once is not None:
                others.append(request)
                continue
            del self.sent[request]
            self.network.redispatch(shard, command.item, command.until_us)
        return others


def _is_read(item: Item) -> bool:
    """Whether the item is sent again by the rules for reads."""
    if item.once is None and type(item.args) is Transaction and item.args.is_lone_read:
        return True
    return not item.spec.write
