"""Compares the console's view of a queue with what a program has done to it."""

import json
import os
import time
import urllib.request

from tests.compat.programs.worker import PATIENCE_S


def expect(system: str, name: str, **figures: object) -> dict[str, object]:
    """Wait until the admin port shows these figures, and return all of the queue."""
    end_s = time.monotonic() + PATIENCE_S
    while True:
        with urllib.request.urlopen(f"http://{os.environ['ADMIN']}/v1/queues") as response:
            found = json.load(response)
        for queue in found["queues"]:
            if queue == {**queue, "system": system, "name": name, **figures} and found["complete"]:
                return queue
        assert time.monotonic() < end_s, found
        time.sleep(0.2)
