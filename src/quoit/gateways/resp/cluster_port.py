"""The port for clients of Redis Cluster.

Such a client sends DBSIZE, KEYS, SCAN and INFO to every master and combines the answers, so on this port they
tell only about the shards that this node leads. With a single shard there is only one master, and it does not
matter. All other differences follow from that:

 - A client has to know every node that leads something. When a command arrives for a shard that another node
   leads, the answer is MOVED, as in Redis Cluster, and the client reads the map again (slot_map.py).
 - FUNCTION DELETE reaches every master, but the first one deletes the library in the whole cluster. The
   others do not complain that there is none.

FLUSHALL and FLUSHDB delete the keys of the whole cluster on each master. If each one deleted only its own, a
shard whose leader changes between two answers would keep its keys. RANDOMKEY chooses among all keys, because
clients ask a single node.
"""

from functools import partial
from typing import TYPE_CHECKING, cast
from zlib import crc32

from quoit.base.limits import SLOTS
from quoit.base.seams import Clock
from quoit.base.slots import slot_of
from quoit.base.words import ANYWHERE
from quoit.data.keys import parse_cursor
from quoit.data.slow_log import SlowLog
from quoit.data.table import COMMANDS, Spec, keys_of
from quoit.gateways.resp.slot_map import is_online, port_of
from quoit.gateways.resp.splice import elements
from quoit.node.fanout import Dispatcher, await_leader, leaderless, led_here
from quoit.node.router import Router
from quoit.node.session import Session
from quoit.wire import resp

if TYPE_CHECKING:
    from quoit.gateways.resp.connection import RespConnection
    from quoit.gateways.resp.gateway import Commands, Host, RespGateway, Teller

__all__ = ["ClusterCommands", "ClusterHost", "Shares"]

Share = tuple[tuple[int, int], ...]
"""The first and last slots of some ranges, in order."""

_POSITION_BITS = 46
"""A SCAN cursor has these for its position (data/keys.py), and above them the number of the share. Some
clients read it as a floating-point number, which is exact up to 53 bits."""
_POSITION = (1 << _POSITION_BITS) - 1
_SHARES_MAX = 127
_ALL_SLOTS: Share = ((0, SLOTS - 1),)
_WAIT_MS = 5000
"""After this time, a SCAN waits for no further leader."""
_SCAN = COMMANDS[b"SCAN"]
_NO_LEADER = b"-CLUSTERDOWN a shard has no leader, so its keys cannot be listed now; try again\r\n"
_NO_LIBRARY = b"-ERR Library not found\r\n"


class Shares:
    """What SCANs cover. A SCAN continues with the slots that the node led at its beginning, even if others
    lead them now, so that SCANs which began together on all nodes return each key once.

    A cursor contains the number of its share, which is computed from the share itself. So the same share
    keeps its number when the node starts again, and another one hardly ever gets it. If a number is unknown,
    the SCAN covers all slots from its position on. It may then return keys of other nodes again, but it
    misses none."""

    def __init__(self) -> None:
        self._shares: dict[int, Share] = {}  # The one that was used last is at the end.

    def number(self, share: Share) -> int:
        """The number of a share, from 1."""
        first = crc32(repr(share).encode())
        places = [(first + step) % _SHARES_MAX + 1 for step in range(_SHARES_MAX)]
        number = next(
            (one for one in places if self._shares.get(one, share) == share), None
        ) or next(iter(self._shares))
        self._shares.pop(number, None)
        self._shares[number] = share
        return number

    def get(self, number: int) -> Share:
        """The share with this number."""
        return self._shares.get(number, _ALL_SLOTS)

    def of_cursor(self, cursor: int) -> Share:
        """The share with which a SCAN continues. A cursor always points into its own share. If it does not
        point into the one with its number, that number meant another share before."""
        share, position = self.get(cursor >> _POSITION_BITS), cursor & _POSITION
        return share if _following(share, position) == position else _ALL_SLOTS


