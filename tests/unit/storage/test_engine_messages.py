"""How much room RocksDB's own messages take (docs/reference/limits.md)."""

from contextlib import closing

from quoit.storage.engine import RocksEngine


def test_the_messages_grow_with_each_flush_and_stay_until_the_second_restart(tmp_path):
    def size():
        return sum(path.stat().st_size for path in tmp_path.glob("LOG*"))

    with closing(RocksEngine(str(tmp_path))) as engine:
        for _ in range(60):
            engine.write([([], {b"ma": b"value"})])
            engine.flush()
    RocksEngine(str(tmp_path)).close()
    assert size() > 200_000
    RocksEngine(str(tmp_path)).close()
    assert size() < 200_000
