"""Smaller limits for messages and queues.

Simulated values are small, so with the normal limits no entry, frame, queue or cache would ever be full.
"""

from collections.abc import Iterator
from contextlib import contextmanager

from quoit.base import limits

__all__ = ["scaled_limits"]

_SCALED = (
    "BATCH_BYTES_MAX", "ENTRY_BYTES_MAX", "FRAME_BYTES_MAX", "FRAME_BYTES_SOFT", "REPLIES_BYTES_MAX",
    "REPLIES_TURN_BYTES_MAX", "FORWARDED_REPLY_BYTES_MAX", "APPEND_BYTES_MAX", "SNAPSHOT_CHUNK_BYTES",
    "LENT_BYTES_MAX", "LOG_CACHE_BYTES_MAX",
)  # fmt: skip
_COMMANDS = ("BATCH_COMMANDS_MAX", "RELEASED_COMMANDS_MAX", "TURN_COMMANDS_MAX")
_FOR_COLLECTIONS = {
    "WHOLE_BYTES_MAX": 0, "COPIED_BYTES_PER_US": 1, "UNSIZED_COPIES_MAX": 0, "COPY_ROOM_DIVISOR": 8192,
}  # fmt: skip
"""Without these, hardly any simulated collection would get an excerpt, or wait for room to be copied."""
_QUEUE_DIVISOR_MAX = 1024
"""The queue to a peer has a smaller divisor. It contains many small messages, whose headers have a fixed
size, and forwarded reads, which no other limit bounds."""


@contextmanager
def scaled_limits(divisor: int, commands_divisor: int = 1, append_bytes: int = 0) -> Iterator[None]:
    """Divide the limits for bytes by `divisor`, and those for commands by `commands_divisor`, while the
    context is active. `append_bytes` replaces APPEND_BYTES_MAX unless it is 0."""
    names = (*_SCALED, *_COMMANDS, "PEER_QUEUE_BYTES_MAX")
    normal = {name: getattr(limits, name) for name in names}
    for name, value in normal.items():
        by = divisor if name in _SCALED else min(divisor, _QUEUE_DIVISOR_MAX)
        by = commands_divisor if name in _COMMANDS else by
        setattr(limits, name, value // by)
    for name, value in _FOR_COLLECTIONS.items():
        normal[name] = getattr(limits, name)
        setattr(limits, name, value)
    limits.APPEND_BYTES_MAX = append_bytes or limits.APPEND_BYTES_MAX
    try:
        yield
    finally:
        for name, value in normal.items():
            setattr(limits, name, value)
