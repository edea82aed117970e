"""dramatiq with a long queue."""

import dramatiq

from tests.compat.programs import dramatiq_jobs
from tests.compat.programs.backlog import JOBS, PAYLOAD, db, step


def main() -> None:
    # The library's own script would copy the growing queue for each job.
    with step("fill"):
        for number in range(JOBS):
            options = {"redis_message_id": str(number), "padding": PAYLOAD}
            message = dramatiq.Message("default", "add", (1, 2), {}, options)
            db.hset("dramatiq:default.msgs", str(number), message.encode())
            db.rpush("dramatiq:default", number)
    with step("send and work"):
        dramatiq_jobs.add.send(1, 2)
        dramatiq_jobs.main()
