"""The route that says how this node protects the data on its disk."""

from pathlib import Path
from typing import Protocol

import msgspec
from aiohttp import web

from quoit.gateways.admin.answers import as_json
from quoit.gateways.admin.disk_queue import READS
from quoit.gateways.admin.routes import Route
from quoit.runtime.erasure import Erasure
from quoit.runtime.options import NodeOptions
from quoit.runtime.sealed_directory import is_encrypted

__all__ = ["at_rest_routes"]


class Host(Protocol):
    """The node behind the gateway."""

    options: NodeOptions

    @property
    def erasure(self) -> Erasure:
        """Removes deleted data from its files."""
        ...


class AtRest(msgspec.Struct):
    """How a node protects the data on its disk.

    encryption     `fscrypt`, or empty if quoit sees none. The volume may be encrypted all the same.
    erased_ms      When the last complete round of erasure began, as Unix time in milliseconds. Before the
                   first round, when the node began to count.
    erase_problem  Why the last round has failed; empty if it has not.
    """

    encryption: str
    erased_ms: int
    erase_problem: str


def at_rest_routes(host: Host) -> list[Route]:
    """The route."""

    async def at_rest(request: web.Request) -> web.Response:
        place = Path(host.options.data_dir)
        encrypted = await request.app[READS].run(request, lambda: is_encrypted(place))
        erasure = host.erasure
        return as_json(AtRest("fscrypt" if encrypted else "", erasure.begun_ms, erasure.problem))

    does = "Whether this node's files are encrypted, and when deleted data last left them"
    return [Route("GET", "/v1/at-rest", at_rest, does, answer=AtRest)]
