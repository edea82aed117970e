"""Celery with a long queue, and with many delayed jobs in its worker."""

from celery import Celery

from tests.compat.programs.backlog import JOBS, PAYLOAD, db, step
from tests.compat.programs.worker import STORE, until, worker

app = Celery("celery_backlog", broker=STORE, backend=STORE)


@app.task(ignore_result=True)
def ignore(payload: str) -> None:
    pass


@app.task(bind=True)
def second_time(self) -> int:  # type: ignore[no-untyped-def]
    if not self.request.retries:
        raise self.retry(countdown=0.2)
    return self.request.retries


def main() -> None:
    with step("fill"):
        for _ in range(JOBS):
            ignore.apply_async((PAYLOAD,), countdown=3000)
    with worker("celery", "-A", __name__, "worker", "--concurrency=1", "--loglevel=WARNING"):
        with step("receive"):
            until(lambda: db.hlen("unacked") == JOBS)
        with step("retry"):
            assert second_time.delay().get(timeout=120) == 1
    assert (db.llen("celery"), db.hlen("unacked")) == (JOBS, 0)
    with step("purge"):
        assert app.control.purge() == JOBS
