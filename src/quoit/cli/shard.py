"""`quoit shard` lists the shards, moves their replicas, and changes their leaders."""

import sys
import time
from collections.abc import Iterable
from typing import Annotated, Any, NoReturn

import typer

from quoit.base.words import shard_text
from quoit.cli.admin_client import AdminError, ask
from quoit.cli.cluster_client import ask_cluster
from quoit.cli.every_node import admin_of, has_other_directory
from quoit.cli.health import every_shard
from quoit.cli.password import without_password
from quoit.cli.shard_work import Refused, Unreachable, ask_leader, carry_out, describe
from quoit.cli.shared import (
    AUTH,
    CONFLICT,
    CONNECT,
    NOT_FOUND,
    UNAVAILABLE,
    admin_option,
    fail,
    fetch_status,
    how_to_reach,
    new_app,
    print_json,
    run_app,
)
from quoit.cluster.naming import number_of

__all__ = ["main"]

app = new_app(
    "List shards and move replicas. Example: quoit shard move 0 n1 n4 --dry-run", group=True
)

_RECORD = "record"
"""What `quoit status` calls the meta shard in its table of shards."""


def _number(word: str) -> int:
    if word == _RECORD:
        raise typer.BadParameter(
            "the cluster manages the shard of its record by itself; to see its members, run: "
            f"quoit shard info {_RECORD}"
        )
    try:
        return int(word)
    except ValueError:
        raise typer.BadParameter("give a shard's number, as shown by `quoit shard ls`") from None


def _number_or_record(word: str) -> str:
    return word if word == _RECORD else str(_number(word))


Admin = Annotated[str, admin_option("Any node's admin address.")]
AsJson = Annotated[bool, typer.Option("--json", help="Machine-readable output.")]
DryRun = Annotated[bool, typer.Option("--dry-run", help="Show what would happen, change nothing.")]
Shard = Annotated[
    int, typer.Argument(parser=_number, help="The shard's number, as shown by `quoit shard ls`.")
]
AnyShard = Annotated[
    str,
    typer.Argument(
        callback=_number_or_record,
        help="The shard's number, as shown by `quoit shard ls`, or `record` for the cluster's record.",
    ),
]
Node = Annotated[str, typer.Argument(help="The node's name or number, such as n4 or 4.")]
DEFAULT = "127.0.0.1:7400"
_SPLIT_S = 60.0


@app.command("ls")
def list_shards(admin: Admin = DEFAULT, json: AsJson = False) -> None:
    """List all shards with their leaders and members."""
    status = _status(admin, json)
    if json:
        keys = ("id", "slot_low", "slot_high", "leader", "replicas", "learners")
        print_json("Shards", [{key: one[key] for key in keys} for one in status["shards"]])
        return
    names = _names(status)
    print(f"{'shard':>5}  {'slots':<12} {'leader':<8} {'voters':<18} learners")
    for one in status["shards"]:
        slots = f"{one['slot_low']}-{one['slot_high']}"
        print(
            f"{one['id']:>5}  {slots:<12} {names.get(one['leader'], 'none'):<8} "
            f"{_listed(one['replicas'], names):<18} {_listed(one['learners'], names) or '-'}"
        )


@app.command()
def info(shard: AnyShard, admin: Admin = DEFAULT, json: AsJson = False) -> None:
    """Show one shard as each of its members sees it."""
    status = _status(admin, json)
    found = _record(status, json) if shard == _RECORD else _shard(status, int(shard), json)
    rows = []
    for node in found["replicas"] + found["learners"]:
        peer = next((one for one in status["peers"] if one["id"] == node), None)
        replica = _ask_member(admin, peer, found["id"]) if peer else None
        rows.append(
            {
                "node": node,
                "member": "voter" if node in found["replicas"] else "learner",
                "role": replica["role"] if replica else "unknown",
                "term": replica["term"] if replica else 0,
                "last_index": replica["last_index"] if replica else 0,
                "applied_index": replica["applied_index"] if replica else 0,
            }
        )
    if json:
        print_json("Shard", {**found, "members": rows})
        return
    names = _names(status)
    slots = "" if shard == _RECORD else f"slots {found['slot_low']}-{found['slot_high']}, "
    print(f"{shard_text(found['id'])}: {slots}led by {names.get(found['leader'], 'nobody')}")
    print(f"{'node':<8} {'member':<8} {'role':<14} {'term':>5} {'last':>9} {'applied':>9}")
    for row in rows:
        if row["role"] == "unknown":
            row.update(term="-", last_index="-", applied_index="-")
        print(
            f"{names.get(row['node'], row['node']):<8} {row['member']:<8} {row['role']:<14} "
            f"{row['term']:>5} {row['last_index']:>9} {row['applied_index']:>9}"
        )


@app.command()
def leader(
    shard: Shard,
    to: Annotated[str, typer.Option("--to", help="The node that should lead the shard.")],
    admin: Admin = DEFAULT,
    dry_run: DryRun = False,
    json: AsJson = False,
) -> None:
    """Let another voter lead the shard. The preferred leader takes it back after ten minutes, or
    sooner if the cluster changes."""
    _run(admin, shard, "leader", to, None, dry_run, json)


