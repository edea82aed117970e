"""Alembic rebuilds a table while the outcome of a commit stays unknown."""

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


@pytest.mark.parametrize("level", ["SERIALIZABLE", "AUTOCOMMIT"])
def test_a_rebuilt_table_keeps_its_rows_if_a_reply_is_lost(level, monkeypatch):
    cluster = SimulatedCluster()
    con = quoit.sql.connect(cluster.client(), "shop")
    con.executescript("create table t(x integer); insert into t values(1)")
    engine = sa.create_engine(
        "quoit:///shop?store=memory:",
        creator=lambda: quoit.sql.connect(cluster.client(), "shop"),
        isolation_level=level,
    )
    statements: list[str] = []
    sa.event.listen(
        engine, "before_cursor_execute", lambda *args: statements.append(args[2].strip())
    )
    commit = Remote.commit

    def lose_reply_after_drop(*args: Any) -> int | None:
        if "DROP TABLE t" in statements:
            statements.clear()
            cluster.lose_reply()
        return commit(*args)

    monkeypatch.setattr(Remote, "commit", lose_reply_after_drop)
    with pytest.raises(quoit.OutcomeUnknown), engine.begin() as connection:
        op = Operations(MigrationContext.configure(connection))
        with op.batch_alter_table("t", recreate="always") as batch:
            batch.add_column(sa.Column("y", sa.Integer))
    tables = column(con, "select name from sqlite_master")
    assert [1] in [column(con, f"select x from {table}") for table in tables]
