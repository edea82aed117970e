"""RQ: what the console shows of its queues."""

from datetime import timedelta

from redis import Redis
from rq import Queue

from tests.compat.programs.console import expect
from tests.compat.programs.worker import STORE, worker


def hold() -> None:
    Redis.from_url(STORE, socket_timeout=None).blpop(["go"], 100)


def main() -> None:
    db = Redis.from_url(STORE)
    queue = Queue("mail", connection=db)
    queue.enqueue("math.sqrt", -1)
    queue.enqueue(hold)
    for number in range(3):
        queue.enqueue("math.sqrt", number)
    queue.enqueue_in(timedelta(hours=1), "math.sqrt", 4)
    assert (
        expect("rq", "mail", waiting=5, running=0, scheduled=1, workers=0)["oldest_s"] is not None
    )
    with worker("rq.cli", "worker", "--url", STORE, "mail"):
        expect("rq", "mail", waiting=3, running=1, scheduled=1, failed=1, workers=1)
        db.rpush("go", 1)
        expect("rq", "mail", waiting=0, running=0, oldest_s=None)
