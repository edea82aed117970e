"""Chooses ports for nodes on this machine.

A killed node needs its ports again when it restarts. The kernel takes the ports of outgoing connections from
its ephemeral range, so a client could take a node's port in the meantime. This module therefore chooses ports
below that range, which begins at 32768 on Linux.
"""

import random
import socket
from collections.abc import Iterable
from pathlib import Path

from quoit.base.errors import BadRequest
from quoit.cli.config import STRIDE, ServeConfig

__all__ = ["Ports", "choose", "cluster_ports", "default_ports", "in_use"]

Ports = tuple[int, int, int]
"""The ports for Redis clients, for the admin API and for the other nodes."""

LOW = 10_000
HIGH = 32_768
"""Free ports are chosen between these two, and below the kernel's ephemeral range."""
_TRIES = 2000
CLUSTER_PORT = 7402
"""The port for clients of Redis Cluster of a node with the default ports. No default port of the nodes of a
local cluster ends in 2."""


def default_ports(number: int) -> Ports:
    """The default ports of node `number`. Node 1 has those of a plain `quoit serve`. The ports of each
    further node are STRIDE higher, as for the workers of `quoit serve --workers`."""
    config, above = ServeConfig(), STRIDE * (number - 1)
    return config.resp_port + above, config.admin_port + above, config.peer_port + above


def in_use(ports: Iterable[int]) -> list[int]:
    """Those of the ports on which another process listens."""
    return [port for port in ports if not _is_free(port)]


def choose(count: int, base_port: int) -> list[Ports]:
    """Three ports for each of `count` nodes: consecutive ones from `base_port` up, or any free ones if
    `base_port` is 0. Raises BadRequest when they are in use."""
    if base_port:
        highest = 65_536 - 3 * count
        if not 1 <= base_port <= highest:
            raise BadRequest(f"the first port must be between 1 and {highest}, not {base_port}")
        numbers = list(range(base_port, base_port + 3 * count))
        if taken := in_use(numbers):
            raise BadRequest(f"these ports are in use: {', '.join(map(str, taken))}")
    else:
        numbers = _free_run(3 * count)
    return [(numbers[i], numbers[i + 1], numbers[i + 2]) for i in range(0, 3 * count, 3)]


def cluster_ports(nodes: list[Ports], reserved: Iterable[int] = ()) -> list[int]:
    """A free port for clients of Redis Cluster for each of the nodes that will have these ports. It is STRIDE
    higher for each further node if they have the default ports, and otherwise any free one that is not
    `reserved`."""
    usual = default_ports(1)[0]
    numbers = [CLUSTER_PORT + resp - usual for resp, _, _ in nodes]
    if all(ports == default_ports((ports[0] - usual) // STRIDE + 1) for ports in nodes):
        if not in_use(numbers):
            return numbers
    taken = {port for ports in nodes for port in ports}.union(reserved)
    while taken.intersection(numbers := _free_run(len(nodes))):
        pass
    return numbers


def _free_run(length: int) -> list[int]:
    high = min(HIGH, _ephemeral_low()) - length
    # Forked test runners share the state of `random`. If they started clusters at the same time, they would
    # all choose the same ports.
    rng = random.SystemRandom()
    for _ in range(_TRIES):
        start = rng.randrange(LOW, high)
        numbers = list(range(start, start + length))
        if all(map(_is_free, numbers)):
            return numbers
    raise BadRequest(f"no {length} consecutive ports are free on 127.0.0.1")


def _ephemeral_low() -> int:
    try:
        text = Path("/proc/sys/net/ipv4/ip_local_port_range").read_text()
        return max(int(text.split()[0]), LOW + 1024)
    except (OSError, ValueError, IndexError):
        return HIGH


def _is_free(port: int) -> bool:
    with socket.socket() as probe:
        # The servers set this option, too. Without it, old connections of a killed node would make its port
        # look as if it were in use.
        probe.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        try:
            probe.bind(("127.0.0.1", port))
        except OSError:
            return False
    return True
