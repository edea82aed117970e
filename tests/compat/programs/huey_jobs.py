"""huey: results, retries, delays, locks and priorities."""

import os

from huey import PriorityRedisHuey, RedisHuey

import quoit
from tests.compat.programs.worker import STORE, worker

pool = quoit.connect(STORE).connection_pool if os.environ.get("QUOIT") else None
where = {"connection_pool": pool} if pool is not None else {"url": STORE}
kind = PriorityRedisHuey if os.environ.get("PRIORITY") else RedisHuey
huey = kind("jobs", **where)


@huey.task()
def add(left: int, right: int) -> int:
    return left + right


@huey.task(retries=3, retry_delay=1)
def third_time() -> int:
    """Fail twice."""
    tries = int(huey.get("tries", peek=True) or 0) + 1
    huey.put("tries", tries)
    if tries < 3:
        raise ValueError("on purpose")
    return tries


@huey.task()
@huey.lock_task("one")
def locked() -> bool:
    return bool(huey.is_locked("one"))


def main() -> None:
    huey.flush()
    work()


def work() -> None:
    with worker("huey.bin.huey_consumer", f"{__name__}.huey", "-w", "2"):
        results = [add(n, n) for n in range(10)]
        again, late = third_time(), add.schedule((3, 4), delay=2)
        assert [one.get(blocking=True, timeout=60) for one in results] == [2 * n for n in range(10)]
        assert late.get(blocking=True, timeout=60) == 7
        assert locked().get(blocking=True, timeout=60) is True
        while True:
            try:
                assert again.get(blocking=True, timeout=60) == 3
                break
            except Exception as error:
                if "on purpose" not in str(error):
                    raise
                again.reset()
