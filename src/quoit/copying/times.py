"""Finds out whether the keys of a store expire earlier than its clock says.

A key of quoit expires by the time of its shard, which stays ahead for long after a wrong clock
(shard/clock.py). Only in a script does TIME show that.
"""

from quoit.copying.store import Store

__all__ = ["SKEW_MS", "lead_ms"]

SKEW_MS = 10_000
"""How far the times of the two sides may differ."""
_SAMPLES = 64


def lead_ms(store: Store) -> int:
    """How far the foremost shard in a sample of slots is ahead of the node's clock. It is 0 if the user may
    not ask. Raises Unreachable."""
    if not store.is_quoit:
        return 0
    script = "return redis.call('TIME')"
    # The clock is read last, so that a slow reply does not look like a lead.
    *shards, clock = store.ask(
        0, [*(("EVAL_RO", script, 1, tag) for tag in range(_SAMPLES)), ("TIME",)]
    )
    times = [_ms(reply) for reply in shards if isinstance(reply, list)]
    return max(0, max(times) - _ms(clock)) if times and isinstance(clock, list) else 0


def _ms(reply: list[bytes]) -> int:
    return int(reply[0]) * 1000 + int(reply[1]) // 1000
