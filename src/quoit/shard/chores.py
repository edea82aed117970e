"""Holds back the writes that a leader begins by itself until they can be committed.

With write-all, an entry stays open while any voter is away, and stops all reads if the leader fails, too.
A *chore*, such as the deletion of an expired key, is not urgent enough to risk that. Heartbeats do
not show whether a voter stores entries, because its disk may hang, or it may have died since the last one.
So a chore first waits until another entry is committed. If none is under way, the leader adds an empty one,
which stops no reads if it stays open (Paxos.readable).
"""

from collections.abc import Callable
from typing import TYPE_CHECKING

import msgspec

from quoit.quorum.agreement import EMPTY

if TYPE_CHECKING:
    from quoit.shard.replica import Replica

__all__ = ["Chore", "begin_chore", "give_up_chores", "review_chores"]


class Chore(msgspec.Struct):
    """A write that waits until the entry at `index` is applied, at most until `deadline_us`. `epoch` is that
    of the shard's slots when it began to wait. For `run` and `give_up`, see `begin_chore`."""

    run: Callable[[], None]
    give_up: Callable[[], None]
    epoch: int
    deadline_us: int
    index: int = 0


def begin_chore(
    replica: "Replica", run: Callable[[], None], give_up: Callable[[], None] = lambda: None
) -> None:
    """Let a replica that serves call `run` as soon as it may propose an entry of its own. With majorities,
    that is at once. It calls `give_up` instead if it waits too long, stops serving, or its slots change."""
    host = replica.host
    needs_all = host.config.quorum == "all" and len(replica.core.members.voters) > 1
    # A full log needs its room for deletions. A change of slots waits for a log without open entries.
    if needs_all and host.has_room and not replica.splitting:
        now_us = host.clock.now_us()
        chore = Chore(run, give_up, replica.state.epoch, now_us + host.outcome_wait_us)
        _await_entry(replica, chore, now_us)
    else:
        run()


def _await_entry(replica: "Replica", chore: Chore, now_us: int) -> None:
    core = replica.core
    if core.commit_index == core.last_index and core.takes_proposals():
        core.propose(b"", now_us, EMPTY)
    if replica.state.applied_index == core.last_index:
        chore.give_up()  # The leader is handing over.
        return
    chore.index = core.last_index
    replica.chores.append(chore)
    replica.wake()


def review_chores(replica: "Replica", now_us: int) -> None:
    """Run the chores whose entries are applied, and give up those that have waited in vain."""
    core, state = replica.core, replica.state
    chores, replica.chores = replica.chores, []
    for chore in chores:
        if chore.epoch != state.epoch:
            chore.give_up()
        elif state.applied_index < chore.index or not replica.serving():
            if now_us < chore.deadline_us:
                replica.chores.append(chore)
            else:
                chore.give_up()
        elif core.hears(core.members.voters, now_us):
            chore.run()
        else:
            # One voter has left while the entry waited for another one.
            _await_entry(replica, chore, now_us)


def give_up_chores(replica: "Replica") -> None:
    """The replica no longer serves."""
    chores, replica.chores = replica.chores, []
    for chore in chores:
        chore.give_up()
