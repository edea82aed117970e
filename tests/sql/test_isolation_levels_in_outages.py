"""SQLAlchemy sets an isolation level back after a commit, and the store has just become unreachable."""

from collections.abc import Iterator
from typing import Any
from unittest import mock

import pytest
import redis
import sqlalchemy as sa
from alembic.migration import MigrationContext
from sqlalchemy.orm import Session

import quoit
from quoit.client.sql.remote import Remote
from quoit.client.sql.shared import unknown
from tests.sql.conftest import column

sa.dialects.registry.register("quoit", "quoit.client.sql.sqlalchemy", "Dialect")

_INSERT = sa.text("insert into t values(1)")


@pytest.fixture
def engine(url: str) -> Iterator[Any]:
    engine = sa.create_engine(f"quoit:///shop?store={url}")
    yield engine
    engine.dispose()


def outage_after_commit(patch: pytest.MonkeyPatch, *, loses_reply: bool = False) -> None:
    commit = Remote.commit

    def last_commit(*args: Any) -> Any:
        version = commit(*args)
        patch.setattr(Remote, "_call", mock.Mock(side_effect=redis.ConnectionError))
        if loses_reply:
            raise unknown("no node answers")
        return version

    patch.setattr(Remote, "commit", last_commit)


@pytest.mark.parametrize("level", ["SERIALIZABLE", "READ UNCOMMITTED", "AUTOCOMMIT"])
def test_a_session_reports_its_commit_and_returns_its_connection(level, con, engine):
    with pytest.MonkeyPatch.context() as patch:
        outage_after_commit(patch)
        with Session(engine.execution_options(isolation_level=level)) as session:
            session.execute(_INSERT)
            session.commit()
    assert column(con) == [1]
    assert engine.pool.checkedout() == 0


@pytest.mark.parametrize("level", ["SERIALIZABLE", "AUTOCOMMIT"])
def test_an_unknown_outcome_is_not_replaced_by_a_refusal(level, con, engine):
    with pytest.MonkeyPatch.context() as patch:
        outage_after_commit(patch, loses_reply=True)
        with (
            pytest.raises(quoit.OutcomeUnknown),
            engine.execution_options(isolation_level=level).begin() as connection,
        ):
            connection.execute(_INSERT)
    assert column(con) == [1]
    assert engine.pool.checkedout() == 0


def test_an_autocommit_block_of_alembic_reports_an_unknown_outcome(con, engine):
    with pytest.MonkeyPatch.context() as patch, engine.connect() as connection:
        outage_after_commit(patch, loses_reply=True)
        context = MigrationContext.configure(connection)
        with pytest.raises(quoit.OutcomeUnknown), context.autocommit_block():
            context.execute(_INSERT)
    assert column(con) == [1]
