"""Leadership transfer (Ongaro's thesis, section 3.10): the leader brings a follower up to date, then tells it
to campaign (`hand_over` in each protocol's replication.py).

Voters support that follower although they still hear from their leader, and its request for votes may arrive
very late. So the lease ends before the follower is told, and stays revoked for the rest of the term even if
the transfer fails.
"""

from quoit.base.ids import NodeId
from quoit.quorum.core import LEADER, SharedCore

__all__ = ["begin", "expire"]


def begin(core: SharedCore, to: NodeId, now_us: int) -> bool:
    """Start to hand leadership to `to`. Proposals are refused until it has taken over or the time is up.
    False: this replica does not lead, `to` cannot, or this transfer is under way."""
    if core.role != LEADER or to not in core.progress or to not in core.members.voters:
        return False
    if to == core.transfer_to:
        return False  # To begin it again would keep it from ever failing.
    core.lease.revoked = True
    core.transfer_to = to
    core.transfer_deadline_us = now_us + core.config.election_timeout_us
    core.trace("transfer", node=core.id, term=core.term, to=to)
    return True


def expire(core: SharedCore, now_us: int) -> None:
    """Continue to lead if the follower has not taken over in time."""
    if core.transfer_to and now_us >= core.transfer_deadline_us:
        core.trace("transfer_aborted", node=core.id, term=core.term, to=core.transfer_to)
        if core.transfer_to in core.progress:
            core.progress[core.transfer_to].missed_us = now_us
        core.transfer_to = 0
