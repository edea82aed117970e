"""How a process runs and stops its node. runtime/driver.py and sim/machine.py use this."""

from collections.abc import Callable, Sized
from typing import Any, Protocol

from quoit.node.node import Node

__all__ = ["POLL_US", "Clients", "Ending", "Runner"]

POLL_US = 10_000
"""How often to call `Ending.is_over` while a node stops."""
_QUIET_POLLS = 10
"""Clients count as idle if they have sent nothing for more than this number of polls."""
_PEER_POLLS = 30
"""The same for the clients of other nodes, which may be waiting for another shard meanwhile."""


class Runner:
    """Calls a node's methods. After an exception it never calls the node again, because the node's state, its
    log and what its peers and clients know may contradict each other.

    failed   called with the exception; it has to stop the process
    ended    the node has failed or was stopped, so nothing calls it any more
    """

    __slots__ = ("ended", "failed")

    def __init__(self, failed: Callable[[Exception], None]) -> None:
        self.failed = failed
        self.ended = False

    def run(self, step: Callable[..., object], *args: Any) -> None:
        """Call `step`. Use this for everything that changes the node or carries out its effects."""
        if self.ended:
            return
        try:
            step(*args)
        except Exception as error:
            self.failed(error)


class Clients(Protocol):
    """The connections of a node's clients."""

    @property
    def clients(self) -> Sized:
        """The open connections."""
        ...

    def is_quiet(self) -> bool:
        """Whether no client waits for a reply, and none has sent anything since the last call."""
        ...

    def leave(self) -> None:
        """Close each connection as soon as the commands that it has begun are answered."""
        ...


class Ending:
    """Stops a node gracefully: it hands its leaderships over and answers its clients' commands.

    Clients that never pause are served for half of the grace period. Then their connections are closed
    between two commands, so that each command was answered or never began.

    A node keeps the shards that nobody can take over, so other nodes may go on forwarding commands and
    locking keys. It stays for them, because the workers of a machine stop together and must finish their
    clients' commands. In the last quarter of the period, it refuses forwarded commands, and the rest of
    its clients' long pipelines.

    requests    how many forwarded commands and requests for locks the node had got at the last poll
    peer_polls  for how many more polls the node waits for another one
    """

    def __init__(self, node: Node, clients: Clients | None, now_us: int, grace_us: int) -> None:
        self.node = node
        self.clients = clients
        self.leave_us = now_us + grace_us // 2
        self.refuse_us = now_us + grace_us * 3 // 4
        self.end_us = now_us + grace_us
        self.quiet = 0
        self.left = False
        self.requests = 0
        self.peer_polls = 0

    def _serves_peers(self) -> bool:
        """Whether other nodes still use a shard that this one leads. Call this once for each poll."""
        node, before = self.node, self.requests
        self.requests = node.counters["forwards_received"] + node.commands.lock_requests
        self.peer_polls = _PEER_POLLS if self.requests != before else self.peer_polls - 1
        return self.peer_polls > 0 and bool(node.serving and node.links.connected)

    def is_over(self, now_us: int, *, turn_due: bool) -> bool:
        """Whether the process may end now. Call this every POLL_US. `turn_due` says that another turn will
        follow, which may bring replies, or that earlier turns have left frames unsent."""
        clients, node = self.clients, self.node
        if now_us >= self.refuse_us:
            node.commands.receiver.close()
            node.commands.parking.cut_pipelines()
        self.quiet = self.quiet + 1 if clients is None or clients.is_quiet() else 0
        idle = self.quiet > _QUIET_POLLS or clients is None or not clients.clients
        is_needed = self._serves_peers() or node.shards.can_hand_over
        done = idle and not (turn_due or node.pending or is_needed)
        if self.left:
            return done or now_us >= self.end_us
        if done or now_us >= self.leave_us:
            self.left = True
            self.quiet = 0
            if clients is not None:
                clients.leave()
        return False
