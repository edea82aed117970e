"""A job as people see it: its progress, its speed, the time left, and what limits it."""

from collections.abc import Sequence

import msgspec

from quoit.cluster.messages import OperationRequest
from quoit.cluster.observed import Observed, copied
from quoit.cluster.state import ClusterState, Job, Settings

__all__ = ["JobView", "job_view"]


class JobView(msgspec.Struct, frozen=True, kw_only=True):
    """A job and its progress.

    node        Name of the node that the job is about; empty if there is none.
    steps       Number of steps.
    done        Number of finished steps.
    copies      Number of replicas that the plan copies.
    copies_min  The fewest copies with which any plan could reach this placement.
    bytes       Estimate of the bytes to copy, made when the job began.
    moved       Bytes sent so far. They include new writes, and data that had to be sent again.
    bytes_min   Bytes that were necessary: the exact size of each copied shard when its copy began.
    over        `moved` divided by `bytes_min`; 0 if nothing has been copied.
    rate        Bytes per second since the job began.
    eta_s       Seconds left at this rate; -1 if unknown, or if the job is held back and no operation runs.
    now         The running operations.
    limited_by  What the job waits for, or what limits its speed; empty if it has ended.
    log         Pairs of Unix time in milliseconds and text; only the newest job has them.
    """

    id: int
    kind: str
    state: str
    node: str
    steps: int
    done: int
    copies: int
    copies_min: int
    bytes: int
    moved: int
    bytes_min: int
    over: float
    rate: float
    eta_s: int
    begun_ms: int
    ended_ms: int
    reason: str
    now: list[str]
    limited_by: list[str]
    log: list[tuple[int, str]]


def job_view(
    state: ClusterState,
    job: Job,
    now_ms: int,
    seen: Observed | None = None,
    why: Sequence[str] = (),
) -> JobView:
    """The job with its progress. `seen` and `why` come from the rebalancer that runs the job. Without
    them, the view contains only what the record says."""
    running = job.state == "running"
    seen = seen if seen is not None and running else Observed()
    sent, size = copied(job.steps, seen)
    moved, least = job.moved + sent, job.bytes_min + size
    # The record's time can be ahead of this node's clock. The job's duration is unknown then.
    seconds = ((now_ms if running else job.ended_ms) - job.begun_ms) / 1000
    node = state.node(job.node)
    shards = {step.shard for step in job.steps}
    running_now = [request for shard, request in seen.under_way().items() if shard in shards]
    eta_s = -1 if seconds <= 0 or (why and not running_now) else _eta(job, moved, seconds)
    return JobView(
        id=job.id,
        kind=job.kind,
        state=job.state,
        node=node.name if node is not None else "",
        steps=job.total,
        done=job.finished,
        copies=job.copies,
        copies_min=job.copies_min,
        bytes=job.bytes,
        moved=moved,
        bytes_min=least,
        over=moved / least if least else 0.0,
        rate=moved / seconds if seconds > 0 else 0.0,
        eta_s=eta_s if running else 0,
        begun_ms=job.begun_ms,
        ended_ms=job.ended_ms,
        reason=job.reason,
        now=[_doing(request, seen) for request in running_now],
        limited_by=_limits(state.settings, list(why), running_now) if running else [],
        log=list(job.log),
    )


def _eta(job: Job, moved: int, seconds: float) -> int:
    """The seconds left, computed from bytes while there are bytes to copy, otherwise from steps."""
    left = job.bytes - moved
    if left > 0 and moved > 0:
        return round(left * seconds / moved)
    if job.finished:
        return round(len(job.steps) * seconds / job.finished)
    return -1


def _doing(request: OperationRequest, seen: Observed) -> str:
    report = seen.shards.get(request.shard)
    what = {
        "move": f"shard {request.shard}: node {request.source} -> node {request.node}",
        "add-replica": f"shard {request.shard}: adding a replica on node {request.node}",
        "remove-replica": f"shard {request.shard}: removing the replica from node {request.node}",
        "leader": f"shard {request.shard}: transferring the leadership to node {request.node}",
    }.get(request.kind, f"shard {request.shard}: {request.kind}")
    return f"{what}, waiting for {report.waits_for}" if report and report.waits_for else what


def _limits(settings: Settings, why: list[str], running_now: list[OperationRequest]) -> list[str]:
    if any(request.kind != "remove-replica" for request in running_now):
        why.append(f"rebalance_bytes_per_s is {settings.rebalance_bytes_per_s} for each node")
    return list(dict.fromkeys(why))  # Several steps can wait for the same node.
