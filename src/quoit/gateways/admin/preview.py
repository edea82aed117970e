"""The route that says what an action would do, and changes nothing.

It runs the checks of the action's own route, applies the change to a copy of the cluster's record, and asks
the planners about the result.
"""

import json
import re
import shlex
from collections.abc import Callable, Iterator
from typing import Any, Literal, Protocol
from urllib.parse import quote

import msgspec
from aiohttp import web

from quoit.base.errors import NotLeader
from quoit.base.slots import META_SHARD
from quoit.base.words import count
from quoit.cluster.changes import Plain, Refused
from quoit.cluster.decide import is_due, preferred_leader
from quoit.cluster.member import Member
from quoit.cluster.membership import STEP_WORDS, Request
from quoit.cluster.observed import Observed, fingerprint
from quoit.cluster.planning import cancel_job, kept
from quoit.cluster.planning import preview as planned
from quoit.cluster.rules import change_cluster
from quoit.cluster.splits import growth
from quoit.cluster.state import DECOMMISSIONING, LIVE, REMOVED, ClusterState, NodeRecord
from quoit.gateways.admin.answers import Wrong, as_json, asked, error, not_leader
from quoit.gateways.admin.audit import USER
from quoit.gateways.admin.browsers import is_console
from quoit.gateways.admin.guard import Guard, needed_right
from quoit.gateways.admin.health import leaderless, losses
from quoit.gateways.admin.nodes import NodeChange, change_for, find_record, settings_change
from quoit.gateways.admin.relay import Relay
from quoit.gateways.admin.ring import observed
from quoit.gateways.admin.routes import Route
from quoit.gateways.admin.trust import Trust

__all__ = ["preview_routes"]

_STEPS_SHOWN = 8
_DAY_S = 24 * 60 * 60
_NEEDS = {"move": ("shard", "source", "to"), "cancel": ("job",), "set": ("name", "value")}


class Host(Protocol):
    """The node behind the gateway."""

    @property
    def member(self) -> Member:
        """The node as a member of its cluster."""
        ...


class Action(msgspec.Struct, forbid_unknown_fields=True):
    """An action. `move` needs `shard`, `from` and `to`; `cancel` needs `job`; `set` needs `name` and
    `value`; the others need `node`. Nodes are given by name or number."""

    action: Literal["drain", "undrain", "decommission", "move", "cancel", "set"]
    node: int | str | None = None
    shard: int | None = None
    source: int | str | None = msgspec.field(default=None, name="from")
    to: int | str | None = None
    job: int | None = None
    name: str | None = None
    value: bool | int | str | None = None


class Call(msgspec.Struct):
    """The request that carries out an action."""

    method: str
    path: str
    body: dict[str, Any]


class Preview(msgspec.Struct):
    """What an action would do.

    command    The command line that does it.
    sentences  What will happen.
    refused    Why it cannot be done now; empty if it can.
    """

    command: str
    request: Call
    sentences: list[str] = []
    refused: str = ""


def preview_routes(host: Host, trust: Trust, guard: Guard, relay: Relay) -> list[Route]:
    """The route `/v1/preview`."""

    async def preview(request: web.Request) -> web.Response:
        try:
            action = await asked(request, Action)
            found, tell = _Planner(host.member, trust).preview(action)
        except Wrong as wrong:
            return wrong.answer
        try:
            for sentence in tell():
                found.sentences.append(sentence)
        except Refused as reason:
            found.refused = str(reason)
        except Wrong as wrong:
            if (answer := await relay.follow(request, wrong.answer)) is not None:
                return answer
            problem = json.loads(wrong.answer.text or "")["error"]
            if wrong.answer.status != 421:
                found.refused = problem["message"]
            elif found.sentences:  # Any node can make this change, but only the leader has a plan.
                found.sentences.append(
                    f"Only the node at {problem['admin']} knows what would move."
                )
            else:
                found.refused = (
                    f"only the node at {problem['admin']} can do this, and this one cannot reach that port; "
                    "use the console or the command there"
                )
        if is_console(request) and not found.refused and _would_be_rounded(found.request):
            found.refused = "a browser would round such a large number; use the command"
        right = needed_right(found.request.method, found.request.path)
        if not guard.may(request.get(USER), right):
            found.refused = f"this needs a user with the rule +{right}"
        return as_json(found)

    return [
        Route("POST", "/v1/preview", preview, "What an action would do; changes nothing", body=Action,
              answer=Preview, errors={404: "there is no such node"}),
    ]  # fmt: skip


