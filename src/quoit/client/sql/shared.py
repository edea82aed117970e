"""Lets the connections of a process take turns at writing a database, and share commits.

The store sees a process as one writer. While a commit is on its way, the next statement may already run on
its pages, if that statement commits by itself: its caller learns nothing before all of them are committed.
Such statements then go to the store together. A transaction has to wait, because it would show the pages to
its program.

Other processes may have written since the store applied that commit. So even a statement that has changed
nothing on its pages goes with the next commit, which finds that out.

An exception of the program can come between any two steps. `leave` cleans up after all of them.
"""

import contextlib
import os
import queue
import sys
import threading
import weakref
from collections import deque
from collections.abc import Callable, Iterator, Sequence
from functools import partial
from queue import SimpleQueue

import redis

from quoit.client.clock import real_s
from quoit.client.errors import OutcomeUnknown
from quoit.client.interrupts import is_own
from quoit.client.locks import reentrant_lock
from quoit.client.place import absolute
from quoit.client.pool import Pool
from quoit.client.signals import uninterrupted
from quoit.client.sql.cache import Cache, Conflict, Snapshot
from quoit.client.sql.remote import Remote, Task, pages_in

__all__ = ["Shared", "Writer", "shared_for", "unknown"]

_ASK_S = 1.0
"""How long one request waits for the writer's lock, and how often its holder prolongs it."""
_WAITING_ASKS = 4
"""After so many requests that have waited in vain, the next one does not wait. Each has taken 250 ms."""
_LOOK_S = 0.1
"""How often a waiting thread looks by itself, in case an exception has kept another from waking it."""
_KEPT = 8
"""So many databases keep their caches without any connection. Django connects anew for each request."""


class Writer:
    """One transaction that writes.

    thread    the thread that has begun it
    snapshot  the committed version on which it has begun
    parent    the writer on whose pages it has begun before they were committed
    below     all such pages
    old_length  the length of the file with them
    pages, length, tasks  what it commits
    sender    the writer whose thread sends its commit
    version   the database's version after its commit
    error     why that has failed
    """

    def __init__(self) -> None:
        self.thread = threading.get_ident()
        self.snapshot = Snapshot(0, 0, 0)
        self.parent: Writer | None = None
        self.below: dict[int, bytes] = {}
        self.pages: dict[int, bytes] = {}
        self.old_length = self.length = 0
        self.tasks: Sequence[Task] = ()
        self.sender: Writer | None = None
        self.version: int | None = None
        self.error: Exception | None = None

    def is_decided(self) -> bool:
        """Whether its commit has succeeded or failed."""
        return self.version is not None or self.error is not None


