"""Knows which peers can be reached, and collects the messages to each peer until the end of the turn.

A turn's messages to a peer share one frame of limited size. If there is much to send, or if earlier frames
still wait for the connection, the small messages of the agreement protocols (elections, heartbeats and
acknowledgements) go into a frame of their own, so that they need not wait behind values. That frame may
overtake the others, which the protocols allow. Urgent messages of services do the same. Forwarded commands
stay in the ordinary frames, because a client's pipeline has an order.

Replies are sent only as fast as the connection to the peer accepts them, and the rest waits here. So clients
that read much never fill the queue to a peer, which would break the connection for everybody. If other
frames keep the connection busy, some replies join the queue each time that it has turned over. Replies that
must not be late pass the waiting ones, and take up to half of each turn. Large replies are dropped when they
are overdue, because the peer's clients have long asked again.
"""

from collections.abc import Callable

import msgspec

from quoit.base import limits
from quoit.node.frames import CoreMessage, Frame, encode_frame, fits
from quoit.node.kept_replies import KeptReplies
from quoit.node.rollback_guard import RollbackGuard
from quoit.paxos.messages import Accept, AskReply, Promise
from quoit.raft.messages import AppendEntries
from quoit.shard.history_clock import HistoryClock

__all__ = ["UNKNOWN", "Links"]

UNKNOWN = (
    b"-UNKNOWN maybe applied: the outcome of this write was not learned in time; "
    b"wait a second and read before you repeat it\r\n"
)
_TELL_US = 100_000
"""How often each near peer learns at least how far this node's log is durable."""
_TELL_ALL_US = 1_000_000
"""The same for the other peers."""
_SILENT_US = 3_000_000
"""A peer is silent if no byte has come from it for so long. The failure detector pings it every second."""
_LISTEN_US = 100_000
"""How often the node looks for silent peers."""
_OVERDUE_US = 2 * limits.COMMAND_US
"""A reply is overdue after waiting here for so long. This allows for a long command on the peer."""
_SWEEP_US = 1_000_000
"""How often the node looks for overdue replies."""

_encode = msgspec.msgpack.Encoder().encode


