"""A script can write and then return an error. The guides to errors and to tests state these limits."""

import pytest
import redis
from redis.backoff import NoBackoff
from redis.retry import Retry

from quoit.client.errors import OutcomeUnknown
from quoit.client.simulated import SimulatedCluster
from quoit.node.fanout import MOVING
from tests.known_limits import beyond

_SOURCE = "redis.call('INCR', KEYS[1]) return {err = ARGV[1]}"


@pytest.mark.parametrize(
    ("error", "raised"),
    [
        ("DENIED by me", redis.ResponseError),
        ("ERR unknown command in the job", OutcomeUnknown),
        ("LOADING my data", redis.ResponseError),
        ("NOAUTH for you", OutcomeUnknown),
        ("NOPERM for you", OutcomeUnknown),
        ("WRONGPASS for you", OutcomeUnknown),
    ],
)
def test_the_error_of_a_repeated_script_can_look_like_a_refusal(error, raised, monkeypatch):
    cluster = SimulatedCluster()
    db = cluster.client()
    db.set("n", 0)

    def lose(connection, *args, **options):
        monkeypatch.undo()
        cluster.run(0.3)
        connection.disconnect()
        raise redis.ConnectionError("the reply got lost")

    monkeypatch.setattr(redis.connection.AbstractConnection, "read_response", lose)
    with pytest.raises(raised):
        db.eval(_SOURCE, 1, "n", error)
    assert db.get("n") == b"1"


@pytest.mark.parametrize(
    ("error", "runs"),
    [
        *(
            (f"{code} for you", b"1")
            for code in ("DENIED", "NOPERM", "OOM", "READONLY", "TRYAGAIN")
        ),
        ("READONLY You can't write against a read only replica.", b"2"),
        ("NOPERM No permissions to edit this post", b"1"),
        ("NOPERM User bob has no permissions to edit this post", b"1"),
        ("NOPERM User bob has no permissions to run the 'eval' command", b"2"),
        # The first words are enough, even after the code of another refusal.
        ("READONLY No permissions to access a key of mine", b"2"),
        ("DENIED No permissions to access a key", b"1"),
        # redis-py 5 has no exception for TRYAGAIN.
        (MOVING[1:-2], b"2" if redis.VERSION >= (6,) else b"1"),
        # These are the words of Redis 7.0.
        (
            "TRYAGAIN Multiple keys request during rehashing",
            b"2" if redis.VERSION >= (6,) else b"1",
        ),
        ("NOPERM this user has no permissions to run the 'eval' command", b"2"),
        ("READONLY Can not run script with write flag on readonly replica", b"2"),
        ("OOM allow-oom flag is not set on the script", b"2"),
    ],
)
def test_retry_on_error_runs_a_script_again_only_after_the_words_of_a_refusal(error, runs):
    retry = Retry(NoBackoff(), 1)
    db = SimulatedCluster().client(retry=retry, retry_on_error=[redis.ResponseError])
    with pytest.raises(redis.ResponseError):
        db.eval(_SOURCE, 1, "n", error)
    assert db.get("n") == runs


def test_a_protocol_error_of_a_script_hides_the_other_replies_of_its_pipeline():
    db = SimulatedCluster().client()
    db.rpush("jobs", "one", "two")
    pipe = db.pipeline(transaction=False).lpop("jobs")
    with pytest.raises(OutcomeUnknown):
        pipe.eval(_SOURCE, 1, "n", "ERR Protocol error").get("n").execute(raise_on_error=False)
    assert db.llen("jobs") == 1


def test_lose_reply_skips_a_script_that_returns_an_error():
    cluster = SimulatedCluster()
    db = cluster.client()
    cluster.lose_reply()
    with pytest.raises(redis.ResponseError, match="DENIED"):
        db.eval(_SOURCE, 1, "n", "DENIED by me")
    with pytest.raises(OutcomeUnknown):
        db.incr("n")
    assert db.get("n") == b"2"


_REDIRECTION = "redis-py expects a slot and an address after this code"


@pytest.mark.skipif(redis.VERSION < (6,), reason="older releases leave these codes to RedisCluster")
@pytest.mark.parametrize(
    "code", ["DENIED", *(beyond(_REDIRECTION, one, raises=ValueError) for one in ("ASK", "MOVED"))]
)
def test_the_program_gets_the_text_of_a_scripts_error(code):
    db = SimulatedCluster().client()
    with pytest.raises(redis.ResponseError, match="your manager first"):
        db.eval(_SOURCE, 1, "n", f"{code} your manager first")
