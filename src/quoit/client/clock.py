"""The clock with which clients measure waits and ages."""

import time

__all__ = ["real_s"]


def real_s() -> float:
    """Like `time.monotonic`, but freezegun does not stop it. A test that uses freezegun would otherwise wait
    for ever for a store that is down."""
    return time.clock_gettime(time.CLOCK_MONOTONIC)
