"""RQ with a long queue and a long schedule."""

from datetime import timedelta

from rq import Queue, Retry, SimpleWorker
from rq.rate_limit import RateLimit
from rq.scheduler import RQScheduler

from tests.compat.programs.backlog import db, fill_list, fill_schedule, step
from tests.compat.programs.worker import STORE, worker


def main() -> None:
    queue = Queue("jobs", connection=db)
    with step("fill"):
        fill_list(queue.key)
        fill_schedule(queue.scheduled_job_registry.key)
    with step("enqueue"):
        jobs = [queue.enqueue("math.sqrt", 4, at_front=True) for _ in range(10)]
        again = queue.enqueue("math.sqrt", -1, at_front=True, retry=Retry(1, interval=1000))
        wrong = queue.enqueue("math.sqrt", -1, at_front=True)
        after = queue.enqueue("math.sqrt", 4, depends_on=jobs[0])
    with step("work"), worker("rq.cli", "worker", "-u", STORE, "--max-jobs=12", "jobs") as process:
        assert process.wait(120) == 0
    assert [job.return_value() for job in jobs] == [2] * 10
    assert [job.get_status() for job in (again, wrong, after)] == ["scheduled", "failed", "queued"]
    with step("requeue"):
        wrong.requeue()
    with step("enqueue_many"):
        queue.enqueue_many([Queue.prepare_data("math.sqrt", (4,)) for _ in range(50)])
    with step("unique"):
        for number in range(4):
            queue.enqueue("math.sqrt", 4, job_id=f"unique-{number}", unique=True)
    with step("result_ttl=0"):
        forgotten = queue.enqueue("math.sqrt", 4, at_front=True, result_ttl=0)
        SimpleWorker([queue], connection=db).work(max_jobs=1)
        assert not db.exists(forgotten.key)
    with step("cancel"):
        queue.enqueue("math.sqrt", 4, at_front=True, job_id="cancelled").cancel()
    with step("delete"):
        queue.enqueue("math.sqrt", 4, at_front=True).delete()
    scheduler = RQScheduler([queue], connection=db)
    scheduler.prepare_registries([queue.name])
    for count in (1, 11):
        with step(f"{count} due"):
            due = [queue.enqueue_in(timedelta(seconds=-5), "math.sqrt", 4) for _ in range(count)]
            scheduler.enqueue_scheduled_jobs()
            assert all(job.get_status() == "queued" for job in due)
    with step("rate limit"):
        queue.enqueue("math.sqrt", 4, rate_limit=RateLimit(key="one", concurrency=1))
