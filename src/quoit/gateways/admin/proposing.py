"""Changes the cluster's record for an HTTP request. Any node can do this."""

import asyncio
from collections.abc import Callable

from aiohttp import web

from quoit.cluster.changes import STALE, Change, Guarded, NotYet, Plain, Raise, encode_change
from quoit.cluster.member import Member
from quoit.cluster.record import UNKNOWN, Proposal
from quoit.cluster.rules import require_readable
from quoit.cluster.state import ClusterState
from quoit.gateways.admin.answers import Wrong, error

__all__ = ["agreed", "catch_up", "no_record", "proposed"]

_PATIENCE_S = 5.0
_LOOK_AGAIN_S = 0.05


def no_record(member: Member) -> web.Response:
    """The error response of a node that has no copy of the cluster's record yet."""
    if missing := member.status().missing_founders:
        text = f"this cluster is new, and begins when {', '.join(missing)} and this node have met"
        return error(503, "NOT_YET", f"{text}; nothing was changed")
    return error(503, "NOT_YET", "the cluster has no record yet; try again in a second")


async def proposed(member: Member, change: Change) -> Proposal:
    """Apply `change` to the record. Raises Wrong if it was not applied, or if the outcome is unknown."""
    proposal, stale = await _once(member, change)
    if stale:
        raise Wrong(error(503, "NOT_YET", f"{proposal.outcome}; nothing was done, try again"))
    return proposal


async def agreed(member: Member, judge: Callable[[ClusterState], Plain]) -> Proposal:
    """Let `judge` derive a change from this node's copy of the record, and apply it only if the record is
    still at the same version. If it has changed, wait for the newer copy and start again.

    Raises Wrong as `proposed` does, and whatever `judge` raises."""
    loop = asyncio.get_running_loop()
    deadline = loop.time() + _PATIENCE_S
    while True:
        state: ClusterState = member.cluster.state
        proposal, stale = await _once(member, Guarded(state.version, judge(state)))
        if not stale:
            return proposal
        await asyncio.sleep(_LOOK_AGAIN_S)
        # The node may have stood still in this pause, and a late attempt could undo a newer change.
        if loop.time() > deadline:
            raise Wrong(
                error(503, "NOT_YET", "others keep changing the cluster's record; nothing was done")
            )


async def catch_up(member: Member) -> None:
    """Bring this node's copy of the record up to date, by a change without effect. Raises Wrong with the
    status 503 if that fails."""
    try:
        proposal = await proposed(member, Raise(0))
        if member.cluster.state.version >= proposal.version:
            return
    except Wrong as wrong:
        if wrong.answer.status == 409:
            return  # The record's leader has a release without levels, and cannot read this change.
        if wrong.answer.status == 503:
            raise
    text = "this node could not get the cluster's newest record; try again"
    raise Wrong(error(503, "NOT_YET", text))


async def _once(member: Member, change: Change) -> tuple[Proposal, bool]:
    """Propose the change once. Returns the proposal, and whether it failed because the record has another
    version than expected."""
    if not member.cluster.state.nodes:
        raise Wrong(no_record(member))
    try:
        require_readable(
            member.cluster.state, change.change if isinstance(change, Guarded) else change
        )
    except NotYet as reason:
        raise Wrong(error(503, "NOT_YET", f"{reason}; nothing was changed")) from None
    try:
        encode_change(change)
    except OverflowError:
        text = "a number does not fit into 64 bits; nothing was changed"
        raise Wrong(error(400, "BAD_REQUEST", text)) from None
    future: asyncio.Future[str] = asyncio.get_running_loop().create_future()

    def done(outcome: str) -> None:
        # A cancelled handler has cancelled the future. Setting a result then would raise an exception in the
        # node's turn and stop the node.
        if not future.done():
            future.set_result(outcome)

    proposal: Proposal = member.cluster.propose(change, done)
    proposal.be_patient()
    outcome = await future
    if not outcome:
        return proposal, False
    if proposal.refused and outcome.startswith(STALE):
        return proposal, True
    if proposal.refused:
        raise Wrong(error(409, "REFUSED", outcome))
    if outcome == UNKNOWN:
        text = "the outcome is unknown, so the change may have been applied; check before you repeat it"
        raise Wrong(error(504, "MAYBE_APPLIED", text))
    raise Wrong(error(503, "NO_LEADER", f"the cluster's record cannot be changed now: {outcome}"))
