"""Repeats SQL commands after TRYAGAIN, which says that nothing was changed. A new cluster answers so until
it has reached the level for SQL (cluster/levels.py), a moment after it has begun to take other writes."""

from collections.abc import Callable
from time import sleep
from typing import Any, TypeVar

import redis
from redis.exceptions import TryAgainError

from quoit.client.clock import real_s

__all__ = ["patiently"]

_PATIENCE_S = 5.0
"""After an upgrade, the level may not rise for a day."""
_PAUSE_S = 0.05

_Reply = TypeVar("_Reply")


def patiently(call: Callable[..., _Reply], *args: Any) -> _Reply:
    """What `call` returns for these arguments. It raises TRYAGAIN only if that lasts for seconds."""
    until_s = None
    while True:
        try:
            return call(*args)
        except redis.ResponseError as error:
            if not (isinstance(error, TryAgainError) or str(error).startswith("TRYAGAIN")):
                raise
            until_s = until_s or real_s() + _PATIENCE_S
            if real_s() > until_s:
                raise
        sleep(_PAUSE_S)
