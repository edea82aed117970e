"""Routes of the admin port for the placement of replicas and for the jobs that move them.

    GET  /v1/ring                   where replicas should be, and each node's share
    GET  /v1/ring.svg               the same as a picture
    GET  /v1/ring/plan              which replicas a rebalance would move
    POST /v1/ring/apply             start a job that moves them
    POST /v1/ring/revert            start a job that undoes another one
    GET  /v1/jobs, /v1/jobs/ID      all jobs; one job with its progress
    POST /v1/jobs/ID/cancel         cancel a job

Only the meta shard's leader knows plans and the progress of jobs. Other nodes answer 421 with its address,
and the client repeats the request there.
"""

from typing import Any, Protocol

import msgspec
from aiohttp import web

from quoit.base.slots import META_SHARD
from quoit.base.words import shard_text
from quoit.cluster.changes import Change, NotYet, Plain, Refused
from quoit.cluster.decide import undecided
from quoit.cluster.jobs import JobView, job_view
from quoit.cluster.member import Member
from quoit.cluster.observed import Observed
from quoit.cluster.planning import begin_plan, begin_revert, cancel_job, preview
from quoit.cluster.state import ClusterState, holders
from quoit.gateways.admin.answers import Wrong, as_json, asked, error, not_leader
from quoit.gateways.admin.proposing import agreed, proposed
from quoit.gateways.admin.routes import Route, errors
from quoit.placement.picture import ring_picture
from quoit.placement.plan import Step
from quoit.placement.shard_map import ShardMap, ShardRange
from quoit.placement.show import NodeRow, node_rows

__all__ = ["RingRoutes", "observed", "ring_routes"]


class Host(Protocol):
    """The node behind the gateway."""

    @property
    def member(self) -> Member:
        """The node as a member of its cluster."""
        ...


class Revert(msgspec.Struct, forbid_unknown_fields=True):
    """The job to undo.

    job  Its number, or 0 for the newest job that can be undone.
    """

    job: int = 0


class Nothing(msgspec.Struct, forbid_unknown_fields=True):
    """An empty object, `{}`. The body of every POST must be JSON."""


class RingView(msgspec.Struct):
    """The wanted placement. Only the meta shard's leader knows the sizes of shards. Other nodes return 0."""

    epoch: int
    nodes: list[NodeRow]
    shards: tuple[ShardRange, ...]
    merges: tuple[int, ...]
    """The shards that are being merged into the ones below them."""


class PlanView(msgspec.Struct):
    """What a rebalance would do now.

    copies_min  The number of replicas that any plan would have to copy at least.
    bytes_min   The number of bytes that any plan would have to copy at least.
    job         The number of the running job, or 0 if there is none.
    undecided   Why a job may soon begin by itself, or a decommissioned node is not removed yet. Empty if a
                job is running or nothing will happen.
    waits_for   What holds up the running job, the next one, or the removal of a decommissioned node.
    """

    steps: tuple[Step, ...]
    copies: int
    copies_min: int
    bytes: int
    bytes_min: int
    leaders: int
    job: int
    undecided: str
    waits_for: list[str]


class Begun(msgspec.Struct):
    """The job that was started.

    job  Its number, or 0 if there was nothing to do.
    """

    job: int


_CHANGES = errors(409, 421, 503, 504)
_JOB = errors(404, 409, 421, 503, 504)


def ring_routes(host: Host) -> list[Route]:
    """The routes for placement and jobs."""
    routes = RingRoutes(host)
    return [
        Route("GET", "/v1/ring", routes.ring, "The wanted placement, and each node's share",
              answer=RingView, errors=errors(503)),
        Route("GET", "/v1/ring.svg", routes.picture, "The placement as a picture", answer="image/svg+xml"),
        Route("GET", "/v1/ring/plan", routes.plan, "What a rebalance would move now",
              answer=PlanView, errors=_CHANGES),
        Route("POST", "/v1/ring/apply", routes.apply, "Start a job that carries out the plan",
              body=Nothing, answer=Begun, status=202, errors=_CHANGES),
        Route("POST", "/v1/ring/revert", routes.revert, "Undo a job: move the replicas back",
              body=Revert, answer=Begun, status=202, errors=_CHANGES),
        Route("GET", "/v1/jobs", routes.jobs, "The 20 newest jobs", answer=list[JobView]),
        Route("GET", "/v1/jobs/{job:[0-9]{1,18}}", routes.job, "One job; only the newest one has a log",
              {"live": "return 421 unless this node knows the job's progress"}, answer=JobView,
              errors=_JOB),
        Route("POST", "/v1/jobs/{job:[0-9]{1,18}}/cancel", routes.cancel,
              "Cancel a job; replicas that it has moved stay where they are", body=Nothing, answer=JobView,
              errors=_JOB),
    ]  # fmt: skip


def _refused(reason: Refused) -> web.Response:
    if isinstance(reason, NotYet):
        return error(503, "NOT_YET", str(reason))
    return error(409, "REFUSED", str(reason))


def _no_such_job(state: ClusterState, request: web.Request) -> web.Response:
    known = f"the newest is {state.jobs[-1].id}" if state.jobs else "there has been none yet"
    text = f"there is no job {request.match_info['job']}; {known}"
    return error(404, "NO_SUCH_JOB", text)


