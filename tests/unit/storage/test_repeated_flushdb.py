"""A client that empties a database again and again does not keep the engine compacting."""

from contextlib import closing
from unittest.mock import Mock

from quoit.storage.engine import RocksEngine


def test_a_range_that_is_deleted_during_a_compaction_waits_for_the_next_one(tmp_path, monkeypatch):
    with closing(RocksEngine(str(tmp_path))) as engine:
        db = engine._rocks.db
        watched = Mock(wraps=db)

        def write_and_delete():
            engine.write([([], {b"ma": b"value"})])
            engine.flush()
            engine.write([([(b"m", b"n")], {})])

        def compact_range(*args):
            db.compact_range(*args)
            if watched.compact_range.call_count < 5:
                write_and_delete()

        watched.compact_range.side_effect = compact_range
        write_and_delete()
        with monkeypatch.context() as patch:
            patch.setattr(engine._rocks, "db", watched)
            engine.compact()
        assert watched.compact_range.call_count == 1
        assert engine.wants_compaction
        engine.compact()
        assert not engine.wants_compaction
        assert not engine.tables()
