"""The threads of a child process share a connection that the parent has opened."""

import os
import threading
from concurrent.futures import ThreadPoolExecutor, wait
from contextlib import closing
from pathlib import Path

import pytest

import quoit
import quoit.sql
from quoit.client.sql import session
from tests.real.nodes import PATIENCE_S
from tests.sql.conftest import column


def insert_while_a_thread_notices_the_fork(con: quoit.sql.Connection) -> None:
    """That thread pauses until the insert is about to commit, or has waited for it for a while."""
    has_noticed, has_inserted = threading.Event(), threading.Event()
    seed, commit = session.seed_randomness, session.Session._commit

    def seed_slowly() -> None:
        if not has_noticed.is_set():
            has_noticed.set()
            has_inserted.wait(0.5)
        seed()

    def commit_slowly(self: session.Session, *, with_tasks: bool) -> None:
        has_inserted.set()
        wait([other], 0.5)
        commit(self, with_tasks=with_tasks)

    with pytest.MonkeyPatch.context() as patch, ThreadPoolExecutor(1) as threads:
        patch.setattr(session, "seed_randomness", seed_slowly)
        patch.setattr(session.Session, "_commit", commit_slowly)
        other = threads.submit(lambda: con.total_changes)
        assert has_noticed.wait(PATIENCE_S)
        con.execute("insert into t values(1)")
        other.result()


@pytest.mark.real
@pytest.mark.slow
def test_a_thread_that_notices_the_fork_discards_no_write_of_another(tmp_path: Path) -> None:
    options = {"isolation_level": None, "check_same_thread": False}
    with (
        quoit.connect(f"file:{tmp_path}/data?idle_s=1") as client,
        closing(quoit.sql.connect(client, "shop", PATIENCE_S, **options)) as con,
    ):
        con.execute("create table t(x)")
        if (child := os.fork()) == 0:
            code = 1
            try:
                insert_while_a_thread_notices_the_fork(con)
                code = 0
            finally:
                os._exit(code)
        assert os.waitpid(child, 0)[1] == 0
        assert column(con) == [1]
