"""Asks each node of a cluster at its own admin port, for what only the node itself knows."""

from collections.abc import Callable
from functools import cache
from typing import Any, NamedTuple, TypeVar

from quoit.base.words import url_host
from quoit.cli.admin_client import AdminError, ask
from quoit.cli.cluster_client import as_safe_as, ask_cluster
from quoit.cluster.naming import labels_of

__all__ = [
    "Place",
    "admin_of",
    "ask_each",
    "distinct_names",
    "has_other_directory",
    "places",
    "with_scheme",
]

T = TypeVar("T")


class Place(NamedTuple):
    """A node, and the address of its admin port.

    away_from  its cluster if it is not live there, so that another node may have its address; otherwise ""
    directory  the random number of its data directory, or "" if that is unknown
    """

    id: int
    name: str
    admin: str
    away_from: str = ""
    directory: str = ""


@cache
def with_scheme(admin: str, other: str) -> str:
    """The address `other` that a node has named, with https:// if the user has written `admin` so. If that
    node has no TLS, a warning says so once."""
    return as_safe_as(admin, other)


def admin_of(peer: dict[str, Any], admin: str) -> str:
    """The admin address of a peer in the status of the node at `admin`."""
    host = url_host(peer["host"])
    return with_scheme(admin, f"{host}:{peer['admin_port']}")


def distinct_names(peers: list[dict[str, Any]]) -> list[str]:
    """What to call each of these peers."""
    labels = labels_of({peer["id"]: peer["name"] for peer in peers})
    return [labels[peer["id"]] for peer in peers]


def places(admin: str, *, as_json: bool) -> list[Place]:
    """All nodes that the node at `admin` knows. Ends the command if that one does not answer."""
    status = ask_cluster(admin, "/v1/status", as_json=as_json)
    return [
        Place(
            peer["id"],
            name,
            admin if peer["id"] == status["node_id"] else admin_of(peer, admin),
            "" if _is_live(peer) else status["cluster_id"],
            peer.get("directory", ""),
        )
        for peer, name in zip(status["peers"], distinct_names(status["peers"]), strict=True)
    ]


def _is_live(peer: dict[str, Any]) -> bool:
    return bool(peer["connected"] and peer.get("state", "live") == "live")


def has_other_directory(status: dict[str, Any], expected: str) -> bool:
    """Whether the node with this status is known to have another data directory than the `expected` one.
    Nodes of two stores can have the same number and cluster name. Older releases name no directories."""
    return bool(expected) and any(
        peer["id"] == status["node_id"] and peer.get("directory", expected) != expected
        for peer in status["peers"]
    )


def _check_identity(node: Place) -> None:
    """Raise OSError if another node answers at the address, as after a replacement."""
    status = ask(node.admin, "/v1/status")
    if (status["cluster_id"], status["node_id"]) != (node.away_from, node.id):
        raise OSError(f"{status['node_name']} of cluster {status['cluster_id']} has this address")
    if has_other_directory(status, node.directory):
        raise OSError("a node with another data directory has this address")


def ask_each(
    nodes: list[Place], question: Callable[[Place], T]
) -> tuple[dict[Place, T], dict[str, str]]:
    """The answers of the nodes, and for the name of each node that gave none, the reason."""
    answers, silent = {}, {}
    for node in nodes:
        try:
            if node.away_from:
                _check_identity(node)
            answers[node] = question(node)
        except (PermissionError, AdminError) as error:
            silent[node.name] = f"refused at {node.admin}: {error}"
        except (OSError, ValueError) as error:
            silent[node.name] = f"no answer at {node.admin}: {error}"
    return answers, silent
