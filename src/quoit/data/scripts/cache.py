"""A node's cache of scripts, which EVALSHA finds by their SHA1.

SCRIPT LOAD adds a script on the leader of every shard, and EVAL on the leader that runs it. The cache exists
only in memory. A new leader mostly has the loaded scripts (node/services/spare_scripts.py). If not, it
answers NOSCRIPT, and the client must send the source again, as with Redis. So scripts need no log entries.

A transaction with an unknown script would fail as a whole, and many clients send a source only once for each
connection. So a node also remembers the scripts that its clients send through it to other leaders, and adds
their sources to the transactions that it forwards, and to an EVALSHA that could overtake the EVAL of its
script (node/session.py).
"""

from collections.abc import Callable, Iterable
from hashlib import sha1
from itertools import count
from typing import Any

import msgspec

from quoit.base import limits
from quoit.data.slow_log import SlowLog

__all__ = ["TURN_US", "ScriptCache", "Usage", "as_eval", "digest", "digests_in", "source_in"]

TURN_US = 30_000
"""When long commands have run for this long in one turn, the node starts no further one."""
_CLOCK_ERROR_US = 1_000_000
_OVERHEAD_BYTES = 256
"""What a script takes besides its source. Some programs send a new short one each time."""
_COUNTERS_MIN = 1024
"""With fewer counters of contracts than this, a node keeps those of deleted ones."""


def digest(source: bytes) -> bytes:
    """The SHA1 of a script in lower-case hexadecimal digits."""
    return sha1(source).hexdigest().encode()


def source_in(args: list[bytes]) -> bytes | None:
    """The script that a command adds to the cache, or None."""
    name = args[0].upper()
    if name in (b"EVAL", b"EVAL_RO"):
        return args[1]
    if name == b"SCRIPT" and len(args) == 3 and args[1].upper() == b"LOAD":
        return args[2]
    return None


def digests_in(args: list[bytes]) -> list[bytes]:
    """The SHA1s that a command looks up in the cache, in upper or lower case."""
    name = args[0].upper()
    if name in (b"EVALSHA", b"EVALSHA_RO"):
        return args[1:2]
    return args[2:] if name == b"SCRIPT" and args[1].upper() == b"EXISTS" else []


def as_eval(args: list[bytes], source: bytes) -> list[bytes]:
    """The EVAL or EVAL_RO that does the same as an EVALSHA or EVALSHA_RO of this script."""
    return [args[0][:4] + args[0][7:], source, *args[2:]]


class Usage(msgspec.Struct):
    """How often a contract has run, how often it has refused, and how long it took."""

    calls: int = 0
    refusals: int = 0
    time_us: int = 0