@app.command("add-replica")
def add_replica(
    shard: Shard, node: Node, admin: Admin = DEFAULT, dry_run: DryRun = False, json: AsJson = False
) -> None:
    """Add a replica of the shard on a node. It copies the data first, then it votes."""
    _run(admin, shard, "add-replica", node, None, dry_run, json)


@app.command("remove-replica")
def remove_replica(
    shard: Shard, node: Node, admin: Admin = DEFAULT, dry_run: DryRun = False, json: AsJson = False
) -> None:
    """Remove a node's replica of the shard. The node deletes its data."""
    _run(admin, shard, "remove-replica", node, None, dry_run, json)


@app.command()
def move(
    shard: Shard,
    source: Annotated[str, typer.Argument(metavar="FROM", help="The node that has the replica.")],
    to: Annotated[str, typer.Argument(metavar="TO", help="The node that gets it.")],
    admin: Admin = DEFAULT,
    dry_run: DryRun = False,
    json: AsJson = False,
) -> None:
    """Move a replica from one node to another. The new replica votes before the old one is removed."""
    _run(admin, shard, "move", to, source, dry_run, json)


@app.command()
def split(
    shard: Shard,
    at: Annotated[
        int,
        typer.Option(
            help="The new shard's first slot. By default, each half gets half of the data."
        ),
    ] = 0,
    admin: Admin = DEFAULT,
    json: AsJson = False,
) -> None:
    """Split a shard in two, while clients go on. The cluster also does this by itself as it grows."""
    status = _status(admin, json)
    _shard(status, shard, json)
    child = _post(admin, shard, "split", {"at": at}, json)["child"]
    deadline = time.monotonic() + _SPLIT_S
    while time.monotonic() < deadline:
        halves = [one for one in _status(admin, json)["shards"] if one["id"] in (shard, child)]
        led = len(halves) == 2 and all(one["leader"] for one in halves)
        # Until the record has the new shard, it refuses to split or merge either half.
        if led and child in _recorded(admin, json)[0]:
            break
        time.sleep(0.1)
    else:
        fail(UNAVAILABLE, "NOT_YET", f"shard {shard} has not split yet; it will when it can",
             "quoit shard ls", as_json=json)  # fmt: skip
    if json:
        keys = ("id", "slot_low", "slot_high", "leader")
        print_json("Split", [{key: one[key] for key in keys} for one in halves])
        return
    for one in halves:
        print(f"shard {one['id']}: slots {one['slot_low']}-{one['slot_high']}")


@app.command()
def merge(shard: Shard, admin: Admin = DEFAULT, json: AsJson = False) -> None:
    """Merge a shard into the one with the slots below it. It must have less than 4 MiB of data. The cluster
    also does this by itself after an hour, with shards that have little data and load."""
    last_slot = _shard(_status(admin, json), shard, json)["slot_high"]
    _post(admin, shard, "merge", {}, json)
    deadline = time.monotonic() + _SPLIT_S
    while time.monotonic() < deadline:
        # The node hears that the old shard has ended before it hears who has the slots.
        shards = _status(admin, json)["shards"]
        one = _owner(shards, last_slot)
        recorded, merging = _recorded(admin, json)
        # The shard below may have split again already, so any other shard will do.
        if one["id"] != shard and shard not in recorded:
            break
        if shard in recorded and shard not in merging:
            why = "it has too much data to be merged, or its slots have just changed"
            fail(CONFLICT, "REFUSED", f"shard {shard} stays: {why}", as_json=json)
        time.sleep(0.1)
    else:
        fail(UNAVAILABLE, "NOT_YET", f"shard {shard} has not been merged yet; it will be when it can",
             "quoit shard ls", as_json=json)  # fmt: skip
    if one["id"] < 0:
        # The node did not know the new owner yet, but the record does.
        one = _owner(recorded.values(), last_slot)
        one["leader"] = next((seen["leader"] for seen in shards if seen["id"] == one["id"]), 0)
    if json:
        print_json("Merge", {key: one[key] for key in ("id", "slot_low", "slot_high", "leader")})
    else:
        print(f"shard {one['id']}: slots {one['slot_low']}-{one['slot_high']}")


def _owner(shards: Iterable[dict[str, Any]], slot: int) -> dict[str, Any]:
    return next(one for one in shards if one["slot_low"] <= slot <= one["slot_high"])


def _recorded(admin: str, as_json: bool) -> tuple[dict[int, dict[str, Any]], list[int]]:
    """The shards in the cluster's record by their numbers, and the numbers of those that are being merged."""
    ring = ask_cluster(admin, "/v1/ring", as_json=as_json)
    return {one["id"]: one for one in ring["shards"]}, list(ring["merges"])


def _post(admin: str, shard: int, what: str, body: dict[str, Any], as_json: bool) -> dict[str, Any]:
    """Decide to split or merge a shard."""
    path = f"/v1/shards/{shard}/{what}"
    found: dict[str, Any] = ask_cluster(admin, path, body, as_json=as_json)
    return found


