"""A shard's state record: how far the engine's data are. Both are written in one atomic batch."""

import msgspec

from quoit.quorum.members import Members

__all__ = ["ShardState", "decode_state", "encode_state", "state_key"]


class ShardState(msgspec.Struct, array_like=True):
    """Invariant: the record always matches the shard's data in the engine."""

    applied_index: int = 0
    applied_term: int = 0
    stamp_ms: int = 0
    """The latest time stamp in any applied entry."""
    seq: int = 0
    """Counts writes, with gaps (NodeConfig.skipping). The version of a key is the value at its last write."""
    counts: dict[int, int] = {}
    """How many keys there are, and how many of them expire (data/tally.py)."""
    members: Members | None = None
    """The shard's members as of applied_index. None in the record of a new shard."""
    config_index: int = 0
    """Index of the entry that set `members`; 0 for the first members."""
    slot_low: int = 0
    slot_high: int = -1
    """The shard has the slots from slot_low to slot_high, inclusive."""
    removed: bool = False
    """The entry at config_index removed this node's replica. The engine has no data of the shard."""
    incomplete: bool = False
    """The replica waits for a snapshot or is receiving one (snapshot_receiving.py). It must not read the data
    or apply entries."""
    given: tuple[int, int, int] | None = None
    """The shard has given these slots (first, last) to that shard (the first number), and has none itself."""
    taken: tuple[int, ...] = ()
    """The shards whose slots this one has taken. A late repetition of their offers must do nothing."""
    epoch: int = 0
    """Rises whenever the shard's slots change. A child begins with its parent's new epoch."""
    unbound: bool = False
    """While `incomplete`: this node never had a replica of the shard before, so it has promised nothing.
    Releases that do not know the field drop it, and take the replica for damaged."""
    moment: int = 0
    """The latest moment in any applied entry (history_clock.py). All later effects have later ones."""
    origin: int = 0
    """The first moment in the log of this shard, or of the one from which it was split. It tells this store
    from others, also from the one from whose backup it was restored, and from itself before a repair that
    has lost entries (new_history.py)."""


_encode = msgspec.msgpack.Encoder().encode
_decode = msgspec.msgpack.Decoder(ShardState).decode


def state_key(shard: int) -> bytes:
    """The engine key of the shard's state record."""
    return b"!" + shard.to_bytes(4, "big")


def encode_state(state: ShardState) -> bytes:
    """The record as bytes."""
    return _encode(state)


def decode_state(raw: bytes | None) -> ShardState:
    """The record in `raw`, or that of a new shard if there is none."""
    return _decode(raw) if raw is not None else ShardState()
