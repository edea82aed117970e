"""What `quoit repair --accept-loss` does to a SQLite database that was changed in the gap and after it."""

import pytest

from quoit.data.collections.database import Database
from quoit.data.record import CHUNK_BYTES
from quoit.data.view import View
from tests.unit.cli.test_repair_later_writes import repaired


def commit(stored, seq, pages):
    view = View(stored.get, lambda low, high: (), 0, 16383)
    view.begin_batch(1_000, seq, {})
    Database(view, 0, b"shop").commit(2 * CHUNK_BYTES, pages)
    return view.finish()


@pytest.mark.slow
def test_the_repair_warns_that_a_database_can_have_pages_of_different_commits(tmp_path, capsys):
    """This is a limit that storage-and-damage.md states."""
    stored = commit({}, 50, {0: b"old table", 1: b"old index"}).items
    lost = commit(stored, 100, {0: b"new table", 1: b"new index"}).items
    items = repaired(tmp_path, commit(stored | lost, 200, {1: b"newest index"}), stored)
    assert {b"old table", b"newest index"} <= set((stored | items).values())
    assert "PRAGMA integrity_check" in capsys.readouterr().out
