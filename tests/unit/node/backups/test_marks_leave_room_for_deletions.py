"""The ID `+` and each backup write a mark into every shard's log, even if the disk is full."""

from contextlib import suppress

import pytest
import redis

from quoit.base import limits
from quoit.storage.log import Log
from tests.known_limits import beyond
from tests.unit.node.backups.test_feed import Consumer
from tests.unit.node.backups.test_history import Through
from tests.unit.node.harness import Client, Cluster

pytestmark = pytest.mark.slow


def ask_for_id(cluster):
    return isinstance(Consumer(cluster, after="+").read(), list)


def begin_backup(cluster):
    return Through(cluster, 1).execute_command("HISTORY", "PASS", 0)


@pytest.mark.parametrize("mark", [ask_for_id, begin_backup])
@pytest.mark.parametrize("rounds", [1, beyond("marks use the reserve", 500)])
def test_readers_of_the_log_leave_room_for_deletions(monkeypatch, mark, rounds):
    monkeypatch.setattr(Log, "scarce_bytes", 1 << 13)
    cluster = Cluster(1, segment_bytes=1 << 16)
    client = Client(cluster, 1)
    key = "k" * 200
    client.ask("SET", key, "v")
    cluster.disks[1].free_bytes = lambda: limits.DISK_RESERVE_BYTES - 1
    with suppress(redis.ResponseError):
        for _ in range(rounds):
            cluster.pass_ms(10)
            if not mark(cluster):
                break
    assert client.ask("DEL", key) == b":1\r\n"
