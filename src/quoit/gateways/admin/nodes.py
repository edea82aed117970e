"""Routes of the admin port for the cluster's nodes and settings.

    GET  /v1/nodes, /v1/nodes/NODE  list all nodes; show one
    POST /v1/nodes                  give a joining node its number
    POST /v1/nodes/NODE/ACTION      drain, recommission, decommission, remove, set
    POST /v1/tokens                 create a token for joining from another machine
    GET  /v1/settings               show the cluster's settings
    POST /v1/settings               change the settings that the body names

Every node serves these routes. It forwards changes of the cluster's record to the meta shard's leader.
"""

import hashlib
import hmac
import secrets
from typing import Any, Protocol

import msgspec
from aiohttp import web

from quoit.base.words import url_host
from quoit.cluster.changes import AddToken, Join, Plain, SetNode, SetSettings, SetState
from quoit.cluster.fields import unfit_node
from quoit.cluster.member import Member
from quoit.cluster.naming import number_of
from quoit.cluster.state import (
    DEAD,
    DECOMMISSIONING,
    DRAINING,
    LIVE,
    REMOVED,
    ClusterState,
    NodeRecord,
    Settings,
)
from quoit.cluster.status import NodeStatus
from quoit.gateways.admin.access import is_loopback
from quoit.gateways.admin.answers import Wrong, as_json, asked, error
from quoit.gateways.admin.audit import REFUSAL
from quoit.gateways.admin.leaving import check_decommission, check_drain, check_remove
from quoit.gateways.admin.predecessor import check_namesake, remove_predecessor, with_removal
from quoit.gateways.admin.proposing import agreed, catch_up, no_record, proposed
from quoit.gateways.admin.routes import Route, errors
from quoit.gateways.admin.trust import Trust
from quoit.runtime.options import NodeOptions
from quoit.wire.handshake import accepted_secrets, join_proof

__all__ = [
    "NodeRoutes",
    "NodeChange",
    "change_for",
    "find_record",
    "node_routes",
    "proven_join",
    "settings_change",
]

_TOKEN_MINUTES_MAX = 7 * 24 * 60
_ACTIONS = ("drain", "recommission", "decommission", "remove", "set")


class Host(Protocol):
    """The node behind the gateway."""

    options: NodeOptions

    @property
    def member(self) -> Member:
        """The node as a member of its cluster."""
        ...


class Joins(msgspec.Struct, forbid_unknown_fields=True):
    """A new node that asks to join.

    id     The wanted number, or 0 for any free one.
    name   The wanted name. If it is empty, the node is called `n` and its number.
    token  A token from `POST /v1/tokens`. A node on the same machine needs none, nor does one with the
           header Quoit-Key.
    nonce  Random text. A node that repeats its request sends the same one, and gets the same number.
    proof  Proof that the node knows the cluster secret (`join_proof` in wire/handshake.py).
    replaces  The number of a node to remove, which had this host and peer port and has lost its disk; or 0.
              That node may be declared dead or removed even if the join then fails, also with 503.
    observer  Whether the node will follow every shard without voting.
    """

    host: str
    peer_port: int
    resp_port: int
    admin_port: int
    id: int = 0
    name: str = ""
    zone: str = ""
    weight: float = 1.0
    version: str = ""
    token: str = ""
    nonce: str = ""
    proof: str = ""
    replaces: int = 0
    observer: bool = False


class NodeChange(msgspec.Struct, forbid_unknown_fields=True):
    """The body of the action `set`. Fields that are left out do not change."""

    zone: str | None = None
    weight: float | None = None


class TokenWanted(msgspec.Struct, forbid_unknown_fields=True):
    """How long the new token should be valid."""

    minutes: int = 60


class Joined(msgspec.Struct):
    """The number and name of the new node.

    directories  The numbers of the data directories of the other nodes, including removed ones. The new node
                 refuses a node that comes with another directory.
    """

    id: int
    name: str
    directories: dict[int, int] = {}


class Token(msgspec.Struct):
    """A token for joining.

    until_ms  When the token expires, as Unix time in milliseconds.
    join      The address for `--join`, if quoit has secured the node and a new one needs only the token.
    """

    token: str
    until_ms: int
    join: str = ""


class NodeView(msgspec.Struct):
    """A node: its entry in the cluster's record, and how the node that answers sees it.

    connected  Whether the two nodes are connected.
    seen       live, suspect, unreachable, dead or unknown.
    replicas   The number of shards of which the node keeps a replica.
    leads      The number of shards that the node leads.
    """

    record: NodeRecord
    connected: bool
    seen: str
    replicas: int
    leads: int


_CHANGES = errors(403, 404, 409, 503, 504)