def _run(
    admin: str, shard: int, kind: str, node: str, source: str | None, dry_run: bool, as_json: bool
) -> None:
    status = _status(admin, as_json)
    found = _shard(status, shard, as_json)
    names = _names(status)
    # A removed node is no peer any more, but it stays a member until its replica is replaced.
    if removed := {*found["replicas"], *found["learners"]} - names.keys():
        names |= _recorded_names(admin, removed)
    body: dict[str, Any] = {"kind": kind, "node": _node(names, node, as_json)}
    if source is not None:
        body["source"] = _node(names, source, as_json)
    try:
        if dry_run:
            _, plan = ask_leader(admin, shard, {**body, "dry_run": True})
            _show_plan(plan, names, as_json)
            return

        def tell(text: str) -> None:
            print(f"shard {shard}: {text}", file=sys.stderr, flush=True)

        carry_out(admin, shard, body, tell, names, found["replicas"])
    except Refused as error:
        fail(CONFLICT, "REFUSED", str(error), as_json=as_json)
    except Unreachable as error:
        fail(UNAVAILABLE, "NO_LEADER", str(error), "quoit status", as_json=as_json)
    except (OSError, ValueError) as error:
        _no_answer(admin, error, as_json)
    if as_json:
        print_json("Done", {"shard": shard, **body})
    else:
        where = f"{names[body['source']]} -> " if source is not None else ""
        print(f"shard {shard}: {kind} {where}{names[body['node']]} done")


def _show_plan(plan: dict[str, Any], names: dict[int, str], as_json: bool) -> None:
    if as_json:
        print_json("Plan", plan)
    else:
        print(f"shard {plan['shard']}: voters {_listed(plan['voters'], names)}"
              f"{', learners ' + _listed(plan['learners'], names) if plan['learners'] else ''}")  # fmt: skip
        for number, step in enumerate(plan["steps"], 1):
            print(f"  {number}. {describe(step, names)}")
        for note in plan["notes"]:
            print(f"  note: {note}")
        for reason in plan["against"]:
            print(f"  refused: {reason}")
        print("  nothing was changed")
    if plan["against"]:
        raise typer.Exit(CONFLICT)


def _status(admin: str, as_json: bool) -> dict[str, Any]:
    try:
        return fetch_status(admin)
    except (OSError, ValueError) as error:
        _no_answer(admin, error, as_json)


def _no_answer(admin: str, error: Exception, as_json: bool) -> NoReturn:
    if isinstance(error, PermissionError):
        fail(AUTH, "UNAUTHENTICATED", str(error), as_json=as_json)
    fail(CONNECT, "CANNOT_CONNECT", f"no node answers at {without_password(admin)}: {error}",
         how_to_reach(error), as_json=as_json)  # fmt: skip


def _ask_member(admin: str, peer: dict[str, Any], shard: int) -> dict[str, Any] | None:
    try:
        status = fetch_status(admin_of(peer, admin), 1.0)
    except (OSError, ValueError):
        return None
    if status["node_id"] != peer["id"]:  # Its replacement may have the same address.
        return None
    if not peer["connected"] and has_other_directory(status, peer.get("directory", "")):
        return None
    return next((one for one in every_shard(status) if one["id"] == shard), None)


def _record(status: dict[str, Any], as_json: bool) -> dict[str, Any]:
    if not status.get("record"):
        fail(NOT_FOUND, "NO_SUCH_SHARD", "this node does not report the cluster's record",
             "quoit status", as_json=as_json)  # fmt: skip
    return dict(status["record"])


def _shard(status: dict[str, Any], shard: int, as_json: bool) -> dict[str, Any]:
    found = next((one for one in status["shards"] if one["id"] == shard), None)
    if found is None:
        fail(
            NOT_FOUND,
            "NO_SUCH_SHARD",
            f"there is no shard {shard}",
            "quoit shard ls",
            as_json=as_json,
        )
    return dict(found)


def _node(names: dict[int, str], text: str, as_json: bool) -> int:
    found = number_of(text, names)
    if not found:
        known = ", ".join(names.values())
        fail(NOT_FOUND, "NO_SUCH_NODE", f"there is no node {text!r}; there are: {known}",
             "quoit serve --join ADMIN starts another one", as_json=as_json)  # fmt: skip
    return found


def _names(status: dict[str, Any]) -> dict[int, str]:
    return {peer["id"]: peer["name"] for peer in status["peers"]}


def _recorded_names(admin: str, nodes: set[int]) -> dict[int, str]:
    """The names of these nodes in the cluster's record; none if the node at `admin` cannot tell them."""
    try:
        records = [one["record"] for one in ask(admin, "/v1/nodes?all")]
    except (AdminError, OSError, ValueError):
        return {}
    return {one["id"]: one["name"] for one in records if one["id"] in nodes}


def _listed(nodes: list[int], names: dict[int, str]) -> str:
    return " ".join(names.get(node, str(node)) for node in nodes)


def main(argv: list[str]) -> int:
    """Run the command and return its exit code."""
    return run_app(app, argv, "shard")
