"""The actions of scenario files with their arguments, and the checks of a file.

Links and frames
    cut            No frame passes between `a` and `b`; `oneway`: none from `from` to `to`.
    deaf           The node receives nothing, but can send; `isolate`: it can do neither.
    split          Only nodes of the same side reach one another.
    split-every    Every `seconds`, another node is isolated for `length` seconds.
    heal           All links that actions have cut work again, or only those from `from` and to `to`.
    delay          Frames to the node arrive later, for the rest of the run.
    loss, duplicate, reorder, drop-replies
                   This share of the frames is sent again, arrives twice or is overtaken; clients disconnect
                   before this share of their replies.
    slow-link      The links from `from` carry so few bytes per second.
    small-frames   Frames with more than `bytes_max` break these links.
    reset          The node's connections break.

Processes
    kill           The process dies. `power`: the machine loses its power. `flushed`: the engine has
                   just flushed by itself.
    power-cut-all  All machines lose their power. `restart` says when each one is back.
    pause          The process stands still; `compute`: it works on one long command, and says so.
    slow           Each turn begins `turn` seconds after the input that causes it.
    drain          The node hands its leaderships over.

Disks and directories
    sync-error     The next sync fails.
    full-disk, hang-disk, slow-disk, slow-flush
                   The disk has no room, does not answer, needs `latency` seconds for a log write, or up to
                   `flush` seconds for a flush of the engine.
    lie            Syncs do nothing, but report success.
    flip           One bit changes in the log, or in another `zone` of the disk.
    ruin           The power fails, and the whole log and the mark become unreadable.
    copy           Makes a backup of the directory; `put-back`: the node restarts with it.
    wipe           The node restarts with an empty directory; `unmount`: after `seconds`, it
                   gets its own one back.

Members
    join           Starts a node that was not there at the beginning (`options.founders`).
    die            The machine is gone for good.
    replace        Moves the node's replicas to those nodes `by` that have none of these shards.
    readmit        The node is a member again after it was declared dead.
    set-state      Changes the node's state, as `quoit node decommission` does.
    shards         Splits or merges shards until there are `count`.
    change         Adds, removes or moves a replica, or hands a leadership over.

Clocks, keys and random faults
    wall-jump      Unix time jumps; `clock-rate`: the clock runs faster or slower.
    read, write    One command through this node.
    expire         Writes a key that lives for `after` seconds.
    extend         Changes the time to live of several keys in one transaction.
    rewrite        Deletes a key, and sets it `after` seconds later in the same pipeline.
    mix            Begins a fault of one of these kinds at each interval.
    fault          Repeats one fault of a random run, as files of `quoit sim shrink` do.

Types of arguments: node (a number or a role), nodes, seconds, number, numbers, text, texts, flag, sides
(lists of nodes), kinds (fault kinds of options.FAULTS), change (cluster.membership.KINDS). A trailing `?`
marks an optional argument.
"""

from collections.abc import Iterable
from difflib import get_close_matches
from typing import Any

from quoit.base.errors import BadRequest
from quoit.cluster.membership import KINDS
from quoit.sim.disk import ZONES
from quoit.sim.options import FAULTS

__all__ = ["ACTIONS", "ROLES", "check_step", "check_value", "refuse_unknown", "repeated"]

ROLES = ("leader", "follower-1", "follower-2", "follower-3", "follower-4")

ACTIONS: dict[str, dict[str, str]] = {
    "cut": {"a": "node", "b": "node"},
    "oneway": {"from": "node", "to": "node"},
    "deaf": {"node": "node"},
    "isolate": {"node": "node"},
    "split": {"sides": "sides"},
    "split-every": {"seconds": "seconds", "length": "seconds"},
    "heal": {"from": "node?", "to": "node?"},
    "delay": {"to": "node", "seconds": "seconds"},
    "loss": {"share": "number", "seconds": "seconds"},
    "duplicate": {"share": "number", "seconds": "seconds"},
    "reorder": {"share": "number", "seconds": "seconds"},
    "slow-link": {"from": "node", "to": "node?", "bytes_per_s": "number", "seconds": "seconds"},
    "small-frames": {"from": "node", "to": "node?", "bytes_max": "number", "seconds": "seconds"},
    "reset": {"node": "node"},
    "drop-replies": {"share": "number", "seconds": "seconds"},
    "kill": {"node": "node", "restart": "seconds", "power": "flag?", "flushed": "flag?"},
    "power-cut-all": {"restart": "numbers"},
    "drain": {"node": "node"},
    "pause": {"node": "node", "seconds": "seconds"},
    "compute": {"node": "node", "seconds": "seconds"},
    "slow": {"node": "node", "turn": "seconds", "seconds": "seconds"},
    "sync-error": {"node": "node", "restart": "seconds"},
    "full-disk": {"node": "node", "seconds": "seconds"},
    "slow-disk": {"node": "node", "latency": "seconds", "seconds": "seconds"},
    "hang-disk": {"node": "node", "seconds": "seconds"},
    "lie": {"node": "node", "seconds": "seconds"},
    "copy": {"node": "node"},
    "put-back": {"node": "node", "restart": "seconds"},
    "wipe": {"node": "node", "restart": "seconds"},
    "unmount": {"node": "node", "restart": "seconds", "seconds": "seconds"},
    "replace": {"node": "node", "by": "nodes"},
    "readmit": {"node": "node"},
    "join": {"node": "node"},
    "die": {"node": "node"},
    "shards": {"count": "number"},
    "set-state": {"node": "node", "state": "text"},
    "slow-flush": {"node": "node?", "flush": "seconds", "seconds": "seconds"},
    "flip": {"node": "node", "zone": "text?", "restart": "seconds"},
    "ruin": {"node": "node", "restart": "seconds"},
    "wall-jump": {"node": "node", "seconds": "number"},
    "clock-rate": {"node": "node", "rate": "number"},
    "read": {"node": "node", "key": "text"},
    "write": {"node": "node", "key": "text"},
    "expire": {"node": "node", "key": "text", "after": "seconds"},
    "extend": {"node": "node", "keys": "texts", "after": "seconds?"},
    "rewrite": {"node": "node", "key": "text", "after": "seconds"},
    "change": {"kind": "change", "shard": "number", "node": "node", "source": "node?"},
    "mix": {"kinds": "kinds", "every": "seconds", "until": "seconds"},
    "fault": {"kind": "kind", "number": "number"},
}
"""Action -> argument -> type."""
_TIMES_MAX = 10_000


