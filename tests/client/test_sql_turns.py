"""The commands for SQLite databases in a simulated cluster: waiting, shards, rights and notifications."""

import pytest
import redis

from quoit.data.writers import WAIT_MS_MAX

PAGE = b"p" * 4096


def send(client, *words):
    """Send a command without waiting for its reply. Returns the connection."""
    connection = client.connection_pool.get_connection()
    connection.send_command(*words)
    return connection


@pytest.mark.parametrize("ending", [("SQL.END", "db", "a"), ("SQL.COMMIT", "db", 0, "a", 0, 4096)])
def test_a_waiting_writer_begins_at_once(quoit_cluster, ending):
    first = quoit_cluster.client(1)
    first.execute_command("SQL.BEGIN", "db", 0, "a")
    waiting = []
    for node, owner in ((2, "b"), (3, "c")):
        waiting.append(send(quoit_cluster.client(node), "SQL.BEGIN", "db", 0, owner, "WAIT", 9000))
        quoit_cluster.run(0.02)
    began = quoit_cluster.now
    first.execute_command(*ending)
    assert isinstance(waiting[0].read_response(), list)
    assert quoit_cluster.now - began < WAIT_MS_MAX / 4000
    assert waiting[1].read_response() == 1


def test_a_commit_whose_reply_is_lost_counts_once(quoit_cluster):
    client = quoit_cluster.client()
    client.ping()
    quoit_cluster.lose_reply()
    version = client.execute_command("SQL.COMMIT", "db", 0, "a", 0, 4096, 0, PAGE)
    assert client.execute_command("SQL.PULL", "db", 0) == [version, 4096, [0], [PAGE]]


def test_a_commit_cannot_join_keys_of_other_shards(quoit_cluster):
    client, keys = quoit_cluster.client(), [f"key{number}" for number in range(20)]
    commit = ("SQL.COMMIT", "db", 0, "a", 0, 4096, 0, PAGE)
    together = client.pipeline().mset(dict.fromkeys(keys, 1)).execute_command(*commit)
    with pytest.raises(redis.ResponseError, match="hash tag"):
        together.execute()
    script = "redis.call('set', KEYS[1], 1) return redis.call(unpack(ARGV))"
    with pytest.raises(redis.ResponseError, match="hash tag"):
        client.eval(script, len(keys) + 1, *keys, "db", *commit)
    assert client.dbsize() == 0


def test_a_reader_can_neither_lock_nor_write(quoit_cluster):
    admin = quoit_cluster.client(1)
    admin.execute_command("ACL", "SETUSER", "reader", "on", ">secret", "%R~db", "+@all")
    call = quoit_cluster.client(1, username="reader", password="secret").execute_command
    assert call("SQL.PULL", "db", 0)[0] == 0
    for line in (
        "PULL other 0",
        "BEGIN db 0 a",
        "END db a",
        "COMMIT db 0 a 0 0",
        "SWAP db 0 {db}2",
    ):
        with pytest.raises(redis.exceptions.NoPermissionError):
            call(*f"SQL.{line}".split())


def test_only_commits_are_announced(quoit_memory):
    client = quoit_memory.client()
    client.config_set("notify-keyspace-events", "K$")
    listener = client.pubsub()
    listener.subscribe("__keyspace@0__:db")
    assert listener.get_message(timeout=5)["type"] == "subscribe"
    client.execute_command("SQL.BEGIN", "db", 0, "a")
    client.execute_command("SQL.COMMIT", "db", 0, "a", 0, 4096, 0, PAGE)
    assert listener.get_message(timeout=5)["data"] == b"sql.commit"
