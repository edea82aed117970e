"""The commands for SQLite databases in a cluster: waiting, shards, rights and notifications."""

import pytest

from quoit.data.commands.sql import SQL_LEVEL
from quoit.data.writers import WAIT_MS_MAX

PAGE = b"p" * 4096


@pytest.fixture
def cluster(new_cluster):
    cluster = new_cluster()
    while any(cluster.member(node).commands.level < SQL_LEVEL for node in (1, 2, 3)):
        cluster.run(0.1)
    return cluster


@pytest.mark.parametrize("ending", ["SQL.END db a", "SQL.COMMIT db 0 a 0 4096"])
def test_a_waiting_writer_begins_at_once(cluster, ending):
    first, second, third = map(cluster.line, (1, 2, 3))
    assert first("SQL.BEGIN db 0 a") == [0, 0, [], []]
    for line, owner in ((second, "b"), (third, "c")):
        line.send(f"SQL.BEGIN db 0 {owner} WAIT 9000")
        assert line.take(0.02) is ...
    first(ending)
    assert second.take(WAIT_MS_MAX / 10_000) == first("SQL.PULL db 0")
    assert third.take() == 1


def test_a_new_leader_knows_no_writers(cluster):
    line, leader = cluster.line(cluster.follower("db")), cluster.leader("db")
    line("SQL.BEGIN db 0 a")
    assert line("SQL.BEGIN db 0 b") == 1
    cluster.kill(leader)
    cluster.run(2)
    assert line("SQL.BEGIN db 0 b") == [0, 0, [], []]


def test_a_commit_cannot_join_keys_of_other_shards(cluster):
    line, keys = cluster.line(), [f"key{number}" for number in range(20)]
    commit = ["SQL.COMMIT", "db", 0, "a", 0, 4096, 0, PAGE]
    line.send("MULTI", ["MSET", *keys], commit, "EXEC")
    assert "hash tag" in [line.take() for _ in range(4)][-1]
    script = "redis.call('set', KEYS[1], 1) return redis.call(unpack(ARGV))"
    assert "hash tag" in line("EVAL", script, len(keys) + 1, *keys, "db", *commit)
    assert line("DBSIZE") == 0


def test_a_reader_can_neither_lock_nor_write(cluster):
    cluster.add("reader", "%R~db ~{db}2 +@all")
    line = cluster.line(1, "reader")
    assert line("SQL.PULL db 0")[0] == 0
    for words in (
        "PULL other 0",
        "BEGIN db 0 a",
        "END db a",
        "COMMIT db 0 a 0 0",
        "SWAP db 0 {db}2",
    ):
        assert line(f"SQL.{words}").startswith("NOPERM")


def test_a_commit_ends_what_others_have_cached(cluster):
    line, writer = cluster.line(2), cluster.line(1)
    line("HELLO 3")
    line("CLIENT TRACKING ON")
    # A node empties the caches of its clients when it begins to hear of changes.
    while line.take(1) is not ...:
        pass
    line("SQL.PULL db 0")
    writer("SQL.COMMIT db 0 a 0 4096")
    assert line.take() == [b"invalidate", [b"db"]]


@pytest.mark.slow
def test_only_commits_are_announced(quoit_memory):
    client = quoit_memory.client()
    client.config_set("notify-keyspace-events", "K$")
    listener = client.pubsub()
    listener.subscribe("__keyspace@0__:db")
    assert listener.get_message(timeout=5)["type"] == "subscribe"
    client.execute_command("SQL.BEGIN", "db", 0, "a")
    client.execute_command("SQL.COMMIT", "db", 0, "a", 0, 4096, 0, PAGE)
    assert listener.get_message(timeout=5)["data"] == b"sql.commit"