def _near(word: str, known: Iterable[str]) -> str:
    found = get_close_matches(word, list(known), 1)
    return f"; did you mean {found[0]}?" if found else f"; there are: {', '.join(known)}"


def refuse_unknown(given: Iterable[str], known: Iterable[str], where: str, what: str) -> None:
    """Raise BadRequest for the first word of `given` that is not in `known`."""
    known = list(known)
    for word in given:
        if word not in known:
            raise BadRequest(f"{where}: there is no {what} {word!r}{_near(word, known)}")


def repeated(step: dict[str, Any], where: str) -> list[dict[str, Any]]:
    """The steps for which this one stands: `times` of them, `every` seconds apart, or only itself.

    Raises BadRequest if these words are wrong."""
    if "times" not in step:
        return [step]
    times: Any = step["times"]
    every: Any = step.get("every")
    at: Any = step.get("at")
    check_value(every, "seconds", f"{where}, every", 0)
    check_value(at, "seconds", f"{where}, at", 0)
    if type(times) is not int or not 1 <= times <= _TIMES_MAX:
        raise BadRequest(
            f"{where}, times: a number from 1 to {_TIMES_MAX} is needed, not {times!r}"
        )
    once = {word: value for word, value in step.items() if word not in ("times", "every")}
    return [{**once, "at": round(at + number * every, 6)} for number in range(times)]


def check_step(step: dict[str, Any], where: str, nodes: int, end_s: float) -> None:
    """Raise BadRequest for an unknown action, wrong arguments, or a step after the faults have ended."""
    for word in ("at", "do"):
        if word not in step:
            raise BadRequest(f"{where}: `{word}` is missing")
    check_value(step["at"], "seconds", f"{where}, at", nodes)
    name = step["do"]
    refuse_unknown([str(name)], ACTIONS, where, "action")
    if step["at"] >= end_s:
        raise BadRequest(
            f"{where}: at = {step['at']} is not before the end of the faults, "
            f"options.safety_us = {end_s:g} s"
        )
    wanted = ACTIONS[name]
    refuse_unknown([word for word in step if word not in ("at", "do")], wanted, where, "argument")
    for word, kind in wanted.items():
        if word in step:
            check_value(step[word], kind.rstrip("?"), f"{where}, {word}", nodes)
        elif not kind.endswith("?"):
            raise BadRequest(f"{where}: {name} needs `{word}` ({kind})")
    if "zone" in step:
        refuse_unknown([step["zone"]], ZONES, where, "zone")


def check_value(value: Any, kind: str, where: str, nodes: int) -> None:
    """Raise BadRequest if `value` does not have the type `kind`."""
    if kind in ("nodes", "numbers", "texts", "kinds", "sides"):
        if not isinstance(value, list):
            raise BadRequest(f"{where}: a list is needed, not {value!r}")
        inner = {"sides": "nodes"}.get(kind, kind[:-1])
        for item in value:
            check_value(item, inner, where, nodes)
        return
    number = isinstance(value, int | float) and not isinstance(value, bool)
    if kind == "node":
        if isinstance(value, str):
            refuse_unknown([value], ROLES[:nodes], where, "role")
        elif not number or value not in range(1, nodes + 1):
            raise BadRequest(
                f"{where}: a node is a number from 1 to {nodes} or a role, not {value!r}"
            )
    elif kind in ("seconds", "number"):
        if not number or (kind == "seconds" and value < 0):
            raise BadRequest(f"{where}: a number is needed, not {value!r}")
    elif kind == "flag":
        if not isinstance(value, bool):
            raise BadRequest(f"{where}: true or false is needed, not {value!r}")
    elif not isinstance(value, str):
        raise BadRequest(f"{where}: a text is needed, not {value!r}")
    elif kind == "change":
        refuse_unknown([value], KINDS, where, "change")
    elif kind == "kind":
        refuse_unknown([value], FAULTS, where, "fault kind")
