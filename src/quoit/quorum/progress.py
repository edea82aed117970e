"""What a leader knows about a follower's log, and how much it may send to the follower.

PROBE      the leader sends one append at a time until it knows where the logs match
REPLICATE  the leader sends appends without waiting for replies, but at most `window` of them
SNAPSHOT   the follower needs entries that were compacted, so the leader sends none until it has a snapshot

    PROBE --matched--> REPLICATE --rejected--> PROBE --need_snapshot--> SNAPSHOT
    SNAPSHOT --matched--> REPLICATE;  SNAPSHOT --snapshot_ended--> PROBE;  any --distrust--> PROBE
    PROBE --end_probe--> REPLICATE
"""

from collections import deque
from enum import Enum

from quoit.base.check import invariant
from quoit.base.ids import Index

__all__ = ["EMPTIES_MAX", "NEEDS_SNAPSHOT", "Mode", "Progress"]

_FROM_DISK_MAX = 8
"""How many appends may be unanswered if the leader reads their entries from disk, which blocks the node."""
EMPTIES_MAX = 256
"""The most empty entries that a leader adds at once to heal a damaged follower."""
_EMPTIES_FEW = 64
"""So many are added at once while other voters lag. That adds up to about 2,000 entries after a day."""
_LOST_MAX = 8
"""If a follower has nothing new at so many heartbeats in a row, although entries were sent, it gets a single
append from time to time. Its disk may be full, perhaps for days, so that it takes none."""
_RETRY_US = 100_000
_RETRY_US_MAX = 2_000_000
_NEVER = -1 << 62
NEEDS_SNAPSHOT = -1
"""Stands in place of `hint_index` in the reply of a follower that needs a snapshot."""


class Mode(Enum):
    """See the module's docstring."""

    PROBE = "probe"
    REPLICATE = "replicate"
    SNAPSHOT = "snapshot"


PROBE, REPLICATE, SNAPSHOT = Mode.PROBE, Mode.REPLICATE, Mode.SNAPSHOT


