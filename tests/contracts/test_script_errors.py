"""A script's own errors must not pass for refusals by a node."""

import pytest
import redis

import quoit
from tests.unit.data.conftest import Shard

SOURCE = "for _, key in ipairs(KEYS) do redis.call('INCR', key) end return {err = ARGV[1]}"


@pytest.mark.slow
@pytest.mark.parametrize("code", ["CLUSTERDOWN", "MASTERDOWN"])
def test_a_script_that_returns_clusterdown_runs_once(cluster, code):
    db = cluster.client()
    with pytest.raises(redis.RedisError):
        db.eval(SOURCE, 1, "count", f"{code} of the warehouse")
    assert db.get("count") == b"1"


@pytest.mark.slow
@pytest.mark.parametrize(("ending", "count"), [("return ", 2), ("error", 1)])
def test_a_pipeline_goes_on_after_a_script_that_says_busy(cluster, ending, count):
    db = cluster.client()
    keys = [f"count:{n}" for n in range(8)]
    source = SOURCE.replace("return ", ending)
    pipeline = db.pipeline(transaction=False).eval(source, len(keys), *keys, "BUSY with an order")
    error, found = pipeline.incr(keys[0]).execute(raise_on_error=False)
    assert str(error).startswith("BUSY with an order")
    assert found == count


@pytest.mark.parametrize("text", ["UNKNOWN_USER ada", "LOADING the truck"])
def test_an_error_of_a_script_is_no_unknown_outcome(text):
    with (
        quoit.connect("memory:errors-of-scripts") as db,
        pytest.raises(redis.ResponseError, match=text),
    ):
        db.eval(SOURCE, 1, "count", text)


@pytest.mark.parametrize(
    ("ending", "text"),
    [
        ("error", "BUSY\nwith an order"),
        ("error", "LOADING\rthe truck"),
        ("error", "UNKNOWN\nmaybe applied"),
        ("return ", "LOADING"),
    ],
)
def test_a_line_break_does_not_hide_the_word_of_a_refusal(ending, text):
    reply = Shard().run("EVAL", SOURCE.replace("return ", ending), 0, text)
    assert reply.startswith(b"-ERR " + " ".join(text.split()).encode())


def test_an_error_that_looks_like_a_failed_login_is_raised_in_memory():
    with quoit.connect("memory:failed-login") as db:
        with pytest.raises(redis.RedisError):
            db.eval(SOURCE, 1, "count", "NOAUTH for this order")
        assert db.get("count") == b"1"
