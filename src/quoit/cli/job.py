"""`quoit job` shows the jobs that move replicas, follows their progress, and cancels them."""

import sys
import time
from collections.abc import Callable
from typing import Annotated, Any

import typer

from quoit.base.words import count
from quoit.cli.admin_client import AdminError, ask
from quoit.cli.cluster_client import (
    DEFAULT,
    Admin,
    AsJson,
    ask_cluster,
    entries,
    recommissioned_text,
    since,
    size,
)
from quoit.cli.columns import aligned
from quoit.cli.shared import FAILED, NOT_FOUND, fail, new_app, print_json, run_app

__all__ = ["Wait", "follow", "follow_about", "main"]

app = new_app("Follow the jobs that move replicas. Example: quoit job wait", group=True)

Number = Annotated[int, typer.Argument(help="The job's number; 0 means the newest.")]
Wait = Annotated[bool, typer.Option("--wait/--no-wait", help="Show progress until the job ends.")]

_POLL_S = 0.3
_BEGIN_S = 60.0
_SPREAD_S = 3.0
"""How long a new job may take to reach the node that is asked."""
_STILL_S = 3.0
"""After this time without progress, a command says what the cluster waits for."""


class Waiting:
    """Tells people why nothing happens, once for each reason.

    since  when there was progress last
    told   the reasons that were given since then
    """

    def __init__(self, silent: bool) -> None:
        self.silent = silent
        self.progress()

    def progress(self) -> None:
        """Something has happened."""
        self.since = time.monotonic()
        self.told: list[str] = []

    @property
    def is_long(self) -> bool:
        """Whether people should be told the reasons."""
        return not self.silent and time.monotonic() - self.since > _STILL_S

    def tell(self, reasons: list[str]) -> None:
        """Print the reasons that are new."""
        for reason in reasons:
            if reason not in self.told:
                self.told.append(reason)
                # The first characters erase a progress bar.
                start = "\r\x1b[K" if sys.stderr.isatty() else ""
                print(f"{start}  still waiting: {reason}", file=sys.stderr, flush=True)


@app.command("ls")
def list_jobs(admin: Admin = DEFAULT, json: AsJson = False) -> None:
    """List the jobs, the newest last."""
    jobs = ask_cluster(admin, "/v1/jobs", as_json=json)
    if json:
        print_json("Jobs", jobs)
        return
    if not jobs:
        print("no jobs yet")
        return
    rows = [["job", "kind", "state", "steps", "moved", "begun"]]
    for job in jobs:
        about = f" of {job['node']}" if job["node"] else ""
        rows.append([
            job["id"], job["kind"] + about, job["state"], f"{job['done']}/{job['steps']}",
            size(job["moved"]), f"{since(job['begun_ms'])} ago",
        ])  # fmt: skip
    print("\n".join(aligned("><<>>>", rows)))


@app.command()
def show(job: Number = 0, admin: Admin = DEFAULT, json: AsJson = False) -> None:
    """Show a job's progress, what limits it, and its log."""
    found = _job(admin, job, json)
    if json:
        print_json("Job", found)
        return
    print(_headline(found))
    print(f"  copies   {found['copies']}, at least {found['copies_min']} needed")
    print(f"  bytes    {_moved(found)}")
    if found["state"] == "running":
        print(f"  planned  about {size(found['bytes'])}")
        eta = (
            f"{found['eta_s']} s left" if found["eta_s"] >= 0 else "the time left is not known yet"
        )
        print(f"  rate     {size(found['rate'])}/s, {eta}")
    for text in found["now"]:
        print(f"  now      {text}")
    for text in found["limited_by"]:
        print(f"  limits   {text}")
    if found["reason"]:
        print(f"  why      {found['reason']}")
    for at_ms, text in found["log"]:
        print(f"  {time.strftime('%H:%M:%S', time.localtime(at_ms / 1000))}  {text}")


@app.command()
def wait(job: Number = 0, admin: Admin = DEFAULT, json: AsJson = False) -> None:
    """Show a job's progress until it ends. The exit code is 1 if it failed or was cancelled.

    Without a number, wait for the job that is running or about to begin, for example after a node has
    joined. Return at once if there is none."""
    if job:
        follow(admin, job, json)
    else:
        _follow_until_idle(admin, json)


