"""docket with a long schedule."""

import asyncio

from docket import Docket

from tests.compat.programs import docket_jobs
from tests.compat.programs.backlog import fill_schedule, step
from tests.compat.programs.worker import STORE


async def add() -> None:
    async with Docket("jobs", STORE) as docket:
        await docket.add(docket_jobs.add)(1, 2)


def main() -> None:
    with step("fill"):
        fill_schedule("jobs:queue")
    with step("add and work"):
        asyncio.run(add())
        docket_jobs.main()