class Shared:
    """One database in one process.

    key        tells it from the other databases of the process
    _turns     the writers that want to run statements. The first one may
    _pending   the writers whose commits are not decided. Each has begun on the one before it
    _sleepers  a queue for each waiting thread, which gets an item after each change
    _asked_s   when the process last asked for the writer's lock, or 0 if it has given it back since
    _in_vain   how often it has asked since it last got the lock or gave up its place. This counts for all
               writers together, because each may have too little time to notice a node that is cut off
    _lock      guards the cache, too. A finalizer that closes a connection could take two in the wrong order
    """

    def __init__(self, remote: Remote, key: object) -> None:
        self.remote = remote
        self.key = key
        self._lock = reentrant_lock()
        self.cache = Cache(remote, self._lock)
        self.process = os.getpid()
        self._turns: list[Writer] = []
        self._pending: list[Writer] = []
        self._sleepers: list[SimpleQueue[None]] = []
        self._asked_s = 0.0
        self._in_vain = 0

    def in_child(self) -> "Shared":
        """The same database for a forked process, even if that has another working directory."""
        is_new = (os.getpid(), self.key) not in _open
        shared = _find(self.key, lambda: self.remote.client, self.remote.name)
        if is_new:
            shared.cache.pages_max = self.cache.pages_max
        return shared

    def begin(self, writer: Writer, until_s: float, *, alone: bool) -> bool:
        """Wait until `writer` may run statements, and give it a snapshot. It is `alone` if it is a statement
        that commits by itself. Returns False if the time is over."""
        turns, pending = self._turns, self._pending

        def may_begin() -> bool:
            # A signal handler would wait for ever for the commit that it has interrupted.
            shares = alone and not any(one.tasks or one.thread == writer.thread for one in pending)
            return turns[0] is writer and (shares or not pending)

        with self._lock:
            turns.append(writer)
        if not self._wait(may_begin, until_s):
            return False
        with self._lock:
            if pending:
                writer.snapshot = self.cache.snapshot()
                writer.parent, writer.old_length = pending[-1], pending[-1].length
                writer.below = _merged(pending)
                return True
        while (snapshot := self._ask_in_line(until_s)) is None:
            self._in_vain += 1
            if real_s() >= until_s:
                # The next thread takes over the process's place. It may have too little time for a new one.
                self._pass_turn(writer)
                return False
        self._in_vain = 0
        writer.snapshot, writer.old_length = snapshot, snapshot.length
        return True

    def prolong(self) -> None:
        """Keep the writer's lock from ending while its holder works."""
        if real_s() - self._asked_s > _ASK_S:
            self._ask(0.0)

    def page(self, writer: Writer, snapshot: Snapshot, number: int) -> bytes:
        """A page as `writer` sees it on top of the snapshot. Raises Conflict or an error of redis-py."""
        if writer.parent is None:
            # A single step of SQLite, as in DROP TABLE, may fetch pages for longer than the lock lasts.
            self.prolong()
        return writer.below.get(number) or self.cache.page(snapshot, number)

    def commit(
        self, writer: Writer, pages: dict[int, bytes], length: int, tasks: Sequence[Task]
    ) -> None:
        """Commit, or if there is nothing to commit, make sure that `writer` has read the latest committed
        version. Raises Conflict or an error of redis-py."""
        parent = writer.parent
        if not (pages or tasks):
            if parent is None:
                return
            length = writer.old_length
        writer.pages, writer.length, writer.tasks = pages, length, tasks
        with self._lock:
            if parent is not None and parent.error is not None:
                raise Conflict
            self._pending.append(writer)
        self._pass_turn(writer)
        self._wait(lambda: writer.is_decided() or self._pending[0] is writer)
        with self._lock:
            batch = [] if writer.is_decided() else list(self._pending)
            for one in batch:
                one.sender = writer
        if batch:
            self._send(batch)
        if writer.error is not None:
            raise writer.error

    def leave(self, writer: Writer) -> None:
        """Forget a writer, whatever it has done so far. This does not wait for the store."""
        with self._lock:
            if writer in self._pending and writer.sender in (None, writer):
                uninterrupted(self._fail, writer, unknown("its thread was interrupted"))
        self._pass_turn(writer)

    def give_back(self, writer: Writer) -> None:
        """Give the writer's lock back, unless another writer of this process uses it."""
        with self._lock:
            turns = self._turns
            if not self._asked_s or self._pending or (turns and turns[0] is not writer):
                return
            if not turns:
                turns.append(writer)
        self._end()

    def _end(self) -> None:
        self._asked_s, self._in_vain = 0.0, 0
        # The lock ends by itself, too.
        with contextlib.suppress(redis.RedisError):
            self.remote.end()

    def _ask(self, wait_s: float) -> Snapshot | None:
        self._asked_s = real_s()
        return self.cache.refresh(wait_s)

    def _ask_in_line(self, until_s: float) -> Snapshot | None:
        """Ask for the writer's lock. Returns None if the request was in vain.

        A node that is cut off answers a waiting request as if another writer came first. It refuses only one
        that does not wait, and that makes the client go to another node."""
        if self._in_vain % (_WAITING_ASKS + 1) < _WAITING_ASKS:
            return self._ask(min(_ASK_S, until_s - real_s()))
        try:
            return self._ask(0.0)
        except redis.ConnectionError as error:
            if is_own(error):
                raise
            # No node reaches a leader, so giving the place back would only take as long again.
            self._asked_s = 0.0
            return None

    def _send(self, batch: list[Writer]) -> None:
        first, length = batch[0], batch[-1].length
        base = first.snapshot.version if first.parent is None else first.parent.version or 0
        pages = {n: page for n, page in _merged(batch).items() if n < pages_in(length)}
        has_lock = True
        try:
            # The parent's commit has given the lock back, and other processes may have waited for it.
            if first.parent is not None and not (self._ask(0.0) and self.cache.version == base):
                raise Conflict
            cut = max(0, pages_in(first.old_length) - pages_in(length)) if pages else 0
            if not (pages or first.tasks):
                version: int | None = base
            elif self.remote.fits(len(pages) + cut, first.tasks):
                version = self.remote.commit(base, length, pages, first.tasks)
                if pages:
                    self._asked_s, has_lock = 0.0, False
            else:
                everything = self._all_pages(first, pages, length)
                version = self.remote.replace(base, everything, first.tasks, self.prolong)
            if version is None:
                raise Conflict
        except (Conflict, redis.RedisError) as error:
            with self._lock:
                uninterrupted(self._fail, first, error)
        else:
            if has_lock:
                # Otherwise the threads of this process could pass it on for ever while others wait.
                self._end()
            with self._lock:
                uninterrupted(self._succeed, batch, base, version, pages)

    def _all_pages(self, first: Writer, pages: dict[int, bytes], length: int) -> Iterator[bytes]:
        for number in range(pages_in(length)):
            yield (
                pages.get(number)
                or first.below.get(number)
                or self.cache.page(first.snapshot, number)
            )

    def _succeed(
        self, batch: list[Writer], base: int, version: int, pages: dict[int, bytes]
    ) -> None:
        self.cache.committed(base, version, batch[-1].length, pages)
        for writer in batch:
            # Without these references, a long chain of writers is freed.
            writer.version, writer.parent, writer.sender = version, None, None
        del self._pending[: len(batch)]
        self._wake()

    def _fail(self, first: Writer, error: Exception) -> None:
        """Fail `first` and all who have begun on its pages. Those whose changes were sent get `error`."""
        place = self._pending.index(first)
        self.cache.distrust()
        for writer in self._pending[place:]:
            was_sent = writer.sender is not None and (writer.pages or writer.tasks)
            writer.error = error if was_sent else Conflict()
        del self._pending[place:]
        self._wake()

    def _pass_turn(self, writer: Writer) -> None:
        with self._lock:
            if writer in self._turns:
                self._turns.remove(writer)
                self._wake()

    def _wake(self) -> None:
        for sleeper in self._sleepers:
            sleeper.put(None)

    def _wait(self, is_ready: Callable[[], bool], until_s: float = float("inf")) -> bool:
        # An exception in threading.Condition can leave its lock in either state.
        sleeper = _new_sleeper()
        try:
            while True:
                with self._lock:
                    if is_ready():
                        return True
                    if sleeper not in self._sleepers:
                        self._sleepers.append(sleeper)
                left_s = until_s - real_s()
                if left_s <= 0:
                    return False
                with contextlib.suppress(queue.Empty):
                    sleeper.get(timeout=min(left_s, _LOOK_S))
        finally:
            with self._lock:
                if sleeper in self._sleepers:
                    self._sleepers.remove(sleeper)