@app.command()
def cancel(job: Number = 0, admin: Admin = DEFAULT, json: AsJson = False) -> None:
    """Cancel a job. Replicas that it has moved stay where they are; `quoit ring revert` moves them back."""
    number = _job(admin, job, json)["id"]
    found = ask_cluster(admin, f"/v1/jobs/{number}/cancel", {}, as_json=json)
    if json:
        print_json("Job", found)
    else:
        print(
            f"job {number} was cancelled after {found['done']} of {count(found['steps'], 'step')}"
        )


def _job(admin: str, number: int, as_json: bool) -> dict[str, Any]:
    if number:
        return _live(admin, number, as_json, [])
    job: dict[str, Any] | None = ask_cluster(admin, "/v1/jobs", as_json=as_json, by=_newest)
    if job is None:
        fail(NOT_FOUND, "NO_SUCH_JOB", "there has been no job yet", as_json=as_json)
    return job


def _newest(admin: str, path: str, body: Any, timeout_s: float) -> Any:
    """The last job of the list at `path`, or None. A node that does not lead redirects the second request,
    so both are repeated at the leader, which may know a newer job."""
    jobs = ask(admin, path, body, timeout_s)
    return ask(admin, f"{path}/{jobs[-1]['id']}?live", body, timeout_s) if jobs else None


def _live(admin: str, number: int, as_json: bool, others: list[str]) -> dict[str, Any]:
    """The job as the leader sees it."""
    path = f"/v1/jobs/{number}?live"
    job: dict[str, Any] = ask_cluster(admin, path, as_json=as_json, others=others, by=_until_found)
    return job


def _until_found(admin: str, path: str, body: Any, timeout_s: float) -> Any:
    """Like `ask`, but wait for a job that has just begun. Until a node's copy of the cluster's record has the
    job, the node denies that it exists."""
    deadline = time.monotonic() + _SPREAD_S
    while True:
        try:
            return ask(admin, path, body, timeout_s)
        except AdminError as error:
            if error.code != "NO_SUCH_JOB" or time.monotonic() > deadline:
                raise
        time.sleep(_POLL_S)


def follow_about(admin: str, node: int, as_json: bool, others: list[str], earlier: int = 0) -> None:
    """Follow the jobs that move replicas off a node, until the node is removed. Exit with code 1 if it stays.
    `others` are the addresses to ask when nobody answers at `admin` any more. The failure of a job up to the
    number `earlier` does not count, because the cluster has changed since."""
    followed = 0
    shards: list[int] = []
    deadline = time.monotonic() + _BEGIN_S
    waiting = Waiting(as_json)

    def look() -> dict[str, Any]:
        nonlocal others
        nodes = ask_cluster(admin, "/v1/nodes?all", as_json=as_json, others=others)
        # The node at `admin` may be the one that leaves. It stops once it is removed.
        leaving = [one for one in nodes if one["record"]["id"] == node]
        others = entries([one for one in nodes if one["record"]["id"] != node]) or others
        return dict(leaving[0])

    while True:
        seen = look()
        record = seen["record"]
        if record["state"] != "decommissioning":
            _left(seen, as_json)
            return
        jobs = ask_cluster(admin, "/v1/jobs", as_json=as_json, others=others)
        newer = [job for job in jobs if job["id"] > followed and job["state"] == "running"]
        later = [job for job in jobs if job["id"] > earlier]
        failed = later and later[-1]["state"] == "failed" and later[-1]["node"] == record["name"]
        if newer:
            # A new plan supersedes the job, and the next job continues its work.
            followed = newer[-1]["id"]
            _watch(admin, followed, as_json, others, lambda: look()["record"]["state"] == "removed")
            deadline = time.monotonic() + _BEGIN_S
            waiting.progress()
        elif failed:
            fail(FAILED, "JOB_FAILED", jobs[-1]["reason"], "quoit job show", as_json=as_json)
        elif (latest := _shard_ids(admin, as_json, others)) != shards:
            # Many splits can come before the removal, and each one is progress.
            shards, deadline = latest, time.monotonic() + _BEGIN_S
        elif time.monotonic() > deadline:
            why = "; ".join(_reasons(admin, as_json, others)) or "no job has begun"
            then = "the cluster goes on trying"
            is_cancelled = jobs and jobs[-1]["reason"] == "cancelled by request"
            if is_cancelled and jobs[-1]["ended_ms"] >= record["since_ms"]:
                then = f"job {jobs[-1]['id']} was cancelled; to go on, run: quoit ring apply"
            text = f"{record['name']} is still being decommissioned: {why}; {then}"
            fail(FAILED, "STILL_WAITING", text, "quoit node ls", as_json=as_json)
        elif waiting.is_long:
            waiting.tell(_reasons(admin, as_json, others))
        time.sleep(_POLL_S)


