"""`quoit status` shows in one sentence whether the cluster is healthy, then lists its nodes and shards."""

import time
from functools import partial
from operator import itemgetter
from typing import Annotated, Any

import typer

from quoit.base.words import count, url_host
from quoit.cli.admin_client import AdminError, ask
from quoit.cli.cluster_client import size
from quoit.cli.health import (
    answers,
    every_shard,
    idle_nodes,
    is_away,
    needs_all,
    paragraphs,
    sentence,
    state_of,
    voting,
)
from quoit.cli.password import without_password
from quoit.cli.security_status import security_lines
from quoit.cli.shared import (
    AUTH,
    CONNECT,
    UNHEALTHY,
    admin_option,
    fail,
    fetch_status,
    how_to_reach,
    new_app,
    print_json,
    run_app,
)
from quoit.cluster.disks import is_almost_full
from quoit.cluster.naming import word_for

__all__ = ["full_advice", "idle_nodes", "main", "sentence", "state_of", "upgrade_text"]

_HANDOVER_S = 0.3
"""After this time, a shard that was only changing its leader usually has one again."""
_FRESH_S = 1.5
"""The figures of a node are older than this only if nobody has watched lately, or the cluster is large."""
_ANSWERS_S = 0.25
"""After this time, the asked node usually has new figures of the others."""
_CLOCKS_APART_MS = 10_000
"""Clocks that differ by more get a warning. A slow answer can look like a smaller difference."""
_LINKS_NAMED = 5
_UNLIMITED = 10_000
"""More columns and lines than a table needs."""
_CHECK = (
    "Check its process, log and network.\n"
    "  If it is frozen, send it SIGCONT. If it still hangs, end it with SIGKILL.\n"
    "  Unless its log says that it was refused, start it with the same data."
)
"""A refused node stops at the first refusal, so most of its peers never learn why it is silent."""

app = new_app()


@app.command()
def status(
    admin: Annotated[
        str, admin_option("Admin address of the node to ask. For TLS, add --ca FILE.")
    ] = "127.0.0.1:7400",
    check: Annotated[
        bool, typer.Option("--check", help="Exit with code 6 unless the cluster is healthy.")
    ] = False,
    json: Annotated[bool, typer.Option("--json", help="Machine-readable output.")] = False,
) -> None:
    """Show the cluster as one of its nodes sees it. Example: quoit status --check && echo healthy"""
    try:
        found = fetch_status(admin)
        if check and not sentence(found)[0]:
            time.sleep(_HANDOVER_S)
            found = fetch_status(admin)
    except PermissionError as error:
        fail(AUTH, "UNAUTHENTICATED", str(error), as_json=json)
    except (OSError, ValueError) as error:
        fail(CONNECT, "CANNOT_CONNECT", f"no node answers at {without_password(admin)}: {error}",
             how_to_reach(error), as_json=json)  # fmt: skip
    good, text = sentence(found)
    if (tls := found.get("tls")) and tls["certificate_file"] and 0 < tls["expires_s"] < time.time():
        good, text = False, f"{text} The certificate of this node has expired."
    if json:
        facts = {"healthy": good, "sentence": text, "idle_nodes": idle_nodes(found)}
        print_json("Status", {**found, **facts})
    else:
        copies = _missing_copies(admin, found)
        if good and not copies:  # Otherwise the advice says when to switch `rebalance` on.
            copies = _rebalancing_off(admin, found)
        warnings = [*_silent_nodes(found), *copies, *_troubles(admin, _reported_damage(found))]
        _show(found, text, [*warnings, *security_lines(admin, found)])
    if check and not good:
        raise typer.Exit(UNHEALTHY)


def _idle_text(status: dict[str, Any], idle: list[str]) -> str:
    replicas = sum(len(shard["replicas"]) for shard in status["shards"])
    return (
        f"No data is kept on {', '.join(idle)} yet, because the cluster has more nodes than replicas "
        f"({replicas}). It will split a shard and move a part of the data there, unless `split` or "
        "`rebalance` is off (quoit settings)."
    )


