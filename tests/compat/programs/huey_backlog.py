"""huey with a long queue, which becomes a long schedule, and with many results."""

from datetime import datetime, timedelta

import pytest
import redis

from tests.compat.programs import huey_jobs
from tests.compat.programs.backlog import JOBS, PAYLOAD, step
from tests.compat.programs.huey_jobs import add, huey


def main() -> None:
    with step("fill"):
        for number in range(JOBS):
            add.schedule((PAYLOAD, ""), delay=3000)
            huey.put(f"result-{number}", PAYLOAD)
    with step("work"):
        huey_jobs.work()
    assert huey.scheduled_count() == JOBS

    # compatibility.md states that so many jobs cannot become due together, and how to release them.
    with pytest.raises(redis.ResponseError, match="too much memory"):
        huey.read_schedule(datetime.now() + timedelta(days=2))
    storage = huey.storage
    while jobs := storage.conn.zrange(storage.schedule_key, 0, 99):
        for job in jobs:
            storage.enqueue(job)
        storage.conn.zrem(storage.schedule_key, *jobs)
    assert huey.pending_count() == JOBS
