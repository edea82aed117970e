"""`quoit local` runs a cluster of real processes on this machine."""

import signal
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from typing import Annotated, Any

import typer

from quoit.base.errors import BadRequest
from quoit.base.words import count
from quoit.cli.admin_client import AdminError, ask
from quoit.cli.cluster import DIRECTORY, LocalCluster, NoSuchNode, NotAllStarted
from quoit.cli.cluster_client import DEFAULT
from quoit.cli.columns import aligned
from quoit.cli.health import idle_nodes
from quoit.cli.shared import (
    FAILED,
    NOT_FOUND,
    UNHEALTHY,
    USAGE,
    fail,
    new_app,
    print_json,
    run_app,
)

__all__ = ["main"]

app = new_app("Run a cluster on this machine. Example: quoit local start --nodes 3", group=True)

Directory = Annotated[Path, typer.Option("--dir", help="The cluster's directory.")]
AsJson = Annotated[bool, typer.Option("--json", help="Machine-readable output.")]
Name = Annotated[str, typer.Argument(help="The node's name or number, such as n2 or 2.")]
NODES = 3


def _open(directory: Path, as_json: bool) -> LocalCluster:
    try:
        cluster = LocalCluster(directory)
    except BadRequest as error:
        fail(FAILED, "REFUSED", str(error), as_json=as_json)
    if not cluster.nodes:
        fail(NOT_FOUND, "NO_CLUSTER", f"there is no cluster in {directory}",
             cluster.hint("start"), as_json=as_json)  # fmt: skip
    return cluster


@app.command()
def start(
    nodes: Annotated[
        int | None, typer.Option(min=1, max=15, help="Nodes of a new cluster. [default: 3]")
    ] = None,
    directory: Directory = DIRECTORY,
    base_port: Annotated[
        int | None, typer.Option(help="Use consecutive ports from this one up in a new cluster.")
    ] = None,
    shards: Annotated[
        int | None,
        typer.Option(min=1, max=1024, help="Shards of a new cluster. [default: 1]"),
    ] = None,
    consensus: Annotated[
        str | None, typer.Option(help="Protocol of a new cluster: raft or paxos. [default: raft]")
    ] = None,
    quorum: Annotated[
        str | None,
        typer.Option(help="Who must accept a write, with paxos: majority or all replicas."),
    ] = None,
    json: AsJson = False,
) -> None:
    """Start a cluster and wait until clients can use it. If DIR has no cluster, this creates one.

    The first node of a new cluster gets the default ports: 7379 for Redis clients, 7400 for the admin API
    and 7401 for the other nodes. The ports of each further node are 10 higher. If one of them is in use, all
    nodes get other free ports."""
    try:
        cluster = LocalCluster(directory)
        if cluster.nodes:
            asked = {"shards": shards, "consensus": consensus, "quorum": quorum}
            _check_same(cluster, directory, nodes, base_port, asked)
        else:
            cluster.create(
                nodes or NODES, base_port or 0, shards or 1, consensus or "raft",
                quorum or "majority", prefer_defaults=True,
            )  # fmt: skip
    except BadRequest as error:
        fail(USAGE, "BAD_REQUEST", str(error), as_json=json)
    missing = ""
    try:
        cluster.start()
    except NotAllStarted as error:
        missing = str(error)
    except BadRequest as error:
        fail(FAILED, "NOT_STARTED", str(error), as_json=json)
    if json:
        print_json("LocalCluster", cluster.data)
    else:
        running = [node for node in cluster.members if cluster.running(node)]
        print("\n".join(aligned("<<<", [_addresses(node) for node in running])))
        print(_next_steps(cluster, running[0]) + _about_idle_nodes(cluster, running[0]))
    if missing:
        fail(UNHEALTHY, "NOT_ALL_STARTED", missing, as_json=json)


