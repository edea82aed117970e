"""Checks for the fields of a node's record.

They run where the record is changed, because every node computes the placement from it. One negative
weight in the record would stop them all.
"""

import re

from quoit.cluster.state import NodeRecord
from quoit.placement.ring import WEIGHT_MAX

__all__ = ["NODE_ID_MAX", "unfit_node", "unfit_weight", "unfit_zone"]

_WORD = re.compile(r"[A-Za-z0-9][A-Za-z0-9._-]{0,63}")
_HOST = re.compile(r"[^ /@]{1,255}")
"""In a list of peers, `/` and `@` separate the ports and the zone."""
_PORT_MAX = 65_535
NODE_ID_MAX = 65_535


def unfit_node(node: NodeRecord) -> str:
    """Why the record of a node is invalid, as text for people; "" if it is valid. An empty name is valid:
    the node gets one."""
    if node.name and (not _WORD.fullmatch(node.name) or node.name.isdigit()):
        return (
            f"{node.name!r} is not a valid name: use up to 64 letters, digits and . _ - but not only "
            "digits; choose another --name"
        )
    if not 0 <= node.id <= NODE_ID_MAX:
        return f"a node's number must be between 1 and {NODE_ID_MAX}, not {node.id}"
    if not (_HOST.fullmatch(node.host) and node.host.isprintable()):
        return f"{node.host!r} is not a valid host"
    for port in (node.peer_port, node.resp_port, node.admin_port):
        if not 0 <= port <= _PORT_MAX:
            return f"{port} is not a valid port"
    return unfit_zone(node.zone) or unfit_weight(node.weight)


def unfit_zone(zone: str) -> str:
    """Why the zone is invalid; "" if it is valid. An empty zone is valid: the node is then a zone of its
    own."""
    if zone and not _WORD.fullmatch(zone):
        return f"{zone!r} is not a valid zone: use up to 64 letters, digits and . _ -"
    return ""


def unfit_weight(weight: float) -> str:
    """Why the weight is invalid; "" if it is valid."""
    if not 0 < weight <= WEIGHT_MAX:
        return f"a weight must be above 0 and at most {WEIGHT_MAX}, not {weight}"
    return ""
