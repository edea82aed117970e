"""CLIENT TRACKING on one connection: which keys the client's cache may contain, and how the client learns
that they have changed."""

from collections import deque
from collections.abc import Callable, Sequence
from typing import TYPE_CHECKING

import msgspec

from quoit.data.table import Spec, keys_of
from quoit.gateways.resp.sizes import shrunk
from quoit.gateways.resp.subscriptions import message
from quoit.node.services.channels import CHANNEL
from quoit.node.services.tracking import SharedKeys
from quoit.wire import resp

if TYPE_CHECKING:
    from quoit.gateways.resp.connection import RespConnection

__all__ = ["INVALIDATE", "Caching", "Options"]

INVALIDATE = b"__redis__:invalidate"
"""The channel on which RESP2 clients hear of changes."""
_PREFIX_BYTES = 50
"""About what a prefix takes besides its bytes."""
_KEY_BYTES = 150
"""The same for a key of a read whose reply is not sent yet."""


class Options(msgspec.Struct, frozen=True):
    """What the client has asked for.

    redirect  the client that gets the names, or 0 for this one
    prefixes  tell the client of all keys with these prefixes (BCAST), or None for those that it has read
    opt       "in": only the reads after CLIENT CACHING YES count; "out": all but those after CACHING NO
    noloop    accepted, but the client is told of its own changes, too
    """

    redirect: int = 0
    prefixes: tuple[bytes, ...] | None = None
    opt: str = ""
    noloop: bool = False


class _Repeated(list[bytes]):
    """Keys that are named a second time. Reads that are under way then need no third time."""


