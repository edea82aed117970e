"""`quoit ring` shows where replicas should be and what moving them would cost, moves them, and undoes it."""

import sys
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from typing import Annotated, Any

import typer

from quoit.base.words import count
from quoit.cli.admin_client import AdminError, ask, download
from quoit.cli.cluster_client import DEFAULT, Admin, AsJson, ask_cluster, size
from quoit.cli.columns import aligned
from quoit.cli.job import Wait, follow
from quoit.cli.shared import FAILED, fail, new_app, print_json, run_app
from quoit.runtime.paths import expanded

__all__ = ["main"]

app = new_app("Show where replicas are, and rebalance them. Example: quoit ring plan", group=True)


@app.command()
def show(
    svg: Annotated[
        Path | None, typer.Option(help="Draw the ring and write it to this file.")
    ] = None,
    admin: Admin = DEFAULT,
    json: AsJson = False,
) -> None:
    """Show which nodes keep which shards. The first node of a shard is its preferred leader."""
    if svg is not None:
        _picture(admin, svg, json)
        return
    found = ask_cluster(admin, "/v1/ring", as_json=json)
    if json:
        print_json("Ring", found)
        return
    nodes = [["node", "zone", "weight", "share", "replicas", "of share", "leads"]]
    for row in found["nodes"]:
        # A tiny weight makes it infinite, which is null in JSON.
        over = "-" if row["over"] is None else f"{row['over']:.2f}"
        nodes.append([
            row["name"], row["zone"] or "-", f"{row['weight']:g}", f"{row['share']:.1f}",
            row["replicas"], over, row["leads"],
        ])  # fmt: skip
    names = {row["id"]: row["name"] for row in found["nodes"]}
    shards = [["shard", "slots", "nodes"]]
    for shard in found["shards"]:
        kept = " ".join(names.get(node, str(node)) for node in shard["replicas"])
        shards.append([shard["id"], f"{shard['slot_low']}-{shard['slot_high']}", kept])
    print("\n".join(aligned("<<>>>>>", nodes)))
    print(f"\n{count(len(found['shards']), 'shard')}, epoch {found['epoch']}:")
    print("\n".join(aligned("><<", shards)))
    print("\n`leads` counts the shards that prefer a node; `quoit shard ls` shows who leads now")


def _picture(admin: str, path: Path, as_json: bool) -> None:
    data = ask_cluster(admin, "/v1/ring.svg", as_json=as_json, by=download)
    try:
        Path(expanded(str(path))).write_bytes(data)
    except OSError as error:
        fail(FAILED, "NO_PICTURE", f"cannot write {path}: {error.strerror}", as_json=as_json)
    if as_json:
        print_json("Picture", {"path": str(path)})
    else:
        print(f"the ring is drawn in {path}")


@app.command()
def plan(admin: Admin = DEFAULT, json: AsJson = False) -> None:
    """Show which replicas a rebalance would move now. This changes nothing."""
    found = ask_cluster(admin, "/v1/ring/plan", as_json=json)
    if json:
        print_json("Plan", found)
        return
    nodes = ask_cluster(admin, "/v1/nodes?all", as_json=json) if found["steps"] else []
    names = {one["record"]["id"]: one["record"]["name"] for one in nodes}
    for number, step in enumerate(found["steps"], 1):
        print(f"{number:>4}. {_step(step, names)}")
    if found["steps"]:
        print(
            f"copies {found['copies']} (at least {found['copies_min']}), "
            f"{size(found['bytes'])} (at least {size(found['bytes_min'])})"
        )
    else:
        print("nothing to move with the present nodes")
    if job := found["job"]:
        print(f"job {job} is running, and its steps can differ; follow it with: quoit job wait")
    elif found["undecided"]:
        print(f"this can still change: {found['undecided']}")
        print("if shards split, all nodes can get data; follow the cluster with: quoit job wait")
    elif found["steps"]:
        print("start this with: quoit ring apply")


def _step(step: dict[str, Any], names: dict[int, str]) -> str:
    add, remove = (names.get(step[key], f"node {step[key]}") for key in ("add", "remove"))
    if not step["add"]:
        return f"shard {step['shard']}: remove the replica on {remove}"
    text = f"shard {step['shard']}: add a replica on {add} ({size(step['bytes'])})"
    return f"{text}, then remove the one on {remove}" if step["remove"] else text


@app.command()
def apply(admin: Admin = DEFAULT, wait: Wait = True, json: AsJson = False) -> None:
    """Carry out the plan. While the setting `rebalance` is on, the cluster does so by itself."""
    _begin(admin, "/v1/ring/apply", {}, wait, json)


@app.command()
def revert(
    job: Annotated[int, typer.Option(help="The job to undo; 0 means the newest.")] = 0,
    admin: Admin = DEFAULT,
    wait: Wait = True,
    json: AsJson = False,
) -> None:
    """Undo a job: move the replicas back to where they were before it."""
    _begin(admin, "/v1/ring/revert", {"job": job}, wait, json, by=_ask_for_revert)


def _ask_for_revert(admin: str, path: str, body: Any, timeout_s: float) -> Any:
    """Like `ask`, but warn if the next plan would drop replicas that the revert restores. Only the node that
    has begun the job is sure to know its placement already."""
    begun = ask(admin, path, body, timeout_s)
    # The job has begun, so these requests must neither fail the command nor have it repeated.
    with suppress(AdminError, OSError, ValueError):
        shards = ask(admin, "/v1/ring", None, timeout_s)["shards"]
        copies = max(len(shard["replicas"]) for shard in shards)
        factor = ask(admin, "/v1/settings", None, timeout_s)["replication_factor"]
        if copies > factor:
            print(
                f"quoit: warning: shards get up to {copies} replicas again, but replication_factor stays "
                f"{factor}, so the next plan drops the extra ones; to keep them, raise it with: "
                "quoit settings replication_factor NUMBER",
                file=sys.stderr,
            )
    return begun


def _begin(
    admin: str,
    path: str,
    body: dict[str, Any],
    wait: bool,
    as_json: bool,
    by: Callable[..., Any] = ask,
) -> None:
    number = ask_cluster(admin, path, body, as_json=as_json, by=by)["job"]
    if not number:
        if as_json:
            print_json("Job", None)
        else:
            print("nothing to move")
    elif wait:
        follow(admin, number, as_json)
    elif as_json:
        print_json("Job", {"id": number})
    else:
        print(f"job {number} has begun; follow it with: quoit job wait {number}")


def main(argv: list[str]) -> int:
    """Run the command and return its exit code."""
    return run_app(app, argv, "ring")
