"""What all Redis connections of a node share: settings, the list of clients, and counters."""

import os
import time
from collections import defaultdict
from collections.abc import Callable
from functools import partial
from hashlib import sha1
from typing import Protocol

import msgspec

from quoit.base import limits
from quoit.base.seams import Clock
from quoit.cluster.status import NodeStatus
from quoit.cluster.users import Users
from quoit.cluster.vitals import Traffic
from quoit.data import commands as data_commands
from quoit.data.slow_log import SlowLog
from quoit.data.table import Spec
from quoit.gateways.logins import Logins, on_a_thread, start_threads
from quoit.gateways.passwords import at_once
from quoit.gateways.resp import commands as own_commands
from quoit.gateways.resp.access import Access
from quoit.gateways.resp.cluster_port import ClusterHost
from quoit.gateways.resp.connection import RespConnection
from quoit.gateways.resp.intake import Intake
from quoit.gateways.resp.kept_maps import KeptMaps
from quoit.gateways.resp.monitor import Monitors
from quoit.gateways.resp.pause import Pause
from quoit.gateways.resp.room import Room, default_limit
from quoit.gateways.resp.sentinel_events import SentinelEvents
from quoit.gateways.resp.slot_map import SlotMap
from quoit.gateways.resp.traffic import TrafficMeter
from quoit.node.dispatcher import Start
from quoit.node.router import Router
from quoit.node.services.channels import Channels
from quoit.node.services.history import History
from quoit.node.services.notices import Notices
from quoit.node.services.old_reads import OldReads
from quoit.node.services.tracking import Tracking
from quoit.node.services.waiting import Waiting
from quoit.node.session import Session
from quoit.runtime.descriptors import clients_possible, hung_up
from quoit.runtime.keepalive import Keepalive

__all__ = ["Commands", "Host", "RespGateway", "RespSettings", "settings_of_process"]

_STATUS_MAX_AGE_S = 0.1
_UNHEARD_S = 0.1
"""How often to look whether blocked or paused clients have hung up, if the node does not read from them."""
_LEAVING_S = 0.02
"""How often a stopping node looks for clients that have begun to block."""
_NEVER_NS = 1 << 63

# Importing these packages registers their commands. The names are used so that linters keep the imports.
_FILLED = (data_commands, own_commands)


class Commands(Protocol):
    """What the gateway uses of a node's commands (`quoit.node.dispatcher.Dispatcher`)."""

    counters: dict[str, int]

    @property
    def slow_log(self) -> SlowLog:
        """The latest commands that took long on this node."""
        ...

    @property
    def level(self) -> int:
        """The cluster's level (cluster/levels.py)."""
        ...

    @property
    def router(self) -> Router:
        """Finds the shards of keys."""
        ...

    @property
    def clock(self) -> Clock:
        """The node's clock."""
        ...

    @property
    def wall_ms(self) -> int:
        """Unix time at the latest tick."""
        ...

    def submit(self, session: Session, ticket: int, spec: Spec, args: list[bytes]) -> bytes | None:
        """Run a data command. Returns None if the reply will come later through `fill`."""
        ...

    def leader_of(self, shard: int, /) -> int:
        """The shard's leader as far as this node knows, or 0."""
        ...

    def room(self) -> int:
        """How many commands of a client may wait for replies now, at least 1."""
        ...

    def has_room_behind(self, session: Session) -> bool:
        """Whether another command may follow those of the session that have no reply."""
        ...

    def submit_transaction(
        self, session: Session, ticket: int, commands: list[tuple[int, Spec, list[bytes]]]
    ) -> bytes | None:
        """Run the commands of a transaction, for EXEC."""
        ...

    def submit_script(
        self, session: Session, ticket: int, spec: Spec, args: list[bytes]
    ) -> bytes | None:
        """Run a script with the session's rights."""
        ...

    def submit_aside(self, session: Session, ticket: int, start: Start, keys: int = 0) -> None:
        """Call `start` in the order of the session's commands."""
        ...

    def reply(self, session: Session, ticket: int, reply: bytes) -> None:
        """Answer a command of the gateway at the end of the turn."""
        ...

    def watch(self, session: Session, ticket: int, keys: list[bytes]) -> bytes | None:
        """Watch keys, for WATCH."""
        ...

    def deliver_now(self, sessions: set[Session]) -> None:
        """Give these sessions the replies that wait for the end of the turn."""
        ...

    def close_session(self, session: Session) -> None:
        """Forget a client that is gone."""
        ...


