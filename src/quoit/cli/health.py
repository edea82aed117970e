"""Judges a cluster's health by the status that one of its nodes reports."""

import re
from typing import Any

from quoit.base.words import count

__all__ = [
    "answers",
    "every_shard",
    "idle_nodes",
    "is_away",
    "needs_all",
    "paragraphs",
    "sentence",
    "state_of",
    "voting",
]

_PARAGRAPH_MAX = 240
"""A longer summary gets a line for each sentence."""


def every_shard(status: dict[str, Any]) -> list[dict[str, Any]]:
    """The shards that hold clients' data, and the meta shard, which holds the cluster's record, if any."""
    record = status.get("record")
    return [*status["shards"], record] if record else list(status["shards"])


def voting(status: dict[str, Any]) -> list[dict[str, Any]]:
    """The nodes that are not observers. The cluster's health depends only on them."""
    return [peer for peer in status["peers"] if not peer.get("observer")]


def is_away(peer: dict[str, Any]) -> bool:
    """Whether the node is unreachable, or dead and has not returned."""
    state = peer.get("state")
    return state == "unreachable" or (state == "dead" and not peer.get("returned"))


def answers(peer: dict[str, Any]) -> bool:
    """Whether the node answers. The connections of a frozen one stay open for a while."""
    return bool(peer["connected"]) and not is_away(peer)


def needs_all(status: dict[str, Any]) -> bool:
    """Whether each write needs all replicas of its shard, not only a majority."""
    return str(status.get("consensus", "")).endswith("/all")


def _behind(status: dict[str, Any], shard: dict[str, Any]) -> list[int]:
    """The nodes whose replicas have not caught up, according to the leader or to the node that answered."""
    own = [status["node_id"]] if shard.get("role") == "incomplete" else []
    return [*shard.get("behind", ()), *own]


def _spare_voters(status: dict[str, Any], shard: dict[str, Any]) -> int:
    """How many more voters the shard can lose and still accept writes; below 0 if it accepts none now. Voters
    that are behind do not count, and neither does a damaged replica of the node that answered."""
    up = {peer["id"] for peer in status["peers"] if answers(peer)}
    up.difference_update(_behind(status, shard))
    if shard.get("role") == "damaged":
        up.discard(status.get("node_id"))
    voters = len(shard["replicas"])
    need = voters if needs_all(status) else voters // 2 + 1
    return sum(node in up for node in shard["replicas"]) - need


def _rejections(status: dict[str, Any]) -> str:
    """A sentence for each peer that runs but fails the handshake, with a space before it."""
    return "".join(
        f" This node reaches {peer['name']}, but rejects it ({peer['rejected']}). "
        "Either of the two may have the wrong secret: correct it, and restart that node."
        for peer in status["peers"]
        if peer.get("rejected")
    )


def _who_is_enough(status: dict[str, Any], away: list[dict[str, Any]]) -> str:
    """A remark in brackets, with a space before it, if one of several nodes would restore every quorum."""
    stuck = [shard for shard in status["shards"] if _spare_voters(status, shard) < 0]
    if len(away) < 2 or any(_spare_voters(status, shard) < -1 for shard in stuck):
        return ""
    enough = [peer["name"] for peer in away if all(peer["id"] in one["replicas"] for one in stuck)]
    who = "one of them" if len(enough) == len(away) else " or ".join(enough)
    return f" ({who} is enough)" if enough else ""


def _failing_elections(status: dict[str, Any], headless: list[dict[str, Any]]) -> str:
    """Advice, with a space before it, if shards without a leader miss voters although a quorum answers.
    A node knows only of its own damage, so that quorum may include a replica that cannot vote."""
    voters = {node for shard in headless for node in shard["replicas"]}
    away = [peer["name"] for peer in voting(status) if peer["id"] in voters and not answers(peer)]
    if not away:
        return ""
    return (
        f" If a shard stays without a leader, bring back {', '.join(away)} with the same data. Another "
        "voter may be damaged, which `quoit shard info SHARD` shows."
    )


