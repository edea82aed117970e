"""Clients that publish and subscribe, and check the messages (`MSG`).

A publisher uses PUBLISH, scripts, transactions, and writes that cause keyspace notifications. Each text is
unique. It is also the name of a key, which all but a plain PUBLISH create.

 * No subscription gets a message twice, and none gets one of a write that was refused or undone.
 * A subscriber that gets the message of a write finds its key.
 * The plain messages that a client publishes through one process arrive in order.
 * A message that is published after the confirmation arrives, unless the subscriber is disconnected. No later
   one takes its place. This does not hold if its sender dies, if the subscriber's node could not reach the
   sender before it confirmed, or if a write was answered from its receipt.
 * A node disconnects its subscribers only if a connection to it has broken or is new, or a leader has dropped
   messages.
"""

from collections.abc import Callable

import msgspec

from quoit.cluster.member import Member
from quoit.node.node import Node
from quoit.node.services.channels import CHANNEL, CONFIRM_US, PATTERN
from quoit.sim.callers import Caller, Members
from quoit.sim.history import FAIL, OK, UNKNOWN
from quoit.sim.network import Network
from quoit.sim.workload import Client, Workload

__all__ = ["News"]

_FIRST_NUMBER = 4000
_PUBLISHERS = 2
_CHANNELS = (b"news0", b"news1", b"news2")
_NOTICES = b"__keyevent@0__:sadd"
_FLAGS = "Es"
"""The setting that publishes the keys of SADD on `_NOTICES`."""
_SCRIPT = b"redis.call('SADD', KEYS[1], 1) redis.call('PUBLISH', ARGV[1], KEYS[1])"
_UNDONE = _SCRIPT + b" error('undone')"


class Message(msgspec.Struct, eq=False):
    """What a publisher has sent.

    number   its place among the publisher's messages
    senders  node -> process, for those that may send it to subscribers
    writes   whether it is part of a write
    outcome  FAIL also if the write is undone
    arrived  whether some subscriber has got it
    """

    text: bytes
    publisher: int
    number: int
    senders: dict[int, Member]
    writes: bool
    outcome: str = UNKNOWN
    arrived: bool = False


class News:
    """The publishers and subscribers of a run.

    messages  text -> message
    notifies  whether there are keyspace notifications. They count towards the size of a batch, so the
              commanders' replies could differ from those of a single store
    """

    def __init__(
        self, workload: Workload, members: Members, network: Network, fail: Callable[[str], None]
    ) -> None:
        self.members = members
        self.network = network
        self.fail = fail
        self.nodes = range(1, workload.options.nodes + 1)
        self.messages: dict[bytes, Message] = {}
        self.notifies = not workload.options.commanders
        self.subscribers = [
            Subscriber(workload, _FIRST_NUMBER + _PUBLISHERS + number, self)
            for number in range(workload.options.subscribers)
        ]
        self.clients: list[Client] = [*self.subscribers]
        for number in range(_PUBLISHERS if self.subscribers else 0):
            self.clients.append(Publisher(workload, _FIRST_NUMBER + number, self))

    def running(self) -> dict[int, Member]:
        """Node -> process."""
        return {node: member for node in self.nodes if (member := self.members(node)) is not None}

    def subscriptions(self) -> list["Subscription"]:
        """Those that have not ended."""
        return [one.subscription for one in self.subscribers if one.subscription is not None]

    def audience(self, channel: bytes, message: Message) -> list["Subscription"]:
        """The subscriptions that have to get a message which is published now."""
        return [
            one
            for one in self.subscriptions()
            if channel in one.channels and all(node in one.informed for node in message.senders)
        ]

    def problem(self) -> str:
        """Which message is still missing, or ""."""
        for one in self.subscriptions():
            for _, message in one.owed:
                if all(self._reaches(*sender, one.node) for sender in message.senders.items()):
                    return (
                        f"{message.text.decode()} has not reached a subscriber at node {one.node}"
                    )
        return ""

    def _reaches(self, node: int, process: Member, receiver: int) -> bool:
        """Whether the process still runs, and was not shut out because it has lost data or was removed."""
        if self.members(node) is not process:
            return False
        return node == receiver or self.network.links[node, receiver].connected

    def has_dropped_messages(self) -> bool:
        """Whether some process has given up messages because it did not learn the outcome of their write."""
        senders = [one for message in self.messages.values() for one in message.senders.values()]
        return any(one.channels.dropped for one in [*self.running().values(), *senders])

    def has_lost_a_connection(self, node: int) -> bool:
        """Whether a connection to this node has ever broken."""
        links = self.network.links.values()
        return any(link.receiver == node and link.number > 1 for link in links)