class Teller(Protocol):
    """What can describe a node and its cluster (`quoit.cluster.member.Member`)."""

    @property
    def lost(self) -> str:
        """What damage to the node's disk has cost, as text for people; empty if nothing is lost."""
        ...

    @property
    def channels(self) -> Channels:
        """What clients have subscribed to."""
        ...

    @property
    def waiting(self) -> Waiting:
        """The clients' blocking commands."""
        ...

    @property
    def notices(self) -> Notices:
        """Which changes of keys are published."""
        ...

    @property
    def tracking(self) -> Tracking:
        """What clients have in their caches."""
        ...

    @property
    def old_reads(self) -> OldReads:
        """Answers reads that accept old data."""
        ...

    @property
    def history(self) -> History:
        """What backups read."""
        ...

    @property
    def users(self) -> Users:
        """The users of the cluster."""
        ...

    def directories(self) -> dict[int, int]:
        """Node -> the number of its data directory, as far as this node knows."""
        ...

    def status(self) -> NodeStatus:
        """The node's status, for INFO and CLUSTER."""
        ...


class Host(Protocol):
    """What runs the node, such as `quoit.runtime.driver.Driver`."""

    @property
    def commands(self) -> Commands:
        """Where the clients' commands go."""
        ...

    @property
    def member(self) -> Teller:
        """For INFO and CLUSTER."""
        ...

    def kick(self) -> None:
        """Schedule a turn of the node."""
        ...

    def crash(self, error: Exception) -> None:
        """Stop the node, because it has raised `error`."""
        ...


class RespSettings(msgspec.Struct, kw_only=True):
    """Settings of the Redis endpoint. `clients_max` and `bulk_bytes_max` can change at run time."""

    password: bytes = b""
    """The password of the user `default` until the cluster's record has that user. If it is empty, clients
    need none."""
    has_threads: bool = False
    """Whether there is an event loop, so that passwords can be checked on another thread."""
    bulk_bytes_max: int = limits.BULK_BYTES_DEFAULT
    """The maximum length of an argument."""
    request_bytes_max: int = limits.REQUEST_BYTES_DEFAULT
    """The maximum length of all arguments of a command. They must fit into one frame between nodes."""
    inline_bytes_max: int = limits.INLINE_BYTES_MAX
    clients_max: int = 10_000
    clients_possible: int = 1_000_000
    """`clients_max` cannot be raised above this."""
    unanswered_max: int = 4096
    """The gateway stops reading from a client that has more commands than this without a reply."""
    held_bytes_max: int = 32 * 1024 * 1024
    """No further command of a client runs while more reply bytes than this wait for earlier replies."""
    unread_bytes_max: int = 32 * 1024 * 1024
    """No further command of a client runs while it leaves more reply bytes than this unread."""
    all_unread_bytes_max: int = 256 * 1024 * 1024
    """While all clients together leave more reply bytes than this unread, each of them has to read before its
    next command runs."""
    output_bytes_max: int = 256 * 1024 * 1024
    """The gateway disconnects a client that has more unsent reply bytes than this."""
    all_bytes_max: int = 0
    """The most memory that all clients together may hold (room.py). 0 means that there is no limit."""
    port: int = 0
    """The port that INFO shows."""
    ids_after: int = 0
    """The ids of connections begin after this number. A client may send CLIENT KILL or CLIENT UNBLOCK again
    to another node or after a restart, where the id must not name somebody else."""


