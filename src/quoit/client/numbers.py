"""Counts what a connection sends, so that nodes recognize the commands that it sends again.

After each login, the connection tells the node its name and the number of its next command. From then on,
both sides count. The shard's leader keeps the replies to its newest writes for some minutes. So when a
connection breaks before the reply, the client sends the same commands again through another node, and each of
them takes effect once.

If the program abandons a blocking command, the node needs its receipt to put back what it has taken. A later
blocking command would replace this receipt if its number had the same remainder (node/numbering.py), so the
connection skips such numbers for a while. If no remainder is free, it goes on under a new name.

So does a connection that has been idle for long. Its process may be one of several that were started from a
saved image of its memory. These have the same process id, and would get the replies to each other's writes.
"""

import math
import os
import time
from typing import Any

from quoit.client.clock import real_s

__all__ = ["BATCH_MAX", "Numbers"]

BATCH_MAX = 65_535
"""Nodes recognize longer pipelines only in part, so they are never sent again."""
_ASK_AGAIN_S = 1.0
"""A new cluster recognizes commands within its first second."""
_ASK_AGAIN_MAX_S = 300.0
"""An upgraded one may do so only after a day."""
_BLOCKING_COUNT = 8
"""How many receipts the nodes keep for the blocking commands of a connection."""
_GIVES_UP_S = 5.0
"""A node that cannot look for a receipt usually answers UNKNOWN within this time."""
_GIVES_UP_MAX_S = 15.0
_IDLE_S = 60.0
"""With a shorter time, nodes would keep more receipts, because writes replace only those of their name."""
_STALE_MS = 5000
"""A node may underestimate the age of a repetition by this much, and still finds its receipt."""
_RETURN_S = 120.0
"""A node tries for 80 seconds to learn what a command has taken, and for 30 more to put it back."""


def _wall_s() -> float:
    """The wall clock. The tests of programs often replace `time.time` and `time.time_ns`, as freezegun does.
    A jump of those would count as sleep, so nodes would refuse a repeated write as too old."""
    return time.clock_gettime(time.CLOCK_REALTIME)


