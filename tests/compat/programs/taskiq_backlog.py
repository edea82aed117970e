"""taskiq with many finished jobs, which stay in its stream."""

from tests.compat.programs import taskiq_jobs
from tests.compat.programs.backlog import JOBS, PAYLOAD, db, step


def main() -> None:
    with step("fill"):
        for _ in range(JOBS):
            db.xadd("taskiq", {"data": PAYLOAD})
    with step("work"):
        taskiq_jobs.main()