def settings_of_process(password: str = "", port: int = 0) -> RespSettings:
    """The settings for a gateway whose clients are connected to this process."""
    # A password from the environment need not be UTF-8.
    settings = RespSettings(password=password.encode("utf-8", "surrogateescape"), port=port)
    settings.has_threads = True
    # This leaves a billion ids for clients that keep them in 31 bits.
    settings.ids_after = int.from_bytes(os.urandom(4)) % 2**30
    settings.all_bytes_max = default_limit()
    settings.clients_possible = clients_possible()
    if settings.clients_max > settings.clients_possible:
        settings.clients_max = settings.clients_possible
        import structlog

        structlog.get_logger("quoit").warning(
            "few_open_files",
            maxclients=settings.clients_max,
            help="raise the process's limit of open files (ulimit -n, or LimitNOFILE of systemd)",
        )
    return settings


class RespGateway:
    """Creates the connections of a node and keeps a list of them.

    clients  connection id -> connection
    access        applies the users' rights
    keepalive     finds clients that have vanished
    room          limits the memory that the clients hold
    calls    command name -> number of calls
    rejected  command name -> number of calls that the user's rights forbade, which are not in `calls`
    errors   error code -> number of error replies from the gateway itself
    late_ns       if a connection receives data after this time (CLOCK_BOOTTIME), it calls `on_late` first,
                  because the node has read nothing for seconds
    deliver_held  gives these sessions the replies that the driver still holds. The runtime sets it
    refuses       whether new connections are closed at once, because their clients may have given up
    has_left      whether `leave` was called. New connections to a port are then closed at once, because
                  nothing would end them between two commands
    doubts        while this is above 0, new connections may have waited for seconds, so those whose clients
                  have hung up run no commands
    unread_bytes  the reply bytes in the buffers of clients that do not read as fast as they send
    events        tells clients of Redis Sentinel when the master changes
    pause         lets commands wait, for CLIENT PAUSE
    monitors      the clients that watch the others, for MONITOR
    intake        lets input wait if the node reads too much at once
    _unheard      the ids of the clients from which the node has stopped reading lately. While there are any,
                  a timer is set for `_look_at_unheard`
    _to_kill      the clients that `kill_soon` disconnects in the next pass of the event loop
    """

    forgets_receipts = True
    """Whether the shards delete old receipts, so that a repeated write needs a deadline."""

    def __init__(self, settings: RespSettings) -> None:
        self.settings = settings
        self.clients: dict[int, RespConnection] = {}
        if settings.has_threads:
            start_threads()
        offload = on_a_thread if settings.has_threads else at_once
        offload_audit = partial(on_a_thread, name="audit") if settings.has_threads else at_once
        self.access = Access(Logins(settings.password, offload, offload_audit), self.clients)
        self.keepalive = Keepalive()
        self.room = Room(settings.all_bytes_max)
        self.calls: defaultdict[str, int] = defaultdict(int)
        self.rejected: defaultdict[str, int] = defaultdict(int)
        self.errors: defaultdict[str, int] = defaultdict(int)
        self.meter = TrafficMeter(self.calls, self.rejected)
        self.sample_ns = 0
        """The first request after this time is timed."""
        self.connections_received = 0
        self.connections_rejected = 0
        self.output_limit_disconnections = 0
        self.input_bytes = 0
        self.output_bytes = 0
        self.started_s = time.time()
        self.process_id = os.getpid()
        self.late_ns = _NEVER_NS
        self.on_late: Callable[[], object] = lambda: None
        self.deliver_held: Callable[[set[Session]], None] = lambda sessions: None
        self.refuses = self.has_left = False
        self.doubts = 0
        self.unread_bytes = 0
        self.intake = Intake()
        self.events = SentinelEvents(self)
        self.pause = Pause(self)
        self.monitors = Monitors()
        self._unheard: dict[int, None] = {}
        self._to_kill: list[RespConnection] = []
        self._last_id = settings.ids_after
        self._bytes_before = 0
        self._status: NodeStatus | None = None
        self._status_s = 0.0
        self._slot_map: tuple[NodeStatus, SlotMap] | None = None
        self.maps = KeptMaps()
        self._cluster_host: ClusterHost | None = None

    def connect(self, host: Host, *, trusted: bool = False) -> RespConnection:
        """Create the connection object for a new client. A `trusted` client needs no password."""
        return RespConnection(self, host, self.next_id(), trusted=trusted)

    def next_id(self) -> int:
        """Take an id for a connection."""
        self._last_id += 1
        return self._last_id

    def connect_cluster_client(self, host: Host) -> RespConnection:
        """Create the connection object for a client of Redis Cluster, which came to the port for these."""
        self._cluster_host = self._cluster_host or ClusterHost(host, self)
        connection = self.connect(self._cluster_host)
        connection.session.led_only = True
        return connection

    def refresh(self) -> None:
        """Let all connections notice that `pause` or `monitors` has changed."""
        for client in self.clients.values():
            client.refresh()

    def is_quiet(self) -> bool:
        """Whether no client waits for a reply, and none has sent anything since the last call."""
        before, self._bytes_before = self._bytes_before, self.input_bytes
        return before == self.input_bytes and not any(one.busy for one in self.clients.values())

    def leave(self) -> None:
        """Close each connection as soon as its running commands are answered, because the node stops."""
        self.has_left = True
        self._leave(list(self.clients.values()))

    def _leave(self, clients: list[RespConnection]) -> None:
        # Blocked clients are disconnected at once, so the replies to their earlier commands cannot wait.
        self.fill_ready([one for one in clients if one.is_blocked])
        for client in clients:
            client.leave()
        if any(one.is_waiting for one in self.clients.values()):
            self.events.later(_LEAVING_S, self._leave_blocked)

    def _leave_blocked(self) -> None:
        """Disconnect the clients whose blocking commands were still behind earlier ones at `leave`."""
        self._leave([one for one in self.clients.values() if one.is_ending and one.is_blocked])

    def fill_ready(self, clients: list[RespConnection]) -> None:
        """Give these clients the replies that the node or the driver holds for a later turn. This searches
        the replies of all clients, so call it once for many."""
        if clients:
            sessions = {client.session for client in clients}
            self.deliver_held(sessions)
            clients[0].host.commands.deliver_now(sessions)

    def kill(self, clients: list[RespConnection]) -> None:
        """Disconnect these clients after the replies that are ready. Not for use in a turn."""
        # A reply may have the only copy of an element, which nobody puts back once its wait has ended.
        self.fill_ready(clients)
        for client in clients:
            client.kill()

    def kill_soon(self, client: RespConnection) -> None:
        """Disconnect the client in the next pass of the event loop, after the replies that are ready then."""
        self._to_kill.append(client)
        self.intake.once(self._kill_now)

    def _kill_now(self) -> None:
        clients, self._to_kill = [one for one in self._to_kill if not one.session.closed], []
        self.kill(clients)

    def traffic(self) -> Traffic:
        """What clients have sent since the start."""
        return self.meter.traffic(len(self.clients), self.pause.left_s())

    def abort(self) -> None:
        """Close all connections at once."""
        for client in list(self.clients.values()):
            client.abort()

    def drop_old(self, *, frozen: bool) -> None:
        """Read no more commands of clients that may have given up waiting. They may have sent the same
        commands again elsewhere, and newer ones after that.

        If the process was only busy, these are the clients that have hung up. After a freeze the network may
        not have delivered that yet, so all clients of a port have to connect again."""
        clients = list(self.clients.values())
        if frozen:
            for client in clients:
                if not client.trusted:
                    client.drop()
            clients = [client for client in clients if client.trusted]
        self.drop_gone(clients)
        if self.access.users is not None:
            self.access.users.drop_abandoned()

    def drop_gone(self, clients: list[RespConnection]) -> None:
        """Run no more commands of those among these clients that have hung up."""
        gone = self.gone(clients)
        for client in gone:
            client.session.given_up = True
        # A blocked client is disconnected at once, and may have closed only its sending side.
        self.fill_ready([one for one in gone if one.is_blocked])
        for client in gone:
            client.leave()
            waiting = client.host.member.waiting
            if waiting.has_waited(client.session):
                # Its pop may get an element before the node reads the end of the connection.
                waiting.end_input(client.session)

    @staticmethod
    def gone(clients: list[RespConnection]) -> list[RespConnection]:
        """Those of the clients that have hung up, even if the node has not read that far."""
        ended = hung_up([one.descriptor() for one in clients])
        return [
            one
            for one in clients
            if one.descriptor() in ended or one.is_reset or one.has_ended_tls()
        ]

    def watch_unheard(self, client: RespConnection) -> None:
        """The node has stopped reading from this client. If a blocking command is the reason, that may last
        for ever, and the command would take an element for a client that has long gone. Likewise, a read
        would keep its turn to copy collections."""
        if self._unheard or self.events.later(_UNHEARD_S, self._look_at_unheard) is not None:
            self._unheard[client.session.id] = None

    def _look_at_unheard(self) -> None:
        numbers, self._unheard = self._unheard, {}
        blocked, copying, held = [], [], []
        for number in numbers:
            client = self.clients.get(number)
            if client is not None and client.is_unheard:
                self.watch_unheard(client)
                if client.session in client.host.member.waiting.of:
                    blocked.append(client)
                elif client.session.waits_to_copy:
                    copying.append(client)
                elif self.pause.until_s and client.is_paused and not client.buffered()[1]:
                    held.append(client)
        # Clients that time out and try again would fill `maxclients`, and keep out CLIENT UNPAUSE.
        self.drop_gone(held)
        gone = hung_up([client.descriptor() for client in blocked + copying])
        for client in copying:
            if client.descriptor() in gone or client.has_ended_tls():
                client.session.has_hung_up = True
        for client in blocked:
            if client.descriptor() in gone or client.has_ended_tls():
                client.stop_blocking()

    def run_id(self, status: NodeStatus) -> str:
        """40 hexadecimal digits that identify this run of this node."""
        run = f"{status.cluster_id}/{status.node_id}/{self.process_id}/{self.started_s}"
        return sha1(run.encode()).hexdigest()

    def count_error(self, reply: bytes) -> bytes:
        """Count an error reply of the gateway itself, and return it."""
        code = reply[1:33].split(None, 1)[0]
        self.errors[code.decode("ascii", "replace")] += 1
        return reply

    def count_rejected(self, name: str) -> None:
        """Count the latest call of this command as one that the user's rights forbade."""
        self.calls[name] = max(0, self.calls[name] - 1)
        self.rejected[name] += 1

    def reset_counters(self) -> None:
        """Set the counters to zero, for CONFIG RESETSTAT."""
        self.meter.carry()
        self.calls.clear()
        self.rejected.clear()
        self.errors.clear()
        self.connections_received = self.connections_rejected = 0
        self.output_limit_disconnections = self.input_bytes = self.output_bytes = 0

    def wall_us(self) -> int:
        """The node's Unix time in microseconds."""
        return time.time_ns() // 1000

    def status(self, teller: Teller) -> NodeStatus:
        """The node's status, at most 100 ms old. The cache helps when many clients ask for the map at
        once."""
        now = time.monotonic()
        if self._status is None or now - self._status_s > _STATUS_MAX_AGE_S:
            self._status = teller.status()
            self._status_s = now
        return self._status

    def slot_map(self, teller: Teller) -> SlotMap:
        """Which node clients should ask for each slot, according to `status`."""
        status = self.status(teller)
        if self._slot_map is None or self._slot_map[0] is not status:
            self._slot_map = status, SlotMap(status)
        return self._slot_map[1]
