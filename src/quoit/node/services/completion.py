"""Tells the participants how a transaction has ended, once its coordinator knows that (coordinator.py).

An abort is sent only once, because a participant that misses it asks. A commit is repeated until all have
confirmed it. Only then may the home delete its decision, because no decision means an abort.
"""

from functools import partial

import msgspec

from quoit.node.dispatcher import Dispatcher
from quoit.node.links import Links
from quoit.node.services.participant import PARTICIPANT, Done, End, run_step
from quoit.node.shards import Shards
from quoit.shard.chores import begin_chore
from quoit.shard.intents import FORGET, Forget, Id, decision_key
from quoit.shard.replica import Replica
from quoit.wire import resp

__all__ = ["Completion"]

_REPEAT_US = 200_000
"""How often participants are told of a commit until they confirm it."""


class Committed(msgspec.Struct):
    """What this node knows of a committed transaction that is still in the home's data.

    told_us     when the participants were told last
    confirmed   those that have confirmed it (an ordered set)
    forgetting  whether the decision is being deleted
    """

    told_us: int
    confirmed: dict[int, None] = {}
    forgetting: bool = False


class Completion:
    """Completes the transactions of the homes that this node leads.

    committed  those whose decision is still in their home's data
    """

    def __init__(self, links: Links, shards: Shards, commands: Dispatcher) -> None:
        self.links = links
        self.shards = shards
        self.commands = commands
        self.committed: dict[Id, Committed] = {}

    def abort(self, name: Id, asked: list[int]) -> None:
        """Tell the shards that were asked for locks that the transaction is aborted."""
        for shard in asked:
            self._send(End(shard, name, False))

    def confirmed(self, message: Done) -> None:
        """Note that a participant has written its part."""
        committed = self.committed.get(message.id)
        if committed is not None:
            committed.confirmed[message.shard] = None

    def leave(self, home: int) -> None:
        """Leave the shard's transactions to its next leader."""
        for name in [name for name in self.committed if name[0] == home]:
            del self.committed[name]

    def tell(self, name: Id, others: list[int], now_us: int) -> None:
        """Tell the participants that have not confirmed it that the transaction is committed."""
        committed = self.committed.setdefault(name, Committed(now_us))
        committed.told_us = now_us
        for shard in others:
            if shard not in committed.confirmed:
                self._send(End(shard, name, True))

    def go_on(self, replica: Replica, now_us: int) -> None:
        """Delete the decisions that everybody has confirmed, and repeat the others."""
        finished = []
        for name, others in replica.locks.decisions.items():
            committed = self.committed.get(name)
            if committed is None or now_us >= committed.told_us + _REPEAT_US:
                self.tell(name, others, now_us)
                # A shard can only end when it has no intents, so it has written its part.
                ended = [shard for shard in others if self.shards.has_ended(shard)]
                self.committed[name].confirmed.update(dict.fromkeys(ended))
            committed = self.committed[name]
            if not committed.forgetting and all(one in committed.confirmed for one in others):
                committed.forgetting = True
                finished.append(name)
        if finished:
            step = Forget([decision_key(replica.id, name) for name in finished])
            forgotten = partial(self._forgotten, finished)
            write = partial(run_step, self.commands, replica, FORGET, step, forgotten)
            begin_chore(replica, write, partial(forgotten, b""))

    def _forgotten(self, finished: list[Id], reply: bytes) -> None:
        for name in finished:
            if reply == resp.OK:
                self.committed.pop(name, None)
            elif name in self.committed:
                self.committed[name].forgetting = False

    def _send(self, message: End) -> None:
        """Send the message to its shard's leader, if there is one."""
        if self.commands.leaders.is_reachable(message.shard):
            self.links.send(self.commands.leader_of(message.shard), PARTICIPANT, message)