def node_routes(host: Host, trust: Trust | None = None) -> list[Route]:
    """The routes for nodes, tokens and settings."""
    routes = NodeRoutes(host, trust)
    return [
        Route("GET", "/v1/nodes", routes.nodes, "All nodes of the cluster",
              {"all": "include removed nodes"}, answer=list[NodeView],
              errors={503: "there is no record yet"}),
        Route("GET", "/v1/nodes/{node}", routes.one, "One node, by its name or number",
              {"number": "take it as a number, even if another node has it as its name"},
              answer=NodeView, errors={**errors(404), 503: "there is no record yet"}),
        Route("POST", "/v1/nodes", routes.join, "Give a new node its number and name",
              body=Joins, answer=Joined, status=201, errors=_CHANGES),
        Route("POST", "/v1/nodes/{node}/{action}", routes.change,
              "Change a node: drain, recommission, decommission, remove, or set (zone and weight)",
              body=NodeChange, answer=NodeRecord, errors=_CHANGES),
        Route("POST", "/v1/tokens", routes.token, "Create a token that lets nodes on other machines join",
              body=TokenWanted, answer=Token, status=201, errors=_CHANGES),
        Route("GET", "/v1/settings", routes.settings, "The cluster's settings", answer=Settings),
        Route("POST", "/v1/settings", routes.set_settings, "Change the settings that the body names",
              body=dict[str, Any], answer=Settings, errors=_CHANGES),
    ]  # fmt: skip


def _view(status: NodeStatus, record: NodeRecord) -> NodeView:
    peer = next((one for one in status.peers if one.id == record.id), None)
    return NodeView(
        record, peer is not None and peer.connected,
        peer.state if peer is not None else "unknown",
        sum(record.id in (*one.replicas, *one.learners, *one.observers) for one in status.shards),
        sum(one.leader == record.id for one in status.shards),
    )  # fmt: skip


def find_record(
    member: Member, state: ClusterState, name: str, *, by_number: bool = False
) -> NodeRecord:
    """The node with this name or number, even a removed one. Of nodes with the same name, it prefers one that
    was not removed, and then the newest. Raises Wrong if there is none."""
    if not state.nodes:
        raise Wrong(no_record(member))
    nodes = sorted(state.nodes, key=lambda node: (node.state == REMOVED, -node.id))
    names = {node.id: str(node.id) if by_number else node.name for node in nodes}
    if found := state.node(number_of(name, names)):
        return found
    known = ", ".join(node.name for node in state.nodes if node.state != REMOVED)
    raise Wrong(error(404, "NO_SUCH_NODE", f"there is no node {name!r}; there are: {known}"))


async def proven_join(request: web.Request, trust: Trust) -> Joins:
    """The body of a request to join. Raises Wrong unless it proves that its sender has the secret."""
    body: Joins = await asked(request, Joins)
    if not (body.token or is_loopback(request.remote or "") or trust.is_node(request)):
        text = "joining from another machine needs a token; create one with: quoit node token"
        raise Wrong(error(403, "TOKEN_NEEDED", text))
    options = trust.host.options
    fields = msgspec.structs.asdict(body)
    proofs = (
        join_proof(secret, options.node.cluster_id, fields)
        for secret in accepted_secrets(options.secret)
    )
    if not any(hmac.compare_digest(one.encode(), body.proof.encode()) for one in proofs):
        text = (
            "the new node has another cluster secret; nothing was changed; start it with "
            "--secret-file FILE and the same file as on the other nodes"
        )
        raise Wrong(error(403, "WRONG_SECRET", text))
    return body


async def _check_again(request: web.Request) -> None:
    """Raise Wrong if a request that has waited for the cluster may not go on. This node may have stood still
    meanwhile, and the caller may have given up and joined through another one."""
    refusal = request.get(REFUSAL)
    if refusal is not None and (response := await refusal(request)) is not None:
        raise Wrong(response)


