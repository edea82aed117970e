"""What a client has made of its connection (connection.py): who it is logged in as, and whether it is in a
MULTI, has subscribed, keeps a cache or suppresses replies.

All of these change how later commands run. `refresh` sums them up in one flag, so that an ordinary command
has to check only that one.
"""

from typing import TYPE_CHECKING

from quoit.data.rights import Rights
from quoit.data.table import Spec
from quoit.data.users import DEFAULT
from quoit.gateways.resp.caching import Caching
from quoit.gateways.resp.outlet import OPEN, REFUSING, Outlet
from quoit.gateways.resp.subscriptions import Subscriptions
from quoit.gateways.resp.transaction import Transaction
from quoit.node.session import Session
from quoit.wire.requests import RequestParser

if TYPE_CHECKING:
    from quoit.gateways.resp.gateway import Host, RespGateway

__all__ = ["Modes"]

_SUBSCRIBER_BYTES_MAX = 32 * 1024 * 1024
"""A subscriber with more unread messages than this is disconnected, as by Redis."""


class Modes(Outlet):
    """See the module's docstring. It is a base class of the connection, because every command reads
    `_special` directly.

    guest     whether the client still has to log in
    user      the name of its user; rights: what that one may do, or None for everything (access.py)
    former    the users that it was before, with commands under way -> the ticket after their last command
    multi     the open MULTI, or None
    skip      the number of replies to suppress (CLIENT REPLY), which is infinite after OFF
    subscriptions  the channels to which the client has subscribed, or None
    caching   what CLIENT TRACKING has asked for, or None
    completing  whether later commands wait for one of the gateway, such as an AUTH or a SELECT in a MULTI
    _special  whether commands have to go through `run_checked` (gate.py)
    _parser   cuts the input into commands. Its limits are lower for a guest
    """

    __slots__ = (
        "_parser", "_special", "caching", "completing", "former", "guest", "host", "multi", "rights", "skip",
        "subscriptions", "user",
    )  # fmt: skip

    def __init__(self, gateway: "RespGateway", host: "Host", session: Session) -> None:
        settings = gateway.settings
        super().__init__(gateway, session)
        self.host = host
        self.guest = True
        self.user = DEFAULT
        self.rights: Rights | None = None
        self.former: dict[str, int] = {}
        self.multi: Transaction | None = None
        self.subscriptions: Subscriptions | None = None
        self.caching: Caching | None = None
        self.skip: float = 0
        self.completing = False
        self._special = self.guest
        self._parser = RequestParser(
            settings.bulk_bytes_max,
            settings.inline_bytes_max,
            settings.request_bytes_max,
            guest=self.guest,
        )

    # Changing modes

    def refresh(self) -> None:
        """Update `_special` after a change of the attributes that it depends on."""
        self._special = (
            self.guest
            or self.rights is not None
            or self.multi is not None
            or self.subscriptions is not None
            or self.caching is not None
            or self.skip > 0
            or self.gateway.pause.until_s > 0
            or bool(self.gateway.monitors.clients)
            or self._phase == REFUSING
        )

    def welcome(self, user: str, rights: Rights | None, *, guest: bool = False) -> None:
        """Treat the client as this user, or as a `guest` that has to log in."""
        if not self.guest and (guest or user != self.user) and None in self._slots:
            self.former[self.user] = self.next_ticket
        if self.caching is not None and rights is not self.rights:
            # The client hears nothing of keys that it may not see, so their values would stay for ever.
            self.host.member.tracking.repeat(self.caching, None)
        self.user, self.rights, self.guest = user, rights, guest
        self.session.user = None if guest else user
        self.session.rights = rights.encoded if rights is not None else b""
        self._parser.welcome(guest)
        self.refresh()

    def limit(self, bulk_bytes_max: int) -> None:
        """Change the maximum length of an argument."""
        self._parser.limit(bulk_bytes_max)

    def unsubscribe(self) -> None:
        """End all subscriptions."""
        found, self.subscriptions = self.subscriptions, None
        if found is not None:
            found.end()
            self.refresh()

    def cache(self, caching: Caching | None) -> None:
        """Begin or end CLIENT TRACKING."""
        if self.caching is not None:
            self.caching.end()
        self.caching = caching
        self.session.caches = caching is not None
        if caching is not None:
            caching.begin()
        self.refresh()

    # What they mean for commands, replies and messages

    def sees(self, key: bytes) -> bool:
        """Whether the client may learn that this key exists or has changed."""
        return self.rights is None or self.rights.sees(key)

    def _is_held(self, spec: Spec) -> bool:
        """Whether this command has to wait for the end of a CLIENT PAUSE, or for the client's messages. When
        the node stops, the client has to learn at once that its commands do not run."""
        if self.guest:
            # Its AUTH would wait as well, and the commands after that would be parsed with a guest's limits.
            return False
        return self._phase == OPEN and (
            self.gateway.pause.holds(spec, self.multi)
            or (self.subscriptions is not None and self.subscriptions.holds(spec.name))
        )

    def _muted(self, reply: bytes | None, ticket: int, command: str = "") -> bytes | None:
        """The reply, or b"" if CLIENT REPLY suppresses it. As in Redis, the confirmations of subscriptions
        count as messages."""
        if not self.skip:
            return reply
        self.skip -= 1
        if not self.skip:
            self.refresh()
        if command.endswith("SUBSCRIBE") and (reply is None or reply[:1] != b"-"):
            return reply
        if reply is None:
            if command == "EXEC" and self.completing:
                return None  # `Transaction.complete` decides.
            change = self._after.pop(ticket, bytes)
            self._after[ticket] = lambda reply: change(reply)[:0]
            return None
        return b""

    def _messages_max(self) -> int:
        """The most bytes that may wait for the client when it gets a message. A client that only keeps a
        cache hears of a change while it reads a large reply."""
        if self.subscriptions or self.session.id in self.gateway.monitors.clients:
            return _SUBSCRIBER_BYTES_MAX
        return self.gateway.settings.output_bytes_max
