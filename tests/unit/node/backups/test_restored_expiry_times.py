"""A backup has the expiry times of keys, but not the times of their shards."""

import time
from contextlib import closing

import pytest

from quoit.backup.archive import Archive
from quoit.backup.place import open_place
from quoit.backup.restore import restore
from quoit.data.keys import physical_key
from quoit.data.record import expiry_of
from quoit.shard.state import decode_state, state_key
from quoit.storage.engine import RocksEngine
from tests.known_limits import beyond
from tests.unit.node.backups.test_history import HOUR_MS, back_up
from tests.unit.node.harness import Client, Cluster


@pytest.mark.slow
@pytest.mark.parametrize("ahead_ms", [0, beyond("a restore converts no expiry times", HOUR_MS)])
def test_a_restore_prolongs_no_time_to_live(ahead_ms, tmp_path):
    cluster, archive = Cluster(1), Archive(open_place(str(tmp_path)))
    client, right_ms = Client(cluster, 1), time.time_ns() // 1_000_000 - cluster.clock.wall_ms()
    cluster.clock.wall_shift_ms = right_ms + ahead_ms
    client.ask("SET", "other", "1")
    cluster.clock.wall_shift_ms = right_ms
    client.ask("SET", "lock", "mine", "EX", "30")
    assert client.ask("TTL", "lock") == b":30\r\n"
    back_up(cluster, archive)
    restore(archive, tmp_path / "then")
    with closing(RocksEngine(str(tmp_path / "then" / "data"), read_only=True)) as engine:
        now_ms = max(time.time() * 1000, decode_state(engine.get(state_key(0))).stamp_ms)
        assert expiry_of(engine.get(physical_key(0, b"lock"))) < now_ms + 31_000
