"""Commands on their way through a node, and the objects that wait for their replies."""

from typing import Any

import msgspec

from quoit.data.table import Spec
from quoit.shard.receipts import Once

__all__ = ["Commands", "Item", "OldRead", "Origin", "Watched"]


class Item(msgspec.Struct, eq=False):
    """One command on its way. A spec such as EXEC says what else than a list of words the arguments are.

    origin  a client's session (its `direct` is true), which gets the reply under the ticket, or an Origin,
            whose `deliver` handles the reply. The `owner` of both is the Account of the command's pipeline
    once    set if the leader must recognize the command when it comes again
    size    what it counts for in `Dispatcher.pending_bytes`, which is about the size of its arguments
    has_begun  whether a batch has a part of its changes (Unfinished), so that it cannot be refused any more
    parked_until_us  the deadline with which it last left `Pipeline.waiting`, or 0
    locked_us  when it first had to wait for a lock in its shard, or 0
    parts_until_us  after this time, a removal in parts goes on only if its client waits for it on this node.
            0 if it has neither begun nor been forwarded
    """

    origin: Any
    ticket: int
    spec: Spec
    args: Any
    db: int
    proto: int
    once: Once | None = None
    size: int = 0
    has_begun: bool = False
    parked_until_us: int = 0
    locked_us: int = 0
    parts_until_us: int = 0

    def may_go_on(self, now_us: int) -> bool:
        """Whether a further part of the command may follow. A client that no longer waits for it may write
        something newer, which that part would remove."""
        if not self.parts_until_us or now_us < self.parts_until_us:
            return True
        origin = self.origin
        return bool(origin.direct) and not (origin.ended or origin.closed or origin.given_up)

    def may_be_resumed(self) -> bool:
        """Whether a repetition may finish this removal if it ends early. A client of this node that has hung
        up may be about to send it again. Later commands of a pipeline would have run in between."""
        once, origin = self.once, self.origin
        return once is not None and not once.is_kept and origin.direct and origin.counts_commands

    def becomes(self, spec: Spec, args: Any) -> "Item":
        """The same command in another form."""
        return Item(
            self.origin, self.ticket, spec, args, self.db, self.proto, self.once, self.size, self.has_begun,
            self.parked_until_us, parts_until_us=self.parts_until_us,
        )  # fmt: skip


class OldRead(Item, eq=False):
    """A read that accepts old data, but could not be answered at once (node/services/old_reads.py).

    age_us      the client's limit, on this node's clock
    oldest_us   the data must be newer than this time
    arrived_us  when the client sent it
    is_local    whether this node has answered it from its own replica
    """

    age_us: int = 0
    oldest_us: int = 0
    arrived_us: int = 0
    is_local: bool = False


Watched = dict[tuple[int, bytes], int]
"""(db, key) -> the version that WATCH saw (View.version)."""
Commands = list[tuple[int, Spec, list[bytes]]]
"""(db, spec, arguments)."""


class Origin:
    """Something inside the node that waits for replies."""

    __slots__ = ()
    direct = False

    @property
    def owner(self) -> Any:
        """The account of the pipeline to which its commands belong."""
        raise NotImplementedError

    def place(self, ticket: int) -> int:
        """The place of the command `ticket` in that pipeline. It rises with each command."""
        return ticket

    def deliver(self, ticket: int, reply: bytes) -> None:
        """Take the reply for `ticket`."""
        raise NotImplementedError

    def refuse(self, ticket: int, leader: int) -> bool:
        """Pass on that the command was provably not applied here, and who leads the shard. False means that
        this origin cannot pass it on, so this node has to run the command again."""
        return False