class Links:
    """connected   peer -> when the connection was opened
    lost_us     peer -> when its connection was last lost
    heard_us    peer -> when its last frame arrived
    silent      the connected peers from which nothing arrives
    guard       remembers how far the peers' logs were durable
    synced      the newest durable record of this node's log; every frame contains it
    history_clock  has the latest moment that this node knows; every frame contains it, too
    frames      peer -> the frame for the end of this turn
    overtaking  peer -> urgent messages of services
    near        the peers that share a shard with this node
    observers   the nodes that never vote or lead, as far as this node knows
    busy        the peers whose connections accept no more data at the moment
    own         this node's id
    to_self     messages to this node's own services; the node delivers them in the same turn
    passing     peer for which replies wait -> the number and the size of those at the front that have passed
    _drained    the busy peers that get replies in this turn
    _kept       peer -> the replies that were sent to it lately
    _promised   peer -> the shards for which a Paxos promise with entries may still wait for its connection
    _now_us     the time of the latest tick
    _sign_us    peer -> when it last gave a sign of life
    _listened_us  when the node last looked for silent peers
    _held_us    (peer, request) -> when the node first found its reply waiting, if UNKNOWN is shorter
    _sweep_us   when the node next looks for overdue replies
    """

    __slots__ = (
        "_drained", "_held_us", "_kept", "_listened_us", "_listeners", "_now_us", "_promised", "_sign_us",
        "_sweep_us", "_tell_all_us", "_tell_us", "_told", "_told_all", "busy", "connected", "frames", "guard",
        "heard_us", "history_clock", "lost_us", "near", "observers", "overtaking", "own", "passing", "silent",
        "synced", "to_self",
    )  # fmt: skip

    def __init__(self, guard: RollbackGuard, own: int = 0) -> None:
        self.guard = guard
        self.own = own
        self.to_self: list[tuple[int, bytes]] = []
        self.connected: dict[int, int] = {}
        self.lost_us: dict[int, int] = {}
        self.heard_us: dict[int, int] = {}
        self.silent: set[int] = set()
        self._sign_us: dict[int, int] = {}
        self._listened_us = 0
        self.frames: dict[int, Frame] = {}
        self.overtaking: dict[int, list[tuple[int, bytes]]] = {}
        self.near: frozenset[int] = frozenset()
        self.observers: frozenset[int] = frozenset()
        self.busy: set[int] = set()
        self.passing: dict[int, tuple[int, int]] = {}
        self._drained: tuple[int, ...] = ()
        self._held_us: dict[tuple[int, int], int] = {}
        self._sweep_us = 0
        self.synced = 0
        self.history_clock = HistoryClock()
        self._told = self._told_all = self._tell_us = self._tell_all_us = self._now_us = 0
        self._kept: dict[int, KeptReplies] = {}
        self._promised: dict[int, set[int]] = {}
        self._listeners: list[Callable[[int, int], None]] = []

    # Peers

    def connection(self, peer: int, connected: bool, now_us: int) -> None:
        """The connection on which this node sends to `peer` was opened or lost."""
        self._now_us = now_us
        if connected:
            self.connected[peer] = now_us
            self.sign_of_life(peer, now_us)
            kept = self._kept.pop(peer, None)
            if kept is not None:
                frame = self.outgoing(peer)
                replies, refused = kept.newest(now_us)
                frame.replies[:0] = replies
                frame.refused[:0] = refused
        else:
            if self.connected.pop(peer, None) is not None:
                self.lost_us[peer] = now_us
            self.silent.discard(peer)
            self.drop(peer)

    def drop(self, peer: int) -> None:
        """Discard everything that waits to be sent to `peer`, except small replies."""
        frame = self.frames.pop(peer, None)
        if frame is not None:
            self._keep(peer, frame, limits.FRAME_BYTES_MAX)
        self.overtaking.pop(peer, None)
        self.passing.pop(peer, None)
        self._promised.pop(peer, None)
        self.busy.discard(peer)

    def drained(self, peer: int) -> None:
        """The busy connection to `peer` has taken the earlier replies, so the next ones may follow."""
        if peer in self.frames:
            self._drained += (peer,)

    def listen(self, listener: Callable[[int, int], None]) -> None:
        """Call `listener(peer, now_us)` for each frame that arrives."""
        self._listeners.append(listener)

    def heard(self, peer: int, synced: int, now_us: int) -> None:
        """A frame arrived from `peer`, whose log is durable up to `synced`."""
        self.heard_us[peer] = now_us
        self.sign_of_life(peer, now_us)
        self.guard.heard(peer, synced)
        for listener in self._listeners:
            listener(peer, now_us)

    def sign_of_life(self, peer: int, now_us: int) -> None:
        """Bytes arrived from `peer`. On a slow link, a whole frame can take many seconds."""
        self._sign_us[peer] = now_us
        self.silent.discard(peer)

    def _find_silent(self, now_us: int) -> None:
        # What has arrived since the previous look may be unread, if this node has run a long command.
        since_us, self._listened_us = self._listened_us - _SILENT_US, now_us
        self.silent.update(peer for peer in self.connected if self._sign_us.get(peer, 0) < since_us)

    def tick(self, now_us: int) -> None:
        """Look for silent peers and overdue replies. Send each peer a frame now and then, so that it learns
        how far this node's log is durable."""
        self._now_us = now_us
        if now_us >= self._listened_us + _LISTEN_US:
            self._find_silent(now_us)
        if now_us >= self._sweep_us:
            self._sweep_us = now_us + _SWEEP_US
            self._drop_overdue(now_us)
            for peer in [peer for peer, kept in self._kept.items() if kept.is_outdated(now_us)]:
                del self._kept[peer]
        if now_us >= self._tell_us and self.synced != self._told:
            self._tell_us = now_us + _TELL_US
            self._told = self.synced
            for peer in self.connected:
                if peer in self.near:
                    self.outgoing(peer)  # Even an empty frame contains `synced`.
        if now_us >= self._tell_all_us and self.synced != self._told_all:
            self._tell_all_us = now_us + _TELL_ALL_US
            self._told_all = self.synced
            for peer in self.connected:
                self.outgoing(peer)

    # Sending

    def outgoing(self, peer: int) -> Frame:
        """The frame that will be sent to `peer` at the end of this turn."""
        frame = self.frames.get(peer)
        if frame is None:
            frame = self.frames[peer] = Frame([], [], [], [], [])
        return frame

    def send(
        self, peer: int, service: int, message: msgspec.Struct, *, urgent: bool = False
    ) -> None:
        """Send a message to a service of `peer`. Urgent ones must be small, and may be lost or overtake
        others."""
        envelope = (service, _encode(message))
        if peer == self.own:
            self.to_self.append(envelope)
        elif urgent:
            self.overtaking.setdefault(peer, []).append(envelope)
        else:
            self.outgoing(peer).services.append(envelope)

    def send_if_fits(self, peer: int, service: int, message: msgspec.Struct) -> bool:
        """Send a message whose size a client determines. Returns False if it is too large for a frame."""
        envelope = (service, _encode(message))
        if peer == self.own:
            self.to_self.append(envelope)
        elif len(envelope[1]) <= limits.FRAME_BYTES_MAX // 2 or fits(Frame(services=[envelope])):
            self.outgoing(peer).services.append(envelope)
        else:
            return False
        return True

    def pass_waiting(self, peer: int, request: int, reply: bytes) -> bool:
        """Put a reply before those that wait for `peer`, which must be in `passing`. Returns False if too
        many have done so, because the others need their turn, too."""
        count, size = self.passing[peer]
        if size + len(reply) > limits.REPLIES_TURN_BYTES_MAX // 2:
            return False
        self.frames[peer].replies.insert(count, (request, reply))
        self.passing[peer] = count + 1, size + len(reply)
        return True

    def _hold_back(self, peer: int, replies: list[tuple[int, bytes]]) -> list[tuple[int, bytes]]:
        """Remove the replies that have to wait from `replies`, and return them."""
        is_full = peer in self.busy and peer not in self._drained
        room = 0 if is_full else limits.REPLIES_TURN_BYTES_MAX
        if not is_full:
            self.passing.pop(peer, None)  # There is room for all replies that have passed.
        for count, (_, reply) in enumerate(replies):
            if room <= 0:
                rest = replies[count:]
                del replies[count:]
                self.passing.setdefault(peer, (0, 0))
                return rest
            room -= len(reply)
        return []

    def _drop_overdue(self, now_us: int) -> None:
        """Replace each overdue reply with UNKNOWN if that is shorter. The peer then still looks for what an
        abandoned pop has taken (late_copies.py)."""
        before, self._held_us = self._held_us, {}
        for peer, frame in self.frames.items():
            replies = []
            for request, reply in frame.replies:
                since_us = now_us
                if request < 0 or len(reply) > len(UNKNOWN):
                    since_us = self._held_us[peer, request] = before.get((peer, request), now_us)
                if now_us - since_us < _OVERDUE_US:
                    replies.append((request, reply))
                elif request > 0 or not reply:
                    # Unlike the empty end of the parts, this makes the peer discard those that it has got.
                    replies.append((abs(request), UNKNOWN))
            frame.replies = replies

    def _keep(self, peer: int, frame: Frame, size: int) -> None:
        """Remember the replies in a frame of this size, because the connection may lose them."""
        if frame.replies or frame.refused:
            kept = self._kept.get(peer)
            if kept is None:
                kept = self._kept[peer] = KeptReplies()
            kept.add(frame, size, self._now_us)

    def drain(self) -> tuple[list[tuple[int, bytes]], list[tuple[int, bytes]]]:
        """All frames of this turn, as two lists of (peer, payload): ordinary and urgent ones. Messages to
        peers that are not connected are discarded, except small replies."""
        ordinary: list[tuple[int, bytes]] = []
        urgent: list[tuple[int, bytes]] = []
        later: dict[int, Frame] = {}
        connected = self.connected
        moment = self.history_clock.latest
        for peer, frame in self.frames.items():
            if peer not in connected:
                self._keep(peer, frame, limits.FRAME_BYTES_MAX)
                continue
            if frame.replies and (waiting := self._hold_back(peer, frame.replies)):
                later[peer] = Frame([], [], waiting, [], [])
                if not _size(frame):
                    # Empty frames would keep the connection busy, and the replies would wait even longer.
                    continue
            frame.synced = self.synced
            frame.moment = moment
            payload = encode_frame(frame)
            if frame.replies or frame.refused:
                self._keep(peer, frame, len(payload))
            if self._promised and peer not in self.busy:
                self._promised.pop(peer, None)
            is_small = len(payload) <= limits.FRAME_BYTES_SOFT
            if is_small and peer not in self.busy:
                ordinary.append((peer, payload))
                continue
            small = self._take_urgent(peer, frame)
            if small:
                urgent.append((peer, encode_frame(Frame(small, synced=self.synced, moment=moment))))
                if not _size(frame):
                    continue
            _split(peer, frame, ordinary)
        self.frames = later
        self._drained = ()
        if self.overtaking:
            for peer, messages in self.overtaking.items():
                if peer in connected:
                    frame = Frame(services=messages, synced=self.synced, moment=moment)
                    urgent.append((peer, encode_frame(frame)))
            self.overtaking = {}
        return ordinary, urgent

    def _take_urgent(self, peer: int, frame: Frame) -> list[tuple[int, CoreMessage]]:
        """Remove the agreement messages that may overtake others from `frame`, and return them."""
        urgent: list[tuple[int, CoreMessage]] = []
        ordered: list[tuple[int, CoreMessage]] = []
        for shard, message in frame.core:
            if isinstance(message, Promise) and message.entries:
                self._promised.setdefault(peer, set()).add(shard)
                keeps_order = True
            elif isinstance(message, AskReply):
                # If it overtook a promise, the candidate would begin a new ballot. That needs the same
                # entries again, which would wait behind the outdated ones, and so on for ever.
                keeps_order = message.granted and shard in self._promised.get(peer, ())
            else:
                # The question whether the logs match has no entries, but if it came before those on their
                # way, the leader would send them again.
                keeps_order = isinstance(message, (AppendEntries, Accept))
            (ordered if keeps_order else urgent).append((shard, message))
        frame.core = ordered
        return urgent


