"""Finds out whether the keys of a store expire earlier than its clock says.

A key of quoit expires by the time of its shard, which stays ahead for long after a wrong clock
(shard/clock.py). TIME returns the node's clock, but in a script it returns the shard's time.
"""

from quoit.copying.store import Store

__all__ = ["SKEW_MS", "lead_ms"]

SKEW_MS = 10_000
"""How far the times of the two sides may differ."""
_SAMPLES = 64


def lead_ms(source: Store, target: Store) -> int:
    """How much earlier a key expires in the target at worst, in a sample of slots. Raises Unreachable."""
    theirs = _leads_ms(target)
    if not any(theirs):
        return 0
    return max(there - here for there, here in zip(theirs, _leads_ms(source), strict=True))


def _leads_ms(store: Store) -> list[int]:
    """How far the shard of each sample is ahead of the node's clock. It is 0 if the user may not ask."""
    if not store.is_quoit:
        return [0] * _SAMPLES
    script = "return redis.call('TIME')"
    shards = store.ask(0, [("EVAL_RO", script, 1, tag) for tag in range(_SAMPLES)])
    # A slow reply must not look like a lead. In the same pipeline, TIME would not wait for the scripts.
    (clock,) = store.ask(0, [("TIME",)])
    return [
        max(0, _ms(reply) - _ms(clock))
        if isinstance(reply, list) and isinstance(clock, list)
        else 0
        for reply in shards
    ]


def _ms(reply: list[bytes]) -> int:
    return int(reply[0]) * 1000 + int(reply[1]) // 1000
