"""Rounds: the numbered broadcasts of one leadership, and which of them a quorum has answered.

A follower's reply contains the number of the round. Only the leader knows when each round began, so nodes
never compare clocks.
"""

from collections import deque

__all__ = ["Rounds"]

_GRAINS = 512


class Rounds:
    """One term's rounds, numbered from 1. To save memory, not every round's start is recorded. A round
    without a record counts from an earlier start, which is safe. A leader steps down after two time-outs
    without a quorum, so the number of records is limited.

    current       the number of the newest round
    current_us    when it began
    acknowledged  the newest round that a quorum acknowledged; Invariant: never falls
    contact_us    when the newest recorded round with a quorum began, or the leadership; never falls
    """

    __slots__ = (
        "_grain_us", "_remembered_us", "_sent", "acknowledged", "contact_us", "current",
        "current_us",
    )  # fmt: skip

    def __init__(self, now_us: int, election_timeout_us: int) -> None:
        self._grain_us = election_timeout_us // _GRAINS
        self._remembered_us = now_us - self._grain_us
        self._sent: deque[tuple[int, int]] = deque(maxlen=4 * _GRAINS)
        self.current = 0
        self.current_us = -1
        self.acknowledged = 0
        self.contact_us = now_us

    def at(self, now_us: int) -> int:
        """The round for a message that is sent now. Messages of the same moment share a round."""
        return self.current if self.current_us == now_us else self.start(now_us)

    def start(self, now_us: int) -> int:
        """Start a new round and return its number."""
        self.note(self.current + 1, now_us)
        return self.current

    def note(self, round_number: int, now_us: int) -> None:
        """Round `round_number` starts now and is the newest."""
        self.current = round_number
        self.current_us = now_us
        if now_us - self._remembered_us >= self._grain_us:
            self._remembered_us = now_us
            self._sent.append((self.current, now_us))

    def quorum_reached(self, round_number: int) -> bool:
        """A quorum has acknowledged `round_number`. Return whether that is new."""
        if round_number <= self.acknowledged:
            return False
        self.acknowledged = round_number
        sent = self._sent
        while sent and sent[0][0] <= round_number:
            self.contact_us = max(self.contact_us, sent.popleft()[1])
        return True