class _Planner:
    """Describes one action. The generators raise Wrong or Refused if it cannot be done now."""

    def __init__(self, member: Member, trust: Trust) -> None:
        self._member = member
        self._trust = trust
        self._state: ClusterState = member.cluster.state

    def preview(self, action: Action) -> tuple[Preview, Callable[[], Iterator[str]]]:
        """The action's command and request, and what makes its sentences. Raises Wrong."""
        for field in _NEEDS.get(action.action, ("node",)):
            if getattr(action, field) is None:
                text = f"{action.action} needs the field {field.replace('source', 'from')}"
                raise Wrong(error(400, "BAD_REQUEST", text))
        if action.action == "set":
            name = action.name or ""
            is_text = isinstance(getattr(self._state.settings, name, None), str)
            value = action.value if is_text else _typed(action.value)
            found = _preview(["settings", name, _text(value)], "/v1/settings", {name: value})
            return found, lambda: self._set(name, value)
        if action.action == "cancel":
            job = action.job or 0
            found = _preview(["job", "cancel", str(job)], f"/v1/jobs/{job}/cancel", {})
            return found, lambda: self._cancel(job)
        if action.action == "move":
            shard, source, to = action.shard or 0, self._node(action.source), self._node(action.to)
            words = ["shard", "move", str(shard), self._word(source), self._word(to)]
            body = {"kind": "move", "node": to.id, "source": source.id}
            wanted = Request(kind="move", shard=shard, node=to.id, source=source.id)
            found = _preview(words, f"/v1/shards/{shard}/operations", body)
            return found, lambda: self._move(wanted)
        node, verb = self._node(action.node), action.action.replace("undrain", "recommission")
        # The number may be the name of another node.
        word = str(node.id) if self._node(node.id) == node else quote(node.name, safe="")
        found = _preview(["node", verb, self._word(node)], f"/v1/nodes/{word}/{verb}", {})
        return found, lambda: self._change(node, verb)

    def _node(self, name: int | str | None) -> NodeRecord:
        return find_record(self._member, self._state, str(name))

    def _word(self, node: NodeRecord) -> str:
        """How a command line names this node. Another node may have taken the name of a removed one."""
        # Of founders that share a name, `quoit shard` takes the first and `quoit node` the last.
        bearers = sum(one.name == node.name and one.state != REMOVED for one in self._state.nodes)
        return node.name if bearers <= 1 and self._node(node.name) == node else str(node.id)

    def _name(self, number: int) -> str:
        node = self._state.node(number)
        return node.name if node is not None else f"node {number}"

    def _after(self, change: Plain) -> ClusterState:
        after = change_cluster(self._state, change, self._member.clock.wall_ms())
        status = self._member.status()
        if META_SHARD in leaderless(status):
            raise Refused("the cluster's record has no leader now, so it cannot be changed")
        # Only with write-all does a leader stay although it cannot write.
        if status.consensus.endswith("/all") and (short := losses(status).get(META_SHARD)):
            raise Refused(f"{short}, so it cannot be changed now")
        return after

    def _change(self, node: NodeRecord, verb: str) -> Iterator[str]:
        after = self._after(change_for(self._member, self._state, node, verb, NodeChange()))
        if after is self._state:
            yield f"Nothing changes: {node.name} is {node.state} already."
        elif node.observer:
            yield _observer_text(after.node(node.id) or node, verb)
        elif verb == "drain":
            yield from self._drain(after, node)
        elif verb == "decommission":
            yield f"The replicas of {node.name} move away. Then it is removed, and its process stops."
            # If the node is dead or leaving already, the holders stay the same, but a job can begin.
            yield from self._moves(after) if node.is_holder else self._resumed_moves(after)
        else:
            state = (after.node(node.id) or node).state
            yield f"{node.name} is {state} again, and may keep replicas and lead shards while it runs."
            yield from self._moves(after)

    def _drain(self, after: ClusterState, node: NodeRecord) -> Iterator[str]:
        member = self._member
        up = {member.config.node_id, *member.links.connected}
        up &= {one.id for one in after.nodes if one.state == LIVE}
        handovers, staying = [], 0
        for shard in member.status().shards:
            if shard.leader == node.id:
                members = member.announcements.members_of(shard.id)
                if (successor := preferred_leader(after, shard.id, members, up)) in up:
                    handovers.append(f"{self._name(successor)} will lead shard {shard.id}.")
                else:
                    staying += 1
        if staying:
            yield f"{node.name} keeps its replicas and its clients."
            yield f"{node.name} goes on leading {count(staying, 'shard')} with no other live voter."
        else:
            yield f"{node.name} keeps its replicas and its clients, but leads no shard any more."
        yield from _some(handovers, "shards get other leaders")

    def _moves(self, after: ClusterState) -> Iterator[str]:
        """What the rebalancer would do about this record."""
        if fingerprint(after) == fingerprint(self._state):
            return
        if not (after.settings.rebalance or any(n.state == DECOMMISSIONING for n in after.nodes)):
            yield "No keys move by themselves, because the setting rebalance is off."
            if job := after.running():
                yield f"Moves that job {job.id} has begun can still finish, however."
            return
        seen = observed(self._member)
        if after.settings.rebalance or is_due(after, seen):
            yield from self._steps(after, seen)
            yield from _splits(after, seen)
        else:
            yield "No job begins, because rebalance is off and no node that leaves has a shard."

    def _resumed_moves(self, after: ClusterState) -> Iterator[str]:
        """What the rebalancer would catch up on once `rebalance`, `split` or a decommission resumes."""
        seen = observed(self._member)
        # The rebalancer restores a missing replica only after a quiet time.
        later = msgspec.structs.replace(seen, quiet_us=_DAY_S * 1_000_000)
        if not seen.complete:
            yield "Replicas may move, but there is no plan until all shards have reported."
        elif is_due(after, later):
            yield from self._steps(after, seen)
        yield from _splits(after, seen)

    def _steps(self, after: ClusterState, seen: Observed) -> Iterator[str]:
        plan = planned(after, seen)
        yield f"Replicas to copy: {plan.copies}, with about {plan.bytes / 1e6:,.1f} MB."
        steps = []
        for step in plan.steps:
            add, remove = self._name(step.add), self._name(step.remove)
            if step.add and step.remove:
                steps.append(f"Shard {step.shard} moves from {remove} to {add}.")
            elif step.add:
                steps.append(f"Shard {step.shard} gets a replica on {add}.")
            else:
                steps.append(f"Shard {step.shard} loses its replica on {remove}.")
        yield from _some(steps, "steps follow")
        if seen.under_way():
            yield _sentence("moves that are under way can still finish, so the steps can differ")
        if stay := kept(after, plan.after):
            yield _sentence(stay)

    def _set(self, name: str, value: object) -> Iterator[str]:
        before = getattr(self._state.settings, name, None)
        if isinstance(before, int) and type(value) is not type(before):
            wanted = "on or off" if isinstance(before, bool) else "a whole number"
            raise Refused(f"{name} must be {wanted}")
        if isinstance(value, int) and value.bit_length() > 64:
            raise Refused("the number does not fit into 64 bits")
        after = self._after(settings_change(self._trust, self._state, {name: value}))
        if after is self._state:
            yield f"Nothing changes: {name} is {_text(value) or 'empty'} already."
            return
        old, new = _text(before) or "nothing", _text(value) or "nothing"
        yield f"{name} changes from {old} to {new} for all nodes."
        if name == "plain" and not value:
            yield "Connections without TLS are closed, and new ones are refused."
        if name == "dead_after_s" and (days := after.settings.dead_after_s // _DAY_S) > 1:
            yield _sentence(
                f"the cluster will rebuild a lost node's replicas only after {days:,} days"
            )
        if name == "replication_factor" and not after.settings.rebalance:
            yield "Copies of the cluster's record are added or dropped at once, even while rebalance is off."
        resumes = name in ("rebalance", "split") and value
        yield from self._resumed_moves(after) if resumes else self._moves(after)

    def _cancel(self, number: int) -> Iterator[str]:
        seen: Observed = observed(self._member)
        self._after(cancel_job(self._state, seen, number, ""))
        yield f"Job {number} begins no further step. The replicas that it has moved stay where they are."
        job = self._state.job(number)
        steps = job.steps if job is not None else ()
        if short := {one.shard for one in steps if one.add and one.remove not in seen.connected}:
            yield _sentence(
                f"this job copies the missing replicas of {count(len(short), 'shard')}; "
                "without it, they can stay missing until you run quoit ring apply"
            )

    def _move(self, request: Request) -> Iterator[str]:
        member = self._member
        if request.shard not in member.shards.router.all_shards:
            raise Refused(f"there is no shard {request.shard}")
        try:
            plan = member.membership.plan(request)
        except NotLeader as reason:
            leader = member.peers.nodes.get(reason.leader)
            raise Wrong(not_leader(f"shard {request.shard}", leader)) from None
        if plan.against:
            raise Refused("; ".join(plan.against))
        source, to = self._name(request.source), self._name(request.node)
        yield f"The replica of shard {request.shard} moves from {source} to {to}, while clients go on."
        yield from (f"{self._name(node)} {STEP_WORDS[step]}." for step, node in plan.steps)
        yield from map(_sentence, plan.notes)


def _observer_text(node: NodeRecord, verb: str) -> str:
    """What an action does to an observer. `node` is its record afterwards."""
    if verb == "drain":
        return f"{node.name} keeps its data and its clients. An observer leads no shard anyway."
    if verb == "decommission":
        return (
            f"If it runs, {node.name} drops its replicas and stops. "
            "It is removed, and no other node gets a copy in its place. "
            "Its files can contain keys and values until you delete its directory."
        )
    return f"{node.name} is {node.state} again, and follows every shard while it runs."


def _splits(after: ClusterState, seen: Observed) -> Iterator[str]:
    if growth(after, seen) is not None:
        yield _sentence(
            "shards also split until each node can lead one, so the steps can differ, "
            "and all remaining nodes can hold data afterwards"
        )


def _preview(words: list[str], path: str, body: dict[str, Any]) -> Preview:
    return Preview(shlex.join(["quoit", *words]), Call("POST", path, body))


def _would_be_rounded(call: Call) -> bool:
    """Whether the body has a number that JavaScript cannot hold exactly."""
    return any(isinstance(value, int) and value > 2**53 for value in call.body.values())


def _typed(value: object) -> object:
    """A form sends text, which means what it means on the command line."""
    if isinstance(value, str) and re.fullmatch(r" *-?[0-9]{1,100} *", value):
        return int(value)
    words: dict[object, bool] = {"on": True, "true": True, "off": False, "false": False}
    return words.get(value, value)


def _text(value: object) -> str:
    return "on" if value is True else "off" if value is False else str(value)


def _sentence(text: str) -> str:
    return f"Note: {text}."


def _some(sentences: list[str], rest: str) -> Iterator[str]:
    yield from sentences[:_STEPS_SHOWN]
    if more := len(sentences[_STEPS_SHOWN:]):
        yield f"{more} more {rest}."
