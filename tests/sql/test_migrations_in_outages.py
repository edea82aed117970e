"""Alembic rebuilds a table while the outcome of a commit stays unknown."""

import signal
import sqlite3
from collections.abc import Callable
from typing import Any

import pytest
import sqlalchemy as sa
from alembic.migration import MigrationContext
from alembic.operations import Operations

import quoit
import quoit.sql
from quoit.client.simulated import SimulatedCluster
from quoit.client.sql.remote import Remote
from tests.sql.conftest import column

sa.dialects.registry.register("quoit", "quoit.client.sql.sqlalchemy", "Dialect")


class ProgramsError(Exception):
    """An exception of the program, such as Celery's SoftTimeLimitExceeded."""


class Shop:
    """A database whose table `t` has one row, and an engine for it."""

    def __init__(self, monkeypatch: pytest.MonkeyPatch, level: str = "AUTOCOMMIT", **options: Any):
        self.monkeypatch = monkeypatch
        self.cluster = SimulatedCluster()
        self.con = self.connect()
        self.con.executescript("create table t(x integer); insert into t values(1)")
        self.engine = sa.create_engine(
            "quoit:///shop?store=memory:", creator=self.connect, isolation_level=level, **options
        )

    def connect(self) -> quoit.sql.Connection:
        return quoit.sql.connect(self.cluster.client(), "shop")

    def disturb_commit(self, start: str, disturbed: Callable[[Callable[[], Any]], Any]) -> None:
        """Let `disturbed` run the first commit after a statement that begins with `start`."""
        statements: list[str] = []
        sa.event.listen(
            self.engine, "before_cursor_execute", lambda *args: statements.append(args[2].strip())
        )
        commit = Remote.commit

        def patched(*args: Any) -> Any:
            if not any(one.startswith(start) for one in statements):
                return commit(*args)
            statements.clear()
            return disturbed(lambda: commit(*args))

        self.monkeypatch.setattr(Remote, "commit", patched)

    def lose_reply(self, commit: Callable[[], Any]) -> Any:
        self.cluster.lose_reply()
        return commit()

    def translate_errors(self) -> None:
        sa.event.listen(self.engine, "handle_error", lambda context: ProgramsError())

    def rebuild(self, *, nullable: bool = True) -> None:
        with self.engine.begin() as connection:
            op = Operations(MigrationContext.configure(connection))
            with op.batch_alter_table("t", recreate="always") as batch:
                batch.add_column(sa.Column("y", sa.Integer, nullable=nullable))

    def tables(self) -> dict[str, list[int]]:
        names = column(self.con, "select name from sqlite_master")
        return {name: column(self.con, f"select x from {name}") for name in names}


@pytest.mark.parametrize("no_parameters", [False, True])
@pytest.mark.parametrize("level", ["SERIALIZABLE", "AUTOCOMMIT"])
def test_a_rebuilt_table_keeps_its_rows_if_a_reply_is_lost(level, no_parameters, monkeypatch):
    shop = Shop(monkeypatch, level, execution_options={"no_parameters": no_parameters})
    shop.disturb_commit("DROP TABLE t", shop.lose_reply)
    with pytest.raises(quoit.OutcomeUnknown):
        shop.rebuild()
    assert [1] in shop.tables().values()


def test_a_rebuilt_table_keeps_its_rows_if_a_listener_replaces_the_error(monkeypatch):
    shop = Shop(monkeypatch)
    shop.translate_errors()
    shop.disturb_commit("DROP TABLE t", shop.lose_reply)
    with pytest.raises(ProgramsError):
        shop.rebuild()
    assert shop.tables() == {"_alembic_tmp_t": [1]}


@pytest.mark.parametrize("kind", [ProgramsError, sqlite3.OperationalError, KeyboardInterrupt])
def test_a_rebuilt_table_keeps_its_rows_if_a_time_limit_ends_a_commit(kind, monkeypatch):
    def time_is_up(*_: object) -> None:
        raise kind("time is up")

    def interrupt(commit: Callable[[], Any]) -> None:
        commit()
        signal.raise_signal(signal.SIGUSR1)

    shop = Shop(monkeypatch)
    shop.disturb_commit("DROP TABLE t", interrupt)
    before = signal.signal(signal.SIGUSR1, time_is_up)
    try:
        with pytest.raises((kind, sa.exc.OperationalError, sa.exc.PendingRollbackError)):
            shop.rebuild()
    finally:
        signal.signal(signal.SIGUSR1, before)
    assert shop.tables() == {"_alembic_tmp_t": [1]}


def test_the_program_can_drop_the_copy_while_it_handles_the_unknown_outcome(monkeypatch):
    shop = Shop(monkeypatch)
    shop.disturb_commit("INSERT INTO _alembic_tmp_t", shop.lose_reply)
    try:
        shop.rebuild()
    except quoit.OutcomeUnknown:
        assert shop.tables() == {"t": [1], "_alembic_tmp_t": [1]}
        with shop.engine.begin() as connection:
            Operations(MigrationContext.configure(connection)).drop_table("_alembic_tmp_t")
    assert shop.tables() == {"t": [1]}
    assert column(shop.con, "select name from pragma_table_info('t')") == ["x"]


@pytest.mark.parametrize("translates", [False, True])
def test_alembic_drops_its_copy_if_the_rows_do_not_fit(translates, monkeypatch):
    shop = Shop(monkeypatch)
    if translates:
        shop.translate_errors()
    with pytest.raises(ProgramsError if translates else sa.exc.IntegrityError):
        shop.rebuild(nullable=False)
    assert shop.tables() == {"t": [1]}
