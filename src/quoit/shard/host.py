"""The interface through which a replica reaches its node."""

from collections.abc import Callable
from typing import TYPE_CHECKING, Protocol

from quoit.base.seams import Clock
from quoit.data.effects import Effects
from quoit.data.scripts.cache import ScriptCache
from quoit.placement.shard_map import ShardRange
from quoit.shard.history_clock import HistoryClock
from quoit.shard.items import Item
from quoit.shard.state import ShardState

if TYPE_CHECKING:
    from quoit.shard.replica import Replica

__all__ = ["Host"]


class Settings(Protocol):
    """The settings of a node that concern its replicas (node/config.py)."""

    @property
    def inflight_batches_max(self) -> int:
        """How many batches may be proposed but not yet applied."""
        ...

    @property
    def leader_wait_us(self) -> int:
        """How long a command waits for a locked key at most before it is refused."""
        ...

    @property
    def pipelined_commands_min(self) -> int:
        """While a batch is in flight, the next one waits for this many commands."""
        ...

    @property
    def quorum(self) -> str:
        """How many replicas must accept a write: "majority" or "all"."""
        ...

    def version_gap(self, shard: int) -> int:
        """How many versions a replica leaves out before its first write."""
        ...


class Host(Protocol):
    """What a replica needs from its node."""

    @property
    def config(self) -> Settings:
        """The node's settings."""
        ...

    clock: Clock
    counters: dict[str, int]
    due: dict["Replica", None]
    """The replicas that have work, in the order in which they got it."""
    has_room: bool
    """Whether the disk has room for new writes."""
    history_clock: HistoryClock
    outcome_wait_us: int
    woken: Callable[[int, list[bytes]], None]
    """Engine keys of a shard have changed for which nodes wait (node/services/wanted_keys.py)."""
    changed: Callable[[int, list[Effects]], None]
    """A shard has applied changes that somebody wants to know (node/services/tracking.py)."""
    publish: Callable[[list[tuple[bytes, bytes]]], None]
    """Sends what scripts have published (Context.messages)."""
    drop_messages: Callable[[list[tuple[bytes, bytes]]], None]
    """Gives such messages up although their batch may be committed, so that subscribers learn of the gap."""
    scripts: ScriptCache

    def answer(self, shard: int, item: Item, reply: bytes) -> None:
        """Send the item's final reply to its origin."""
        ...

    def unknown(self, shard: int, item: Item) -> None:
        """Tell the item's origin that the outcome is unknown."""
        ...

    def make_free(self, shard: int, slot_low: int, slot_high: int, epoch: int) -> bool:
        """Whether the shard may take these slots. See Shards.make_free."""
        ...

    def unowned(self, child: ShardRange) -> list[tuple[bytes, bytes]]:
        """The engine's ranges that a late split leaves to no replica. See Shards.unowned."""
        ...

    def narrower(self, child: ShardRange) -> ShardState | None:
        """The state of the child's replica, if it lacks some of these slots. See Shards.narrower."""
        ...

    def entry_bytes_max(self, *, ends: bool) -> int:
        """How large the next entry may be. See Space.entry_bytes_max."""
        ...

    def claim(self, size: int) -> None:
        """An entry of so many bytes is proposed. See Space.claim."""
        ...

    def span(self, replica: "Replica", item: Item, more: list[tuple[int, bytes]]) -> None:
        """Run the item as a transaction over several shards. It also needs the keys `more`."""
        ...

    def redispatch(
        self, shard: int, item: Item, until_us: int = 0, throttled: bool = False
    ) -> None:
        """Run the item again in a later burst. It was provably not applied. See Dispatcher.redispatch."""
        ...
