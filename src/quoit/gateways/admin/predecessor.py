"""Removes the node at whose address a new one joins, because that node has lost its disk.

Otherwise its shards would have one copy too few until `dead_after_s`, and its name would stay taken. The
checks are those of `quoit node remove`, and `quoit node recommission` undoes it. The request names the
old number, so that a copy of it that arrives late cannot remove the node that has joined with it.
"""

from functools import partial

import msgspec

from quoit.base.words import url_host
from quoit.cluster.changes import SetState
from quoit.cluster.fields import unfit_node
from quoit.cluster.member import Member
from quoit.cluster.state import DEAD, JOINING, REMOVED, ClusterState, NodeRecord
from quoit.gateways.admin.answers import Wrong, error
from quoit.gateways.admin.leaving import check_remove
from quoit.gateways.admin.proposing import agreed

__all__ = ["remove_predecessor"]


async def remove_predecessor(member: Member, number: int, new: NodeRecord) -> None:
    """Remove the node with this number if it has the host and peer port of `new`. Raises Wrong if that node
    still runs, or if a shard needs it."""
    old = member.cluster.state.node(number)
    if old is None or unfit_node(new):
        return  # The cluster decides whether the new node may join.
    same_place = (old.host, old.peer_port) == (new.host, new.peer_port)
    if same_place and old.state not in (JOINING, REMOVED):
        for to in (DEAD, REMOVED):
            await agreed(member, partial(_step, member, old, to))


def _step(member: Member, old: NodeRecord, to: str, state: ClusterState) -> SetState:
    now = state.node(old.id)
    if now is not None and now.state == REMOVED:
        # Another request was faster. Calling the node dead would take it back.
        return SetState(old.id, REMOVED)
    if old.id == member.config.node_id or old.id in member.links.connected:
        text = f"{old.name} still runs at {url_host(old.host)}:{old.peer_port}; nothing was changed"
        raise Wrong(error(503, "NOT_YET", text))
    check_remove(member, state, msgspec.structs.replace(old, state=DEAD))
    return SetState(old.id, to)
