"""Clients that count without a break while pods come and go."""

import threading
import time

import redis

import quoit
from tests.deploy.control import Failed, until

_KEYS = 16
"""So many counters that each shard has some."""
_REST_S = 0.02


class Writer:
    """Increments counters in a thread. Each reply must be one more than the last one for that key.

    counts   key -> its last acknowledged value
    pause_s  the longest that a command has taken since `take_pause`
    fault    why it has stopped, or ""
    """

    def __init__(self, name: str, url: str) -> None:
        self.client = quoit.connect(url)
        self.counts = {f"{name}:{number}": 0 for number in range(_KEYS)}
        self.pause_s = 0.0
        self.fault = ""
        threading.Thread(target=self._run, daemon=True).start()

    @property
    def total(self) -> int:
        """The number of acknowledged writes."""
        return sum(self.counts.values())

    def _run(self) -> None:
        while True:
            for key, last in self.counts.items():
                began = time.monotonic()
                try:
                    count = self.client.incr(key)
                except redis.RedisError as error:
                    self.fault = f"INCR {key} has failed: {error!r}"
                    return
                self.pause_s = max(self.pause_s, time.monotonic() - began)
                if count != last + 1:
                    self.fault = f"INCR {key} has returned {count} after {last}"
                    return
                self.counts[key] = last + 1
                time.sleep(_REST_S)

    def take_pause(self) -> float:
        """Wait until each counter was checked again, and return the longest pause since the last call."""
        wanted = self.total + _KEYS + 1
        until(lambda: self.fault or self.total >= wanted, "further writes")
        if self.fault:
            raise Failed(self.fault)
        pause_s, self.pause_s = self.pause_s, 0.0
        return pause_s