class Numbers:
    """What one connection has sent.

    known  whether the node counts as well. Other servers do not, and neither do clusters that are not
           completely upgraded
    doubt  why the commands that were sent last may have run although they got no reply
    busy   whether a retry policy is at work. It may ask another one to check the connection
    owed   whether the node was told that the commands in doubt come next, and they have not been sent yet. It
           would take any other command for one of them
    sends  how often something was sent in its present attempt. Libraries may send several commands, of which
           only the first can be recognized in the next attempt
    is_answered  whether the last reply to what was sent last has been read, and is no error. Only synchronous
           connections set this
    is_past_write  whether that attempt has gone on after a write, which the next one would run again
    is_shared  whether that attempt belongs to a subscriber, whose tasks and threads share it
    _name      what nodes call the connection. Whoever knows it could read its replies
    _next      the number of the next command
    _first     that of the first command that was sent last; _count: how many there were
    _depth     how many of these the node must recognize; 0 if they cannot be sent again
    _watched   whether they contain an EXEC that depends on a WATCH
    _began_s   when they were sent first; _age_ms: how long ago that was at the latest `claim`
    _lead_s    how far the wall clock was ahead of the monotonic one then. That grows while the machine sleeps
    _resent_s  when they were last sent again
    repetitions  how often the connection has sent commands again that were in doubt
    waits      whether that is a blocking command; waited_s: how long it had waited when its connection broke
    _since_s   when that wait began: at the first attempt, or at the end of the previous wait
    blocks_s   how long they may block if they are a pipeline with writes. That also counts for `waited_s`,
               but the pipeline goes on ageing, so nodes end its repetitions
    _left      remainder of a number -> until when it is skipped
    skips      whether the node must be told the name and number of the command that is being sent
    _used_s    the wall clock at the latest command or login; _was_idle: whether the name has had a long pause
    _writes    whether a write was sent since `forget_writes`
    _keeps_name  whether a write has got no reply. Later ones with the same name keep it from running late
    wait_ms    how long nodes may let a command wait for a leader; 0: as long as they like
    _due_s     when to ask again whether the node can count; _pause_s: how long to wait after the next refusal
    """

    __slots__ = (
        "_age_ms", "_began_s", "_count", "_depth", "_due_s", "_first", "_keeps_name", "_lead_s", "_left",
        "_name", "_next", "_pause_s", "_resent_s", "_since_s", "_used_s", "_was_idle", "_watched", "_writes",
        "blocks_s", "busy", "doubt", "is_answered", "is_past_write", "is_shared", "known", "owed",
        "repetitions", "sends", "skips", "wait_ms", "waited_s", "waits",
    )  # fmt: skip

    def __init__(self) -> None:
        self.wait_ms = self.repetitions = 0
        self.blocks_s = 0.0
        self.is_answered = self.is_past_write = self.is_shared = False
        self.rename()

    def rename(self) -> None:
        """Begin anew under another name. A forked process must do this."""
        self.known = self.busy = self.owed = False
        self.doubt: Exception | None = None
        self.sends = 0
        self._name = os.urandom(8)
        self._next = self._first = 1
        self._count = self._depth = 1
        self._left: dict[int, float] = {}
        self._watched = self.waits = self.skips = False
        self._began_s = self._resent_s = self._since_s = self._lead_s = self.waited_s = 0.0
        self._used_s = _wall_s()
        self._was_idle = self._writes = self._keeps_name = False
        self._age_ms = 0
        self._due_s = math.inf
        self._pause_s = _ASK_AGAIN_S

    @property
    def count(self) -> int:
        """How many commands were sent last."""
        return self._count

    def lose_count(self) -> None:
        """An unknown number of commands is about to be sent. The node would take later numbers for old ones,
        so it is told none until the next login, which a pool causes before it hands out the connection."""
        self.rename()
        self._due_s = -math.inf

    def begin(self, count: int, depth: int, *, watched: bool, follows_watch: bool = False) -> None:
        """`count` commands are about to be sent on an open connection. If they were sent before, they keep
        their numbers. A single command that `follows_watch` is never sent again, but it gets a receipt."""
        self.owed = self.is_answered = False
        self.sends += 1
        self.waits = self.skips = False
        self._note_use()
        if self.sends > 1:
            self.doubt = None
        if self.doubt is None:
            # Nodes take a pop for a single command if only reads follow it in its pipeline.
            is_single = follows_watch or (depth == 1 and (count == 1 or self.blocks_s))
            if self._left and self.known and is_single:
                self._skip()
            self._first = self._next
            self._next += count
            self._count = count
            self._depth = depth
            self._watched = watched
            self._began_s = self._since_s = real_s()
            self._lead_s = self._used_s - self._began_s
        else:
            self._resent_s = real_s()
            self.repetitions += 1

    def note_write(self, *, is_alone: bool) -> None:
        """The commands of `begin` include a write. It `is_alone` if it follows no unanswered command."""
        self._writes = True
        # `batch` tells the node the new name.
        if self._was_idle and is_alone and self.can_repeat() and self._drop_idle_name():
            self.skips = self._depth == 1

    def forget_writes(self) -> None:
        """All writes have their replies, or `leave` has noted those that do not."""
        self._writes = False

    def _note_use(self) -> None:
        # The monotonic clock may stand still while a process is saved.
        before_s, self._used_s = self._used_s, _wall_s()
        self._was_idle |= self._used_s > before_s + _IDLE_S

    def _drop_idle_name(self) -> bool:
        """Take a new name if the connection was idle, and no write needs the old one. Returns whether so."""
        if not self._was_idle or self._keeps_name or self.doubt is not None:
            return False
        self._name, self._was_idle = os.urandom(8), False
        return True

    def _skip(self) -> None:
        now_s = real_s()
        self._left = {rest: until_s for rest, until_s in self._left.items() if now_s < until_s}
        if len(self._left) == _BLOCKING_COUNT:
            self.skips = True
            self._name = os.urandom(8)
            self._left = {}
        while self._next % _BLOCKING_COUNT in self._left:
            self.skips = True
            self._next += 1

    def leave(self) -> None:
        """The last command may never get its reply. Keep its receipt if it is a blocking one."""
        self._keeps_name |= self._writes
        if self.waits:
            self.keep_receipt()

    def keep_receipt(self) -> None:
        """For a while, skip the numbers that would replace the receipt of the last command."""
        self._left = self._left | {self._first % _BLOCKING_COUNT: real_s() + _RETURN_S}

    def stop_waiting(self, *, gave_up: bool = False) -> None:
        """The connection broke, or the node `gave_up`. If a blocking command has taken something, it did so
        just now, because its reply would have come at once. But a repetition that ends early may not have
        reached the receipt of an earlier attempt, which goes on ageing."""
        self.leave()
        if self.waits:
            now_s = real_s()
            early_s = _GIVES_UP_MAX_S if gave_up else _GIVES_UP_S
            is_early = self.doubt is not None and now_s < self._resent_s + early_s
            if not is_early:
                self._began_s = now_s
            self.waited_s, self._since_s = now_s - self._since_s, now_s
        elif self.blocks_s and not gave_up:
            now_s = real_s()
            self.waited_s, self._since_s = min(now_s - self._since_s, self.blocks_s), now_s

    def can_repeat(self) -> bool:
        """Whether the commands that were sent last can be sent again, and somebody will do so. Libraries that
        use connections without a retry policy would send something else next."""
        return self.busy and self.sends == 1 and self.known and 0 < self._depth <= BATCH_MAX

    def needs_repetition(self) -> bool:
        """Whether a write is in doubt, and the present attempt has not got its reply."""
        return self.doubt is not None and not (self.sends and self.is_answered)

    def claim(self) -> tuple[Any, ...]:
        """The command that tells a node where the numbers begin."""
        self._note_use()
        self._drop_idle_name()
        self.owed = self.doubt is not None
        number = self._first if self.owed else self._next
        self._age_ms = self._present_age_ms()
        wait = ("WAIT", self.wait_ms) if self.wait_ms else ()
        return ("CLIENT", "ONCE", self._name, number, *wait, *self._again())

    def _present_age_ms(self) -> int:
        now_s = real_s()
        # The monotonic clock stands still while this machine sleeps, but the nodes forget their receipts.
        slept_s = max(0.0, _wall_s() - now_s - self._lead_s)
        return int((now_s - self._began_s + slept_s) * 1000)

    def is_claim_stale(self) -> bool:
        """Whether the node must be told the age of a repetition once more. The program may have been stopped
        before it sent the `claim`, and then the node takes the commands for younger than they are."""
        return self.owed and self._present_age_ms() > self._age_ms + _STALE_MS

    def heard(self, reply: Any) -> None:
        """Note the reply to `claim`, or the error."""
        # Other servers may answer OK to any CLIENT command.
        self.known = isinstance(reply, int)
        self._due_s = math.inf
        if "have been upgraded" in str(reply):
            self._due_s = real_s() + self._pause_s
            self._pause_s = min(2 * self._pause_s, _ASK_AGAIN_MAX_S)

    def is_due(self) -> bool:
        """Whether the cluster was not ready to count some time ago, and may be so now."""
        return not self.known and real_s() > self._due_s

    def batch(self) -> tuple[Any, ...] | None:
        """The command to send before a pipeline, if the node has to recognize several of its commands, or
        after numbers were skipped. It gets no reply, so it must not contain anything that the node could
        refuse after `claim`."""
        if self.skips:
            return ("CLIENT", "ONCE", self._name, self._first, "QUIET")
        if not self.known or not 1 < self._depth <= BATCH_MAX:
            return None
        name = ("CLIENT", "ONCE", self._name, self._first)
        return (*name, "BATCH", self._depth, "QUIET", *self._again())

    def _again(self) -> tuple[Any, ...]:
        if self.doubt is None:
            return ()
        return ("AGAIN", self._count, self._age_ms, *(("WATCHED",) if self._watched else ()))
