"""Routes of the admin port that change a shard's members or leader, and one for nodes that join.

    GET  /v1/cluster                  the settings that all nodes share, for `quoit serve --join`
    POST /v1/shards/ID/operations     start an operation, or only plan it
    POST /v1/shards/ID/split          split the shard in two
    POST /v1/shards/ID/merge          merge the shard into the one with the slots below
    GET  /v1/shards/ID/operation      the newest operation that this node has started

Any node can split or merge a shard. Operations run on the shard's leader. Other nodes answer 421 with its
address, and the client repeats the request there."""

from typing import Protocol

import msgspec
from aiohttp import web

from quoit.base.errors import BadRequest, NotLeader
from quoit.cluster.changes import BeginMerge, BeginSplit
from quoit.cluster.member import Member
from quoit.cluster.membership import Operation, Plan, Request
from quoit.gateways.admin.answers import Wrong, as_json, asked, error, not_leader
from quoit.gateways.admin.proposing import proposed
from quoit.gateways.admin.routes import Route, errors
from quoit.runtime.nodes_file import ClusterView, view_of

__all__ = ["ShardRoutes", "shard_routes"]


class Host(Protocol):
    """The node behind the gateway."""

    @property
    def member(self) -> Member:
        """The node as a member of its cluster."""
        ...


class OperationWanted(msgspec.Struct, forbid_unknown_fields=True):
    """A change of a shard's members or leader.

    kind     add-replica, remove-replica, move or leader.
    node     The node that gets or loses the replica, or that should lead.
    source   For `move`, the node that loses its replica.
    dry_run  Only return the plan, and change nothing.
    """

    kind: str
    node: int
    source: int = 0
    dry_run: bool = False


class SplitWanted(msgspec.Struct, forbid_unknown_fields=True):
    """Where to split a shard.

    at  The first slot of the new shard; 0 gives each half about the same amount of data.
    """

    at: int = 0


class SplitView(msgspec.Struct):
    """A split that was decided. It happens within a second if the shard's leader is well, otherwise later.

    child  The new shard, which gets the upper slots.
    """

    shard: int
    child: int


class MergeWanted(msgspec.Struct, forbid_unknown_fields=True):
    """An empty object: a merge has no options."""


class MergeView(msgspec.Struct):
    """A merge that was decided. It happens within a second if both leaders are well, otherwise later.

    into  The shard that gets the slots and the data. `shard` ends.
    """

    shard: int
    into: int


class OperationView(msgspec.Struct):
    """An operation on a shard and its progress."""

    id: int
    kind: str
    shard: int
    node: int
    source: int
    state: str
    steps: list[tuple[str, int]]
    finished: int
    waits_for: str
    reason: str
    next: int


_ERRORS = errors(404, 409, 421, 503)


def shard_routes(host: Host) -> list[Route]:
    """The routes for operations on shards, and for joining."""
    routes = ShardRoutes(host)
    shard = "/v1/shards/{shard:[0-9]{1,18}}"
    return [
        Route("GET", "/v1/cluster", routes.cluster, "The settings that all nodes of the cluster share",
              answer=ClusterView),
        Route("GET", shard + "/operation", routes.progress,
              "The newest operation on the shard that this node has started", answer=OperationView,
              errors=_ERRORS),
        Route("POST", shard + "/operations", routes.begin, "Change the shard's members or leader",
              body=OperationWanted, answer=OperationView, status=202, errors=_ERRORS),
        Route("POST", shard + "/split", routes.split, "Split the shard in two", body=SplitWanted,
              answer=SplitView, status=202,
              errors={409: "the shard does not exist or cannot be split there; the message says why",
                      503: "the cluster's record cannot be changed now; nothing was done"}),
        Route("POST", shard + "/merge", routes.merge, "Merge the shard into the one with the slots below",
              body=MergeWanted, answer=MergeView, status=202,
              errors={409: "there is no such shard, or none below it; the message says why",
                      503: "the cluster's record cannot be changed now; nothing was done"}),
    ]  # fmt: skip


class ShardRoutes:
    """The handlers of the routes above."""

    def __init__(self, host: Host) -> None:
        self.host = host

    async def cluster(self, request: web.Request) -> web.Response:
        member = self.host.member
        return as_json(view_of(member.config, member.peers.nodes.values()))

    async def progress(self, request: web.Request) -> web.Response:
        operation = self.host.member.membership.operations.get(_shard(request))
        if operation is None:
            return error(404, "NO_OPERATION", "this node has started no operation on this shard")
        return as_json(_told(operation))

    async def begin(self, request: web.Request) -> web.Response:
        try:
            body = await asked(request, OperationWanted)
        except Wrong as wrong:
            return wrong.answer
        member = self.host.member
        shard = _shard(request)
        if shard not in member.shards.router.all_shards:
            return error(404, "NO_SUCH_SHARD", f"there is no shard {shard}")
        wanted = Request(kind=body.kind, shard=shard, node=body.node, source=body.source)
        try:
            if body.dry_run:
                return as_json(_planned(member.membership.plan(wanted)))
            return as_json(_told(member.membership.begin(wanted)), 202)
        except NotLeader as reason:
            return not_leader(f"shard {shard}", member.peers.nodes.get(reason.leader))
        except BadRequest as reason:
            return error(409, "REFUSED", str(reason))

    async def split(self, request: web.Request) -> web.Response:
        shard, member = _shard(request), self.host.member
        try:
            body = await asked(request, SplitWanted)
            await proposed(member, BeginSplit(shard, body.at))
        except Wrong as wrong:
            return wrong.answer
        state = member.cluster.state
        child = next(
            (one.child for one in state.splits if one.shard == shard), state.next_shard - 1
        )
        return as_json(SplitView(shard, child), 202)

    async def merge(self, request: web.Request) -> web.Response:
        shard, member = _shard(request), self.host.member
        below = member.cluster.state.below(shard)
        try:
            await asked(request, MergeWanted)
            await proposed(member, BeginMerge(shard))
        except Wrong as wrong:
            return wrong.answer
        # The earlier copy of the record may have been out of date. The new one lacks a shard that has ended.
        below = member.cluster.state.below(shard) or below
        return as_json(MergeView(shard, below.id if below is not None else 0), 202)


def _shard(request: web.Request) -> int:
    return int(request.match_info["shard"])


def _told(operation: Operation) -> OperationView:
    request = operation.request
    return OperationView(
        operation.id, request.kind, request.shard, request.node, request.source, operation.state,
        operation.steps, operation.step, operation.waits_for, operation.reason, operation.next,
    )  # fmt: skip


def _planned(plan: Plan) -> dict[str, object]:
    return {
        "kind": plan.request.kind, "shard": plan.request.shard, "node": plan.request.node,
        "source": plan.request.source, "voters": plan.members.voters,
        "learners": plan.members.learners, "steps": plan.steps, "against": plan.against,
        "notes": plan.notes,
    }  # fmt: skip