class Subscription:
    """One connection's subscription to some channels (see channels.Subscriber).

    informed  the nodes that must know of it; empty before the confirmation
    got       (channel, text) of its messages
    owed      (channel, message) that it has to get, the oldest first
    newest    (publisher, process) -> the number of the latest plain message
    """

    def __init__(self, client: "Subscriber", member: Member) -> None:
        self.client = client
        self.news = client.news
        self.node = client.node
        self.member = member
        self.channels = [client.rng.choice(_CHANNELS), _NOTICES]
        self.names = [CHANNEL + channel for channel in self.channels]
        if client.rng.random() < 0.2:
            self.channels, self.names = list(_CHANNELS), [PATTERN + b"news*"]
        self.informed: list[int] = []
        self.got: dict[tuple[bytes, bytes], None] = {}
        self.owed: list[tuple[bytes, Message]] = []
        self.newest: dict[tuple[int, Member], int] = {}

    def begin(self) -> None:
        """Subscribe."""
        channels = self.member.channels
        began_us, partners = channels.clock.now_us(), channels.partners()

        def confirmed() -> None:
            self.informed = [self.node]
            if channels.clock.now_us() < began_us + CONFIRM_US:
                now = channels.partners()
                self.informed += [peer for peer in now if partners.get(peer) == now[peer]]

        if channels.subscribe(self, self.names, confirmed):
            confirmed()

    def end(self) -> None:
        """Close the connection."""
        self.member.channels.unsubscribe(self, self.names)
        self.client.subscription = None

    def owe(self, channel: bytes, message: Message) -> None:
        """This message has to arrive, if it has not yet."""
        if (channel, message.text) not in self.got:
            self.owed.append((channel, message))

    def receive(self, pattern: bytes | None, name: bytes, text: bytes) -> None:
        """Check a message."""
        message = self.news.messages.get(text)
        problem = "was never published" if message is None else self._take(name[1:], message)
        if problem:
            self.news.fail(f"{text.decode()} at node {self.node} {problem}")

    def _take(self, channel: bytes, message: Message) -> str:
        if (channel, message.text) in self.got:
            return "has arrived twice"
        if message.outcome == FAIL:
            return "is from a write that was refused or undone"
        self.got[channel, message.text] = None
        self.owed = [pair for pair in self.owed if pair != (channel, message)]
        message.arrived = True
        self.client.place.saw("notices_received" if channel == _NOTICES else "messages_received")
        if message.writes:
            self.client.look_up(message.text)
            return ""
        (sender,) = message.senders.values()
        if self.newest.get((message.publisher, sender), 0) > message.number:
            return "has arrived after a later message"
        self.newest[message.publisher, sender] = message.number
        for _, other in self.owed:
            is_same_way = other.publisher == message.publisher and other.senders == message.senders
            if is_same_way and not other.writes and other.number < message.number:
                return f"has arrived, and {other.text.decode()} before it has not"
        return ""

    def miss(self) -> None:
        """The node disconnects the client."""
        news = self.news
        lacks_peers = len(self.member.channels.partners()) < len(news.nodes) - 1
        if not (
            lacks_peers or news.has_lost_a_connection(self.node) or news.has_dropped_messages()
        ):
            news.fail(f"node {self.node} disconnects a subscriber although its links hold")
        self.client.place.saw("subscribers_disconnected")
        self.end()


