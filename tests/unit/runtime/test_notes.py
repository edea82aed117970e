"""When the peers' marks and the copy of the cluster's record are written."""

import asyncio
from concurrent.futures import Executor, Future
from types import SimpleNamespace

import msgspec
import pytest

from quoit.base.errors import DiskFull
from quoit.cluster.state import ClusterState
from quoit.data.users import User
from quoit.runtime.notes import Notes


def test_only_other_users_are_written_sooner_than_a_second_after_the_last_write(monkeypatch):
    written = []
    monkeypatch.setattr(
        Notes, "_write", lambda self, again, write, state: written.append(state.version)
    )
    cluster = SimpleNamespace(state=ClusterState(), changed=False)
    notes = Notes(SimpleNamespace(changed=False), cluster, None, None, None)
    for version, users in enumerate([{}, {}, {"ada": User()}, {"ada": User()}], 1):
        cluster.state = msgspec.structs.replace(cluster.state, version=version, users=users)
        cluster.changed = True
        notes.tick(version / 10)
    assert written == [1, 3]


class Hanging(Executor):
    """Runs nothing. `jobs` has the arguments of each future."""

    def __init__(self):
        self.jobs = {}

    def submit(self, *arguments):
        self.jobs[future := Future()] = arguments
        return future


@pytest.mark.parametrize("is_full", [False, True])
def test_jobs_do_not_pile_up_while_the_disk_hangs(is_full):
    async def main():
        writer, engine = Hanging(), Hanging()
        guard = SimpleNamespace(changed=True, marks_to_save=lambda: "old")
        cluster = SimpleNamespace(state=ClusterState(), changed=False)
        notes = Notes(guard, cluster, None, writer, None, engine.submit)
        for now_s in range(100):
            notes.tick(now_s)
        assert len(writer.jobs) < 10
        assert len(engine.jobs) == 1
        for future in [*writer.jobs, *engine.jobs]:
            future.set_exception(DiskFull("full")) if is_full else future.set_result(None)
        for _ in range(3):
            await asyncio.sleep(0)
        guard.marks_to_save = lambda: "new"
        notes.tick(100)
        assert writer.jobs.popitem()[1][-1] == "new"
        assert len(engine.jobs) == 2

    asyncio.run(main())
