"""Publish and subscribe: clients of all nodes get the messages of each channel.

Each node tells its peers how many subscribers it has for each channel and pattern. So a message goes only to
nodes that want it, and PUBLISH knows the number of receivers without asking. A subscription is confirmed when
all connected peers have heard of it. A message that is published after that arrives. A peer that has not said
yet what it wants gets everything, because this process may have started after the confirmation. If an
observer has let a subscription wait in vain, later ones do not wait for it until it has heard of that one.
Names go to a peer only as fast as its connection takes them, because all of them may not fit into its queue.

Messages between two nodes are numbered. If some are missing because a connection broke, was too slow or did
not exist yet, the receiving node disconnects its subscribers, as Redis does with a slow one. They subscribe
again and look at the data. Without this, a client could wait for ever for a message that was lost without a
word. The same happens if a node gives up the messages of a write because it cannot learn whether that was
committed.
"""

from collections import deque
from collections.abc import Callable
from typing import Protocol

import msgspec

from quoit.base import limits
from quoit.base.seams import Clock
from quoit.node.channel_names import CHANNEL, PATTERN, SHARDED, Names
from quoit.node.deliveries import Deliveries
from quoit.node.dispatcher import Dispatcher
from quoit.node.links import Links
from quoit.node.service import Service, reader
from quoit.node.shards import Shards

__all__ = ["CHANNEL", "CONFIRM_US", "PATTERN", "SHARDED", "Channels", "Subscriber"]

CONFIRM_US = 1_000_000
"""A subscription is confirmed after this time, even if a peer has not answered."""
_LATE_BYTES_MAX = 8 * 1024 * 1024
"""How many bytes may wait for a peer whose connection takes nothing more."""
_TEXT_BYTES_MAX = limits.ENTRY_BYTES_MAX
"""Longer messages do not fit into a frame. Subscribers of other nodes learn that they have missed one."""
_NAME_BYTES = 20
"""What a name takes in a message besides its text, at most."""
_NAMES_SHARE = 16
"""Names take about one part in so many of the queue to a peer."""

Message = tuple[bytes, bytes]
"""(name of a channel, text)."""


class Subscriber(Protocol):
    """A client that gets messages."""

    def receive(self, pattern: bytes | None, name: bytes, text: bytes) -> None:
        """Take a message on the channel `name`, which may have matched a pattern."""
        ...

    def miss(self) -> None:
        """Messages may be lost. Disconnect, so that the client learns of it."""
        ...


class Wanted(msgspec.Struct, frozen=True, array_like=True, tag=1):
    """How many subscribers the sender has.

    number  the receiver answers with it
    counts  name -> number of subscribers; 0 if there are none any more
    life    identifies the sender's process. Only in the first message on a connection, which has all names
    sent    how many messages this process has had for the receiver. Only in the same message
    """

    number: int
    counts: dict[bytes, int]
    life: int = 0
    sent: int = 0


class Heard(msgspec.Struct, frozen=True, array_like=True, tag=2):
    """The sender has noted what the receiver wants, up to this number."""

    number: int


class Published(msgspec.Struct, frozen=True, array_like=True, tag=3):
    """A message, and how many the sender has had for the receiver with it. One without a name is for no
    subscriber, and only shows that earlier ones are missing."""

    number: int
    name: bytes
    text: bytes


_read = reader(Wanted | Heard | Published)


class _Peer:
    """What this node knows of another one.

    names  its subscriptions, or None as long as it has not said
    coming  the first parts of its subscriptions on a new connection. They replace `names` with the last part.
            Until then it gets all messages, because `names` may lack subscriptions that are confirmed
    sent   how many messages there were for it
    life, got  its process, and how many messages of that have come; -1 if this is unknown
    heard  the newest of this node's numbers that it has confirmed
    overdue  the newest of them that was confirmed to its client at the deadline, during this connection
    late   the bytes that were sent since its connection takes nothing more
    lacks  whether the newest message for it was left out, so that it cannot know of the gap yet
    told   the bytes of names that were sent since its connection last had room
    untold  name -> the outdated number of this node's subscribers that it has been told. These names wait for
           room on the connection
    """

    __slots__ = (
        "coming", "got", "heard", "lacks", "late", "life", "names", "overdue", "sent", "told", "untold",
    )  # fmt: skip

    def __init__(self, sent: int) -> None:
        self.names: Names | None = None
        self.coming: Names | None = None
        self.sent = sent
        self.heard = self.overdue = self.late = self.life = self.told = 0
        self.untold: dict[bytes, int] = {}
        self.got = -1
        self.lacks = False

    @property
    def answers(self) -> bool:
        """Whether it has begun to say what it wants. All its names may take many seconds."""
        return self.names is not None or self.coming is not None


