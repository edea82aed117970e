"""`quoit node` lists the cluster's nodes, changes them, and removes them."""

import math
import sys
from contextlib import suppress
from typing import Annotated, Any
from urllib.parse import quote

import typer

from quoit.base.words import count, url_host
from quoit.cli.admin_client import AdminError, ask, fetch_status
from quoit.cli.cluster_client import (
    DEFAULT,
    Admin,
    AsJson,
    ask_cluster,
    entries,
    recommissioned_text,
    since,
)
from quoit.cli.columns import aligned
from quoit.cli.job import Wait, follow_about
from quoit.cli.serve_config import HOST_PLACEHOLDER
from quoit.cli.shared import CONNECT, UNAVAILABLE, USAGE, fail, new_app, print_json, run_app
from quoit.cli.status import full_advice

__all__ = ["main"]

app = new_app(
    "List and change the cluster's nodes. Example: quoit node decommission n3", group=True
)

Node = Annotated[str, typer.Argument(help="The node's name or number, such as n4 or 4.")]


@app.command("ls")
def list_nodes(
    admin: Admin = DEFAULT,
    former: Annotated[bool, typer.Option("--all", help="Include removed nodes.")] = False,
    json: AsJson = False,
) -> None:
    """List the nodes with their states and replicas."""
    nodes = ask_cluster(admin, "/v1/nodes?all" if former else "/v1/nodes", as_json=json)
    if json:
        print_json("Nodes", nodes)
        return
    rows = [["node", "id", "state", "seen", "zone", "weight", "replicas", "leads", "redis"]]
    for one in nodes:
        record = one["record"]
        rows.append([
            record["name"], record["id"], _state(record), _seen(one), record["zone"] or "-",
            f"{record['weight']:g}", one["replicas"], one["leads"],
            f"{url_host(record['host'])}:{record['resp_port']}",
        ])  # fmt: skip
    print("\n".join(aligned("<><<<>>><", rows)))


def _state(record: dict[str, Any]) -> str:
    return f"{record['state']} observer" if record.get("observer") else str(record["state"])


def _seen(one: dict[str, Any]) -> str:
    if one["record"]["state"] == "removed":
        return "-"
    if one["connected"] and one["seen"] == "live":
        return "live"
    return "not connected" if one["seen"] == "live" else str(one["seen"])


@app.command()
def info(node: Node, admin: Admin = DEFAULT, json: AsJson = False) -> None:
    """Show a node's addresses, state, zone, weight and version, and what to do if it does not answer."""
    one = ask_cluster(admin, _path(node), as_json=json)
    if json:
        print_json("Node", one)
        return
    record = one["record"]
    print(
        f"{record['name']} (number {record['id']}): {_state(record)}"
        + (f", but {_seen(one)} now" if record["state"] == "live" != _seen(one) else "")
    )
    print(f"  state     last changed {since(record['since_ms'])} ago")
    print(f"  seen as   {_seen(one)}")
    print(f"  keeps     {count(one['replicas'], 'replica')}, leads {count(one['leads'], 'shard')}")
    print(
        f"  zone      {record['zone'] or record['name'] + ' (its own)'}, weight {record['weight']:g}"
    )
    host = url_host(record["host"])
    print(f"  redis     {host}:{record['resp_port']}")
    print(f"  admin     {host}:{record['admin_port']}, peers {host}:{record['peer_port']}")
    print(f"  version   {record['version'] or 'not known yet'}")
    if _seen(one) not in ("live", "-"):
        # The facts are printed, so this request must not make the command fail.
        with suppress(OSError, ValueError):
            if advice := full_advice(fetch_status(admin), record["id"]):
                print(advice)


def _path(node: str) -> str:
    return "/v1/nodes/" + quote(node, safe="", errors="surrogateescape")


def _change(admin: str, node: str, action: str, body: dict[str, Any], as_json: bool) -> Any:
    return ask_cluster(admin, f"{_path(node)}/{action}", body, as_json=as_json)


def _done(record: dict[str, Any], text: str, as_json: bool) -> None:
    if as_json:
        print_json("NodeRecord", record)
    else:
        print(f"{record['name']} {text}")


