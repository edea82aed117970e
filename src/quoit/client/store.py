"""A store in the memory of this process. It runs the ordinary node and the Redis protocol without sockets,
threads or files.

The calling thread drives the node: when `feed` returns, the node has run and answered the commands. A lock
admits one thread at a time.
"""

import contextlib
import math
import os
import random
import sys
import threading
import time
from asyncio import AbstractEventLoop
from collections.abc import Callable, Iterator
from functools import partial
from threading import get_ident
from typing import Any, Literal, cast

import redis

from quoit.base.errors import QuoitError
from quoit.client.errors import OutcomeUnknown
from quoit.client.locks import reentrant_lock
from quoit.client.signals import uninterrupted
from quoit.cluster.member import Member
from quoit.data.effects import index_keys
from quoit.data.keys import MAIN
from quoit.gateways.resp.connection import RespConnection
from quoit.gateways.resp.gateway import Host, RespGateway, RespSettings
from quoit.node.config import NodeConfig, PeerAddress
from quoit.node.services.waits import ALL
from quoit.runtime.seams import RealClock
from quoit.shard.splitting import Census
from quoit.shard.state import ShardState, encode_state
from quoit.storage.api import Group, Recovery
from quoit.storage.log import Log
from quoit.storage.memory import MemoryEngine
from quoit.storage.sorted_keys import SortedKeys
from quoit.storage.volatile import VolatileLog

__all__ = ["Pipe", "Progress", "Store", "forget", "store_named"]

Progress = Literal["not run", "cut", "waiting", "done"]
"""How far the store got with a command or pipeline.

not run  the node no longer knows the connection, for example because it has started again
cut      the connection is closed, so the last commands may not have run
waiting  a command has no reply yet. The thread that ends its wait also runs the rest of the pipeline
done     all commands have run
"""

_BUGS = (
    ArithmeticError,
    AssertionError,
    AttributeError,
    LookupError,
    NameError,
    TypeError,
    ValueError,
)
"""What a bug in a command usually raises. RecursionError and MemoryError, for example, are none."""
_EXPIRY_S = 0.1
"""How often a waiting subscriber or consumer looks for keys that have expired."""
_LOG_BYTES = 1024 * 1024
"""The node forgets the entries of its log after so many bytes. Nobody reads them once they are applied."""


def _worked_us() -> int:
    """The clock for the time limits of scripts and transactions. Nobody else waits for this store, so the
    time in which other programs use the processor does not count."""
    return time.thread_time_ns() // 1000


class Pipe:
    """The transport of a RespConnection. It keeps what the node writes until the client reads it.

    notify  called when there is something new, if somebody waits for it
    in_doubt  whether an exception has stopped the node since the latest command, or the client has hung up
            while the node worked. That command may have been applied even if it has no reply
    """

    def __init__(self) -> None:
        self.replies: list[bytes] = []
        self.closed = self.in_doubt = False
        self.notify: Callable[[], object] | None = None

    def write(self, data: bytes) -> None:
        self.replies.append(data)
        if (notify := self.notify) is not None:
            notify()

    def close(self) -> None:
        self.closed = True
        if (notify := self.notify) is not None:
            notify()

    abort = close

    def get_write_buffer_size(self) -> int:
        return 0

    def can_write_eof(self) -> bool:
        """There is no half-closed state. A client gets its last replies after `close`, too."""
        return False

    def pause_reading(self) -> None:
        """Do nothing: a client reads its replies before it sends more."""

    def resume_reading(self) -> None:
        """Do nothing, as in `pause_reading`."""

    def is_closing(self) -> bool:
        return self.closed

    def get_extra_info(self, name: str, default: Any = None) -> Any:
        return default


class _Connection(RespConnection):
    """A connection that gives the caller every exception. Others log some of them, and close."""

    __slots__ = ()

    def give_up(self, error: Exception) -> None:
        self._crash(error)


class _Gateway(RespGateway):
    def connect(self, host: Host, *, trusted: bool = False) -> RespConnection:
        return _Connection(self, host, self.next_id(), trusted=trusted)


class _Engine(MemoryEngine):
    """An engine whose writes are atomic even if an exception ends one in its middle.

    unfinished  the groups of the write under way. Writing them twice does the same as writing them once
    """

    def __init__(self) -> None:
        super().__init__()
        self.unfinished: list[Group] = []

    def write(self, groups: list[Group]) -> None:
        """See Engine."""
        self.unfinished = groups
        MemoryEngine.write(self, groups)
        self.unfinished = []

    def _delete_range(self, low: bytes, high: bytes) -> None:
        """Delete the keys' entries of the expiry index, too. The node sweeps only a few of them with each
        call, and a program may write and flush many more."""
        if low.startswith(MAIN):
            entries = index_keys(dict(self.scan(low, high)))
            MemoryEngine.write(self, [([], dict.fromkeys(entries))])
        super()._delete_range(low, high)

    def repaired(self) -> "_Engine":
        """An engine with the same data, in which the write under way is complete. Do not use this one any
        more."""
        twin = _Engine()
        # Python completes every single change of a dict, but the order of the keys may be wrong.
        twin.data = self.data
        twin.get = twin.read = self.data.get
        twin._order = SortedKeys(self.data)
        twin.write(self.unfinished)
        return twin


