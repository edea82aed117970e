"""A library may send several commands in one attempt. Nodes would recognize none of them in the next one."""

import asyncio
import itertools
import sys
from functools import partial

import pytest
import redis
from redis.backoff import NoBackoff
from redis.retry import Retry

from quoit.client import deadline
from quoit.client.errors import OutcomeUnknown
from quoit.client.simulated import SimulatedCluster

_READ, _WRITE = ("GET", "a"), ("INCR", "a")
_FAULTS = pytest.mark.parametrize("fault", ["kill", "partition"])


def _send_each(cluster, db, commands, fault):
    """Send the commands in one attempt. In the first attempt, their node fails before the last command."""
    victims, connection = [1], db.connection

    def attempt():
        for place, words in enumerate(commands, 1):
            if fault and victims and place == len(commands):
                getattr(cluster, fault)(victims.pop())
                cluster.run(6)
            connection.send_command(*words)
            reply = connection.read_response()
        return reply

    return connection.retry.call_with_retry(attempt, lambda error: connection.disconnect())


@_FAULTS
@pytest.mark.parametrize("later", [[_READ], [_READ, _READ], [("INCR", "b")]])
def test_an_attempt_that_fails_after_its_write_is_not_repeated(fault, later):
    cluster = SimulatedCluster()
    with cluster.client().client() as db:
        with pytest.raises(OutcomeUnknown):
            _send_each(cluster, db, [_WRITE, *later], fault)
        assert db.get("a") == b"1"


@_FAULTS
def test_an_asyncio_attempt_that_fails_after_its_write_is_not_repeated(fault):
    cluster = SimulatedCluster()

    async def run():
        async with cluster.async_client() as db:
            connection = await db.connection_pool.get_connection()

            async def attempt():
                await connection.send_command(*_WRITE)
                assert await connection.read_response() == 1
                getattr(cluster, fault)(1)
                cluster.run(6)
                await connection.send_command(*_READ)
                await connection.read_response()

            await connection.retry.call_with_retry(attempt, lambda error: connection.disconnect())

    with pytest.raises(OutcomeUnknown):
        asyncio.run(run())


@pytest.mark.slow
@_FAULTS
def test_an_attempt_with_reads_is_repeated_although_an_earlier_call_has_written(fault):
    cluster = SimulatedCluster()
    with cluster.client().client() as db:
        _send_each(cluster, db, [_WRITE, _READ, _WRITE], None)
        assert _send_each(cluster, db, [_READ, _READ], fault) == b"2"


@pytest.mark.slow
def test_a_health_check_does_not_make_a_write_the_first_command_of_its_attempt():
    """The read would get the write's number in the next attempt, and the write a new one."""
    cluster = SimulatedCluster()
    with cluster.client(health_check_interval=1e-9).client() as db:
        connection = db.connection

        def attempt():
            connection.send_command(*_READ)
            connection.read_response()
            cluster.partition(1)
            connection.send_command(*_WRITE)
            connection.read_response()

        with pytest.raises(OutcomeUnknown):
            connection.retry.call_with_retry(attempt, lambda error: connection.disconnect())


def _retrying(connection, attempt):
    return connection.retry.call_with_retry(attempt, lambda error: connection.disconnect())


_ONLY_TIME_OUTS = {"retry": Retry(NoBackoff(), 3, (redis.TimeoutError,))}


@pytest.mark.parametrize(("options", "is_nested"), [({}, True), (_ONLY_TIME_OUTS, False)])
def test_unknown_after_a_write_ends_any_policy(options, is_nested):
    cluster = SimulatedCluster()
    with cluster.client(**options).client() as db:
        connection = db.connection

        def attempt():
            connection.send_command(*_WRITE)
            assert connection.read_response() == 1
            cluster.partition(1)
            connection.send_packed_command(connection.pack_commands([["MULTI"], _READ, ["EXEC"]]))
            return [connection.read_response() for _ in range(3)]

        with pytest.raises(OutcomeUnknown):
            _retrying(connection, partial(_retrying, connection, attempt) if is_nested else attempt)