class Progress:
    """Invariant: match_index < next_index, and match_index falls only when the follower is damaged or heals.

    match_index  the follower has the leader's entries up to here on disk
    next_index   the next entry to send
    inflight     REPLICATE: the last index of each unanswered append, in ascending order. That of a large
                 append is there several times
    probing      PROBE: an append is unanswered
    round        the newest round that the follower has acknowledged
    voting       whether the follower counts, because it is not damaged
    damage_round the leader's newest round when it last learned that the follower is damaged
    doubt_round  the leader's newest round when it stopped counting the follower or reconnected to it
    stale_round  what `doubt_round` was when an append last began below `sent_index`
    sent_index   the last entry that was ever sent
    resent_index what `sent_index` was when an append last began below it
    owed_index   the committed part of `relied_index` when the leader stopped counting the follower
    heard_us     when the follower last replied as a voter; long ago if it never did
    empties      how many empty entries the leader added for it last time
    is_asking    it has asked for terms since the leader last considered adding some (see healing.py)
    paused       how often in a row it has added none
    pushed       entries were sent since the follower last answered a heartbeat
    lost         how often in a row it then had nothing new
    retry_us     no entries are sent before this time, because too many were lost
    missed_us    when the follower last failed to take over the leadership in time; 0 if it never did
    lap_index    the leader's last entry when the current lap began (see `time_lap`); 0 if none is under way
    lap_us       when that lap began
    paced_us     until when the follower counts as keeping pace, however many entries it lacks
    timed_index  the entry whose acknowledgement is being timed, or 0. A lap would not do, because it may
                 begin when its entries are almost stored
    timed_us     when the leader added that entry
    took_us      how long the follower needed for the previous such entry
    """

    __slots__ = (
        "damage_round", "doubt_round", "empties", "heard_us", "inflight", "is_asking", "lap_index",
        "lap_us", "lost", "match_index", "missed_us", "mode", "next_index", "owed_index", "paced_us",
        "paused", "probing", "pushed", "resent_index", "retry_us", "round", "sent_index",
        "stale_round", "timed_index", "timed_us", "took_us", "voting", "window",
    )  # fmt: skip

    def __init__(self, next_index: Index, window: int) -> None:
        self.match_index: Index = 0
        self.next_index = next_index
        self.mode = PROBE
        self.inflight: deque[Index] = deque()
        self.probing = False
        self.round = 0
        self.voting = True
        self.damage_round = self.doubt_round = self.stale_round = 0
        self.sent_index: Index = 0
        self.resent_index: Index = 0
        self.owed_index: Index = 0
        self.heard_us = _NEVER
        self.empties = self.paused = 0
        self.is_asking = self.pushed = False
        self.lost = self.retry_us = 0
        self.missed_us = 0
        self.lap_index: Index = 0
        self.lap_us = 0
        self.paced_us = _NEVER
        self.timed_index: Index = 0
        self.timed_us = self.took_us = 0
        self.window = window

    def may_send(self, *, from_disk: bool = False) -> bool:
        """Whether flow control allows another append, whose entries are in memory or only on the disk."""
        if self.mode is REPLICATE:
            return len(self.inflight) < self._window(from_disk)
        return self.mode is PROBE and not self.probing

    def is_settled(self, last_index: Index) -> bool:
        """Whether the leader has nothing to send or to ask. After a snapshot, it has to ask even a follower
        with the whole log, because that may still lack the data."""
        return self.match_index >= last_index and self.voting and self.mode is REPLICATE

    def sent(self, last: Index, count: int, weight: int = 1) -> None:
        """An append of `count` entries up to `last` was sent. A large one has the weight of several."""
        self.pushed = self.pushed or count > 0
        if last - count < self.sent_index:
            self.resent_index = self.sent_index
            self.stale_round = self.doubt_round
        if last > self.sent_index:
            self.sent_index = last
        if self.mode is REPLICATE:
            if count:
                self.next_index = last + 1
                room = max(1, self.window - len(self.inflight))
                self.inflight.extend([last] * min(weight, room))
        else:
            self.probing = True

    def matched(self, index: Index) -> bool:
        """The follower has the entries up to `index` on disk. Return whether that is new."""
        news = index > self.match_index
        if news:
            self.match_index = index
            self.pushed = False
            self.lost = self.retry_us = 0
        if self.mode is not REPLICATE:
            self.mode = REPLICATE
            self.next_index = self.match_index + 1
            self.probing = False
            return news
        inflight = self.inflight
        while inflight and inflight[0] <= index:
            inflight.popleft()
        if self.next_index <= self.match_index:
            self.next_index = self.match_index + 1
        return news

    def end_probe(self, index: Index) -> bool:
        """An acknowledgement that must not count says that the logs match up to `index`. Return whether that
        ends the probing. Each further probe would go back, so no answer would ever count if the follower's
        disk needs longer than a connection lasts (see `may_exceed_goal`)."""
        if self.mode is not PROBE or index < self.next_index - 1:
            return False
        self.mode = REPLICATE
        self.probing = False
        return True

    def open_window(self, index: Index) -> bool:
        """An acknowledgement that must not count answers the appends up to `index`. Return whether that makes
        room for others. Behind a full window, each question would go back like a probe (see `end_probe`)."""
        inflight = self.inflight
        if not inflight or inflight[0] > index:
            return False
        while inflight and inflight[0] <= index:
            inflight.popleft()
        self.lost = self.retry_us = 0
        return True

    def start_timing(self, index: Index, now_us: int) -> None:
        """The leader has added the entry at `index`. Only one entry is timed at once."""
        if not self.timed_index:
            self.timed_index, self.timed_us = index, now_us

    def stop_timing(self, now_us: int) -> None:
        """Note whether the follower has the timed entry now. Call this after `matched`."""
        if 0 < self.timed_index <= self.match_index:
            self.timed_index, self.took_us = 0, now_us - self.timed_us

    def time_lap(self, last_index: Index, now_us: int, election_timeout_us: int) -> None:
        """Measure how long the follower needs to get what the leader has, up to `last_index` (Ongaro's
        thesis, section 4.2.1). Call this after `matched`. A lap of at most half an election time-out leaves
        the other half for taking over. After such a lap, the follower keeps pace until the next one has taken
        twice as long."""
        if self.match_index < self.lap_index:
            return
        took_us = now_us - self.lap_us
        if self.lap_index and 2 * took_us <= election_timeout_us:
            self.paced_us = now_us + 2 * took_us
        self.lap_index = last_index if last_index > self.match_index else 0
        self.lap_us = now_us

    def rejected(self, prev: Index, back_to: Index) -> bool:
        """The follower's log does not match at `prev`, so the next append follows `back_to`. False if the
        rejection is outdated."""
        if self.mode is SNAPSHOT or (prev <= self.match_index and self.voting):
            return False
        if self.mode is PROBE and prev != self.next_index - 1:
            return False
        if not self.voting and prev <= self.match_index:
            self.match_index = 0
        self._probe_from(min(prev, back_to + 1))
        return True

    def more_empties(self, ahead: int = 0) -> int:
        """How many empty entries to add now. The number doubles each time, because the leader does not know
        how many the follower needs. None can heal a follower that still waits for the terms of others.

        `ahead` entries still wait for other voters. If these are many, the follower may be waiting for those
        voters, too, or they may be useless without it. So a few more are added after pauses that double."""
        if self.is_asking:
            self.is_asking = False
            return 0
        if ahead >= EMPTIES_MAX:
            self.paused += 1
            if self.paused.bit_length() <= (ahead - 2 * EMPTIES_MAX) // _EMPTIES_FEW:
                return 0
            self.paused = 0
            return _EMPTIES_FEW
        self.empties = min(max(1, 2 * self.empties), EMPTIES_MAX)
        return self.empties

    def unanswered(self, now_us: int) -> None:
        """The follower is alive, but an append or its reply may have been lost. Allow another question. Only
        its answer opens a full window again. Heartbeats overtake appends that wait for a slow connection, and
        more of them would break it."""
        self.probing = False
        if self.pushed:
            self.pushed = False
            self.lost += 1
            if self.lost > _LOST_MAX:
                wait_us = _RETRY_US << min(self.lost - _LOST_MAX, 8)
                self.retry_us = now_us + min(wait_us, _RETRY_US_MAX)

    def _window(self, from_disk: bool) -> int:
        if self.lost > _LOST_MAX:
            return 1
        return min(self.window, _FROM_DISK_MAX) if from_disk else self.window

    def need_snapshot(self) -> None:
        """Send no entries until the follower has a snapshot."""
        self.mode = SNAPSHOT
        self.inflight.clear()

    def snapshot_ended(self, index: Index) -> None:
        """The transfer of a snapshot has ended, and the follower may have the data at `index`."""
        self._probe_from(index + 1)

    def distrust(self, next_index: Index, commit_index: Index) -> None:
        """The follower's disk lost entries that it had acknowledged. Find out again what it has, and do not
        count it until it is healed."""
        self.owed_index = min(self.relied_index, commit_index)
        self.voting = False
        self.empties = 0
        self.paced_us = _NEVER
        self.match_index = 0
        self._probe_from(next_index)

    def trust(self) -> None:
        """The follower is healed, and counts for what it acknowledges from now on. It may have lost what it
        acknowledged before, because a second damage does not show in its replies."""
        self.voting = True
        self.match_index = 0

    @property
    def relied_index(self) -> Index:
        """The last entry that a damaged follower must have although its goal may be lower. An append that
        goes back can set that goal, while an acknowledgement from before the damage is still on its way."""
        counted = self.match_index if self.voting else 0
        return max(self.owed_index, min(counted, self.resent_index))

    def note_damage(self, round_number: int) -> None:
        """The follower says that it is damaged, and `round_number` is the leader's newest round. Each such
        report counts, because the follower may have healed unnoticed and been damaged again."""
        self.damage_round = round_number
        if self.voting:
            self.doubt_round = round_number

    def may_predate_damage(self, round_number: int) -> bool:
        """Whether a reply to this round, in which the follower says that it counts, may be older than the
        damage that it has reported. Such a reply does not prove that the follower is healed."""
        return not self.voting and round_number <= self.damage_round

    def may_exceed_goal(self, round_number: int) -> bool:
        """Whether an acknowledgement of this round may come from before a restart, after which an append has
        gone back. If the follower is damaged, that append lets it heal without the acknowledged entries."""
        return self.voting and 0 < round_number <= self.stale_round

    def _probe_from(self, next_index: Index) -> None:
        self.mode = PROBE
        self.inflight.clear()
        self.probing = False
        self.next_index = max(self.match_index + 1, next_index)

    def check(self) -> None:
        """Assert the invariants above."""
        invariant(self.match_index < self.next_index, "next is behind match")
        invariant(len(self.inflight) <= self.window, "more appends in flight than allowed")
        invariant(
            not self.inflight or self.mode is REPLICATE, "appends are pipelined", mode=self.mode
        )
        invariant(
            not self.inflight or self.inflight[-1] < self.next_index, "an unsent append in flight"
        )
