"""Removes the node at whose address a new one joins, because that node has lost its disk.

Otherwise its shards would have one copy too few until `dead_after_s`, and its name would stay taken. The
checks are those of `quoit node remove`, and `quoit node recommission` undoes it. The request names the
old number, so that a copy of it that arrives late cannot remove the node that has joined with it.
"""

from collections.abc import Awaitable, Callable
from contextlib import suppress
from functools import partial

import msgspec
from aiohttp import web

from quoit.base.words import url_host
from quoit.cluster.changes import Join, NotYet, Refused, SetState
from quoit.cluster.fields import unfit_node
from quoit.cluster.member import Member
from quoit.cluster.rules import change_cluster
from quoit.cluster.state import DEAD, JOINING, REMOVED, ClusterState, NodeRecord
from quoit.gateways.admin.answers import Wrong, error
from quoit.gateways.admin.leaving import check_remove, shards_on
from quoit.gateways.admin.proposing import agreed

__all__ = ["check_namesake", "remove_predecessor", "with_removal"]


class _Moved(Exception):
    """A newer copy of the record has the old node at another address, so it has not lost its disk."""


def check_namesake(member: Member, new: NodeRecord) -> None:
    """Raise Wrong if the join of `new` would remove a node that a shard may need. The record's rules remove
    a joining node with the same name and address, but cannot know whether it has got replicas by hand."""
    state = member.cluster.state
    try:
        after = change_cluster(state, Join(new), member.clock.wall_ms())
    except (NotYet, Refused):
        return  # The cluster decides whether the new node may join.
    removed = {node.id for node in after.nodes if node.state == REMOVED}
    for old in state.nodes:
        if old.state == JOINING and old.id in removed:
            # It no longer runs, so it may go with its replicas unless a quorum needs them.
            dead = msgspec.structs.replace(old, state=DEAD)
            check_remove(member, state, dead if shards_on(member, old.id) else old)


async def remove_predecessor(
    member: Member, number: int, new: NodeRecord, check_again: Callable[[], Awaitable[None]]
) -> None:
    """Remove the node with this number if it has the host and peer port of `new`. Raises Wrong if that node
    still runs, or if a shard needs it. `check_again` raises Wrong if the request may no longer go on."""
    old = member.cluster.state.node(number)
    if old is None or unfit_node(new):
        return  # The cluster decides whether the new node may join.
    if _place(old) == _place(new) and old.state not in (JOINING, REMOVED):
        with suppress(_Moved):
            await agreed(member, partial(_step, member, old, DEAD))
            # If this node has stood still, the old one may have returned without being connected to it yet.
            await check_again()
            await agreed(member, partial(_step, member, old, REMOVED))


def with_removal(answer: web.Response, member: Member, old: NodeRecord | None) -> web.Response:
    """The error response of a join, corrected if its predecessor was declared dead or removed meanwhile.
    `old` is the entry that this node had before."""
    if old is None or old.state == REMOVED:
        return answer
    now = member.cluster.state.node(old.id)
    if now is None or now.state == old.state:
        return answer
    if now.state in (DEAD, REMOVED) and isinstance(answer.body, bytes):
        what = "removed" if now.state == REMOVED else "declared dead"
        body = msgspec.json.decode(answer.body)
        text = body["error"]["message"]
        body["error"]["message"] = text.replace(
            "nothing was changed", f"only {old.name} was {what}"
        )
        answer.body = msgspec.json.encode(body)
    return answer


def _place(node: NodeRecord) -> tuple[str, int]:
    return node.host, node.peer_port


def _step(member: Member, old: NodeRecord, to: str, state: ClusterState) -> SetState:
    now = state.node(old.id)
    if now is not None and now.state == REMOVED:
        # Another request was faster. Calling the node dead would take it back.
        return SetState(old.id, REMOVED)
    if now is not None and _place(now) != _place(old):
        raise _Moved
    if old.id == member.config.node_id or old.id in member.links.connected:
        text = f"{old.name} still runs at {url_host(old.host)}:{old.peer_port}; nothing was changed"
        raise Wrong(error(503, "NOT_YET", text))
    check_remove(member, state, msgspec.structs.replace(old, state=DEAD))
    return SetState(old.id, to)