def _lack_of_room(status: dict[str, Any], late: list[str]) -> str:
    """Advice about full disks, with a space before it. `late` names the nodes that are catching up."""
    full = {peer["id"]: peer["name"] for peer in status["peers"] if peer.get("full")}
    if not full:
        return ""
    roomy = _with_room(status)
    failing = [
        shard
        for shard in status["shards"]
        if full.keys() & shard["replicas"] and _spare_voters(roomy, shard) < 0
    ]
    # Deletions wait behind the entries for which a follower has no room. A full leader refuses writes first.
    may_wait = any(name in late for name in full.values()) or any(
        shard["leader"] not in full for shard in failing
    )
    deleting = "" if may_wait else ", or delete keys"
    text = f" No room for writes on {', '.join(full.values())}: free some disk space{deleting}."
    return f"{text} Writes are failing, or about to fail." if failing else text


def _lack_of_replicas(status: dict[str, Any]) -> str:
    """A sentence, with a space before it, if a shard has fewer voters than it should and could have. Older
    releases do not say how many that is."""
    wanted = status.get("wanted_replicas", 0)
    known = [len(shard["replicas"]) for shard in status["shards"] if shard["replicas"]]
    fewest = min(known, default=wanted)
    if fewest < wanted:
        advice = "" if status.get("job") else " If no job begins, run `quoit ring apply`."
        return f" A shard has only {fewest} of {wanted} replicas.{advice}"
    # The record gets its replicas without a job, even if `rebalance` is off.
    keepers = len((status.get("record") or {}).get("replicas", ()))
    if 0 < keepers < wanted:
        return f" The cluster's record has only {keepers} of {wanted} replicas."
    return ""


