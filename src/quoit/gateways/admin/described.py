"""The route that explains the settings of the cluster and of this node."""

from typing import Protocol

import msgspec
from aiohttp import web

from quoit.cluster.member import Member
from quoit.cluster.state import Settings
from quoit.gateways.admin.answers import as_json
from quoit.gateways.admin.routes import Route
from quoit.runtime.described import Described, described, keep_source
from quoit.runtime.options import NodeOptions

__all__ = ["described_routes"]


class Host(Protocol):
    """The node behind the gateway."""

    options: NodeOptions

    @property
    def member(self) -> Member:
        """The node as a member of its cluster."""
        ...


class AllSettings(msgspec.Struct):
    """The settings of the cluster, and those with which this node was started."""

    cluster: list[Described]
    node: list[Described]


def described_routes(host: Host) -> list[Route]:
    """The route."""
    keep_source(Settings)

    async def described_settings(request: web.Request) -> web.Response:
        cluster = described(host.member.cluster.state.settings)
        return as_json(AllSettings(cluster, host.options.shown()))

    does = "The settings of the cluster and of this node, with their defaults and meanings"
    return [Route("GET", "/v1/settings/described", described_settings, does, answer=AllSettings)]
