"""What one client has subscribed to, and how it gets the messages."""

from typing import TYPE_CHECKING

from quoit.gateways.resp.sizes import shrunk
from quoit.node.services.channels import CHANNEL, PATTERN, SHARDED
from quoit.wire import resp

if TYPE_CHECKING:
    from quoit.gateways.resp.connection import RespConnection

__all__ = ["Subscriptions", "confirmation", "message"]

_KINDS = {b"subscribe": CHANNEL, b"psubscribe": PATTERN, b"ssubscribe": SHARDED}
_MESSAGES = {CHANNEL: b"message", SHARDED: b"smessage"}
_ENDING = frozenset(("PUNSUBSCRIBE", "QUIT", "RESET", "SUNSUBSCRIBE", "UNSUBSCRIBE"))
"""The commands that end subscriptions."""
_CHANNELS_MAX = 100_000
_NAME_BYTES = 400
"""About what a subscription takes besides its name."""


def message(parts: list[bytes], proto: int) -> bytes:
    """An array of encoded parts, as RESP2 and RESP3 send it without a request."""
    encoded = resp.array(parts)
    return b">" + encoded[1:] if proto == 3 else encoded


def confirmation(kind: bytes, name: bytes | None, count: int, proto: int) -> bytes:
    """The reply for one name of a SUBSCRIBE, UNSUBSCRIBE and so on."""
    shown = resp.null(proto) if name is None else resp.bulk(name)
    return message([resp.bulk(kind), shown, resp.integer(count)], proto)


class Subscriptions:
    """One client as a subscriber of the node's channels.

    names  channels and patterns, each with the letter of its kind (node/services/channels.py)
    memory  about how many bytes they take on this node
    kinds  the letter of each kind -> how many of `names` have it
    _owed   what `Deliveries.taken` has to reach before the command that `holds` may run; None without one
    _has_missed  whether messages may be lost, so that the client gets no later ones
    """

    __slots__ = ("_connection", "_has_missed", "_owed", "kinds", "memory", "names")

    def __init__(self, connection: "RespConnection") -> None:
        self._connection = connection
        self.names: dict[bytes, None] = {}
        self.memory = 0
        self.kinds = dict.fromkeys(_KINDS.values(), 0)
        self._owed: int | None = None
        self._has_missed = False

    def __len__(self) -> int:
        return len(self.names)

    def has_room(self, count: int) -> bool:
        """Whether the client may have so many more."""
        return len(self.names) + count <= _CHANNELS_MAX

    def holds(self, command: str) -> bool:
        """Whether the client's next command has to wait for the messages in the node's queue, because it
        would end their subscriptions. The connection is resumed later.

        After a lost message, all commands wait until the client is disconnected. A reply would tell it that
        it has had all earlier messages."""
        if self._has_missed:
            return True
        if command not in _ENDING:
            return False
        queue = self._connection.host.member.channels.queue
        if self._owed is None:
            self._owed = queue.afterwards(self._resume)
        if queue.taken >= self._owed:
            self._owed = None
        return self._owed is not None

    def _resume(self) -> None:
        # The client's commands may cause a turn, which must not begin in the middle of the node's tick.
        connection = self._connection
        soon = connection.gateway.intake.soon
        if soon is None:
            connection.resume()
        else:
            soon(connection.resume)

    def add(self, verb: bytes, words: list[bytes], proto: int) -> tuple[list[bytes], bytes]:
        """Subscribe to these. Returns the names that are new, and the reply."""
        kind = _KINDS[verb]
        added, replies = [], []
        for word in words:
            name = kind + word
            if name not in self.names:
                self.names[name] = None
                self.kinds[kind] += 1
                self.memory += _NAME_BYTES + len(name)
                added.append(name)
            replies.append(confirmation(verb, word, self._count(kind), proto))
        return added, b"".join(replies)

    def remove(self, verb: bytes, words: list[bytes], proto: int) -> tuple[list[bytes], bytes]:
        """End subscriptions, or all of this kind if there are no words. Returns the names that are gone, and
        the reply."""
        kind = _KINDS[verb.replace(b"un", b"", 1)]
        words = words or [name[1:] for name in self.names if name[:1] == kind]
        removed, replies = [], []
        for word in words:
            name = kind + word
            if name in self.names:
                del self.names[name]
                self.kinds[kind] -= 1
                self.memory -= _NAME_BYTES + len(name)
                removed.append(name)
            replies.append(confirmation(verb, word, self._count(kind), proto))
        self.names = shrunk(self.names, self.memory)
        return removed, b"".join(replies) or confirmation(verb, None, self._count(kind), proto)

    def end(self) -> None:
        """End all subscriptions without a reply."""
        connection = self._connection
        if self.names:
            connection.host.member.channels.unsubscribe(self, list(self.names))
            connection.kick()
        connection.gateway.events.clients.pop(connection.session.id, None)

    def receive(self, pattern: bytes | None, name: bytes, text: bytes) -> None:
        """See channels.Subscriber."""
        connection = self._connection
        if self._has_missed:
            return
        if connection.rights is not None and connection.rights.hides(name[1:], text):
            return
        if connection.hears_prefixes:
            # The message may announce a change, of which the client's cache has to know first.
            connection.host.member.tracking.tell_listeners()
        words = [_MESSAGES[name[:1]], name[1:], text]
        if pattern is not None:
            words = [b"pmessage", pattern, name[1:], text]
        connection.push(message([resp.bulk(word) for word in words], connection.session.proto))

    def miss(self) -> None:
        """See channels.Subscriber. A subscriber may also wait for a pop, whose reply has the only copy of an
        element. So the replies that the present turn completes are sent first."""
        connection = self._connection
        if connection.gateway.intake.soon is None:
            connection.kill()
        elif not self._has_missed:
            self._has_missed = True
            connection.gateway.kill_soon(connection)

    def _count(self, kind: bytes) -> int:
        """The number in a confirmation. Sharded channels have one of their own."""
        sharded = self.kinds[SHARDED]
        return sharded if kind == SHARDED else len(self.names) - sharded