class Caching:
    """See the module's docstring.

    next   what CLIENT CACHING has said about the next command
    broken whether the client that should get the names has gone
    memory about how many bytes the prefixes take
    unsent_memory  the same for the keys in `_unsent`
    _blocked  the keys of the latest read that may block -> whether the client was told to forget them since
    _unsent   (ticket, keys) of the reads whose replies are not sent yet, the oldest first
    _unnamed  key -> the first and the last ticket of its reads since another connection last got its name.
              Invariant: the last one is in `_unsent`
    """

    __slots__ = (
        "_blocked", "_connection", "_unnamed", "_unsent", "broken", "memory", "next", "options",
        "unsent_memory",
    )  # fmt: skip

    def __init__(self, connection: "RespConnection", options: Options) -> None:
        self._connection: RespConnection | None = connection
        self.options = options
        self.next: bool | None = None
        self.broken = False
        self.memory = self.unsent_memory = 0
        self._blocked: dict[bytes, bool] = {}
        self._unsent: deque[tuple[int, list[bytes]]] = deque()
        self._unnamed: dict[bytes, tuple[int, int]] = {}

    def begin(self) -> None:
        """Hear of changes from now on."""
        connection = self._connection
        if connection is not None:
            prefixes = self.options.prefixes
            tracking = connection.host.member.tracking
            tracking.begin(self, None if prefixes is None else list(prefixes))
            if prefixes is not None and (target := self._target(connection)) is not None:
                target.hears_prefixes = True
            self.memory = sum(_PREFIX_BYTES + len(prefix) for prefix in prefixes or ())
            connection.holds_more()
            connection.kick()

    def change(self, options: Options) -> None:
        """The client has asked for something else. What it has read before stays in its cache."""
        if options.opt != self.options.opt:
            self.next = None
        self.options = options
        self.broken = False
        self.begin()

    def end(self) -> None:
        """The client has no cache any more."""
        connection, self._connection = self._connection, None
        # The node keeps this object for as long as a key that the client has read does not change.
        self._blocked = {}
        self._unsent.clear()
        self._unnamed.clear()
        self.unsent_memory = 0
        if connection is not None:
            connection.host.member.tracking.end(self)
            connection.kick()

    def note(self, commands: Sequence[tuple[Spec, list[bytes]]]) -> list[bytes]:
        """The client is about to run these commands. Returns the keys that its cache may contain then."""
        options, wanted = self.options, self.next
        self.next = None
        if wanted is None:
            wanted = options.opt != "in"
        if not wanted:
            return []
        keys = _read_keys(commands)
        self.track(keys)
        return keys

    def track(self, keys: list[bytes]) -> None:
        """Tell the client of the next change of each of these keys."""
        if keys and self.options.prefixes is None and self._connection is not None:
            self._connection.host.member.tracking.note(self, keys)

    def expect(self, ticket: int, keys: list[bytes]) -> None:
        """The command with this ticket reads these keys, and its reply cannot be sent at once."""
        keys = list(dict.fromkeys(keys))
        self._unsent.append((ticket, keys))
        self.unsent_memory += _memory_of(keys)
        for key in keys:
            first, _ = self._unnamed.get(key, (ticket, ticket))
            self._unnamed[key] = (first, ticket)

    def sent(self, end: int) -> None:
        """The replies before the ticket `end` were sent. If another connection has got the names of their
        keys before, it gets them again."""
        while self._unsent and self._unsent[0][0] < end:
            ticket, keys = self._unsent.popleft()
            self.unsent_memory -= _memory_of(keys)
            named = _Repeated()
            for key in keys:
                first, last = self._unnamed.get(key, (end, end))
                if first > ticket:
                    named.append(key)
                elif last == ticket:
                    del self._unnamed[key]
            if named and self._connection is not None:
                self._connection.host.member.tracking.repeat(self, named)
        self._unnamed = shrunk(self._unnamed, self.unsent_memory)

    def blocks(self, spec: Spec, args: list[bytes]) -> Callable[[bytes], bytes]:
        """Names do not wait for the reply to this read, because it may block for ever. Returns a function
        that repeats the names of its keys after the reply, which would otherwise stay in the cache."""
        self._blocked = blocked = dict.fromkeys(keys_of(spec, args), False)

        def repeat_names(reply: bytes) -> bytes:
            named = [key for key, is_named in blocked.items() if is_named]
            blocked.clear()
            return reply + _invalidation(resp.bulk_array(named)) if named else reply

        return repeat_names

    def changed_late(self, commands: Sequence[tuple[Spec, list[bytes]]]) -> None:
        """A transaction with these commands has changed what is tracked, but only after its reads had run.
        The client has to forget those that were not noted."""
        self.next = None
        keys = _read_keys(commands)
        if keys and self._connection is not None:
            self._connection.host.member.tracking.look_again(self, keys)

    def _target(self, source: "RespConnection") -> "RespConnection | None":
        """The connection that gets the names, or None if it has gone or takes no more messages."""
        redirect = self.options.redirect
        if not redirect:
            return source
        target = source.gateway.clients.get(redirect)
        return None if target is None or target.is_ending else target

    def forget(self, keys: Sequence[bytes] | None) -> None:
        """See tracking.Cache."""
        source = self._connection
        if source is None:
            return
        target = self._target(source)
        if self._unnamed and target is not source and not isinstance(keys, _Repeated):
            for key in list(self._unnamed) if keys is None else keys:
                self._unnamed.pop(key, None)
        if target is None:
            if not self.broken and source.session.proto == 3:
                lost = [resp.bulk(b"tracking-redir-broken"), resp.integer(self.options.redirect)]
                source.push(message(lost, 3))
            self.broken = True
            return
        if isinstance(keys, _Repeated) and not all(map(source.sees, keys)):
            # The client lost a right during its read, and emptied its cache before the reply came.
            keys = None
        if keys is not None and (source.rights or target.rights):
            keys = [key for key in keys if source.sees(key) and target.sees(key)]
            if not keys:
                return
        proto = target.session.proto
        if keys is None:
            names = resp.null(proto)
        else:
            names = keys.encoded if isinstance(keys, SharedKeys) else resp.bulk_array(keys)
        if proto == 3:
            if self._blocked and target is source:
                for key in self._blocked if keys is None else keys:
                    if key in self._blocked:
                        self._blocked[key] = True
            target.push(_invalidation(names))
        elif _takes_names(target, source):
            words = [resp.bulk(b"message"), resp.bulk(INVALIDATE)]
            target.push(message([*words, resp.NULL_ARRAY2 if keys is None else names], proto))


def _takes_names(target: "RespConnection", source: "RespConnection") -> bool:
    """Whether a RESP2 client gets the names for `source`. As in Redis, any subscription will do for the
    target of a redirection. But a subscriber of another user must have asked, because it may not expect
    them."""
    if not target.subscriptions:
        return False
    is_chosen = target is not source and target.user == source.user
    return is_chosen or CHANNEL + INVALIDATE in target.subscriptions.names


def _memory_of(keys: list[bytes]) -> int:
    return sum(map(len, keys), _KEY_BYTES * len(keys))


def _invalidation(names: bytes) -> bytes:
    return message([resp.bulk(b"invalidate"), names], 3)


def _read_keys(commands: Sequence[tuple[Spec, list[bytes]]]) -> list[bytes]:
    return [key for spec, args in commands if _reads(spec) for key in keys_of(spec, args)]


def _reads(spec: Spec) -> bool:
    """Whether the command only reads keys. Scripts may read all that they name."""
    return spec.handler is not None and (not spec.write or spec.group == "scripting")
