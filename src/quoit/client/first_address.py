"""The return to the first address, for clients that accept old data (max_age.py).

The first address is the nearest one, so some time after a failure, the pool prefers it again. Its node may be
cut off from the others, though. So the logins there are a trial: they ask for CLUSTER INFO, and go on to the
next node if the answer is bad or the login is refused.
"""

from collections.abc import Iterator

import redis

from quoit.client.clock import real_s
from quoit.client.interrupts import is_own
from quoit.client.rule import has_subscriber

__all__ = ["CUT_OFF", "Order", "Trial"]

CUT_OFF = "the first node does not know a leader for each shard."
"""The text of the error with which a trial fails."""
_RETURN_S = 30.0
"""After this time, a client that accepts old data tries its first address again."""


class Order:
    """The order in which new connections try the addresses.

    on_trial  the first address while the pool tries to return to it; otherwise None
    _given    the addresses as the program gave them
    _order    the same addresses, the preferred one first
    _moved_s  when the preferred address was last passed over, or a trial began
    """

    def __init__(self, hosts: tuple[tuple[str, int], ...]) -> None:
        self._given = self._order = hosts
        self._moved_s = 0.0
        self.on_trial: tuple[str, int] | None = None

    def __iter__(self) -> Iterator[tuple[str, int]]:
        """Iterate in the present order, even if another thread changes the order meanwhile."""
        return iter(self._order)

    def pass_over(self, host: tuple[str, int]) -> None:
        """Move `host` to the end if it is the preferred address."""
        order = self._order
        if order[0] == host:
            self._order = (*order[1:], host)
            self.on_trial = None
            self._moved_s = real_s()

    def nearest(self) -> tuple[str, int]:
        """The address at which an open connection should be. Some time after a failure, one caller gets the
        first address that was given. The others stay until that has passed its trial, because it may hang."""
        first, order = self._given[0], self._order
        if order[0] == first and self.on_trial is None:
            return first
        if real_s() >= self._moved_s + _RETURN_S:
            self._moved_s = real_s()
            self.on_trial = first
            # The present node comes next, because the second address may be cut off with the first.
            self._order = (first, *(host for host in order if host != first))
            return first
        return next(host for host in order if host != first)

    def returned(self) -> None:
        """The first address has passed its trial."""
        self._order, self.on_trial = self._given, None


class Trial:
    """A mixin for the connections of nodes.py, which checks the first address during a login.

    _is_trial  whether the present login returns to the first address, and has yet to check that node
    """

    hosts: Order
    host: str
    port: int
    _is_trial = False
    _unread: float

    def _addresses(self) -> list[tuple[str, int]]:
        """The addresses to try, in order. A subscriber subscribes again before it could check the first
        address, and would stay there even if that node is cut off. So it tries one on trial last."""
        unchecked = self.hosts.on_trial
        if unchecked is not None and has_subscriber(self):
            return sorted(self.hosts, key=lambda host: host == unchecked)
        return list(self.hosts)

    def _begin_trial(self) -> bool:
        """Whether to send CLUSTER INFO now. A subscriber that has subscribed again cannot."""
        is_trial, self._is_trial = self._is_trial, False
        return is_trial and self._unread >= 0

    def _end_trial(self, info: object) -> None:
        """Raise ConnectionError if the reply to CLUSTER INFO shows that the node may be cut off. It would
        accept PUBLISH and SUBSCRIBE, but reach only its own site. A refusal shows nothing."""
        if "cluster_state:fail" in repr(info):
            raise redis.ConnectionError(CUT_OFF)
        self.hosts.returned()

    def _fails_trial(self, refusal: Exception) -> bool:
        """Whether to go on with the next node, because the first address has refused the login that returns
        to it. A node that is cut off knows neither new passwords nor new rights."""
        if not self._is_trial or is_own(refusal):
            return False
        self.hosts.pass_over((self.host, self.port))
        return True