@app.command()
def drain(node: Node, admin: Admin = DEFAULT, json: AsJson = False) -> None:
    """Let other nodes lead the node's shards, before maintenance. It keeps its replicas."""
    record = _change(admin, node, "drain", {}, json)
    effect = "in a few seconds, it hands over each shard that has another live voter"
    if record.get("observer"):
        effect = "as an observer, it leads no shard anyway"
    _done(record, f"is draining: {effect}; undo it with: quoit node recommission {node}", json)


@app.command()
def recommission(node: Node, admin: Admin = DEFAULT, json: AsJson = False) -> None:
    """Undo a drain, a decommission or a removal. A removed node needs its old data directory to return."""
    record = _change(admin, node, "recommission", {}, json)
    text = "is recommissioned"
    if record["state"] == "dead":
        text = "may return: start it with its old data directory"
    elif not json:
        # The change was applied, so this request must not make the command fail.
        with suppress(AdminError, OSError, ValueError):
            text = recommissioned_text(ask(admin, f"/v1/nodes/{record['id']}?number"))
    _done(record, text, json)


@app.command()
def decommission(
    node: Node, admin: Admin = DEFAULT, wait: Wait = True, json: AsJson = False
) -> None:
    """Move a node's replicas to other nodes, then remove it. Its process then stops by itself."""
    # Learn the other addresses first, because the node at `admin` may be the one that is removed.
    others = entries(ask_cluster(admin, "/v1/nodes", as_json=json))
    earlier = max((job["id"] for job in ask_cluster(admin, "/v1/jobs", as_json=json)), default=0)
    record = _change(admin, node, "decommission", {}, json)
    if wait:
        try:
            follow_about(admin, record["id"], json, others, earlier)
        except typer.Exit as end:
            if end.exit_code in (CONNECT, UNAVAILABLE) and not json:
                text = f"{record['name']} is still being decommissioned, or is removed by now"
                print(f"{text}; see: quoit node ls --all", file=sys.stderr)
            raise
    else:
        _done(record, "is being decommissioned; follow it with: quoit job ls", json)


@app.command()
def remove(node: Node, admin: Admin = DEFAULT, json: AsJson = False) -> None:
    """Remove an observer, or a node that is dead or has no replicas. The others refuse it from then on."""
    _done(_change(admin, node, "remove", {}, json), "is removed", json)


@app.command("set")
def set_node(
    node: Node,
    zone: Annotated[str | None, typer.Option(help="Failure domain, such as a rack.")] = None,
    weight: Annotated[float | None, typer.Option(help="Share of the data.")] = None,
    admin: Admin = DEFAULT,
    json: AsJson = False,
) -> None:
    """Change a node's zone or weight. The cluster moves replicas accordingly."""
    body = {key: value for key, value in (("zone", zone), ("weight", weight)) if value is not None}
    if not body:
        fail(USAGE, "USAGE", "nothing to set", f"quoit node set {node} --zone Z --weight W",
             as_json=json)  # fmt: skip
    if weight is not None and not math.isfinite(weight):  # JSON cannot express it.
        from quoit.cluster.fields import unfit_weight

        fail(USAGE, "BAD_REQUEST", unfit_weight(weight), as_json=json)
    record = _change(admin, node, "set", body, json)
    _done(record, f"has zone {record['zone'] or '(its own)'}, weight {record['weight']:g}", json)


@app.command()
def token(
    minutes: Annotated[int, typer.Option(help="How long the token is valid.")] = 60,
    admin: Admin = DEFAULT,
    json: AsJson = False,
) -> None:
    """Create a token that lets nodes on other machines join. If quoit has secured the cluster, print the
    whole command for them."""
    made = ask_cluster(admin, "/v1/tokens", {"minutes": minutes}, as_json=json)
    if json:
        print_json("Token", made)
    elif made.get("join"):
        print(
            f"quoit serve --join {made['join']} --token {made['token']} --host {HOST_PLACEHOLDER}"
        )
    else:
        print(made["token"])


def main(argv: list[str]) -> int:
    """Run the command and return its exit code."""
    return run_app(app, argv, "node")
