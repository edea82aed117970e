"""The interface of a service, which is a part that plugs into a node.

Features that need peers or time are services: snapshots, digests, the failure detector, the cluster's record.
A service is created with the parts of the node that it needs (links, disk, shards, commands). The node does
not know it by name. To add a service, write its class and add it to the list in `cluster/member.py`.
"""

from collections.abc import Callable
from typing import Any, ClassVar

import msgspec

from quoit.base.errors import PeerFault

__all__ = ["Service", "reader"]


class Service:
    """A service overrides the methods that it needs.

    number  the address of the service's messages on every node. A node drops messages for a service that it
            does not have, so that nodes of different versions can work together. A number is never given to
            another service. 0 means that the service gets no messages
    gets_each_tick  whether no tick may be left out while the node rests, although they may come less often
    """

    number: ClassVar[int] = 0
    gets_each_tick: ClassVar[bool] = False

    def received(self, peer: int, payload: bytes, now_us: int) -> None:
        """A message for this service arrived from `peer`. Raises PeerFault if it is invalid."""

    def tick(self, now_us: int) -> None:
        """Time passed. See `in_a_hurry` and `may_rest`."""

    @property
    def in_a_hurry(self) -> bool:
        """Whether this service has work for the next tick, which should come after `tick_us`. An idle node
        takes `idle_tick_us`."""
        return False

    @property
    def may_rest(self) -> bool:
        """Whether this service can do with two ticks a second while its node rests, that is, while the node
        does nothing but send and answer heartbeats."""
        return True

    def connection(self, peer: int, connected: bool, now_us: int) -> None:
        """The connection on which this node sends to `peer` was opened or lost."""

    def drained(self, peer: int) -> None:
        """The connection to `peer` was full, and has taken what waited for it. Newer frames may already wait,
        or fill it again at once, so that no tick ever finds it free."""

    def replica_changed(self, shard: int, now_us: int) -> None:
        """This node's replica of the shard was created or removed, started or stopped serving, has another
        leader or other members, or has a follower that needs a snapshot."""


def reader(kinds: Any) -> Callable[[bytes], Any]:
    """Return a function that decodes messages of these types and raises PeerFault for anything else."""
    decode = msgspec.msgpack.Decoder(kinds).decode

    def read(payload: bytes) -> Any:
        try:
            return decode(payload)
        except (msgspec.MsgspecError, ValueError, RecursionError) as error:
            raise PeerFault(f"a peer sent a message that cannot be read: {error}") from None

    return read