def _lose_next_reply(cluster, connection):
    def read_response(*args, **options):
        del connection.read_response
        cluster.run(0.5)
        connection.disconnect()
        return connection.read_response(*args, **options)

    # Otherwise a reply of the login would get lost.
    connection.connect()
    connection.read_response = read_response


def _send_together(connection, commands):
    """Send the commands as a pipeline with the retry policy, and return the last reply."""

    def attempt():
        connection.send_packed_command(connection.pack_commands(commands))
        return [connection.read_response() for _ in commands][-1]

    return _retrying(connection, attempt)


def test_a_retry_around_a_method_of_the_client_does_not_double_a_later_write():
    cluster = SimulatedCluster()
    with cluster.client().client() as db:
        _lose_next_reply(cluster, db.connection)
        assert _retrying(db.connection, partial(db.incr, "a")) == 1
        _lose_next_reply(cluster, db.connection)
        assert db.incr("b") == 1


@pytest.mark.parametrize("commands", [[["MULTI"], _WRITE, ["EXEC"]], [_WRITE, _READ]])
def test_a_nested_retry_of_a_pipeline_does_not_double_a_later_write(commands):
    cluster = SimulatedCluster()
    with cluster.client().client() as db:
        _lose_next_reply(cluster, db.connection)
        _retrying(db.connection, partial(_send_together, db.connection, commands))
        _lose_next_reply(cluster, db.connection)
        assert db.incr("a") == 2


def test_a_retry_around_a_blocking_pop_gets_the_job_whose_reply_was_lost():
    cluster = SimulatedCluster()
    with cluster.client().client() as db:
        db.rpush("jobs", "first", "second")
        _lose_next_reply(cluster, db.connection)
        assert _retrying(db.connection, partial(db.blpop, "jobs", 1)) == (b"jobs", b"first")
        assert db.lrange("jobs", 0, -1) == [b"second"]


def test_a_nested_retry_does_not_repeat_an_attempt_that_fails_after_its_write():
    cluster = SimulatedCluster()
    with cluster.client().client() as db:
        with pytest.raises(OutcomeUnknown):
            _retrying(db.connection, partial(_send_each, cluster, db, [_WRITE, _READ], "kill"))
        assert db.get("a") == b"1"


def test_a_nested_retry_applies_the_write_of_a_pipeline_once():
    cluster = SimulatedCluster()
    with cluster.client().client() as db:
        _lose_next_reply(cluster, db.connection)
        attempt = partial(_send_together, db.connection, [_READ, _WRITE])
        assert _retrying(db.connection, attempt) == 1


def test_a_write_after_a_nested_read_is_not_the_first_command_of_its_attempt():
    cluster = SimulatedCluster()
    with cluster.client(retry=Retry(NoBackoff(), 2)).client() as db:

        def attempt():
            db.get("a")
            _lose_next_reply(cluster, db.connection)
            db.connection.send_command(*_WRITE)
            db.connection.read_response()

        with pytest.raises(OutcomeUnknown):
            _retrying(db.connection, attempt)
        assert db.get("a") == b"1"


def test_an_attempt_is_not_repeated_if_a_nested_retry_gives_up_after_a_write():
    def broken():
        raise redis.ConnectionError

    with SimulatedCluster().client(retry=Retry(NoBackoff(), 2)).client() as db:
        with pytest.raises(OutcomeUnknown):
            _retrying(db.connection, lambda: (db.incr("a"), _retrying(db.connection, broken)))
        assert db.get("a") == b"1"


@pytest.mark.slow
def test_an_interrupted_health_check_does_not_double_a_write_when_its_exception_is_freed():
    cluster, kept = SimulatedCluster(), []

    def interrupt(calls, frame, event, argument):
        caller = frame.f_back.f_globals["__name__"]
        if event == "call" and caller == "quoit.client.retries" and next(calls) == 0:
            raise KeyboardInterrupt

    class Collecting(NoBackoff):
        def compute(self, failures):
            kept.clear()
            return 0

    with cluster.client(retry=Retry(Collecting(), 2)).client() as db:
        for moment in itertools.count():
            db.connection.health_check_interval, db.connection.next_health_check = 1000, 0
            try:
                sys.setprofile(partial(interrupt, itertools.count(-moment)))
                db.get("a")
                break
            except KeyboardInterrupt as error:
                kept.append(error)
            finally:
                sys.setprofile(None)
            db.ping()
            _lose_next_reply(cluster, db.connection)
            assert db.incr("a") == moment + 1


