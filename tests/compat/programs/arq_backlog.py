"""arq with many deferred jobs, which share a sorted set with those that are due."""

from tests.compat.programs import arq_jobs
from tests.compat.programs.backlog import fill_schedule, step


def main() -> None:
    with step("fill"):
        fill_schedule("arq:queue")
    with step("work"):
        arq_jobs.main()