def _new_sleeper() -> "SimpleQueue[None]":
    """A queue on which the caller can wait. gevent may replace the class after this module was imported.
    Its queue lets other greenlets run, but other threads cannot wake whoever waits on it."""
    greenlet, monkey = sys.modules.get("greenlet"), sys.modules.get("gevent.monkey")
    is_spawned = greenlet is not None and greenlet.getcurrent().parent is not None
    if is_spawned or (monkey is not None and monkey.is_module_patched("threading")):
        return queue.SimpleQueue()
    return SimpleQueue()


def unknown(reason: str) -> OutcomeUnknown:
    """The error for a commit whose outcome the driver cannot learn."""
    return OutcomeUnknown(f"maybe applied: the outcome of the commit is unknown, because {reason}")


def _merged(writers: list[Writer]) -> dict[int, bytes]:
    pages: dict[int, bytes] = {}
    for writer in writers:
        pages.update(writer.pages)
    return pages


_open: "weakref.WeakValueDictionary[object, Shared]" = weakref.WeakValueDictionary()
_recent: deque[Shared] = deque(maxlen=_KEPT)


def shared_for(store: str | redis.Redis, name: bytes) -> Shared:
    """This process's Shared for a database of the store with this address, or of this client."""
    if isinstance(store, str):
        return _find((absolute(store), name), partial(Pool.client, store), name)
    return _find((id(store), name), lambda: store, name)


def _find(key: object, connect: Callable[[], redis.Redis], name: bytes) -> Shared:
    shared = _open.get((os.getpid(), key))
    if shared is None:
        # If threads still get two, they are merely like two processes.
        new = Shared(Remote(_checked(connect()), name), key)
        shared = _open.setdefault((os.getpid(), key), new)
    if shared not in list(_recent):
        _recent.append(shared)
    return shared


def _checked(client: redis.Redis) -> redis.Redis:
    if not isinstance(getattr(client, "connection_pool", None), Pool):
        # redis-py repeats a commit whose reply is lost. The store would refuse what it has applied.
        raise ValueError("SQL needs an address, or a client from quoit.connect")
    options = client.get_connection_kwargs()
    if options.get("decode_responses") or options.get("max_age"):
        raise ValueError("a client for SQL can have neither decode_responses nor max_age")
    return client
