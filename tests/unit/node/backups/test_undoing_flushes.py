"""The manual's way from the ID of a flush to the moment before it."""

import re
from pathlib import Path

import pytest

from quoit.backup.archive import Archive
from quoit.backup.place import open_place
from tests.unit.node.backups.test_feed import Consumer
from tests.unit.node.backups.test_history import HOUR_MS, back_up, values, write
from tests.unit.node.harness import Client, Cluster

PAGE = Path(__file__).parents[4] / "docs" / "how-to" / "back-up-and-restore.md"


def moment_before(id):
    """What the manual's command gives to `--at`, with this ID in place of its example."""
    example = r"For `(\d+)-(\d+)`, run\s+`quoit backup restore [^`]* --at \$?([^`]+)`"
    *parts, formula = re.search(example, PAGE.read_text()).groups()
    own = dict(zip(parts, id.split("-"), strict=True))
    return eval(re.sub(r"\d+", lambda number: own.get(number[0], number[0]), formula))


@pytest.mark.slow
@pytest.mark.parametrize("ahead_ms", [0, HOUR_MS])
def test_the_moment_before_a_flush_has_all_earlier_writes(ahead_ms, tmp_path):
    cluster, archive = Cluster(1), Archive(open_place(str(tmp_path)))
    write(cluster, "first")
    back_up(cluster, archive)
    cluster.clock.wall_shift_ms = ahead_ms
    for value in ("second", "third", "last"):
        cluster.pass_ms(10)
        write(cluster, value)
        cluster.clock.wall_shift_ms = 0
    Client(cluster, 1).ask("FLUSHALL")
    back_up(cluster, archive)
    consumer = Consumer(cluster, stream="__keyspace@0__:no-such-key")
    assert [one["type"] for one in consumer.read()] == ["flush"]
    assert values(archive, moment_before(consumer.after)) == {b"last"}
