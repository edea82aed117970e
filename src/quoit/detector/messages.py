"""The messages between detectors. Nodes put them into their frames."""

from typing import TypeAlias

import msgspec

from quoit.base.ids import NodeId

__all__ = ["DetectorMessage", "Ping", "PingAck", "PingRequest"]


class Ping(msgspec.Struct, frozen=True, array_like=True, tag=120):
    """A request for an immediate answer."""

    probe: int
    """Unique and increasing during a run of the sender. The answer contains it."""
    incarnation: int
    """Identifies the run of the sender. Increases with each start of its process."""
    health: int
    """The sender's local health score."""


class PingRequest(msgspec.Struct, frozen=True, array_like=True, tag=121):
    """A request to ping `target`, which the sender cannot hear, and to report the result."""

    probe: int
    target: NodeId
    wait_us: int
    """How long the sender waits for the answer."""
    incarnation: int
    health: int


class PingAck(msgspec.Struct, frozen=True, array_like=True, tag=122):
    """The answer to a Ping, where `target` is the sender itself, or to a PingRequest."""

    probe: int
    target: NodeId
    reached: bool
    """Whether the target has answered. If not, this is Lifeguard's nack: the helper is healthy."""
    target_incarnation: int
    """The incarnation of the target that answered, or 0."""
    health: int
    """The sender's local health score."""


DetectorMessage: TypeAlias = Ping | PingRequest | PingAck
