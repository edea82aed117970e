"""What a full backup that finds no room leaves in its place."""

import os
import random
import time
from contextlib import suppress

import pytest

from quoit.backup.archive import Archive
from quoit.backup.create import create
from quoit.backup.errors import NoRoom
from quoit.backup.place import Directory
from quoit.backup.prune import prune
from quoit.backup.source import Source
from tests.known_limits import beyond
from tests.unit.node.backups.test_history import Through
from tests.unit.node.harness import Client, Cluster

DAY_S = 86_400
LEFT = "the objects of a failed run stay until later backups have succeeded"


class SmallDirectory(Directory):
    """A place with room for `capacity` bytes."""

    capacity = 1 << 30

    def files(self):
        return [path for path in self.path.rglob("*") if path.is_file()]

    def used(self):
        return sum(path.stat().st_size for path in self.files())

    def create(self, name, data):
        if self.used() + len(data) > self.capacity:
            raise NoRoom("the disk is full")
        return super().create(name, data)

    def date_back(self, days):
        then_s = time.time() - days * DAY_S
        for path in self.files():
            os.utime(path, (min(then_s, path.stat().st_mtime),) * 2)


@pytest.mark.parametrize("room_before", [1.1, beyond(LEFT, 1.8, raises=NoRoom)])
def test_room_for_two_full_backups_is_enough_after_a_failed_run(tmp_path, monkeypatch, room_before):
    monkeypatch.setattr("quoit.backup.create._OBJECT_BYTES", 1)
    cluster, place = Cluster(1), SmallDirectory(tmp_path, create=False)
    client, source = Client(cluster, 1), Source(Through(cluster, 1))
    for number in range(10):
        client.ask("SET", f"k{number}", random.Random(number).randbytes(100_000))
    first = create(source, Archive(place))
    place.date_back(2)

    place.capacity = room_before * first.size
    with suppress(NoRoom):
        create(source, Archive(place), chain_s=DAY_S)
    assert Archive(place).moments() == [first.moment]
    place.date_back(1)
    prune(Archive(place), 0)

    place.capacity = 2.3 * first.size
    assert create(source, Archive(place), chain_s=DAY_S).moment > first.moment
