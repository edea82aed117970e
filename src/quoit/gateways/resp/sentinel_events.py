"""Tells clients of Redis Sentinel when the master changes, which is the node that SENTINEL
GET-MASTER-ADDR-BY-NAME names.

Clients subscribe to Sentinel's channels and wait for the confirmation. The only message is `+switch-master`,
with the master's name and its old and new address. Clients choose the name themselves, so the message is sent
for each name that a client has asked for lately.
"""

from collections.abc import Callable
from typing import TYPE_CHECKING

from quoit.cluster.status import NodeStatus, PeerStatus
from quoit.data.glob import Glob
from quoit.gateways.resp.own import host_for
from quoit.node.services.channels import CHANNEL, PATTERN

if TYPE_CHECKING:
    from quoit.gateways.resp.connection import RespConnection
    from quoit.gateways.resp.gateway import RespGateway

__all__ = ["MASTER_NAME", "SentinelEvents", "master_of"]

MASTER_NAME = b"quoit"
"""The name of the only master. Clients may also use any other name."""
_SWITCH = b"+switch-master"
_CHANNELS = frozenset(
    (
        b"+convert-to-slave", b"+elected-leader", b"+failover-end", b"+failover-end-for-timeout",
        b"+fix-slave-config", b"+monitor", b"+odown", b"+reset-master", b"+role-change", b"+sdown",
        b"+sentinel", b"+slave", b"+try-failover", b"-odown", b"-role-change", b"-sdown", b"failover-end",
        b"failover-end-for-timeout", b"fix-slave-config", _SWITCH,
    )
)  # fmt: skip
"""Sentinel's channels to which clients subscribe. Lettuce leaves the sign of some out."""
_EVERY_S = 0.25
_NAMES_MAX = 100
_NAME_BYTES_MAX = 256
_ANSWERS_MAX = 1000

Address = tuple[str, int]


def master_of(status: NodeStatus) -> PeerStatus | None:
    """The node that all nodes name as the master, or None if clients should ask another node."""
    if status.isolated or not all(shard.leader for shard in status.shards):
        return None
    leader = status.shards[0].leader
    return next((peer for peer in status.peers if peer.id == leader and peer.connected), None)


class _Listener:
    """A client that has subscribed to some of the channels.

    told      the master's address that it knows, or None
    """

    __slots__ = ("client", "told")

    def __init__(self, client: "RespConnection", told: Address | None) -> None:
        self.client = client
        self.told = told


class SentinelEvents:
    """clients  connection id -> a client that wants to know
    later    calls a function after some seconds. The runtime sets it
    told     the master's address that this node named last. A client may have asked on another connection
             before it subscribed
    _answers  connection id -> the master's address that this client was told, the newest last
    _names   the names by which clients call the master, the newest last
    """

    def __init__(self, gateway: "RespGateway") -> None:
        self.clients: dict[int, _Listener] = {}
        self.later: Callable[[float, Callable[[], None]], object] = lambda delay, call: None
        self.told: Address | None = None
        self._gateway = gateway
        self._answers: dict[int, Address] = {}
        self._names: dict[bytes, None] = {}
        self._watches = False

    def asked(self, client: "RespConnection", name: bytes, master: PeerStatus | None) -> None:
        """A client has asked for the master by this name, and was told this one."""
        if master is not None:
            self.told = master.host, master.resp_port
            self._answers.pop(client.session.id, None)
            self._answers[client.session.id] = self.told
            if len(self._answers) > _ANSWERS_MAX:
                del self._answers[next(iter(self._answers))]
        if name != MASTER_NAME and len(name) <= _NAME_BYTES_MAX and _is_one_word(name):
            self._names.pop(name, None)
            self._names[name] = None
            if len(self._names) > _NAMES_MAX:
                del self._names[next(iter(self._names))]

    def subscribed(self, client: "RespConnection", verb: bytes, words: list[bytes]) -> None:
        """The client has subscribed to these channels or patterns. Watch the master if it wants to know."""
        if client.session.id in self.clients or not any(_concerns(verb, word) for word in words):
            return
        if self.told is None:
            master = master_of(self._gateway.status(client.host.member))
            self.told = (master.host, master.resp_port) if master else None
        told = self._answers.pop(client.session.id, self.told)
        self.clients[client.session.id] = _Listener(client, told)
        if not self._watches:
            self._watches = True
            self.later(_EVERY_S, self.look)

    def look(self) -> None:
        """Tell the clients if the master has changed."""
        self._watches = bool(self.clients)
        if not self._watches:
            return
        self.later(_EVERY_S, self.look)
        listeners = list(self.clients.values())
        master = master_of(self._gateway.status(listeners[0].client.host.member))
        if master is None:
            return
        now = master.host, master.resp_port
        for listener in listeners:
            if listener.told == now:
                continue
            client, before = listener.client, listener.told or now
            places = b" ".join(
                b"%b %d" % (host_for(client, host).encode(), port) for host, port in (before, now)
            )
            listener.told = self.told = now
            self._send(client, [b"%b %b" % (name, places) for name in (MASTER_NAME, *self._names)])

    @staticmethod
    def _send(client: "RespConnection", texts: list[bytes]) -> None:
        """Send these messages on `+switch-master`, once for each subscription that includes this channel."""
        found = client.subscriptions
        if found is None:
            return
        patterns: list[bytes | None] = []
        for name in found.names:
            if name == CHANNEL + _SWITCH:
                patterns.append(None)
            elif name[:1] == PATTERN and Glob(name[1:]).matches(_SWITCH):
                patterns.append(name[1:])
        for text in texts:
            for pattern in patterns:
                found.receive(pattern, CHANNEL + _SWITCH, text)


def _is_one_word(name: bytes) -> bool:
    """Subscribers split the message at spaces, and would take further words for the master's address."""
    text = name.decode("utf-8", "replace")
    return text.split() == [text]


def _concerns(verb: bytes, word: bytes) -> bool:
    """Whether Sentinel sends anything to this channel, or to one that matches this pattern."""
    if verb == b"subscribe":
        return word in _CHANNELS
    return verb == b"psubscribe" and any(map(Glob(word).matches, _CHANNELS))