class ClusterHost:
    """The node as the connections of this port see it."""

    def __init__(self, host: "Host", gateway: "RespGateway") -> None:
        self._host = host
        self._commands = ClusterCommands(host, gateway)

    @property
    def commands(self) -> "Commands":
        """Where the clients' commands go."""
        return self._commands

    @property
    def member(self) -> "Teller":
        """For INFO and CLUSTER."""
        return self._host.member

    def kick(self) -> None:
        """Schedule a turn of the node."""
        self._host.kick()

    def crash(self, error: Exception) -> None:
        """Stop the node, because it has raised `error`."""
        self._host.crash(error)


class ClusterCommands:
    """Passes the clients' commands to the node, and changes those that the module's docstring names. Only
    sessions with `led_only` are clients; others belong to parts of the gateway."""

    def __init__(self, host: "Host", gateway: "RespGateway") -> None:
        self._host = host
        self._gateway = gateway
        self._inner = host.commands
        self._node = cast(Dispatcher, host.commands)
        self._own = host.member.status().node_id
        self._shares = Shares()
        self.leader_of = self._inner.leader_of
        self.room = self._inner.room
        self.has_room_behind = self._inner.has_room_behind
        self.submit_transaction = self._inner.submit_transaction
        self.submit_aside = self._inner.submit_aside
        self.reply = self._inner.reply
        self.watch = self._inner.watch
        self.deliver_now = self._inner.deliver_now
        self.close_session = self._inner.close_session
        self.counters = self._inner.counters

    @property
    def router(self) -> Router:
        """See Commands."""
        return self._inner.router

    @property
    def slow_log(self) -> SlowLog:
        """See Commands."""
        return self._inner.slow_log

    @property
    def level(self) -> int:
        """See Commands."""
        return self._inner.level

    @property
    def clock(self) -> Clock:
        """See Commands."""
        return self._inner.clock

    @property
    def wall_ms(self) -> int:
        """See Commands."""
        return self._inner.wall_ms

    def submit(self, session: Session, ticket: int, spec: Spec, args: list[bytes]) -> bytes | None:
        """See Commands."""
        if session.led_only:
            if spec.first_key:
                moved = self._moved(session, spec, args)
                if moved:
                    return moved
            elif spec.name == "SCAN":
                return self._scan(session, ticket, args, self.wall_ms + _WAIT_MS)
            elif spec.name == "FUNCTION":
                reply = self._inner.submit(session, ticket, spec, args)
                if reply is None and args[1].upper() == b"DELETE":
                    _client(session).change_reply(ticket, _deleted)
                return reply
        return self._inner.submit(session, ticket, spec, args)

    def submit_script(
        self, session: Session, ticket: int, spec: Spec, args: list[bytes]
    ) -> bytes | None:
        """See Commands."""
        moved = self._moved(session, spec, args)
        return moved or self._inner.submit_script(session, ticket, spec, args)

    # Commands for other nodes

    def _moved(self, session: Session, spec: Spec, args: list[bytes]) -> bytes:
        """MOVED if the client should send the command to another node, or b""."""
        if session.db:
            return b""
        keys = [args[1]] if spec.last_key == 1 else keys_of(spec, args)
        if not keys:
            return b""
        slot = slot_of(keys[0])
        leader = self.leader_of(self._inner.router.slot_to_shard[slot])
        if leader in (0, self._own):
            return b""
        # A transaction ends where its WATCH began. Whether other commands are under way must not matter. The
        # client repeats those with MOVED after the replies to its whole pipeline. If later ones for the same
        # key had run here meanwhile, an older value would replace a newer one.
        if session.watched:
            return b""
        if any(slot_of(key) != slot for key in keys):
            return b""
        gateway, member = self._gateway, self._host.member
        # Only with a single shard does the map show nodes with this port as replicas.
        if session.readonly and not spec.write and len(gateway.status(member).shards) == 1:
            return b""
        # The map may say otherwise: it is a little older, and it gives nodes that lead nothing a slot.
        if gateway.slot_map(member).node_at(slot) != leader:
            return b""
        peer = next((one for one in gateway.status(member).peers if one.id == leader), None)
        if peer is None or not (peer.cluster_port and is_online(peer)) or peer.host in ANYWHERE:
            return b""
        return b"-MOVED %d %b:%d\r\n" % (slot, peer.host.encode(), port_of(peer))

    # SCAN

    def _led(self) -> Share:
        """The slots that this node leads."""
        router = self._inner.router
        shards = frozenset(led_here(self._node, router.all_shards))
        led: list[tuple[int, int]] = []
        for shard, low, high in router.ranges():
            if shard in shards:
                if led and led[-1][1] == low - 1:
                    low = led.pop()[0]
                led.append((low, high))
        return tuple(led)

    def _scan(
        self, session: Session, ticket: int, args: list[bytes], until_ms: int
    ) -> bytes | None:
        """Run a SCAN over this node's share of the slots. The node itself scans all slots in order, so this
        jumps over the ranges between the share's, and drops the keys of others."""
        if session.db or parse_cursor(args[1]) is None:
            return self._inner.submit(session, ticket, _SCAN, args)
        cursor = int(args[1])
        missing = None if cursor else leaderless(self._node, self._inner.router.all_shards)
        if missing is not None:
            if self.wall_ms >= until_ms:
                return _NO_LEADER
            again = partial(self._scan_again, session, ticket, args, session.rights, until_ms)
            await_leader(self._node, session, ticket, missing, again)
            return None
        share = self._shares.of_cursor(cursor) if cursor else self._led()
        position = _following(share, cursor & _POSITION)
        if position is None:
            return _page(0, [])
        tag = self._shares.number(share) << _POSITION_BITS
        args = [args[0], b"%d" % position, *args[2:]]
        finish = partial(_of_share, share, tag)
        reply = self._inner.submit(session, ticket, _SCAN, args)
        if reply is not None:
            return finish(reply)
        _client(session).change_reply(ticket, finish)
        return None

    def _scan_again(
        self, session: Session, ticket: int, args: list[bytes], rights: bytes, until_ms: int
    ) -> None:
        """Try again to begin a SCAN that waits for a leader, and was sent with these `rights`."""
        if session.closed:
            return
        # Only a SCAN of database 0 waits, but the client may have changed its database or user since.
        present = session.db, session.rights
        session.db, session.rights = 0, rights
        reply = self._scan(session, ticket, args, until_ms)
        session.db, session.rights = present
        if reply is not None:
            self.reply(session, ticket, reply)


def _client(session: Session) -> "RespConnection":
    return cast("RespConnection", session.sink)


def _following(share: Share, position: int) -> int | None:
    """The first SCAN position from this one on that is in the share."""
    for low, high in share:
        if position >> 32 <= high:
            return max(position, low << 32)
    return None


def _of_share(share: Share, tag: int, reply: bytes) -> bytes:
    """The page of a client's SCAN, made from that of the node."""
    if reply[:1] != b"*":
        return reply
    cursor, page = elements(reply)
    keys = []
    for element in elements(page):
        slot = slot_of(element[element.index(b"\r\n") + 2 : -2])
        if any(low <= slot <= high for low, high in share):
            keys.append(element)
    position = int(cursor.split(b"\r\n")[1])
    following = _following(share, position) if position else None
    return _page(0 if following is None else tag | following, keys)


def _page(cursor: int, keys: list[bytes]) -> bytes:
    return resp.array([resp.bulk(b"%d" % cursor), resp.array(keys)])


def _deleted(reply: bytes) -> bytes:
    """The reply to FUNCTION DELETE. Another master has deleted the library for the whole cluster."""
    return resp.OK if reply == _NO_LIBRARY else reply
