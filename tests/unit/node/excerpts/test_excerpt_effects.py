"""Caches, the feed, backups and returned elements see what commands have done to excerpts."""

import pytest

from quoit.backup.archive import Archive
from quoit.backup.place import open_place
from quoit.backup.restore import replayed
from quoit.base import limits
from quoit.node.services.waiting import Waiting
from quoit.storage.memory import MemoryEngine
from tests.unit.node.backups.test_feed import Consumer
from tests.unit.node.backups.test_history import back_up
from tests.unit.node.excerpts.test_excerpts import JOBS
from tests.unit.node.harness import Client, Cluster
from tests.unit.node.held_letters import another_leaders_shard, key_in
from tests.unit.node.messages.test_tracking import Cache
from tests.unit.node.receipts.test_receipts import count


@pytest.fixture
def cluster(monkeypatch):
    monkeypatch.setattr(limits, "WHOLE_BYTES_MAX", 1000)
    monkeypatch.setattr(limits, "LENT_BYTES_MAX", 10_000)
    return Cluster(shards=3)


@pytest.fixture
def keys(cluster):
    return key_in(cluster, 0), key_in(cluster, another_leaders_shard(cluster))


@pytest.mark.slow
def test_caches_the_feed_and_backups_get_a_change_of_one_page(cluster, keys, tmp_path):
    client, archive = Client(cluster, 1), Archive(open_place(str(tmp_path)))
    cache, consumer = Cache(cluster, cluster.follower()), Consumer(cluster)
    for key in keys:
        client.ask("RPUSH", key, *JOBS)
    cluster.pass_ms(1500)
    back_up(cluster, archive)
    consumer.read_all().clear()
    for key in keys:
        cache.read(key)
    cache.news()
    assert client.transact(*[f"LSET {key} 15 new" for key in keys]) == b"*2\r\n+OK\r\n+OK\r\n"
    assert sorted(key.decode() for news in cache.news() for key in news) == sorted(keys)
    assert sorted(consumer.read_all()) == [(key, "list") for key in sorted(keys)]
    moment, engine = back_up(cluster, archive).moment, MemoryEngine()
    replayed(archive, archive.chain(moment), engine, moment)
    assert list(engine.scan(b"s", b"t")) == list(cluster.engines[1].scan(b"s", b"t"))


@pytest.mark.parametrize("place", [0, 1])
@pytest.mark.parametrize("is_counted", [False, True])
@pytest.mark.parametrize(
    "line", ["BRPOP {} {} 0", "BLMPOP 0 2 {} {} LEFT COUNT 5", "BZPOPMIN {} {} 0"]
)
def test_jobs_go_back_into_a_long_queue(cluster, keys, monkeypatch, place, is_counted, line):
    other, client = Client(cluster, 1), Client(cluster, cluster.follower())
    if line.startswith("BZ"):
        other.ask("ZADD", keys[place], *[word for job in JOBS for word in ("1", job)])
    else:
        other.ask("RPUSH", keys[place], *JOBS)
    read = "ZRANGE" if line.startswith("BZ") else "LRANGE", keys[place], "0", "-1"
    before, held = other.ask(*read), []
    if is_counted:
        count(client, 1)
    with monkeypatch.context() as patch:
        patch.setattr(Waiting, "tried", lambda *args: held.append(args))
        client.ask(*line.format(*keys).split())
    assert other.ask(*read) != before
    client.node.commands.close_session(client.session)
    Waiting.tried(*held[0])
    cluster.pass_s(2)
    assert other.ask(*read) == before
