"""A blocking pop on several shards does not copy the queues in the shard of its first key."""

import pytest

from quoit.base import limits
from quoit.node.services.participant import Granted
from tests.unit.node.harness import Client, Cluster
from tests.unit.node.held_letters import HeldLetters, another_leaders_shard, key_in
from tests.unit.node.test_spanning import settled

JOBS = [b"job%03d" % number + b"x" * 400 for number in range(30)]
TOO_MUCH = b"-ERR too much is needed from one shard"
CONTRACT = """#!lua name=jobs
redis.register_contract{name='count', keys='queue*', callback=function(key)
  redis.call('APPEND', '{' .. key .. '}lengths', ' ' .. redis.call('LLEN', key))
end}"""


@pytest.fixture
def cluster():
    return Cluster(shards=3)


@pytest.fixture
def keys(cluster):
    """A queue, and a key of a shard that is locked later and has another leader."""
    return key_in(cluster, 0, "queue"), key_in(cluster, another_leaders_shard(cluster))


@pytest.fixture
def little_room(monkeypatch):
    monkeypatch.setattr(limits, "LENT_BYTES_MAX", 5000)


@pytest.mark.usefixtures("little_room")
@pytest.mark.parametrize(
    ("command", "step"), [("BLPOP", 1), ("BRPOP", -1), ("BZPOPMIN", 1), ("BZPOPMAX", -1)]
)
def test_a_long_queue_can_be_drained(cluster, keys, command, step):
    client = Client(cluster, cluster.follower())
    if command.startswith("BZ"):
        client.ask("ZADD", keys[0], *[word for job in JOBS for word in ("1", job)])
    else:
        client.ask("RPUSH", keys[0], *JOBS)
    for job in JOBS[::step]:
        assert job in client.ask(command, *keys, "0")
    assert client.ask("DBSIZE") == b":0\r\n"
    assert settled(cluster)
    assert not [one for one in cluster.engines[cluster.leader()].data if one[:1] == b"s"]


@pytest.mark.usefixtures("little_room")
@pytest.mark.parametrize("line", ["BLMOVE {} {} RIGHT LEFT 0", "BRPOPLPUSH {} {} 0"])
def test_a_job_moves_out_of_a_long_queue(cluster, keys, line):
    client = Client(cluster, cluster.follower())
    client.ask("RPUSH", keys[0], *JOBS)
    client.ask("EXPIRE", keys[0], "100")
    assert JOBS[-1] in client.ask(*line.format(*keys).split())
    assert [client.ask("LLEN", key) for key in keys] == [b":29\r\n", b":1\r\n"]
    assert client.ask("TTL", keys[0]) == b":100\r\n"


@pytest.mark.usefixtures("little_room")
def test_other_pops_are_refused_as_the_limits_say(cluster, keys):
    client = Client(cluster, 1)
    client.ask("RPUSH", keys[0], *JOBS)
    assert client.ask("BLPOP", *keys[::-1], "0").startswith(TOO_MUCH)
    assert client.ask("BLMPOP", "0", "2", *keys, "LEFT").startswith(TOO_MUCH)
    assert client.ask("LMOVE", *keys, "LEFT", "LEFT").startswith(TOO_MUCH)
    client.ask("FUNCTION", "LOAD", CONTRACT)
    assert client.ask("BLPOP", *keys, "0").startswith(TOO_MUCH)


@pytest.mark.parametrize("is_deleted", [False, True])
def test_a_pop_begins_again_if_its_queue_has_changed_after_a_lost_lock(cluster, keys, is_deleted):
    worker, other = Client(cluster, cluster.leader()), Client(cluster, cluster.leader())
    other.ask("RPUSH", keys[0], *JOBS)
    other.ask("RPUSH", keys[1], "other")
    letters = HeldLetters(cluster, Granted)
    assert worker.ask("BLPOP", *keys, "0") is None
    worker.node.serving[0].locks.forget_grants()
    assert JOBS[0] in other.ask("LPOP", keys[0], "30" if is_deleted else "20")
    letters.release()
    cluster.pass_ms(100)
    assert (b"other" if is_deleted else JOBS[20]) in worker.replies[worker.ticket]


def test_a_contract_that_is_loaded_just_before_a_pop_gets_all_values(cluster, keys):
    worker, other = Client(cluster, cluster.leader()), Client(cluster, cluster.leader())
    other.ask("RPUSH", keys[0], *JOBS)
    lengths = f"{{{keys[0]}}}lengths"
    other.ask("SET", lengths, "30")
    letters = HeldLetters(cluster, Granted)
    assert other.ask("FUNCTION", "LOAD", CONTRACT) is None
    assert worker.ask("BLPOP", *keys, lengths, "0") is None
    letters.release()
    cluster.pass_ms(100)
    assert JOBS[0] in worker.replies[worker.ticket]
    assert other.ask("GET", lengths) == b"$5\r\n30 29\r\n"


@pytest.mark.usefixtures("little_room")
@pytest.mark.parametrize("db", [0, 1])
def test_celery_can_declare_a_long_queue_only_in_a_database_with_one_shard(cluster, db):
    client = Client(cluster, 1)
    client.session.db = db
    client.ask("RPUSH", "celery", *JOBS)
    lists = ["celery", *(f"celery\x06\x16{priority}" for priority in (3, 6, 9))]
    reply = client.transact(*(f"LLEN {key}" for key in lists))
    assert reply.startswith(b"*4\r\n:30\r\n" if db else TOO_MUCH)