def _size(frame: Frame) -> int:
    """The number of messages in the frame."""
    commands = len(frame.forwards) + len(frame.replies) + len(frame.refused)
    return commands + len(frame.core) + len(frame.services)


def _split(peer: int, frame: Frame, into: list[tuple[int, bytes]]) -> None:
    """Split `frame` until no part is much larger than FRAME_BYTES_SOFT. Keeps the order of messages."""
    total = _size(frame)
    # If the replies alone are too large, the frame need not be encoded to find out that it has to be split.
    size_min = sum(len(reply) for _, reply in frame.replies)
    if total <= 1 or size_min <= limits.FRAME_BYTES_SOFT:
        payload = encode_frame(frame)
        if total <= 1 or len(payload) <= limits.FRAME_BYTES_SOFT:
            into.append((peer, payload))
            return
    first = Frame([], [], [], [], [], frame.synced, frame.moment)
    second = Frame([], [], [], [], [], frame.synced, frame.moment)
    taken = 0
    for source, low, high in (
        (frame.core, first.core, second.core),
        (frame.forwards, first.forwards, second.forwards),
        (frame.refused, first.refused, second.refused),
        (frame.services, first.services, second.services),
        # Replies come last, as when they wait for a busy connection. The name of a changed key must not
        # follow the reply to the write, or the writer's next read would take the old value from its cache.
        (frame.replies, first.replies, second.replies),
    ):
        room = max(0, total // 2 - taken)
        low.extend(source[:room])  # type: ignore[arg-type]
        high.extend(source[room:])  # type: ignore[arg-type]
        taken += min(room, len(source))
    _split(peer, first, into)
    _split(peer, second, into)