class Channels(Service):
    """clients  name -> its subscribers on this node, in the order in which they came -> the number of the
             change with which each has subscribed
    dropped  how many messages this process has given up (see `drop`)
    queue    the messages that wait for this node's subscribers
    _own     how many subscribers there are
    _peers   peer -> what is known of it. Releases up to f19666d never say anything
    _has_left  see `Peers.has_left`
    _published  how many messages this process has had. A peer that it meets later has missed them
    _changes  the number of the newest change of this node's subscriptions. It begins at a random place in
             each process, so that a late answer to an earlier one confirms nothing
    _waiting  (change, deadline, what to call): subscriptions that are not confirmed, the oldest first
    """

    number = 16

    def __init__(
        self,
        clock: Clock,
        links: Links,
        shards: Shards,
        commands: Dispatcher,
        has_left: Callable[[int, int], bool],
        first_id: int = 0,
    ) -> None:
        self.clock = clock
        self.links = links
        self._has_left = has_left
        self.shards = shards
        self.clients: dict[bytes, dict[Subscriber, int]] = {}
        self.dropped = 0
        self.queue = Deliveries(clock, self._deliver)
        self._own = Names()
        self._peers: dict[int, _Peer] = {}
        self._published = 0
        self._changes = first_id
        self._waiting: deque[tuple[int, int, Callable[[], None]]] = deque()
        commands.publish = self.publish_all
        commands.drop_messages = self.drop

    # Clients

    def subscribe(
        self, client: Subscriber, names: list[bytes], confirmed: Callable[[], None]
    ) -> bool:
        """Add subscriptions. Returns True if nobody else has to know. Otherwise `confirmed` is called
        later."""
        for name in names:
            self.clients.setdefault(name, {})[client] = self._changes + 1
        self._tell(names)
        if self._is_heard(self._changes):
            return True
        self._waiting.append((self._changes, self.clock.now_us() + CONFIRM_US, confirmed))
        return False

    def unsubscribe(self, client: Subscriber, names: list[bytes]) -> None:
        """Remove subscriptions."""
        for name in names:
            self.clients.get(name, {}).pop(client, None)
        self._tell(names)

    def publish(self, name: bytes, text: bytes) -> int:
        """Send a message to a channel. Returns how many subscriptions get it."""
        if not self.queue:
            return self._deliver(name, text, self._changes) + self._send(name, text)
        receivers = self._own.receivers(name)
        if receivers:
            # Delivering the oldest message instead keeps the publisher from going faster than this node.
            self.queue.add(name, text, self._changes)
            self.queue.deliver_next()
            self.queue.deliver_some()
        return receivers + self._send(name, text)

    def _send(self, name: bytes, text: bytes) -> int:
        """Send a message to the peers. Returns how many of their subscriptions get it."""
        receivers = 0
        self._published += 1
        for number, peer in self._peers.items():
            if number not in self.links.connected:
                # It may have new subscriptions. It will learn that it has missed something.
                peer.sent += 1
                continue
            wanted = peer.names.receivers(name) if peer.names is not None else 0
            if wanted or peer.names is None or peer.coming is not None:
                receivers += wanted
                peer.sent += 1
                size = len(name) + len(text)
                peer.late = peer.late + size + _NAME_BYTES if number in self.links.busy else 0
                peer.lacks = peer.late > _LATE_BYTES_MAX or size > _TEXT_BYTES_MAX
                if not peer.lacks:
                    self.links.send(number, self.number, Published(peer.sent, name, text))
        return receivers

    def publish_all(self, messages: list[Message]) -> None:
        """Send messages whose publisher cannot be slowed down, such as those of scripts."""
        for name, text in messages:
            if self.shards.disk.log.volatile:
                # A store in memory has no heartbeats to send, and gets no ticks while nobody calls it.
                self.publish(name, text)
            else:
                self.queue.add(name, text, self._changes)
                self.queue.deliver_some()
                self._send(name, text)

    def drop(self, messages: list[Message]) -> None:
        """Give up the messages of a write that may have been committed. The nodes that would have got one of
        them disconnect their subscribers."""
        if not messages:
            return
        self.dropped += len(messages)
        self._published += 1
        names = dict.fromkeys(name for name, _ in messages)
        for number, peer in self._peers.items():
            known = peer.names if number in self.links.connected else None
            if known is None or peer.coming is not None or any(map(known.receivers, names)):
                peer.sent += 1
                peer.lacks = True
        if any(map(self._own.receivers, names)):
            self._miss()

    def receivers(self, name: bytes) -> int:
        """How many subscriptions would get a message on the channel `name`."""
        return sum(names.receivers(name) for names in self._everywhere())

    def subscribers(self, name: bytes) -> int:
        """How many clients of all nodes have subscribed to the channel `name` itself, not to a pattern."""
        return sum(names.channels.get(name, 0) for names in self._everywhere())

    def patterns(self) -> int:
        """To how many different patterns the clients of all nodes have subscribed."""
        return len({pattern for names in self._everywhere() for pattern in names.patterns})

    def own_kinds(self) -> dict[bytes, int]:
        """The letter of each kind -> to how many different names the clients of this node have subscribed."""
        return self._own.kinds()

    def subscriptions(self, kind: bytes) -> dict[bytes, int]:
        """Name without its letter -> number of subscribers on all nodes, for names of this kind."""
        found: dict[bytes, int] = {}
        for names in self._everywhere():
            for name, count in names.all().items():
                if name[:1] == kind:
                    found[name[1:]] = found.get(name[1:], 0) + count
        return found

    def partners(self) -> dict[int, int]:
        """Peer -> since when it is connected, for those that have said what they want."""
        return {
            number: self.links.connected[number]
            for number, peer in self._peers.items()
            if number in self.links.connected and peer.names is not None
        }

    def _everywhere(self) -> list[Names]:
        peers = [peer.names for one, peer in self._peers.items() if one in self.links.connected]
        return [self._own, *(names for names in peers if names is not None)]

    def _deliver(self, name: bytes, text: bytes, change: int) -> int:
        """Give a message to the clients of this node that had subscribed up to this change. Returns how often
        it was given."""
        clients = self.clients
        found: list[tuple[Subscriber, bytes | None]] = [
            (client, None) for client, since in clients.get(name, {}).items() if since <= change
        ]
        for pattern in self._own.matching(name):
            found += [
                (client, pattern[1:])
                for client, since in clients[pattern].items()
                if since <= change
            ]
        for client, pattern_text in found:
            client.receive(pattern_text, name, text)
        return len(found)

    # Peers

    def _peer(self, number: int) -> _Peer:
        if number not in self._peers:
            self._peers[number] = _Peer(self._published)
        return self._peers[number]

    def _tell(self, names: list[bytes]) -> None:
        """Count the subscribers of these names again, and tell the peers."""
        before = {name: self._own.count(name) for name in names}
        for name in before:
            count = len(self.clients.get(name, ()))
            self._own.set(name, count)
            if not count:
                self.clients.pop(name, None)
        self._changes += 1
        for number in self.links.connected:
            untold = self._peer(number).untold
            for name, count in before.items():
                if untold.setdefault(name, count) == self._own.count(name):
                    del untold[name]
            self._send_names(number)

    def _send_names(self, number: int, life: int = 0) -> None:
        """Send a peer the counts that it lacks, as far as there is room, in parts that fit into frames. Only
        the last part has the number of the present change, because the answer means that the peer knows
        everything."""
        peer = self._peers[number]
        untold = peer.untold
        while not untold or peer.told < limits.PEER_QUEUE_BYTES_MAX // _NAMES_SHARE:
            part: dict[bytes, int] = {}
            size = 0
            for name in untold:
                if size > limits.FRAME_BYTES_SOFT:
                    break
                part[name] = self._own.count(name)
                size += len(name) + _NAME_BYTES
            for name in part:
                del untold[name]
            peer.told += size
            wanted = Wanted(0 if untold else self._changes, part, life, peer.sent if life else 0)
            self.links.send(number, self.number, wanted)
            if not untold:
                untold.clear()  # An empty dictionary keeps its memory otherwise.
                return
            life = 0

    def _is_heard(self, change: int) -> bool:
        """Whether all connected peers know the subscriptions up to this change. Older releases do not answer,
        and nobody can publish there."""
        now_us = self.clock.now_us()
        return all(
            peer.heard >= change or (peer.heard < peer.overdue and number in self.links.observers)
            for number, peer in self._peers.items()
            if number in self.links.connected
            and (peer.answers or now_us - self.links.connected[number] < CONFIRM_US)
        )

    def connection(self, peer: int, connected: bool, now_us: int) -> None:
        """Tell a peer that has just been connected everything."""
        if connected:
            known = self._peer(peer)
            known.heard = known.overdue = known.late = known.told = 0
            known.lacks = False  # The first message says how many there were.
            mark = self.links.guard.known.get(peer)
            if mark is not None and mark.life != known.life:
                # Another process runs there now. If its release is an older one, it will never say anything.
                known.names = known.coming = None
            known.untold = dict.fromkeys(self._own.all(), 0)
            self._send_names(peer, self.links.guard.own.life)
        elif peer in self._peers:
            self._peers[peer].untold.clear()

    def received(self, peer: int, payload: bytes, now_us: int) -> None:
        """Handle a message of a peer."""
        message = _read(payload)
        known = self._peer(peer)
        if isinstance(message, Published):
            if known.got not in (-1, message.number - 1):
                self._miss()
            known.got = message.number
            self.queue.add(message.name, message.text, self._changes)
            if self.queue.is_too_long:
                # Nothing slows down the publishers of other nodes.
                self._miss()
            self.queue.deliver_some()
        elif isinstance(message, Heard):
            # A higher number answers an earlier process of this node. No later subscription would wait.
            if message.number <= self._changes:
                known.heard = max(known.heard, message.number)
                self._confirm(now_us)
        else:
            if message.life:
                if self._has_missed(known, message):
                    self._miss()
                known.life, known.got = message.life, message.sent
                known.coming = Names()
            names = known.coming or known.names
            if names is not None:
                for name, count in message.counts.items():
                    names.set(name, count)
                if message.number or not message.counts:  # This is the last part (`_send_names`).
                    known.names, known.coming = names, None
                self.links.send(peer, self.number, Heard(message.number))

    def _has_missed(self, known: _Peer, first: Wanted) -> bool:
        """Whether subscribers may lack messages that a peer had before this connection."""
        if known.got >= 0:
            # If its process has not restarted, some messages may have been lost with the last connection.
            return first.sent != (known.got if known.life == first.life else 0)
        # This process has got none of them. They are owed only to subscriptions that are confirmed.
        unconfirmed = self._waiting[0][0] if self._waiting else self._changes + 1
        return first.sent > 0 and any(
            since < unconfirmed for found in self.clients.values() for since in found.values()
        )

    def _miss(self) -> None:
        """Messages were lost. Disconnect all subscribers, so that their programs learn of it."""
        self.queue.clear()
        for client in {client: None for found in self.clients.values() for client in found}:
            client.miss()

    def _confirm(self, now_us: int) -> None:
        # Whoever knows of a change knows of all earlier ones. After the death of a node, thousands of clients
        # may wait, so do not look at all of them for each answer.
        while self._waiting:
            change, deadline_us, confirmed = self._waiting[0]
            if not self._is_heard(change):
                if now_us < deadline_us:
                    return
                for peer in self._peers.values():
                    peer.overdue = change
            self._waiting.popleft()
            confirmed()

    def tick(self, now_us: int) -> None:
        """Go on delivering, confirm subscriptions although a peer does not answer, and tell peers that
        messages were left out. Perhaps no later message would show them the gap."""
        self.queue.tick()
        if self._waiting:
            self._confirm(now_us)
        for number, peer in self._peers.items():
            if (peer.lacks or peer.told) and number not in self.links.busy:
                self.drained(number)
            if self._has_left(number, now_us):
                peer.names = peer.coming = None

    def drained(self, peer: int) -> None:
        """Count the waiting messages anew, send further names, and tell the peer if the last messages were
        left out."""
        if peer not in self.links.connected:
            return
        known = self._peer(peer)
        known.late = 0
        known.told = 0
        if known.untold:
            self._send_names(peer)
        if known.lacks:
            known.lacks = False
            known.sent += 1
            self.links.send(peer, self.number, Published(known.sent, b"", b""))

    @property
    def in_a_hurry(self) -> bool:
        """See Service."""
        return bool(self._waiting) or self.queue.needs_tick

    def replica_changed(self, shard: int, now_us: int) -> None:
        """Let scripts know how many receivers a channel has."""
        replica = self.shards.replicas.get(shard)
        if replica is not None:
            replica.runner.context.receivers = self.receivers