def _with_room(status: dict[str, Any]) -> dict[str, Any]:
    """The status without the nodes whose disks are full."""
    return {**status, "peers": [peer for peer in voting(status) if not peer.get("full")]}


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
    shards, peers = status["shards"], voting(status)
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
    silent = [peer for peer in peers if answers(peer) and peer.get("state") == "suspect"]
    if spare < 0:
        lose = "some shards have no quorum and accept no writes"
        if len(shards) == 1:
            lose = "the shard has no quorum and accepts no writes"
        if any(_spare_voters(status, shard) < 0 for shard in headless):
            lose += ", and reads can fail" if needs_all(status) else " or reads"
    elif needs_all(status):
        lose = "each write needs all replicas of its shard"
    elif headless:
        # Only a leader knows which voters have caught up.
        lose = "commands that need a missing leader wait or fail, and you can lose no more nodes"
    else:
        heard = {**status, "peers": [peer for peer in peers if peer not in silent]}
        if record and not record_lost:
            spare = max(0, min(spare, _spare_voters(heard, record)))
        roomy = _with_room(heard)
        spare = max(0, min([spare, *(_spare_voters(roomy, shard) for shard in shards)]))
        lose = f"you can lose {spare or 'no'} more node{'' if spare == 1 else 's'}"
    dead = [peer for peer in peers if peer.get("state") == "dead"]
    behind = {node for shard in every_shard(status) for node in _behind(status, shard)}
    lagging = [peer for peer in peers if answers(peer) and peer["id"] in behind]
    live = sum(1 for peer in peers if answers(peer) and peer not in dead) - len(silent)
    text = f"{leaders}; {live} of {count(len(peers), 'node')} live; {lose}."
    stuck = {node for one in shards if _spare_voters(status, one) < 0 for node in one["replicas"]}
    if away := [peer for peer in peers if peer["id"] in stuck and not answers(peer)]:
        runs = "it runs" if len(away) == 1 else "they run"
        names, enough = ", ".join(peer["name"] for peer in away), _who_is_enough(status, away)
        text += f" Bring back {names} with the same data{enough}; if {runs}, check the network."
        text += " Send a frozen node SIGCONT, or restart it if it still hangs."
        up = {peer["id"] for peer in peers if answers(peer)}
        if any(2 * len(up.intersection(one["replicas"])) <= len(one["replicas"]) for one in shards):
            text += (
                " Leave a node that has lost its disk stopped for now."
                " Keep the remaining data directories. Only if a shard has lost its majority for good, "
                "build a new store from them with `quoit rescue`, or restore a backup."
            )
    else:
        text += _failing_elections(status, headless)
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
    # A node that hears the others is not isolated, even if it cannot connect to them.
    if status.get("isolated") or (spare < 0 and 2 * sum(map(answers, peers)) <= len(peers)):
        text += (
            " This node cannot reach a majority of the nodes. If they run, ask one of them (--admin): "
            "they may work without this node, and its log may say why."
        )
    damaged = [shard for shard in every_shard(status) if shard.get("role") == "damaged"]
    if damaged:
        verb = "is" if len(damaged) == 1 else "are"
        text += f" {len(damaged)} of this node's replicas {verb} damaged and cannot vote yet."
        # With fewer voters, the others may be unable to heal the replica.
        if all(len(shard["replicas"]) >= 3 for shard in damaged):
            text += " Leave this node and the other voters running so that it can heal, and check its disk."
    if silent:
        text += f" This node does not hear {', '.join(peer['name'] for peer in silent)}."
    late = [peer["name"] for peer in lagging if peer not in silent]
    if late:
        text += f" Still catching up: {', '.join(late)}."
    listed = {peer["id"] for peer in status["peers"]}
    if thin := any(not listed.issuperset(shard["replicas"]) for shard in every_shard(status)):
        text += (
            " Replicas of a removed node have not been replaced yet. That needs as many nodes as "
            "`replication_factor`, and `rebalance` on. If their job was cancelled, run `quoit ring apply`."
        )
    too_few = _lack_of_replicas(status)
    text += too_few + _lack_of_room(status, late)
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
    own = [peer for peer in observers if peer["id"] == status.get("node_id")]
    lacks_room = any(peer.get("full") for peer in (*peers, *own))
    troubles = (
        record_lost,
        damaged,
        late,
        lacks_room,
        too_few,
        status.get("rebuilding"),
        status.get("lost"),
    )
    return writable and not any(troubles) and not thin and live == len(peers), text


def paragraphs(summary: str) -> list[str]:
    """A short summary as a whole, or each sentence of a long one."""
    if len(summary) <= _PARAGRAPH_MAX:
        return [summary]
    return re.split(r"(?<=\.) (?=[A-Z0-9])", summary)


def idle_nodes(status: dict[str, Any]) -> list[str]:
    """The names of live nodes that hold no data because there are fewer replicas than nodes. A node that has
    just joined is not among them if replicas will move to it."""
    if not all(shard["replicas"] for shard in status["shards"]):
        return []  # The voters of that shard are unknown, so any node may have its data.
    live = [peer for peer in voting(status) if peer["connected"] and peer.get("state") != "dead"]
    # Until a new node has the cluster's record, only the shards tell it which peers are observers.
    observers = {node for one in status["shards"] for node in one.get("observers", ())}
    live = [peer for peer in live if peer["id"] not in observers]
    if status.get("job") or sum(len(one["replicas"]) for one in status["shards"]) >= len(live):
        return []
    keeping = {node for one in every_shard(status) for node in (*one["replicas"], *one["learners"])}
    return [peer["name"] for peer in live if peer["id"] not in keeping]


def state_of(peer: dict[str, Any]) -> str:
    """The state of a peer in words, with a symbol."""
    state = str(peer.get("state", "live"))
    if state == "dead" and peer.get("returned"):
        return "✕ dead, returned"
    if state == "live":
        return "● live" if peer["connected"] else "○ not connected"
    return f"{'◐' if state == 'suspect' else '✕'} {state}"
