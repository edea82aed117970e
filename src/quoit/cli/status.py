"""`quoit status` shows in one sentence whether the cluster is healthy, then lists its nodes and shards."""

import time
from functools import partial
from operator import itemgetter
from typing import Annotated, Any

import typer

from quoit.base.words import count, url_host
from quoit.cli.admin_client import AdminError, ask
from quoit.cli.cluster_client import size
from quoit.cli.password import without_password
from quoit.cli.security_status import security_lines
from quoit.cli.shared import (
    AUTH,
    CONNECT,
    HOW_TO_REACH,
    UNHEALTHY,
    fail,
    fetch_status,
    new_app,
    print_json,
    run_app,
)
from quoit.cluster.disks import is_almost_full

__all__ = ["idle_nodes", "main", "sentence", "state_of", "upgrade_text"]

_HANDOVER_S = 0.3
"""After this time, a shard that was only changing its leader usually has one again."""
_FRESH_S = 1.5
"""The figures of a node are older than this only if nobody has watched lately, or the cluster is large."""
_ANSWERS_S = 0.25
"""After this time, the asked node usually has new figures of the others."""
_UNLIMITED = 10_000
"""More columns and lines than a table needs."""

app = new_app()


@app.command()
def status(
    admin: Annotated[
        str,
        typer.Option(
            envvar="QUOIT_ADMIN", help="Admin address of the node to ask. For TLS, add --ca FILE."
        ),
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
             HOW_TO_REACH, as_json=json)  # fmt: skip
    good, text = sentence(found)
    if (tls := found.get("tls")) and tls["certificate_file"] and 0 < tls["expires_s"] < time.time():
        good, text = False, f"{text} The certificate of this node has expired."
    if json:
        facts = {"healthy": good, "sentence": text, "idle_nodes": idle_nodes(found)}
        print_json("Status", {**found, **facts})
    else:
        warnings = [*_silent_nodes(found), *_missing_copies(admin, found), *_troubles(admin)]
        _show(found, text, [*warnings, *security_lines(admin, found)])
    if check and not good:
        raise typer.Exit(UNHEALTHY)


def _every_shard(status: dict[str, Any]) -> list[dict[str, Any]]:
    """The shards that hold clients' data, and the meta shard, which holds the cluster's record, if any."""
    record = status.get("record")
    return [*status["shards"], record] if record else list(status["shards"])


def _voting(status: dict[str, Any]) -> list[dict[str, Any]]:
    """The nodes that are not observers. The cluster's health depends only on them."""
    return [peer for peer in status["peers"] if not peer.get("observer")]


def _is_away(peer: dict[str, Any]) -> bool:
    state = peer.get("state")
    return state == "unreachable" or (state == "dead" and not peer.get("returned"))


def _answers(peer: dict[str, Any]) -> bool:
    """Whether the node answers. The connections of a frozen one stay open for a while."""
    return bool(peer["connected"]) and not _is_away(peer)


def _needs_all(status: dict[str, Any]) -> bool:
    """Whether each write needs all replicas of its shard, not only a majority."""
    return str(status.get("consensus", "")).endswith("/all")


def _behind(status: dict[str, Any], shard: dict[str, Any]) -> list[int]:
    """The nodes whose replicas have not caught up, according to the leader or to the node that answered."""
    own = [status["node_id"]] if shard.get("role") == "incomplete" else []
    return [*shard.get("behind", ()), *own]


def _spare_voters(status: dict[str, Any], shard: dict[str, Any]) -> int:
    """How many more voters the shard can lose and still accept writes; below 0 if it accepts none now. Voters
    that are behind do not count, and neither does a damaged replica of the node that answered."""
    up = {peer["id"] for peer in status["peers"] if _answers(peer)}
    up.difference_update(_behind(status, shard))
    if shard.get("role") == "damaged":
        up.discard(status.get("node_id"))
    voters = len(shard["replicas"])
    need = voters if _needs_all(status) else voters // 2 + 1
    return sum(node in up for node in shard["replicas"]) - need


def _rejections(status: dict[str, Any]) -> str:
    """A sentence for each peer that runs but fails the handshake, with a space before it."""
    return "".join(
        f" This node reaches {peer['name']}, but rejects it ({peer['rejected']}). "
        "Either of the two may have the wrong secret: correct it, and restart that node."
        for peer in status["peers"]
        if peer.get("rejected")
    )


def sentence(status: dict[str, Any]) -> tuple[bool, str]:
    """Whether the cluster is healthy, and a summary in words."""
    if missing := status.get("missing_founders"):
        return False, (
            "This cluster is new. It has no leader, and clients must wait, until all of its nodes have met. "
            f"This node has not met {', '.join(missing)} yet. If the cluster has data already, do not start "
            "it again with empty directories: bring back a node that has them."
            + _rejections(status)
        )
    if unserved := status.get("unserved"):
        return False, f"{unserved[0].upper()}{unserved[1:]}."
    shards, peers = status["shards"], _voting(status)
    record: dict[str, Any] = status.get("record") or {}
    headless = [shard for shard in shards if not shard["leader"]]
    record_lost = record.get("leader") == 0
    if len(shards) == 1:
        leaders = f"The only shard has {'no' if headless else 'a'} leader"
    elif headless:
        have = "has" if len(headless) == 1 else "have"
        leaders = f"{len(headless)} of {len(shards)} shards {have} no leader"
    else:
        leaders = f"All {len(shards)} shards have a leader"
    # Clients' writes need the shards, but not the meta shard.
    spare = min((_spare_voters(status, shard) for shard in shards), default=0)
    writable = not headless and spare >= 0
    if spare < 0:
        lose = "some shards have no quorum and accept no writes"
    elif _needs_all(status):
        lose = "each write needs all replicas of its shard"
    else:
        if record and not record_lost:
            spare = max(0, min(spare, _spare_voters(status, record)))
        roomy = {**status, "peers": [peer for peer in peers if not peer.get("full")]}
        spare = max(0, min([spare, *(_spare_voters(roomy, shard) for shard in shards)]))
        lose = f"you can lose {spare or 'no'} more node{'' if spare == 1 else 's'}"
    dead = [peer for peer in peers if peer.get("state") == "dead"]
    behind = {node for shard in _every_shard(status) for node in _behind(status, shard)}
    lagging = [peer for peer in peers if _answers(peer) and peer["id"] in behind]
    silent = [peer for peer in lagging if peer.get("state") == "suspect"]
    live = sum(1 for peer in peers if _answers(peer) and peer not in dead) - len(silent)
    text = f"{leaders}; {live} of {count(len(peers), 'node')} live; {lose}."
    stuck = {node for one in shards if _spare_voters(status, one) < 0 for node in one["replicas"]}
    if away := [peer["name"] for peer in peers if peer["id"] in stuck and not _answers(peer)]:
        runs = "it runs" if len(away) == 1 else "they run"
        text += f" Bring back {', '.join(away)} with the same data; if {runs}, check the network."
        up = {peer["id"] for peer in peers if _answers(peer)}
        if any(2 * len(up.intersection(one["replicas"])) <= len(one["replicas"]) for one in shards):
            text += (
                " If those data are lost for good, keep the remaining data directories: `quoit rescue` "
                "builds a new store from them. Or restore a backup."
            )
    if observers := [peer for peer in status["peers"] if peer.get("observer")]:
        states = ", ".join(f"{peer['name']} ({state_of(peer)[2:]})" for peer in observers)
        text += f" Observer{'s' * (len(observers) > 1)}: {states}."
    if record_lost:
        keepers = ", ".join(peer["name"] for peer in peers if peer["id"] in record["replicas"])
        text += (
            f" The cluster's record (on {keepers}) has no leader. Until it has one, no node can join or "
            "leave, and no replica moves."
        )
        if writable:
            text += " Clients can read and write as usual."
    text += _rejections(status)
    for peer in dead:
        back = ", although it has returned" if peer.get("returned") else ""
        text += f" This node considers {peer['name']} dead{back}."
    if status.get("isolated"):
        text += (
            " This node cannot reach a majority of the nodes. If they run, ask one of them (--admin): "
            "they may work without this node, and its log may say why."
        )
    damaged = [shard for shard in _every_shard(status) if shard.get("role") == "damaged"]
    if damaged:
        verb = "is" if len(damaged) == 1 else "are"
        text += f" {len(damaged)} of this node's replicas {verb} damaged and cannot vote yet."
    if silent:
        text += f" Just fallen silent: {', '.join(peer['name'] for peer in silent)}."
    late = [peer["name"] for peer in lagging if peer not in silent]
    if late:
        text += f" Still catching up: {', '.join(late)}."
    listed = {peer["id"] for peer in status["peers"]}
    if thin := any(not listed.issuperset(shard["replicas"]) for shard in _every_shard(status)):
        text += (
            " Replicas of a removed node have not been replaced yet. That needs as many nodes as "
            "`replication_factor`, and `rebalance` on. If their job was cancelled, run `quoit ring apply`."
        )
    if full := [peer["name"] for peer in status["peers"] if peer.get("full")]:
        # Deletions wait behind the entries for which a follower has no room.
        deleting = ", or delete keys" if set(full).isdisjoint(late) else ""
        text += f" No room for writes on {', '.join(full)}: free some disk space{deleting}."
    if status.get("rebuilding"):
        text += " This node's data were damaged; it is copying them again from the other replicas."
    if status.get("lost"):
        text += (
            f" Damage to this node's disk has cost {status['lost']}. Reads of these keys get an error until "
            "they are written or deleted. To accept the loss, stop the node and delete the damaged files."
        )
    if status.get("mended"):
        text += f" At the last start, {status['mended']}. Check the disk."
    if status.get("job"):
        text += f" Under way: {status['job']}."
    troubles = (record_lost, damaged, late, full, status.get("rebuilding"), status.get("lost"))
    return writable and not any(troubles) and not thin and live == len(peers), text


def idle_nodes(status: dict[str, Any]) -> list[str]:
    """The names of live nodes that hold no data because there are fewer replicas than nodes. A node that has
    just joined is not among them if replicas will move to it."""
    if not all(shard["replicas"] for shard in status["shards"]):
        return []  # The voters of that shard are unknown, so any node may have its data.
    live = [peer for peer in _voting(status) if peer["connected"] and peer.get("state") != "dead"]
    # Until a new node has the cluster's record, only the shards tell it which peers are observers.
    observers = {node for one in status["shards"] for node in one.get("observers", ())}
    live = [peer for peer in live if peer["id"] not in observers]
    if status.get("job") or sum(len(one["replicas"]) for one in status["shards"]) >= len(live):
        return []
    keeping = {
        node for one in _every_shard(status) for node in (*one["replicas"], *one["learners"])
    }
    return [peer["name"] for peer in live if peer["id"] not in keeping]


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


def state_of(peer: dict[str, Any]) -> str:
    """The state of a peer in words, with a symbol."""
    state = str(peer.get("state", "live"))
    if state == "dead" and peer.get("returned"):
        return "✕ dead, returned"
    if state == "live":
        return "● live" if peer["connected"] else "○ not connected"
    return f"{'◐' if state == 'suspect' else '✕'} {state}"


def _disk_text(status: dict[str, Any]) -> str:
    """The disk of the node that answered; "" if it has not measured it."""
    machine = status.get("vitals", {}).get("machine", {})
    if machine.get("used") is None or machine.get("free") is None:
        return ""
    return (
        f"disk of {status['node_name']}: {size(machine['used'])} used, {size(machine['free'])} free"
    )


def _silent_nodes(status: dict[str, Any]) -> list[str]:
    """A line of advice for each silent node. Empty while a shard has no leader, because a replacement
    needs one; the summary then names the nodes to bring back."""
    if not all(shard["leader"] for shard in _every_shard(status)):
        return []
    return [
        _advice_about(peer, status)
        for peer in _voting(status)
        if _is_away(peer) and not peer.get("rejected")
    ]


def _advice_about(silent: dict[str, Any], status: dict[str, Any]) -> str:
    """How to bring a node back or replace it, or how to finish if a newer node answers at its address."""
    name, address = silent["name"], itemgetter("host", "peer_port")
    votes = any(silent["id"] in shard["replicas"] for shard in _every_shard(status))
    if silent["state"] == "dead" and not votes:
        return (
            f"{name} does not answer, and other nodes have its data. Start it again, or if it will not "
            f"return, run `quoit node remove {name}`."
        )
    finish = f"run `quoit node decommission {name}` and `quoit settings rebalance on`."
    for peer in _voting(status):
        if peer["id"] > silent["id"] and _answers(peer) and address(peer) == address(silent):
            return (
                f"{name} does not answer, and {peer['name']} has its address now. "
                f"If it replaces {name}, {finish} Otherwise start {name} at another address."
            )
    return (
        f"{name} does not answer. Check its process, log and network, and start it with the same data. "
        "If those are lost, replace it. With `auto_join`, just start it with an empty directory. "
        "Otherwise run `quoit settings rebalance off`, join a new node (`quoit node token`) "
        f"unless you have one, and then {finish}"
    )


def _missing_copies(admin: str, status: dict[str, Any]) -> list[str]:
    """A line of advice if a shard has too few replicas only because of a setting."""
    fewest = min((len(shard["replicas"]) for shard in status["shards"]), default=0)
    if status.get("job") or not 0 < fewest < sum(map(_answers, _voting(status))):
        return []
    try:
        settings = ask(admin, "/v1/settings")
    except (OSError, ValueError, AdminError):
        return []
    if settings["replication_factor"] == 1 and len({peer["host"] for peer in _voting(status)}) > 1:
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


def _troubles(admin: str) -> list[str]:
    """A line for each node that is paused or has little room left. Only the overview knows that of others."""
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
    return paused + [
        f"The disk of {node['name']} is almost full ({size(node['free'])} free). Free some space there: "
        "without room, a node takes no writes and cannot catch up."
        for node in nodes
        if node["free"] is not None and node["disk"] and is_almost_full(node["free"], node["disk"])
    ]


def _show(status: dict[str, Any], text: str, warnings: list[str]) -> None:
    from rich.console import Console
    from rich.table import Table

    # The texts contain paths, and brackets in them are no markup.
    console = Console(markup=False, emoji=False)
    # In a pipe, line breaks would cut the commands that people search for or copy.
    say = partial(console.print, highlight=False, soft_wrap=not console.is_terminal)
    say(text)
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
    for shard in _every_shard(status):
        name, slots = str(shard["id"]), f"{shard['slot_low']}-{shard['slot_high']}"
        term, applied, keys = _progress(shard)
        if shard is status.get("record"):  # The meta shard holds none of the clients' keys.
            name, slots, keys = "record", "-", "-"
        shards.add_row(
            name, slots, names.get(shard["leader"], "none"),
            " ".join(names.get(node, "(removed)") for node in shard["replicas"]),
            " ".join(names.get(node, str(node)) for node in shard["learners"]) or "-",
            term, applied, keys,
        )  # fmt: skip
    wide.print(shards)


def _progress(shard: dict[str, Any]) -> tuple[str, str, str]:
    """The shard's term, applied index and number of keys. A node without a replica does not know them."""
    if shard["role"] == "none":
        return "-", "-", "-"
    return str(shard["term"]), str(shard["applied_index"]), f"{sum(shard['keys'].values()):,}"


def main(argv: list[str]) -> int:
    """Run the command and return its exit code."""
    return run_app(app, argv, "status")