def _reasons(admin: str, as_json: bool, others: list[str]) -> list[str]:
    """What the cluster waits for while no job runs."""
    plan = ask_cluster(admin, "/v1/ring/plan", as_json=as_json, others=others)
    # Nodes of the previous release do not say it.
    reasons = [plan["undecided"], *plan.get("waits_for", [])]
    return list(dict.fromkeys(filter(None, reasons)))


def _left(node: dict[str, Any], as_json: bool) -> None:
    record = node["record"]
    if as_json:
        print_json("NodeRecord", record)
    elif record["state"] == "live":
        print(f"{record['name']} {recommissioned_text(node)}")
    else:
        print(f"{record['name']} is {record['state']}")
    if record["state"] != "removed":
        raise typer.Exit(FAILED)


def _follow_until_idle(admin: str, as_json: bool) -> None:
    """Follow each job that runs or begins by itself. Return once the rebalancer has a plan for the present
    nodes and nothing is left to do. Exit with code 1 unless the last job is done."""
    others = entries(ask_cluster(admin, "/v1/nodes", as_json=as_json))
    job: dict[str, Any] | None = None
    shards: list[int] = []
    deadline = time.monotonic() + _BEGIN_S
    waiting = Waiting(as_json)
    while True:
        plan = ask_cluster(admin, "/v1/ring/plan", as_json=as_json, others=others)
        if number := plan["job"] or _missed_job(admin, job, as_json, others):
            job = _watch(admin, number, as_json, others)
            deadline = time.monotonic() + _BEGIN_S
            waiting.progress()
        elif not plan["undecided"]:
            break
        elif (latest := _shard_ids(admin, as_json, others)) != shards:
            # Many splits can come before the job, and each one is progress.
            shards, deadline = latest, time.monotonic() + _BEGIN_S
        elif time.monotonic() > deadline:
            fail(FAILED, "STILL_WAITING", f"no job has begun: {plan['undecided']}", "quoit node ls",
                 as_json=as_json)  # fmt: skip
        else:
            if waiting.is_long:
                waiting.tell([plan["undecided"], *plan.get("waits_for", [])])
            time.sleep(_POLL_S)
    if job is not None:
        _ended(job, as_json)
    elif as_json:
        print_json("Job", None)
    elif plan["steps"]:
        print("no job is running; `quoit ring plan` shows what could be moved")
    else:
        print(_idle_text(ask_cluster(admin, "/v1/nodes?all", as_json=as_json, others=others)))


def _missed_job(admin: str, last: dict[str, Any] | None, as_json: bool, others: list[str]) -> int:
    """The number of the newest job if it has taken the place of the unfinished `last` one, otherwise 0. A
    short job can begin and end between two looks."""
    if last is None or last["state"] == "done":
        return 0
    newest = ask_cluster(admin, "/v1/jobs", as_json=as_json, others=others, by=_newest)
    return newest["id"] if newest and newest["id"] > last["id"] else 0


def _shard_ids(admin: str, as_json: bool, others: list[str]) -> list[int]:
    ring = ask_cluster(admin, "/v1/ring", as_json=as_json, others=others)
    return [shard["id"] for shard in ring["shards"]]


