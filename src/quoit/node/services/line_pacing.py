"""Lets the lines of blocked clients (waiting.py) take turns when many of them have to ask a leader again.

After an election, all their keys and commands together may not fit into the queue to the new leader."""

from collections import Counter
from collections.abc import Callable, Iterable
from functools import cache

from quoit.node.dispatcher import Dispatcher
from quoit.node.links import Links
from quoit.node.services.waits import Line, Wait
from quoit.node.services.wanted_keys import NO_VERSION, burst_bytes_max, key_bytes

__all__ = ["LinePacing"]


class LinePacing:
    """See the module's docstring.

    _shards_of  gives the shards that have a command's keys
    _asked      leader -> the bytes of the keys that were chosen since its connection last drained
    """

    def __init__(
        self, links: Links, commands: Dispatcher, shards_of: Callable[[Wait], set[int]]
    ) -> None:
        self._links = links
        self._commands = commands
        self._shards_of = shards_of
        self._asked: Counter[int] = Counter()

    def drained(self, peer: int) -> None:
        """The connection to the peer has room again."""
        self._asked.pop(peer, None)

    def choose(self, lines: list[Line], waits: Iterable[Wait]) -> list[Line]:
        """Those of the lines whose keys and attempts fit into the queues to their leaders now, in the same
        order. The others stay due. They cannot starve, because those that asked longest ago get the room."""
        for peer in [peer for peer in self._asked if peer not in self._links.busy]:
            self.drained(peer)
        if not lines:
            return lines
        bytes_max, leader_for = burst_bytes_max(), cache(self._leader_for)
        # An attempt counts until it has its reply, because it may wait for a leader or be sent again.
        # Those that writes have woken do not count, because they could take all the room for ever.
        counted = {wait: None for wait in waits if wait.trying and wait.is_paced}
        under_way: Counter[int] = Counter()
        for wait in counted:
            under_way[leader_for(wait)] += wait.size
        chosen = set()
        for line in sorted(lines, key=lambda line: line.since_us):
            leader = self._commands.leader_of(line.place[0])
            if self._asked[leader] >= bytes_max:
                continue
            lookers = line.lookers if line.version == NO_VERSION else []
            attempts = {wait: leader_for(wait) for wait in lookers if wait not in counted}
            if any(under_way[target] >= bytes_max for target in attempts.values()):
                continue
            for wait, target in attempts.items():
                counted[wait], wait.is_paced = None, True
                under_way[target] += wait.size
            self._asked[leader] += key_bytes(line.key[1])
            chosen.add(line)
        return [line for line in lines if line in chosen]

    def _leader_for(self, wait: Wait) -> int:
        """A node to which the command's attempt goes, or 0 if it has to wait for a leader."""
        shards, leaders = self._shards_of(wait), self._commands.leaders
        return leaders.of(min(shards)) if leaders.first_unreachable(shards) is None else 0