class ScriptCache:
    """The scripts of one node, the clock that limits their run time, and the time that they see.

    run_us_max  how long a script may run
    spent_us    how long scripts and other long commands have run since the node's turn began or ended,
                or since a tick began to resume commands
    used_us     how long the earlier scripts of the running transaction have run, which share one limit
    called      libraries whose functions have run in the current batch
    interpreter  the node's Lua runtime (interpreter.py), or None before the first script
    token       part of the names of the libraries in the interpreter
    moment_us   what TIME returns to the running script, or 0 if it has not asked yet
    _newest_us  the last moment that a script got
    _moments    first slot of a shard -> the last moment that a script of this shard got
    _spanning_us  the same for all shards of a running transaction over several shards, or None
    sources     digest -> source, the most recently used one last
    relied_on   is told of each script that a client has loaded or found, and `flushed` of SCRIPT FLUSH
    take_spare  adds the script with this digest, if a leader has said that a client has loaded it
    usage       (first slot of a shard, name of a contract) -> what this node has counted as its leader
    _counters_max  with so many entries in `usage`, those of deleted contracts are dropped
    randrange   draws the first state of math.random, which differs from node to node
    slow        the latest commands that took long
    size        about how much memory the sources take; Invariant: <= limits.SCRIPTS_BYTES_MAX
    """

    __slots__ = (
        "_counters_max",
        "_moments",
        "_newest_us",
        "_spanning_us",
        "_tokens",
        "called",
        "flushed",
        "interpreter",
        "moment_us",
        "now_us",
        "randrange",
        "relied_on",
        "run_us_max",
        "size",
        "slow",
        "sources",
        "spent_us",
        "take_spare",
        "token",
        "usage",
        "used_us",
    )

    def __init__(
        self,
        now_us: Callable[[], int] = lambda: 0,
        run_us_max: int = 150_000,
        wall_ms: Callable[[], int] = lambda: 0,
        randrange: Callable[[int, int], int] = lambda start, stop: start,
    ) -> None:
        self.randrange = randrange
        self.slow = SlowLog(wall_ms)
        self.now_us = now_us
        self.run_us_max = run_us_max
        self.spent_us = 0
        self.used_us = 0
        self.called: dict[bytes, None] = {}
        self.relied_on: Callable[[bytes, bytes], None] = lambda name, source: None
        self.flushed: Callable[[], None] = lambda: None
        self.take_spare: Callable[[bytes], None] = lambda name: None
        self.usage: dict[tuple[int, bytes], Usage] = {}
        self._counters_max = _COUNTERS_MIN
        self.interpreter: Any = None
        self._tokens = count()
        self.renew_libraries()
        self.moment_us = 0
        self._newest_us = 0
        self._moments: dict[int, int] = {}
        self._spanning_us: int | None = None
        self.sources: dict[bytes, bytes] = {}
        self.size = 0

    def renew_libraries(self) -> None:
        """Load all libraries again before their next use, because effects of earlier calls may be lost. Their
        variables may contain numbers that a shard will give out again."""
        self.token = b"%d" % next(self._tokens)

    def moment(self, now_ms: int, first_slot: int) -> int:
        """The Unix time in microseconds for the running script. `now_ms` is the time of its shard.

        Many scripts use TIME as a unique name, so each one gets a later time than all scripts before it. Only
        a shard whose time is wrong by more than a second counts for itself. Otherwise the scripts of all
        shards would get the wrong time.
        """
        if not self.moment_us:
            now_us = now_ms * 1000
            spanning_us = self._spanning_us
            last_us = self.last_moment(now_ms, first_slot) if spanning_us is None else spanning_us
            moment_us = max(now_us, last_us + 1)
            if moment_us <= self._newest_us < now_us + _CLOCK_ERROR_US:
                moment_us = self._newest_us + 1
            self.moment_us = self._newest_us = moment_us
            if spanning_us is None:
                self._moments[first_slot] = moment_us
            else:
                self._spanning_us = moment_us
        return self.moment_us

    # A script over several shards may run on any node. Each shard lends its last moment with its keys, and
    # hears of the new one before the keys are free again.

    def last_moment(self, now_ms: int, first_slot: int) -> int:
        """A moment that no earlier script of a shard has exceeded. `now_ms` is the shard's time, which is
        later than what its previous leader gave out."""
        return max(now_ms * 1000 - 1, self._remembered(now_ms, first_slot))

    def _remembered(self, now_ms: int, first_slot: int) -> int:
        """The last moment of a shard's scripts, or 0 if it is from a wrong time that the shard does not have
        any more. TIME would stand still until then. Other shards can put a moment _CLOCK_ERROR_US ahead, and
        further scripts count on from there, so only twice as much is wrong."""
        last_us = self._moments.get(first_slot, 0)
        return last_us if last_us < now_ms * 1000 + 2 * _CLOCK_ERROR_US else 0

    def begin_spanning(self, last_us: int) -> None:
        """Until `end_spanning`, scripts use several shards, whose last moment is `last_us`."""
        self._spanning_us = last_us

    def end_spanning(self) -> int:
        """Returns the last moment of these shards now."""
        last_us, self._spanning_us = self._spanning_us, None
        return last_us or 0

    def note_moment(self, moment_us: int, now_ms: int, first_slot: int) -> None:
        """A script over several shards has got this moment, so the next ones of a shard get later ones,
        unless the moment is from a wrong clock."""
        if self._remembered(now_ms, first_slot) < moment_us < now_ms * 1000 + _CLOCK_ERROR_US:
            self._moments[first_slot] = moment_us
            self._newest_us = max(self._newest_us, moment_us)

    def new_usage(self, first_slot: int, name: bytes, existing: Iterable[bytes]) -> Usage:
        """Begin to count a contract's calls in a shard. `existing` are the names of all contracts, which are
        the same in every shard."""
        if len(self.usage) >= self._counters_max:
            names = set(existing)
            self.usage = {key: usage for key, usage in self.usage.items() if key[1] in names}
            self._counters_max = max(_COUNTERS_MIN, 2 * len(self.usage))
        usage = self.usage[first_slot, name] = Usage()
        return usage

    def usage_in(self, slot_low: int, slot_high: int) -> dict[bytes, Usage]:
        """Add up each contract's usage in all shards whose first slot is in this range, including those that
        have merged since."""
        totals: dict[bytes, Usage] = {}
        for (first_slot, name), usage in self.usage.items():
            if slot_low <= first_slot <= slot_high:
                total = totals.setdefault(name, Usage())
                total.calls += usage.calls
                total.refusals += usage.refusals
                total.time_us += usage.time_us
        return totals

    def must_pause(self) -> bool:
        """Whether the node must send heartbeats, and let others have their turn, before it runs another long
        command."""
        return self.spent_us > TURN_US

    def add(self, name: bytes, source: bytes) -> None:
        """Add a script, and evict the least recently used ones if the cache is full."""
        if self.find(name) is None:
            self.sources[name] = source
            self.size += len(source) + _OVERHEAD_BYTES
            while self.size > limits.SCRIPTS_BYTES_MAX:
                oldest = self.sources.pop(next(iter(self.sources)))
                self.size -= len(oldest) + _OVERHEAD_BYTES

    def find(self, name: bytes) -> bytes | None:
        """The source with this SHA1, or None if it is not in the cache."""
        source = self.sources.pop(name, None)
        if source is not None:
            self.sources[name] = source
        return source

    def remember(self, args: list[bytes]) -> bytes:
        """Add the script that a command for another node brings, if any. Returns its SHA1, or b""."""
        source = source_in(args)
        if source is None or len(source) > limits.SCRIPT_BYTES_MAX:
            return b""
        name = digest(source)
        self.add(name, source)
        return name

    def with_sources(
        self, commands: list[tuple[int, list[bytes]]]
    ) -> list[tuple[int, list[bytes]]]:
        """The commands (database, arguments) of a transaction for another node. The first EVALSHA of each
        script becomes an EVAL, if this node knows the source."""
        found = []
        sent = {b""}
        for db, args in commands:
            if args[0][:7].upper() == b"EVALSHA":
                name = args[1].lower()
                source = None if name in sent else self.find(name)
                if source is not None:
                    args = as_eval(args, source)
                    sent.add(name)
            else:
                sent.add(self.remember(args))
            found.append((db, args))
        return found

    def clear(self) -> None:
        """Remove all scripts."""
        self.sources.clear()
        self.size = 0