class Store:
    """One node with all its data in memory.

    Signal handlers wait until a command is complete (signals.py). Other exceptions can still end a command in
    its middle: at the recursion limit, without free memory, or after a second Ctrl-C. For the node that is
    like a crash: the next caller starts it again with the data of its engine, and all clients connect again.

    engine   the data; a write to it happens completely or not at all
    damaged  an exception has ended a command in its middle, so the node must start again
    error    an exception that the node has caught and the caller must get, or None
    user     the thread that is in the node, or 0
    pipes    connection -> its transport, for all connections since the node's start
    gone     connections of clients that are gone; the next caller removes them
    blocked  event loop -> the connections on which its tasks wait for blocking commands. Only the thread of
             a loop changes its entry, until the loop is closed
    kicked   the node has work to do and needs a turn
    records  how many records the engine had after the latest tick
    carried  the old node's scripts and notification flags until a new node has them all; otherwise None
    """

    def __init__(self) -> None:
        # A finalizer can use the store directly after the same thread has taken the lock.
        self.lock = reentrant_lock()
        self.process = os.getpid()
        self.damaged = False
        self.error: BaseException | None = None
        self.user = 0
        self.pipes: dict[RespConnection, Pipe] = {}
        self.gone: list[RespConnection] = []
        self.blocked: dict[AbstractEventLoop, set[RespConnection]] = {}
        self.kicked = False
        self.records = 0
        self.carried: tuple[dict[bytes, bytes], str] | None = None
        self.clock = RealClock()
        self.gateway = _Gateway(RespSettings())
        self.engine = _Engine()
        self._start()

    def _start(self) -> None:
        """Start a node with the data in the engine."""
        config = NodeConfig(
            node_id=1, cluster_id="memory", nodes=(PeerAddress(1, "n1"),), shards=1, replication_factor=1,
            meta_shard=False, flush_log_bytes=_LOG_BYTES, log_tail_entries=0,
        )  # fmt: skip
        log = cast(Log, VolatileLog())
        rng = random.Random()
        self.member = Member(
            config.skipping(rng.randrange), self.clock, rng, self.engine, log, Recovery({}), _trace
        )
        self.node = self.member.node
        self.commands = self.member.commands
        self.commands.scripts.now_us = _worked_us
        while len(self.node.serving) < len(self.node.replicas):
            self.node.tick()
            self._turns()

    def _restart(self) -> None:
        """Start the node again after an exception. If another exception ends this, the next caller repeats
        it."""
        self._doubt_pipes()
        for connection, pipe in self.pipes.items():
            pipe.close()
            # Otherwise `connection_lost` would publish the messages behind commands that never ran.
            connection.session.given_up = True
            # The next node will not know this cache. The exception may have come before this one did.
            with contextlib.suppress(KeyError):
                connection.cache(None)
        self.gateway.clients.clear()
        self.engine = engine = self.engine.repaired()
        (replica,) = self.node.replicas.values()
        # The exception may have come between the write and the change of these counts.
        census = Census(iter(engine.data.items()))
        census.step(len(engine.data) + 1)
        old = replica.state
        # Without an applied index this is the record of a new shard, which need not wait for an election.
        state = ShardState(
            stamp_ms=old.stamp_ms, seq=old.seq, counts=census.total(),
            slot_low=old.slot_low, slot_high=old.slot_high,
        )  # fmt: skip
        engine.write([([], {replica.state_key: encode_state(state)})])
        if self.carried is None:
            self.carried = dict(self.commands.scripts.sources), self.member.notices.chosen.flags
        scripts, flags = self.carried
        self._start()
        self.member.notices.choose(flags)
        for name, source in scripts.items():
            self.commands.scripts.add(name, source)
        self.carried = None
        self.pipes = {}
        self.error = None
        self.damaged = False

    def _doubt_pipes(self) -> None:
        """The command that an exception has ended may have served the blocking commands of other clients."""
        for pipe in self.pipes.values():
            if not pipe.closed:
                pipe.in_doubt = True

    # For the connections, as in gateways.resp.gateway.Host

    def kick(self) -> None:
        """Remember that the node needs a turn."""
        self.kicked = True

    def crash(self, error: BaseException) -> None:
        """Remember an exception that may have left the node in an inconsistent state."""
        self.damaged = True
        self.error = error
        self._doubt_pipes()

    # For the clients

    def connect(self, pipe: Pipe) -> RespConnection:
        """Open a connection whose replies go to `pipe`."""
        if self.user or self.process != os.getpid():
            self._check()
        with self.lock:
            self.user = get_ident()
            try:
                if self.damaged:
                    self._restart()
                self._remove_gone()
                connection = self.gateway.connect(self)
                connection.connection_made(pipe)
                self.pipes[connection] = pipe
            except BaseException:
                self.damaged = True
                raise
            finally:
                self.user = 0
        return connection

    def feed(self, connection: RespConnection, data: bytes) -> Progress:
        """Run the commands in `data` and put their replies into the connection's pipe. The caller could not
        work out the result later, because another thread may close the pipe or end the wait."""
        if self.user or self.process != os.getpid():
            self._check()
        with self.lock:
            self.user = get_ident()
            try:
                if self.damaged:
                    self._restart()
                if self.gone or self.blocked:
                    self._remove_gone()
                if self.clock.now_us() >= self.node.next_tick_us:
                    self.node.tick()
                    self._catch_up()
                    self.kicked = True
                pipe = self.pipes.get(connection)
                if pipe is not None:
                    connection.data_received(data)
                if self.kicked or self.member.links.to_self:
                    self._turns()
                # Without `data`, the client only lets time pass, as in `_end_waits`.
                if self.error is not None and (data or pipe is None or pipe.closed):
                    self._raise()
                if pipe is None:
                    return "not run"
                if pipe.closed:
                    return "cut"
                return "waiting" if connection.is_waiting else "done"
            except BaseException:
                self.damaged = True
                raise
            finally:
                self.user = 0

    def hang_up(self, connection: RespConnection) -> None:
        """Mark a connection whose client is gone. The garbage collector may call this at any moment, even
        while the same thread is in `feed`, so it must neither take the lock nor change the node."""
        self.gone.append(connection)

    @contextlib.contextmanager
    def awaited(self, connection: RespConnection, loop: AbstractEventLoop) -> Iterator[None]:
        """End the connection's blocking command if `loop` is closed within this context. The command would
        take an element for a task that never runs again. A subscriber may go on in another loop."""
        connections = self.blocked.setdefault(loop, set()) if connection.is_waiting else set()
        try:
            connections.add(connection)
            yield
        finally:
            connections.discard(connection)
            if not self.blocked.get(loop):
                self.blocked.pop(loop, None)

    def now_s(self) -> float:
        """The clock for time-outs. Unlike `time.monotonic`, it goes on while a test uses freezegun."""
        return self.clock.now_us() / 1e6

    def wait(self, connection: RespConnection, pipe: Pipe, seconds: float | None) -> bool:
        """Let the calling thread sleep until there is something to read. Returns False if the time is
        over."""
        end_s = math.inf if seconds is None else self.now_s() + seconds
        try:
            while not (pipe.replies or pipe.closed):
                # A finalizer in this thread may close the pipe, and would wait for the lock of an Event.
                arrived = threading.Lock()
                arrived.acquire()
                pipe.notify = partial(_release, arrived)
                left_s = min(end_s - self.now_s(), self.pass_time(connection))
                if pipe.replies or pipe.closed:
                    break
                if left_s <= 0:
                    return False
                arrived.acquire(timeout=min(left_s, threading.TIMEOUT_MAX))
            return True
        finally:
            pipe.notify = None

    def pass_time(self, connection: RespConnection) -> float:
        """End the connection's blocking command if its time is over. There is no thread that does it, so the
        one that waits has to. Likewise, a subscriber lets keys expire if that causes notifications or
        messages for a cache, and a consumer because its stream may be among them. So does a command that
        waits on several keys, because one of the wrong type holds it up until that key expires. Returns the
        seconds until the next call."""
        self.check_process()
        # A damaged node may have forgotten the blocking command, so `feed` has to start it again.
        if self.damaged or (connection.subscriptions and self.member.notices.chosen.flags):
            uninterrupted(lambda: self.feed(connection, b""))
            return _EXPIRY_S
        wait = self.member.waiting.of.get(connection.session)
        is_consumer = wait is not None and wait.spec.name == "XREADGROUP"
        listens = wait is None or bool(connection.subscriptions)
        has_several_keys = wait is not None and len(wait.keys) > 1
        may_be_held_up = wait is not None and has_several_keys and wait.kind == ALL
        if is_consumer or may_be_held_up or (listens and self.member.tracking.caches):
            self.tick(connection)
        # During the sleep, another client may turn notifications or tracking on, or change a key's type.
        most_s = _EXPIRY_S if is_consumer or has_several_keys or listens else math.inf
        if wait is None or not wait.deadline_us:
            return most_s
        left_us = wait.deadline_us - self.clock.now_us()
        if left_us <= 0:
            uninterrupted(lambda: self._end_waits(connection))
        return min(max(left_us, 0) / 1e6 + 1e-3, most_s)

    def tick(self, connection: RespConnection) -> None:
        """Let keys expire if it is time to look for them. This is for clients that send no commands."""
        if self.clock.now_us() >= self.node.next_tick_us:
            uninterrupted(lambda: self.feed(connection, b""))

    def _end_waits(self, connection: RespConnection) -> None:
        """End the blocking commands whose time is over, and run the commands behind them. An exception there
        is raised only if it has cut `connection`, whose replies may otherwise have popped elements."""
        with self.lock:
            self.user = get_ident()
            try:
                if self.damaged:
                    self._restart()
                self._remove_gone()
                self.member.waiting.tick(self.clock.now_us())
                self._turns()
                if (pipe := self.pipes.get(connection)) is None or pipe.closed:
                    self._raise()
            except BaseException:
                self.damaged = True
                raise
            finally:
                self.user = 0

    def _catch_up(self) -> None:
        """Delete expired keys until the engine is as small as after the last tick. A tick comes only with a
        call, and deletes fewer keys than a long pipeline or a script can add."""
        expiry, data = self.member.expiry, self.engine.data
        while expiry.in_a_hurry:
            self._turns()
            now_us = self.clock.now_us()
            if len(data) <= self.records or expiry.waiting or now_us < expiry.next_us:
                break
            expiry.tick(now_us)
        if expiry.waiting:
            # A read would overtake these deletions, however long ago the keys have expired.
            self._turns()
        self.records = len(data)

    def _remove_gone(self) -> None:
        for loop in self.blocked.copy():
            if loop.is_closed():
                for connection in self.blocked.pop(loop, set()).copy():
                    if connection in self.pipes:
                        self.hang_up(connection)
                        self.pipes[connection].close()
        while self.gone:
            connection = self.gone.pop()
            self.pipes.pop(connection, None)
            connection.connection_lost(None)

    def _raise(self) -> None:
        """Raise the exception that the node has caught, if there is one."""
        error, self.error = self.error, None
        if isinstance(error, QuoitError):
            raise OutcomeUnknown(
                f"maybe applied: the store in memory had to start again because of a bug in quoit: {error!r}"
            ) from error
        if error is not None:
            raise error

    def _check(self) -> None:
        """Raise ConnectionError if the caller cannot use the store."""
        if self.user and (self.user == get_ident() or sys.is_finalizing()):
            # redis-py's finalizers expect this error. Waiting for the lock would take for ever.
            raise redis.ConnectionError(
                "nothing was changed: a finalizer or signal handler has interrupted a command, and cannot "
                "use the store in memory before that command is complete"
            )
        self.check_process()

    def check_process(self) -> None:
        """Raise ConnectionError in a forked child."""
        # uWSGI forks without calling the functions of os.register_at_fork.
        if self.process != os.getpid():
            raise redis.ConnectionError(
                "this process was forked, and the store is in the memory of its parent; to share data "
                "between processes, use quoit.connect('file:DIRECTORY')"
            )

    def _turns(self) -> None:
        """Run the node until it has nothing left to do, and hand out its replies."""
        node = self.node
        while True:
            self.kicked = False
            effects = node.end_turn()
            touched = {}
            for session, ticket, reply in effects.replies:
                session.sink.fill(ticket, reply)
                touched[session.id] = session.sink
            for sink in touched.values():
                sink.flush()
            if effects.flush_engine:
                node.on_engine_flushed(effects.flush_engine)
                self.kicked = True
            if effects.write is not None:
                # The write itself is empty, so the node would never find its log long.
                sizes = [
                    len(one.data) for update in effects.write.updates for one in update.entries
                ]
                node.disk.compaction.logged(sum(sizes))
                node.on_persisted(effects.write)
            elif not (self.kicked or effects.more):
                return


def _release(lock: threading.Lock) -> None:
    """Release the lock, unless that was done before."""
    with contextlib.suppress(RuntimeError):
        lock.release()


def _trace(event: str, /, **facts: object) -> None:
    """Drop the node's trace events, but let exceptions of the program continue. The node takes them for a bug
    in one command, and would run the rest of a transaction."""
    error = sys.exc_info()[1]
    if event == "command_failed" and error is not None and not isinstance(error, _BUGS):
        raise error


_stores: dict[str, Store] = {}


def store_named(name: str) -> Store:
    """The store of this process with that name. The first call creates it."""
    # Threads may ask at the same time. Each creates a store then, and all get the first one. With a lock, a
    # signal handler or a child process could wait for ever.
    return _stores.get(name) or _stores.setdefault(name, Store())


def forget(name: str) -> None:
    """Free the memory of the store with that name once its clients are gone."""
    _stores.pop(name, None)
