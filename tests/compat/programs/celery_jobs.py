"""Celery: results, retries, delays, chains, chords and revoked jobs."""

import os
import re
import time
from pathlib import Path

from celery import Celery, chain, chord, group
from celery.exceptions import TaskRevokedError

from tests.compat.programs.worker import STORE, worker

PASSWORD = os.environ.get("STORE_PASSWORD")
if STORE.startswith("sentinel:"):
    # The documented recipe defines `app`. It runs as it is printed, but with our addresses.
    page = (Path(__file__).parents[3] / "docs/reference/compatibility.md").read_text()
    (recipe,) = re.findall(r"```python\n([^`]*app = Celery[^`]*)```", page)
    exec(re.sub(r'"sentinel://.*"', "STORE", recipe))
    if PASSWORD:
        (recipe,) = re.findall(r"```python\n([^`]*broker_use_ssl[^`]*)```", page)
        exec(recipe.replace("PASSWORD", PASSWORD).replace("ca.pem", os.environ["STORE_CA"]))
else:
    app = Celery("celery_jobs", broker=STORE, backend=STORE)
app.conf.update(
    broker_connection_retry_on_startup=True, task_default_queue="celery", result_expires=3600
)


@app.task
def add(left: int, right: int) -> int:
    return left + right


@app.task
def total(numbers: list[int]) -> int:
    return sum(numbers)


@app.task(bind=True, max_retries=3)
def third_time(self) -> int:  # type: ignore[no-untyped-def]
    """Fail twice."""
    if self.request.retries < 2:
        raise self.retry(countdown=0.2)
    return self.request.retries


@app.task
def fail() -> None:
    raise ValueError("on purpose")


def main() -> None:
    if STORE.startswith("sentinel:"):
        with app.connection() as broker:
            for client in (broker.default_channel.client, app.backend.client):
                assert client.get_connection_kwargs().get("socket_keepalive_options")
    with worker("celery", "-A", __name__, "worker", "--concurrency=2", "--loglevel=WARNING"):
        assert add.delay(1, 2).get(timeout=120) == 3
        assert group(add.s(n, n) for n in range(20))().get(timeout=60) == [2 * n for n in range(20)]
        assert third_time.delay().get(timeout=60) == 2
        began_s = time.time()
        assert add.apply_async((3, 4), countdown=2).get(timeout=60) == 7
        assert time.time() - began_s >= 2
        assert chain(add.s(1, 1), add.s(5))().get(timeout=60) == 7
        assert chord((add.s(n, 1) for n in range(5)), total.s())().get(timeout=60) == 15
        failed = fail.delay()
        assert isinstance(failed.get(timeout=60, propagate=False), ValueError)
        late = add.apply_async((1, 1), countdown=3)
        late.revoke()
        try:
            late.get(timeout=60)
            raise AssertionError("a revoked job ran")
        except TaskRevokedError:
            pass
        assert app.control.ping(timeout=5), "the worker does not answer"
        inspect = app.control.inspect(timeout=5)
        for shown in (inspect.stats(), inspect.conf(), inspect.report()):
            assert shown and "error" not in next(iter(shown.values())), shown
            assert not PASSWORD or PASSWORD not in str(shown), shown