def _idle_text(nodes: list[dict[str, Any]]) -> str:
    """What an empty plan means. A plan is also empty if no other node can take the replicas of a dead or
    removed one, and while an unreachable one has not been declared dead."""
    for node in nodes:
        state = node["record"]["state"]
        if state not in ("dead", "removed") and node["seen"] in ("unreachable", "dead"):
            state = "unreachable"
        if state in ("dead", "removed", "unreachable") and node["replicas"]:
            return (
                f"no job is running, but {node['record']['name']} is {state} and still has "
                f"{count(node['replicas'], 'replica')}; see `quoit status`"
            )
    return "no job is running, and nothing is left to move"


def follow(admin: str, number: int, as_json: bool) -> None:
    """Show a job until it ends. Exit with code 1 unless it is done."""
    nodes = ask_cluster(admin, "/v1/nodes", as_json=as_json)
    _ended(_watch(admin, number, as_json, entries(nodes)), as_json)


def _ended(job: dict[str, Any], as_json: bool) -> None:
    if as_json:
        print_json("Job", job)
    if job["state"] != "done":
        if not as_json:
            print(f"  {job['reason']}", file=sys.stderr)
        raise typer.Exit(FAILED)


def _watch(
    admin: str,
    number: int,
    as_json: bool,
    others: list[str],
    enough: Callable[[], bool] = lambda: False,
) -> dict[str, Any]:
    """Wait until the job ends or has done `enough`, and return it. Show a progress bar on a terminal, lines
    elsewhere, and nothing with `as_json`. If a step takes long, show what it waits for."""
    bar = sys.stderr.isatty() and not as_json
    shown = ""
    done = -1
    waiting = Waiting(as_json)
    try:
        while True:
            job = _live(admin, number, as_json, others)
            if job["done"] != done:
                done = job["done"]
                waiting.progress()
            elif waiting.is_long and job["state"] == "running":
                waiting.tell([*job["now"], *job["limited_by"]])
            text = _bar(job) if bar else _headline(job)
            if bar:
                print(f"\r\x1b[K{text}", end="", file=sys.stderr, flush=True)
            elif not as_json and text.partition(";")[0] != shown:
                shown = text.partition(";")[0]
                print(text, file=sys.stderr, flush=True)
            if job["state"] != "running" or enough():
                break
            time.sleep(_POLL_S)
    except KeyboardInterrupt:
        # This ends only the display. The cluster continues the job.
        print(f"\njob {number} continues; follow it with: quoit job wait {number}, cancel it with: "
              f"quoit job cancel {number}", file=sys.stderr)  # fmt: skip
        raise
    if bar:
        print(file=sys.stderr)
        print(_headline(job))
    return job


def _headline(job: dict[str, Any]) -> str:
    about = f" of {job['node']}" if job["node"] else ""
    steps = count(job["steps"], "step")
    text = f"job {job['id']} ({job['kind']}{about}): {job['state']}, {job['done']} of {steps}"
    if job["state"] == "cancelled" and job["reason"].startswith("superseded"):
        text += ", because the cluster has changed and needs another plan"
    return f"{text}; {_moved(job)}" if job["moved"] else text


def _moved(job: dict[str, Any]) -> str:
    text = f"{size(job['moved'])} moved"
    # While the job runs, the minimum does not include shards that are only partly copied.
    return text if job["state"] == "running" else f"{text}, least possible {size(job['bytes_min'])}"


def _bar(job: dict[str, Any], width: int = 30) -> str:
    share = job["done"] / job["steps"] if job["steps"] else 1.0
    filled = round(share * width)
    eta = f"{job['eta_s']} s left" if job["eta_s"] >= 0 else ""
    bar = "#" * filled + "-" * (width - filled)
    rate = f"{size(job['rate'])}/s"
    return (
        f"{job['kind']} [{bar}] {job['done']}/{job['steps']}  {size(job['moved'])}  {rate}  {eta}"
    )


def main(argv: list[str]) -> int:
    """Run the command and return its exit code."""
    return run_app(app, argv, "job")