class NodeRoutes:
    """The handlers of the routes above."""

    def __init__(self, host: Host, trust: Trust | None = None) -> None:
        self.host = host
        self.trust = trust or Trust(host)

    async def nodes(self, request: web.Request) -> web.Response:
        if not self.host.member.cluster.state.nodes:
            return no_record(self.host.member)
        status = self.host.member.status()
        return as_json(
            [
                _view(status, record)
                for record in self.host.member.cluster.state.nodes
                if record.state != REMOVED or "all" in request.query
            ]
        )

    async def one(self, request: web.Request) -> web.Response:
        member = self.host.member
        word, by_number = request.match_info["node"], "number" in request.query
        try:
            record = find_record(member, member.cluster.state, word, by_number=by_number)
        except Wrong as wrong:
            return wrong.answer
        return as_json(_view(member.status(), record))

    async def join(self, request: web.Request) -> web.Response:
        old = None
        try:
            body = await proven_join(request, self.trust)
            record = NodeRecord(
                id=body.id, name=body.name, zone=body.zone, weight=body.weight, host=body.host,
                peer_port=body.peer_port, resp_port=body.resp_port, admin_port=body.admin_port,
                version=body.version, request=body.nonce, observer=body.observer,
            )  # fmt: skip
            # The record's leader checks this too, but one of an older release accepts more hosts.
            if problem := unfit_node(record):
                return error(409, "REFUSED", problem)
            # An old copy may lack the namesake, or the predecessor's address. `agreed` cannot be used,
            # because the record's leader reports no number for a guarded join.
            await catch_up(self.host.member)
            await _check_again(request)
            if body.replaces and self.trust.is_node(request):
                old = self.host.member.cluster.state.node(body.replaces)
                await remove_predecessor(
                    self.host.member, body.replaces, record, lambda: _check_again(request)
                )
                await _check_again(request)
            check_namesake(self.host.member, record)
            digest = hashlib.sha256(body.token.encode()).hexdigest() if body.token else ""
            # A token with a fingerprint is worth as much as the secret.
            proposal = await proposed(self.host.member, Join(record, digest, "." in body.token))
        except Wrong as wrong:
            return with_removal(wrong.answer, self.host.member, old)
        state, number = self.host.member.cluster.state, proposal.number
        # Removed nodes count, because they can be taken back.
        others = {node.id for node in state.nodes} - {number}
        known = self.host.member.directories()
        directories = {node: known[node] for node in known if node in others}
        joined = state.node(number)
        return as_json(Joined(number, joined.name if joined else body.name, directories), 201)

    async def change(self, request: web.Request) -> web.Response:
        member, action = self.host.member, request.match_info["action"]
        try:
            body = await asked(request, NodeChange)
            if action not in _ACTIONS:
                text = f"there is no action {action!r}; there are: {', '.join(_ACTIONS)}"
                return error(404, "NO_SUCH_ACTION", text)
            name, number = request.match_info["node"], 0

            def judge(state: ClusterState) -> Plain:
                # In a newer copy of the record, the name may belong to another node.
                nonlocal number
                record = find_record(member, state, name)
                number = record.id
                return change_for(member, state, record, action, body)

            await agreed(member, judge)
        except Wrong as wrong:
            return wrong.answer
        return as_json(member.cluster.state.node(number))

    async def token(self, request: web.Request) -> web.Response:
        # The cluster's record holds only a digest of the token.
        try:
            body = await asked(request, TokenWanted)
            if not 1 <= body.minutes <= _TOKEN_MINUTES_MAX:
                text = f"a token can be valid for 1 to {_TOKEN_MINUTES_MAX} minutes"
                return error(400, "BAD_REQUEST", text)
            token, join = secrets.token_urlsafe(32), ""
            if fingerprint := self.trust.fingerprint(request):
                token = f"{secrets.token_urlsafe(16)}.{fingerprint}"
                if self.host.options.secured:
                    own = self.host.options.node.own
                    join = url_host(own.host)
                    join += f":{own.admin_port}"
            until_ms = self.host.member.clock.wall_ms() + body.minutes * 60_000
            digest = hashlib.sha256(token.encode()).hexdigest()
            await proposed(self.host.member, AddToken(digest, until_ms))
        except Wrong as wrong:
            return wrong.answer
        return as_json(Token(token, until_ms, join), 201)

    async def settings(self, request: web.Request) -> web.Response:
        return as_json(self.host.member.cluster.state.settings)

    async def set_settings(self, request: web.Request) -> web.Response:
        member = self.host.member
        try:
            given = await asked(request, dict[str, Any])
            await agreed(member, lambda state: settings_change(self.trust, state, given))
        except Wrong as wrong:
            return wrong.answer
        return as_json(member.cluster.state.settings)


def settings_change(trust: Trust, state: ClusterState, given: dict[str, Any]) -> SetSettings:
    """The change that gives some settings new values. Raises Wrong if that is not possible."""
    before = msgspec.to_builtins(state.settings)
    unknown = [name for name in given if name not in before]
    if unknown:
        text = f"there is no setting {unknown[0]!r}; there are: {', '.join(before)}"
        raise Wrong(error(404, "NO_SUCH_SETTING", text))
    if given.get("plain") is False and before["plain"] and (why := trust.why_plain_is_needed()):
        text = f"plain cannot be turned off, because {why}; nothing was changed"
        raise Wrong(error(409, "PLAIN_NEEDED", text))
    try:
        # The change writes all settings, so it needs the present values of those that are not named.
        return SetSettings(msgspec.convert({**before, **given}, Settings))
    except msgspec.ValidationError as reason:
        raise Wrong(error(400, "BAD_REQUEST", f"a setting is invalid: {reason}")) from None


def change_for(
    member: Member, state: ClusterState, record: NodeRecord, action: str, body: NodeChange
) -> Plain:
    """The change of the record that carries out `action`. Raises Wrong if it is not allowed now."""
    if action == "set":
        return SetNode(record.id, body.zone, body.weight)
    if action == "remove":
        check_remove(member, state, record)
        return SetState(record.id, REMOVED)
    if action == "recommission":
        # A removed node has old data. As a dead one, it becomes live when it returns.
        return SetState(record.id, DEAD if record.state == REMOVED else LIVE)
    if action == "drain":
        check_drain(member, state, record)
        return SetState(record.id, DRAINING)
    check_decommission(member, state, record)
    return SetState(record.id, DECOMMISSIONING)