def upgrade_text(status: dict[str, Any], now_s: float) -> str:
    """What an upgrade waits for, in words. "" if it waits for nothing, as in a new cluster, or if the node
    that answered is too old to know."""
    upgrade = status.get("upgrade")
    if not upgrade or not (upgrade["held_by"] or upgrade["way_back_s"]):
        return ""
    text = f"level: {status['level']}; the upgrade to level {upgrade['level']} "
    if upgrade["held_by"]:
        names = ", ".join(f"{name}, which {why}" for name, why in upgrade["held_by"].items())
        text += f"waits for {names}"
    else:
        text += "waits"
    if upgrade["final"]:
        return f"{text}; no node can go back to the older release"
    if upgrade["held_by"]:
        return f"{text}; until then, all nodes can go back to the older release"
    end = time.strftime("%Y-%m-%d %H:%M", time.localtime(now_s + upgrade["way_back_s"]))
    return f"{text}; all nodes can go back to the older release until {end}"


def _disk_text(status: dict[str, Any]) -> str:
    """The disk of the node that answered; "" if it has not measured it."""
    machine = status.get("vitals", {}).get("machine", {})
    if machine.get("used") is None or machine.get("free") is None:
        return ""
    return (
        f"disk of {status['node_name']}: {size(machine['used'])} used, {size(machine['free'])} free"
    )


def _needing_advice(status: dict[str, Any]) -> list[dict[str, Any]]:
    """The silent nodes. Empty while a shard has no leader, because a replacement
    needs one; the summary then names the nodes to bring back."""
    if not all(shard["leader"] for shard in every_shard(status)):
        return []
    return [peer for peer in voting(status) if is_away(peer) and not peer.get("rejected")]


def _silent_nodes(status: dict[str, Any]) -> list[str]:
    """Short advice for each silent node. Most of them only need a start."""
    return [_advice_about(peer, status, with_steps=False) for peer in _needing_advice(status)]


def full_advice(status: dict[str, Any], node_id: int) -> str:
    """The advice for one silent node with the steps that replace it; "" if there is none."""
    silent = [peer for peer in _needing_advice(status) if peer["id"] == node_id]
    return _advice_about(silent[0], status) if silent else ""


def _word_for(node: dict[str, Any], nodes: list[dict[str, Any]]) -> str:
    return word_for(node["id"], {one["id"]: one["name"] for one in nodes})


def _advice_about(silent: dict[str, Any], status: dict[str, Any], with_steps: bool = True) -> str:
    """How to bring a node back or replace it, or how to finish if a newer node answers at its address."""
    name, address = silent["name"], itemgetter("host", "peer_port")
    word = _word_for(silent, status["peers"])
    votes = any(silent["id"] in shard["replicas"] for shard in every_shard(status))
    if silent["state"] == "dead" and not votes:
        return (
            f"{name} does not answer, and other nodes have its data. Start it again, unless its log says "
            f"that it was refused. If it will not return, run `quoit node remove {word}`."
        )
    if votes and needs_all(status):
        return (
            f"{name} does not answer. {_CHECK}\n"
            "  Write-all cannot replace it. If its data are lost or refused, build a new store with "
            "`quoit rescue`."
        )
    finish = f"run `quoit node decommission {word}` and `quoit settings rebalance on`."
    for peer in voting(status):
        if peer["id"] > silent["id"] and answers(peer) and address(peer) == address(silent):
            return (
                f"{name} does not answer, and {peer['name']} has its address now. "
                f"If it replaces {name}, {finish} Otherwise start {name} at another address."
            )
    if not with_steps:
        return (
            f"{name} does not answer. {_CHECK}\n"
            f"  If its data are lost or refused, `quoit node info {word}` says how to replace it."
        )
    return (
        f"{name} does not answer. {_CHECK}\n"
        "  If its data are lost or refused, replace it (docs/how-to/change-a-cluster.md).\n"
        "  With `auto_join`, just start it with an empty directory in that case. Otherwise:\n"
        "  1. Run `quoit settings rebalance off`.\n"
        "  2. Unless you have a new node, join one (`quoit node token`) with an empty directory.\n"
        "     Leave node_id and peers out of its settings; set its ports and zone there instead.\n"
        f"  3. Then {finish}"
    )