def _next_steps(cluster: LocalCluster, node: dict[str, Any]) -> str:
    port, admin = node["resp"].rpartition(":")[2], node["admin"]
    # `quoit status` asks the node at the default address unless --admin names another one.
    where = "" if admin == DEFAULT else f" --admin {admin}"
    steps = [f"redis-cli -p {port} set hello world", f"quoit status{where}", cluster.hint("status")]
    return "next  " + "   ·   ".join(steps)


def _check_same(
    cluster: LocalCluster,
    directory: Path,
    nodes: int | None,
    base_port: int | None,
    asked: dict[str, Any],
) -> None:
    """Raise BadRequest if the user asks for another cluster than the one that exists."""
    instead = "or choose another --dir for a new cluster"
    if nodes not in (None, len(cluster.members)):
        raise BadRequest(
            f"the cluster in {directory} has {count(len(cluster.members), 'node')}; "
            f"leave --nodes out, {instead}"
        )
    first = int(cluster.nodes[0]["resp"].rpartition(":")[2])
    changed = [f"--{name}" for name, value in asked.items()
               if value not in (None, cluster.data.get(name))]  # fmt: skip
    if base_port not in (None, 0, first):
        changed.append("--base-port")
    if changed:
        raise BadRequest(
            f"the cluster in {directory} was created with another {' and '.join(changed)}, which cannot be "
            f"changed; leave that out, {instead}"
        )


def _addresses(node: dict[str, Any]) -> list[str]:
    return [node["name"], f"redis://{node['resp']}/0", f"admin http://{node['admin']}"]


@app.command()
def status(directory: Directory = DIRECTORY, json: AsJson = False) -> None:
    """Show which nodes run and which shards they lead. The exit code is 6 unless all nodes are live; nodes
    that were removed from the cluster do not count."""
    cluster = _open(directory, json)
    found = cluster.statuses()
    removed = cluster.removed()
    rows = []
    for node in cluster.nodes:
        reply = found[node["name"]]
        led = (
            [shard["id"] for shard in reply["shards"] if shard["role"] == "leader"] if reply else []
        )
        state = "removed" if node["id"] in removed else _state(cluster, node, reply)
        rows.append({**node, "state": state, "leads": led})
    if json:
        print_json("LocalStatus", {"cluster_id": cluster.data["cluster_id"], "nodes": rows})
    else:
        print("\n".join(aligned("<<<<<<", [_row(row) for row in rows])))
    if not all(row["state"] in ("live", "removed") for row in rows):
        raise typer.Exit(UNHEALTHY)


def _state(cluster: LocalCluster, node: dict[str, Any], reply: dict[str, Any] | None) -> str:
    if reply:
        return "live"
    if not cluster.running(node):
        return "stopped"
    return "paused" if cluster.paused(node) else "not answering"


def _row(row: dict[str, Any]) -> list[str]:
    name, redis, admin = _addresses(row)
    if row["state"] == "removed":
        return [name, "removed", "", "", "", ""]
    pid = f"pid {row['pid']}" if row["state"] != "stopped" else ""
    led = ", ".join(map(str, row["leads"]))
    leads = f"leads shard{'s' if len(row['leads']) > 1 else ''} {led}" if led else ""
    return [name, row["state"], pid, redis, admin, leads]


@app.command()
def add(directory: Directory = DIRECTORY, json: AsJson = False) -> None:
    """Start one more node, which joins the cluster. The cluster then moves a share of the data to it."""
    cluster = _open(directory, json)
    try:
        node = cluster.add()
        try:
            cluster.launch(node)
            cluster.wait_ready([node["name"]])
        except BaseException:
            cluster.withdraw(node)
            raise
    except BadRequest as error:
        fail(FAILED, "NOT_STARTED", str(error), as_json=json)
    text = "  ".join(_addresses(node))
    _done(json, "live", text + _about_idle_nodes(cluster, node), node)


def _is_rebalance_off(cluster: LocalCluster) -> bool:
    """Ask the oldest node that answers. A new one reports the defaults until it has the cluster's record."""
    for node in cluster.nodes:
        with suppress(OSError, ValueError, AdminError):
            if cluster.running(node):
                return not ask(node["admin"], "/v1/settings", timeout_s=2.0)["rebalance"]
    return False