def test_a_deadline_that_ends_a_nested_read_tells_of_the_write_before_it(monkeypatch):
    with SimulatedCluster().client(wait=100).client() as db:

        def attempt():
            db.incr("a")
            db.connection.disconnect()
            late_s = deadline.real_s() + 100
            monkeypatch.setattr(deadline, "real_s", lambda: late_s)
            db.get("a")

        with pytest.raises(OutcomeUnknown):
            _retrying(db.connection, attempt)


@pytest.mark.parametrize("has_cache", [False, True])
@pytest.mark.parametrize("is_packed", [False, True])
def test_a_break_that_is_noticed_before_the_next_command_does_not_repeat_a_write(
    has_cache, is_packed
):
    cluster, options = SimulatedCluster(), {}
    if has_cache:
        options = {"protocol": 3, "cache_config": pytest.importorskip("redis.cache").CacheConfig()}
    with cluster.client(node=1, **options).client() as db:
        connection = db.connection

        def attempt():
            assert db.incr("a") == 1
            cluster.kill(1)
            cluster.after(0.1, cluster.restart, 1)
            if not has_cache:
                connection.disconnect()
            if is_packed:
                connection.send_packed_command(connection.pack_commands([_READ]))
            else:
                connection.send_command(*_READ)

        with pytest.raises(OutcomeUnknown):
            _retrying(connection, attempt)


# docs/how-to/errors.md states the following limits.


def test_a_policy_that_ignores_broken_connections_does_not_tell_of_an_earlier_write():
    cluster = SimulatedCluster()
    with cluster.client(**_ONLY_TIME_OUTS).client() as db:
        with pytest.raises(redis.ConnectionError) as caught:
            _send_each(cluster, db, [_WRITE, _READ], "kill")
        assert not isinstance(caught.value, OutcomeUnknown)
        assert db.get("a") == b"1"


def test_an_error_from_elsewhere_repeats_the_write_of_an_attempt():
    errors = [redis.ConnectionError("another server has failed")]
    with SimulatedCluster().client().client() as db:

        def attempt():
            db.connection.send_command(*_WRITE)
            db.connection.read_response()
            if errors:
                raise errors.pop()

        _retrying(db.connection, attempt)
        assert db.get("a") == b"2"


def test_the_outer_retry_does_not_repeat_a_write_that_a_nested_one_has_given_up():
    cluster = SimulatedCluster()
    with cluster.client(node=1).client() as db:
        _lose_next_reply(cluster, db.connection)
        cluster.after(0.4, cluster.kill, 1)
        cluster.after(4, cluster.restart, 1)
        with pytest.raises(OutcomeUnknown):
            _retrying(db.connection, partial(db.incr, "a"))


def test_an_attempt_that_begins_with_another_command_than_the_first_one_repeats_its_write():
    cluster = SimulatedCluster()
    with cluster.client().client() as db:

        def attempt():
            if not db.connection.is_connected:
                db.get("a")
            db.connection.send_command(*_WRITE)
            return db.connection.read_response()

        _lose_next_reply(cluster, db.connection)
        assert _retrying(db.connection, attempt) == 2


def test_a_write_of_the_fail_function_counts_for_the_next_attempt():
    cluster = SimulatedCluster()
    with cluster.client().client() as db:

        def attempt():
            _lose_next_reply(cluster, db.connection)
            db.connection.send_command(*_READ)
            db.connection.read_response()

        with pytest.raises(OutcomeUnknown):
            db.connection.retry.call_with_retry(attempt, lambda error: db.incr("failures"))