def _missing_copies(admin: str, status: dict[str, Any]) -> list[str]:
    """A line of advice if a shard has too few replicas only because of a setting."""
    listed = {peer["id"] for peer in status["peers"]}  # A removed node has no copy.
    fewest = min((len(listed.intersection(one["replicas"])) for one in status["shards"]), default=0)
    if status.get("job") or not 0 < fewest < sum(map(answers, voting(status))):
        return []
    try:
        settings = ask(admin, "/v1/settings")
    except (OSError, ValueError, AdminError):
        return []
    if settings["replication_factor"] == 1 and len({peer["host"] for peer in voting(status)}) > 1:
        return [
            "The cluster is set to keep only one copy of each key, so a lost disk can lose data. Once it has "
            "three machines, run `quoit settings replication_factor 3`."
        ]
    if settings["rebalance"] or fewest >= settings["replication_factor"]:
        return []
    return [
        f"Some data have only {fewest} of {settings['replication_factor']} copies, because `rebalance` is "
        "off. Run `quoit settings rebalance on`."
    ]


def _rebalancing_off(admin: str, status: dict[str, Any]) -> list[str]:
    """A reminder if `rebalance` is off, as it is when somebody forgets the last step of a replacement."""
    if len(voting(status)) < 2:
        return []
    try:
        if ask(admin, "/v1/settings")["rebalance"]:
            return []
    except (OSError, ValueError, AdminError):
        return []
    return [
        "`rebalance` is off, so the cluster moves no data by itself when a node joins or dies. Unless you "
        "want that, or are replacing a node, run `quoit settings rebalance on`."
    ]


def _fresh_nodes(admin: str) -> Any:
    """The nodes of the overview. The first request after a quiet time only makes the node fetch figures."""
    frame = ask(admin, "/v1/overview")
    if any(
        node.get("reported") and node["seen"] == "live" and frame["t"] - node["reported"] > _FRESH_S
        for node in frame["nodes"]
    ):
        time.sleep(_ANSWERS_S)
        frame = ask(admin, "/v1/overview")
    return frame["nodes"]


def _reported_damage(status: dict[str, Any]) -> int | None:
    """The node that answered, if the summary says that it is damaged."""
    is_damaged = any(shard.get("role") == "damaged" for shard in every_shard(status))
    return status.get("node_id") if is_damaged else None


def _troubles(admin: str, reported: int | None = None) -> list[str]:
    """Lines about what only the overview knows: damage, pauses, disks, links, clocks and drained nodes. They
    leave out the damage of the node `reported`."""
    try:
        nodes = _fresh_nodes(admin)
    except (OSError, ValueError, AdminError):
        return []
    paused = [
        f"CLIENT PAUSE holds the clients of {node['name']} for another {node['paused_s']:,} s. "
        "To end it, send CLIENT UNPAUSE to that node."
        for node in nodes
        if node.get("paused_s")
    ]
    full = [
        f"The disk of {node['name']} is almost full ({size(node['free'])} free). Free some space there: "
        "without room, a node takes no writes and cannot catch up."
        for node in nodes
        if node["free"] is not None and node["disk"] and is_almost_full(node["free"], node["disk"])
    ]
    others = [*_broken_links(nodes), *_wrong_clocks(nodes), *_drained(nodes)]
    return [*_damaged(nodes, reported), *paused, *full, *others]


def _damaged(nodes: list[dict[str, Any]], reported: int | None) -> list[str]:
    """A line for each other node with damaged replicas. The table shows only whether a node answers."""
    return [
        f"{node['name']} has {count(len(node['damaged']), 'damaged replica')}, which cannot vote until "
        "healed. Keep its directory, and check its disk."
        for node in nodes
        if node.get("damaged") and node["id"] != reported
    ]


def _drained(nodes: list[dict[str, Any]]) -> list[str]:
    """A line for each drained node. The table shows only whether a node answers."""
    return [
        f"{node['name']} is drained, so it leaves its shards to other leaders. After its maintenance, run "
        f"`quoit node recommission {_word_for(node, nodes)}`."
        for node in nodes
        if node.get("state") == "draining"
    ]