def _about_idle_nodes(cluster: LocalCluster, asked: dict[str, Any]) -> str:
    """A line about the nodes that hold no data according to the node `asked`, or "" if there are none."""
    status = cluster.status(asked)
    if status is None:
        return ""
    # The node may have started just now and not be connected to all others yet.
    peers = [{**peer, "connected": True} for peer in status["peers"]]
    idle = idle_nodes({**status, "peers": peers})
    if not idle:
        return ""
    fact = f"\n{', '.join(idle)} {'has' if len(idle) == 1 else 'have'} no data yet"
    if _is_rebalance_off(cluster):
        return (
            f"{fact}, and `rebalance` is off. If you are replacing a node, run `quoit node "
            "decommission` for the old one first. To let data move, run `quoit settings rebalance on`."
        )
    return (
        f"{fact}; in some seconds, the cluster will copy data there, unless the setting `split` or "
        "`rebalance` prevents it (quoit job wait)"
    )


@app.command()
def stop(directory: Directory = DIRECTORY, json: AsJson = False) -> None:
    """Stop all nodes. Their data stay in DIR."""
    cluster = _open(directory, json)
    cluster.stop_all()
    _done(json, "stopped", f"stopped; `{cluster.hint('start')}` starts it again")


@app.command()
def kill(name: Name, directory: Directory = DIRECTORY, json: AsJson = False) -> None:
    """Kill a node with SIGKILL, as a crash would."""
    cluster, node = _act(name, directory, json, lambda cluster, node: cluster.kill(node))
    again = cluster.hint(f"restart {node['name']}")
    _done(json, "killed", f"{node['name']} killed; `{again}` brings it back", node)


@app.command()
def restart(name: Name, directory: Directory = DIRECTORY, json: AsJson = False) -> None:
    """Start a node that was killed or stopped. A node that runs is stopped first."""

    def step(cluster: LocalCluster, node: dict[str, Any]) -> None:
        cluster.check_member(node)
        cluster.stop(node)
        cluster.launch(node)
        cluster.wait_ready([node["name"]])

    _, node = _act(name, directory, json, step)
    _done(json, "live", f"{node['name']} is back", node)


@app.command()
def pause(name: Name, directory: Directory = DIRECTORY, json: AsJson = False) -> None:
    """Freeze a node with SIGSTOP. It keeps its memory and connections, but answers nobody."""
    cluster, node = _act(name, directory, json, lambda cluster, node: cluster.pause(node))
    again = cluster.hint(f"resume {node['name']}")
    _done(json, "paused", f"{node['name']} paused; `{again}` wakes it", node)


@app.command()
def resume(name: Name, directory: Directory = DIRECTORY, json: AsJson = False) -> None:
    """Wake a paused node with SIGCONT."""
    _, node = _act(
        name, directory, json, lambda cluster, node: cluster.signal(node, signal.SIGCONT)
    )
    _done(json, "live", f"{node['name']} runs again", node)


def _act(
    name: str,
    directory: Path,
    as_json: bool,
    step: Callable[[LocalCluster, dict[str, Any]], None],
) -> tuple[LocalCluster, dict[str, Any]]:
    cluster = _open(directory, as_json)
    try:
        node = cluster.node(name)
        step(cluster, node)
    except NoSuchNode as error:
        fail(NOT_FOUND, "NO_SUCH_NODE", str(error), as_json=as_json)
    except BadRequest as error:
        fail(FAILED, "REFUSED", str(error), as_json=as_json)
    return cluster, node


def _done(as_json: bool, state: str, text: str, node: dict[str, Any] | None = None) -> None:
    if as_json:
        print_json("Done", {"state": state, **(node or {})})
    else:
        print(text)


def main(argv: list[str]) -> int:
    """Run the command and return its exit code."""
    return run_app(app, argv, "local")