def observed(member: Member) -> Observed:
    """What the meta shard's leader observes. Raises Wrong on other nodes."""
    if not member.cluster.leads:
        leader = member.commands.leader_of(META_SHARD)
        # This node may lead the shard and not serve yet.
        known = member.peers.nodes.get(leader) if leader != member.config.node_id else None
        raise Wrong(not_leader(shard_text(META_SHARD), known))
    seen: Observed = member.rebalancer.observed(member.clock.now_us())
    return seen


class RingRoutes:
    """The handlers of the routes above."""

    def __init__(self, host: Host) -> None:
        self.host = host

    def _map(self) -> ShardMap:
        state = self.host.member.cluster.state
        if not state.shards:
            raise Wrong(error(503, "NO_RECORD", "the cluster has no record yet; try again soon"))
        return ShardMap.of(state.shards, state.epoch)

    async def ring(self, request: web.Request) -> web.Response:
        state = self.host.member.cluster.state
        try:
            shards = self._map()
        except Wrong as wrong:
            return wrong.answer
        # Only the meta shard's leader knows the sizes of shards.
        leads = self.host.member.cluster.leads
        sizes = observed(self.host.member).sizes if leads else {}
        rows = node_rows(shards, holders(state), self._factor(), sizes)
        # Nodes that are dead, leaving or removed have no share, but they may still have replicas.
        names = {node.id: node.name for node in state.nodes}
        rows = [msgspec.structs.replace(row, name=names.get(row.id, row.name)) for row in rows]
        return as_json(RingView(state.epoch, rows, state.shards, state.merges))

    def _factor(self) -> int:
        state = self.host.member.cluster.state
        factor: int = state.settings.replication_factor
        return min(factor, max(1, len(holders(state))))

    async def picture(self, request: web.Request) -> web.Response:
        try:
            text = ring_picture(self._map(), holders(self.host.member.cluster.state))
        except Wrong as wrong:
            return wrong.answer
        return web.Response(text=text, content_type="image/svg+xml")

    async def plan(self, request: web.Request) -> web.Response:
        try:
            state, seen = self.host.member.cluster.state, observed(self.host.member)
            found = preview(state, seen)
        except Wrong as wrong:
            return wrong.answer
        except Refused as reason:
            return _refused(reason)
        running = state.running()
        return as_json(
            PlanView(
                found.steps, found.copies, found.copies_min, found.bytes, found.bytes_min,
                len(found.leaders), running.id if running is not None else 0,
                "" if running is not None else undecided(state, seen),
                list(self.host.member.rebalancer.why),
            )
        )  # fmt: skip

    async def apply(self, request: web.Request) -> web.Response:
        def begin(state: ClusterState, seen: Observed, _: Nothing) -> Change:
            change = begin_plan(state, seen)
            if seen.lacks_loads:
                # The plan might count on a disk that hangs.
                raise NotYet("some nodes have not reported their load yet; try again soon")
            return change

        return await self._begin(request, Nothing, begin)

    async def revert(self, request: web.Request) -> web.Response:
        return await self._begin(
            request, Revert, lambda state, seen, body: begin_revert(state, seen, body.job)
        )

    async def _begin(self, request: web.Request, shape: Any, begin: Any) -> web.Response:
        member = self.host.member
        try:
            body = await asked(request, shape)
            before = {job.id for job in member.cluster.state.jobs}
            await proposed(member, begin(member.cluster.state, observed(self.host.member), body))
        except Wrong as wrong:
            return wrong.answer
        except Refused as reason:
            return _refused(reason)
        state = member.cluster.state
        new = [job for job in state.jobs if job.id not in before]
        return as_json(Begun(new[-1].id if new else 0), 202)

    async def jobs(self, request: web.Request) -> web.Response:
        member = self.host.member
        now_ms = member.clock.wall_ms()
        state = member.cluster.state
        return as_json([job_view(state, job, now_ms, *self._now()) for job in state.jobs])

    def _now(self) -> tuple[Observed | None, list[str]]:
        member = self.host.member
        if not member.cluster.leads:
            return None, []
        return observed(self.host.member), list(member.rebalancer.why)

    async def job(self, request: web.Request) -> web.Response:
        member = self.host.member
        state = member.cluster.state
        job = state.job(int(request.match_info["job"]))
        if job is None:
            return _no_such_job(state, request)
        try:
            if "live" in request.query:
                observed(self.host.member)
        except Wrong as wrong:
            return wrong.answer
        return as_json(job_view(state, job, member.clock.wall_ms(), *self._now()))

    async def cancel(self, request: web.Request) -> web.Response:
        member = self.host.member
        number = int(request.match_info["job"])
        try:
            await asked(request, Nothing)

            def end(state: ClusterState) -> Plain:
                return cancel_job(state, observed(self.host.member), number, "cancelled by request")

            await agreed(member, end)
        except Wrong as wrong:
            return wrong.answer
        state = member.cluster.state
        job = state.job(number)
        return as_json(job_view(state, job, 0)) if job is not None else _no_such_job(state, request)