def _broken_links(nodes: list[dict[str, Any]]) -> list[str]:
    """A line if a node does not hear another one that seems to run. Observers do not count."""
    names = {
        node["id"]: node["name"]
        for node in nodes
        if node.get("seen") in ("live", "suspect") and not node.get("observer")
    }
    hears = {node["id"]: set(node["hears"]) for node in nodes if node.get("hears")}
    running = names.keys() & set(hears).union(*hears.values())
    links = {
        (min(one, other), max(one, other))
        for one in running & hears.keys()
        for other in running - hears[one] - {one}
    }
    if not links:
        return []
    pairs = [f"{names[one]} and {names[other]}" for one, other in sorted(links)[:_LINKS_NAMED]]
    more = f" ({len(links):,} pairs in all)" if len(links) > len(pairs) else ""
    return [
        f"No connection between {', '.join(pairs)}{more}, although they seem to run. If that lasts, check "
        "the network between them, and stop no other node: writes may depend on it."
    ]


def _wrong_clocks(nodes: list[dict[str, Any]]) -> list[str]:
    """A line about the two clocks that are furthest apart, unless all agree."""
    clocks = sorted((one["clock"], one["name"]) for one in nodes if one.get("clock") is not None)
    if not clocks:
        return []
    (least_ms, behind), (most_ms, ahead) = clocks[0], clocks[-1]
    if most_ms - least_ms <= _CLOCKS_APART_MS:
        return []
    return [
        f"The clock of {ahead} is {(most_ms - least_ms) / 1000:,.0f} s ahead of that of {behind}. "
        "Synchronize the clocks: keys can expire that much too early."
    ]


def _show(status: dict[str, Any], text: str, warnings: list[str]) -> None:
    from rich.console import Console
    from rich.table import Table

    # The texts contain paths, and brackets in them are no markup.
    console = Console(markup=False, emoji=False)
    # In a pipe, line breaks would cut the commands that people search for or copy.
    say = partial(console.print, highlight=False, soft_wrap=not console.is_terminal)
    say("\n".join(paragraphs(text)))
    if idle := idle_nodes(status):
        say(_idle_text(status, idle))
    for line in warnings:
        say(line)
    say(f"consensus: {status['consensus']}")
    if level := upgrade_text(status, time.time()):
        say(level)
    if disk := _disk_text(status):
        say(disk)
    names = {peer["id"]: peer["name"] for peer in status["peers"]}
    nodes = Table("node", "state", "redis", "admin", box=None)
    for peer in status["peers"]:
        host = url_host(peer["host"])
        ports = (f"{host}:{peer['resp_port']}", f"{host}:{peer['admin_port']}")
        role = ", observer" if peer.get("observer") else ""
        nodes.add_row(peer["name"], state_of(peer) + role, *ports)
    # People copy addresses and would misread half a number, so only the terminal may wrap a row.
    wide = Console(markup=False, emoji=False, width=_UNLIMITED, height=_UNLIMITED)
    wide.print(nodes)
    shards = Table(
        "shard", "slots", "leader", "voters", "learners", "term", "applied", "keys", box=None
    )
    for shard in every_shard(status):
        name, slots = str(shard["id"]), f"{shard['slot_low']}-{shard['slot_high']}"
        term, applied, keys = _progress(shard)
        if shard is status.get("record"):  # The meta shard holds none of the clients' keys.
            name, slots, keys = "record", "-", "-"
        shards.add_row(
            name, slots, names.get(shard["leader"], "none"),
            " ".join(names.get(node, f"{node}(removed)") for node in shard["replicas"]),
            " ".join(names.get(node, str(node)) for node in shard["learners"]) or "-",
            term, applied, keys,
        )  # fmt: skip
    wide.print(shards)


def _progress(shard: dict[str, Any]) -> tuple[str, str, str]:
    """The shard's term, applied index and number of keys. A node without a replica does not know them."""
    if shard["role"] == "none":
        return "-", "-", "-"
    # After a restart, a replica counts too few keys until a leader tells it what is committed.
    keys = f"{sum(shard['keys'].values()):,}" if shard["leader"] else "-"
    return str(shard["term"]), str(shard["applied_index"]), keys


def main(argv: list[str]) -> int:
    """Run the command and return its exit code."""
    return run_app(app, argv, "status")
