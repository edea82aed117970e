"""Asks each node of a cluster at its own admin port, for what only the node itself knows."""

from collections.abc import Callable
from typing import NamedTuple, TypeVar

from quoit.cli.admin_client import AdminError
from quoit.cli.banner import url_host
from quoit.cli.cluster_client import ask_cluster

__all__ = ["Place", "ask_each", "places"]

T = TypeVar("T")


class Place(NamedTuple):
    """A node, and the address of its admin port."""

    id: int
    name: str
    admin: str


def places(admin: str, *, as_json: bool) -> list[Place]:
    """All nodes that the node at `admin` knows. Ends the command if that one does not answer."""
    status = ask_cluster(admin, "/v1/status", as_json=as_json)
    return [
        Place(
            peer["id"],
            peer["name"],
            admin
            if peer["id"] == status["node_id"]
            else f"{url_host(peer['host'])}:{peer['admin_port']}",
        )
        for peer in status["peers"]
    ]


def ask_each(
    nodes: list[Place], question: Callable[[Place], T]
) -> tuple[dict[Place, T], dict[str, str]]:
    """The answers of the nodes, and for the name of each node that gave none, the reason."""
    answers, silent = {}, {}
    for node in nodes:
        try:
            answers[node] = question(node)
        except (OSError, ValueError, AdminError) as error:
            silent[node.name] = f"no answer at {node.admin}: {error}"
    return answers, silent