class Subscriber(Caller):
    """Subscribes, stays for a while, and reads the keys of which it hears.

    subscription  its present one, or None
    until_us      when it ends that
    """

    def __init__(self, workload: Workload, number: int, news: News) -> None:
        super().__init__(workload, number, news.members)
        self.news = news
        self.subscription: Subscription | None = None
        self.until_us = 0

    def act(self) -> None:
        """Subscribe, or end the subscription, if it is time for that."""
        if self.workload.stopped:
            return
        self.place.after(50_000, self.act)
        up = self.place.up_nodes()
        if self.busy or not up:
            return
        if self.subscription is None:
            self._leave()
            self.node = self.rng.choice(up)
        elif self.place.now_us < self.until_us:
            return
        self.ticket += 1
        self.place.request(self.node, self)

    def arrive(self, node: Node, life: int) -> None:
        """Let the node process the client's request."""
        member = self.members(self.node)
        if self.busy:
            super().arrive(node, life)
        elif self.subscription is not None:
            self.subscription.end()
        elif member is not None:
            stay_us = self.rng.choice((200_000, 1_000_000, 60_000_000))
            self.until_us = self.place.now_us + stay_us
            self.subscription = Subscription(self, member)
            self.subscription.begin()

    def look_up(self, key: bytes) -> None:
        """Read the key that a message names, unless the client is still reading another one."""
        if not self.busy:
            self.key = key
            self.call([b"EXISTS", key])

    def ended(self, outcome: str, value: object) -> None:
        """The key has to be there."""
        if value == 0:
            self.news.fail(f"{self.key.decode()} has arrived before its write was committed")

    def lost(self) -> None:
        """Handle a broken connection."""
        if self.subscription is not None:
            self.subscription.end()
        super().lost()


class Publisher(Caller):
    """Publishes one message at a time.

    message   the latest one that has reached a node, until its outcome is known
    audience  (subscription, channel) that have to get it if its write succeeds
    repeated  how many writes its node had sent again before
    """

    def __init__(self, workload: Workload, number: int, news: News) -> None:
        super().__init__(workload, number, news.members)
        self.news = news
        self.channel = b""
        self.message: Message | None = None
        self.audience: list[tuple[Subscription, bytes]] = []
        self.repeated = 0

    def act(self) -> None:
        """Publish the next message."""
        # Change the node often, so as to meet those that have just started.
        self.unlucky = self.unlucky or self.rng.random() < 0.3
        if self.workload.stopped or not self._connect():
            return
        self.counter += 1
        self.key = text = b"note%d/%d" % (self.number, self.counter)
        self.channel = channel = self.rng.choice(_CHANNELS)
        script = [b"EVAL", _SCRIPT, b"1", text, channel]
        ways = (
            [[b"PUBLISH", channel, text]],
            [script],
            [[b"EXISTS", b"other%d" % self.counter], script],
            [[b"EVAL", _UNDONE, b"1", text, channel]],
        )
        self.call(*self.rng.choices(ways, (7, 1, 1, 1))[0])

    def expects(self, error: bytes) -> bool:
        """See Caller."""
        return self.commands[0][1] == _UNDONE and b"undone" in error

    def arrive(self, node: Node, life: int) -> None:
        """Give the node the command, and note who has to get its message."""
        news, running = self.news, self.news.running()
        member = running[self.node]
        writes = self.commands[0][0] != b"PUBLISH"
        senders = running if writes else {self.node: member}
        message = news.messages[self.key] = Message(
            self.key, self.number, self.counter, senders, writes
        )
        self.message = message
        if self.commands[0][1] == _UNDONE:
            message.outcome = FAIL
        if news.notifies and not member.notices.chosen.flags and self.rng.random() < 0.02:
            member.notices.choose(_FLAGS)
        channels = [self.channel]
        if writes and all(one.notices.chosen.flags for one in running.values()):
            channels.append(_NOTICES)
        self.audience = [(one, name) for name in channels for one in news.audience(name, message)]
        self.repeated = node.counters["writes_repeated"]
        if writes:
            super().arrive(node, life)
        else:
            member.channels.publish(CHANNEL + self.channel, self.key)
            self._end(OK, None)

    def ended(self, outcome: str, value: object) -> None:
        """Note the outcome."""
        message, self.message = self.message, None
        if message is not None and message.outcome != FAIL:
            message.outcome = outcome
            if outcome == FAIL and message.arrived:
                self.news.fail(f"{message.text.decode()} has arrived, and its write was refused")
            if outcome == OK and (not message.writes or self._was_sent(message)):
                for subscription, channel in self.audience:
                    subscription.owe(channel, message)
        self.place.after(1 + self.workload.pause_us() // 2, self.act)

    def _was_sent(self, message: Message) -> bool:
        """Whether one of its senders has certainly sent the message of a write that succeeded."""
        counters = message.senders[self.node].waiting.commands.counters
        return (
            counters["writes_repeated"] == self.repeated and self.news.running() == message.senders
        )
