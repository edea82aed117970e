"""A time limit that interrupts an import can leave Python's import lock held, which blocks other threads for
ever. An import inside a transaction also makes all other writers wait."""

import queue
import subprocess
import sys
from pathlib import Path
from types import SimpleNamespace

import pytest

import quoit.sql
from tests.sql.conftest import column

_PROGRAM = """
import sys, quoit.sql
con = quoit.sql.connect(sys.argv[1], "shop")
before = set(sys.modules)
con.execute("create table t(x)")
with con:
    con.execute("insert into t values (?)", (1,))
    con.redis.rpush("{shop}mails", 1)
    con.execute("select * from t").fetchall()
print(*sorted(set(sys.modules) - before))
"""


@pytest.mark.slow
def test_the_first_transaction_with_a_task_imports_nothing(tmp_path: Path) -> None:
    command = [sys.executable, "-c", _PROGRAM, f"file:{tmp_path}?idle_s=1&wait=120"]
    assert subprocess.check_output(command, text=True).split() == []


def test_a_writer_waits_on_the_queue_that_gevent_has_put_in_place_after_the_import(
    url: str, con: quoit.sql.Connection, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Python's own queue would also stop the greenlet for which the writer waits."""

    class Switching(queue.Queue[None]):
        def get(self, block: bool = True, timeout: float | None = None) -> None:
            con.commit()

    monkeypatch.setattr(queue, "SimpleQueue", Switching)
    monkeypatch.setitem(sys.modules, "gevent.monkey", SimpleNamespace(is_module_patched=bool))
    con.execute("insert into t values (1)")
    other = quoit.sql.connect(url, "shop", timeout=2, isolation_level=None)
    other.execute("insert into t values (2)")
    assert column(other) == [1, 2]


def test_a_writer_in_a_real_thread_does_not_wait_on_that_queue(
    url: str, con: quoit.sql.Connection, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Other threads could not wake it there. `import grequests` patches queues, but not threads."""

    other = quoit.sql.connect(url, "shop", isolation_level=None)
    monkeypatch.setattr(queue, "SimpleQueue", None)
    other.execute("insert into t values (1)")
    monkeypatch.undo()
    assert column(con) == [1]
