"""Celery: what the console shows of its queues."""

from celery import Celery
from redis import Redis

from tests.compat.programs.console import expect
from tests.compat.programs.worker import STORE, worker

app = Celery("celery_counts", broker=STORE, backend=STORE)
app.conf.update(task_acks_late=True, result_extended=True)


@app.task
def invert(number: int) -> float:
    return 1 / number


@app.task
def hold() -> None:
    Redis.from_url(STORE, socket_timeout=None).blpop(["go"], 100)


@app.task(acks_late=False)
def hold_acknowledged() -> None:
    Redis.from_url(STORE).rpush("begun", 1)
    hold()


def main() -> None:
    invert.apply_async((0,), queue="mail")
    invert.apply_async((1,), queue="mail")
    invert.apply_async((2,), queue="mail", countdown=1000)
    hold.apply_async(queue="mail", priority=6)
    invert.delay(3)
    expect("celery", "mail", waiting=4, running=0, failed=None)
    with worker("celery", "-A", __name__, "worker", "--concurrency=1", "-Q", "mail"):
        expect("celery", "mail", waiting=0, running=1, scheduled=1, failed=1)
        expect("celery", "celery", waiting=1, running=0, scheduled=0, failed=0)
        Redis.from_url(STORE).rpush("go", 1)
        expect("celery", "mail", running=0)

        # console.md states that such a task does not count, whereas those that wait behind it do.
        hold_acknowledged.apply_async(queue="mail")
        assert Redis.from_url(STORE, socket_timeout=None).blpop(["begun"], 100)
        expect("celery", "mail", waiting=0, running=0)
        invert.apply_async((1,), queue="mail")
        expect("celery", "mail", waiting=0, running=1)
        Redis.from_url(STORE).rpush("go", 1)
