"""Compactions run beside the thread that flushes. All spare copies go through one temporary file, so with
two writers, one file's copy could get the bytes of another."""

from contextlib import closing

import pytest

from quoit.runtime.spares import SparedEngine, has_copy

FREE = 100_000_000


@pytest.mark.parametrize("rewrite", [SparedEngine.compact, SparedEngine.erase])
def test_a_compaction_leaves_the_spare_copies_to_the_thread_that_flushes(tmp_path, rewrite):
    with closing(SparedEngine(str(tmp_path), lambda: FREE)) as engine:
        engine.write([([], {b"m1": b"value"})])
        rewrite(engine)
        [(table, _, _)] = engine.tables()
        assert not list((tmp_path / "spare").iterdir())
        engine.flush()
        assert has_copy(tmp_path, table)
