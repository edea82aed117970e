"""Who may write a SQLite database next (commands/sql.py): a lock and a fair queue for each database.

They exist only in the memory of the shard's leader, and only save work: a writer that has waited for its turn
will not find that somebody else has committed meanwhile. The data are protected by versions alone, so
anything here may be forgotten at any time.

After a change of leader, the waiting writers come back in any order. A writer learns of no commits while it
waits, so the version that it knows tells roughly when it began. The new leader restores the order by that."""

from quoit.base import limits

__all__ = ["LOCK_MS", "PLACE_MS", "RETURN_MS", "WAIT_MS_MAX", "Writers"]

LOCK_MS = 5000
"""How long the lock lasts after its owner has last asked for it."""
PLACE_MS = 1000
"""How long a place in the queue lasts after its owner has last asked for the lock."""
RETURN_MS = 500
"""How long after the first writer the others may take to find a new leader. Later ones queue up at the end,
because an old version may also be that of a writer that has just started."""
WAIT_MS_MAX = 250
"""How long a request for the lock waits at most. Its client then asks again, which shows that it is alive,
and finds out whether the time of those before it is over."""

_FIRST_TURN = -2


class _Queue:
    """until  owner -> when it loses its place, in the order of arrival. The first one may write
    known  owner -> the version that it knew when it arrived
    turn   changes whenever the first one leaves
    """

    __slots__ = ("known", "turn", "until")

    def __init__(self, turn: int) -> None:
        self.until: dict[bytes, int] = {}
        self.known: dict[bytes, int] = {}
        self.turn = turn

    def sort(self) -> None:
        """Let those come first that know the oldest versions. The lock stays with its owner."""
        first, *others = self.until
        others.sort(key=self.known.__getitem__)
        self.until = {owner: self.until[owner] for owner in (first, *others)}


class Writers:
    """The writers of one shard's databases.

    freed    the engine keys of databases whose next writer may begin, until the replica has told the nodes
    _queues  engine key -> its writers; never an empty queue
    _first_ms  when the first writer came in this leadership, or None
    _turn    the latest turn. Turns are below -1, so that nobody takes them for versions (Nothing.versions)
    """

    __slots__ = ("_first_ms", "_queues", "_turn", "freed")

    def __init__(self) -> None:
        self.freed: list[bytes] = []
        self._queues: dict[bytes, _Queue] = {}
        self._first_ms: int | None = None
        self._turn = _FIRST_TURN

    def ask(self, physical: bytes, owner: bytes, now_ms: int, version: int = 0) -> int:
        """Let the owner, which knows `version`, queue up, and return how many are before it. With 0 it has
        the lock. If the queue is full, the owner gets no place. If there are too many queues, it may write
        without a lock."""
        if self._first_ms is None:
            self._first_ms = now_ms
        self._expire(physical, now_ms, owner)
        queue = self._queues.get(physical)
        if queue is None:
            if len(self._queues) >= limits.SQL_QUEUES_MAX:
                for other in list(self._queues):
                    self._expire(other, now_ms)
                if len(self._queues) >= limits.SQL_QUEUES_MAX:
                    return 0
            queue = self._queues[physical] = _Queue(self._next_turn())
        if owner not in queue.until:
            if len(queue.until) >= limits.SQL_WRITERS_MAX:
                return len(queue.until)
            queue.until[owner], queue.known[owner] = now_ms, version
            if now_ms < self._first_ms + RETURN_MS:
                queue.sort()
        ahead = list(queue.until).index(owner)
        queue.until[owner] = now_ms + (PLACE_MS if ahead else LOCK_MS)
        return ahead

    def leave(self, physical: bytes, owner: bytes) -> None:
        """Take the lock or the place away from the owner, if it has one."""
        queue = self._queues.get(physical)
        if queue is None or owner not in queue.until:
            return
        was_first = next(iter(queue.until)) == owner
        del queue.until[owner], queue.known[owner]
        if not queue.until:
            del self._queues[physical]
        elif was_first:
            queue.turn = self._next_turn()
            self.freed.append(physical)

    def go_on(self, physical: bytes, owner: bytes, now_ms: int) -> None:
        """The owner has committed and has more to write. It keeps the lock only if nobody else waits."""
        self._expire(physical, now_ms, owner)
        queue = self._queues.get(physical)
        if queue is not None and list(queue.until) == [owner]:
            queue.until[owner] = now_ms + LOCK_MS
        else:
            self.leave(physical, owner)

    def turn(self, physical: bytes) -> int:
        """A number that changes whenever the next writer may begin."""
        queue = self._queues.get(physical)
        return _FIRST_TURN if queue is None else queue.turn

    def clear(self) -> None:
        """Forget all writers."""
        self._queues.clear()
        self.freed.clear()
        self._first_ms = None

    def _next_turn(self) -> int:
        self._turn -= 1
        return self._turn

    def _expire(self, physical: bytes, now_ms: int, alive: bytes | None = None) -> None:
        queue = self._queues.get(physical)
        if queue is not None:
            for owner in [owner for owner, until_ms in queue.until.items() if until_ms <= now_ms]:
                if owner != alive:
                    self.leave(physical, owner)
