"""A connection of `quoit.connect` ends before the blocking command of its pipeline has begun to wait."""

import pytest

from quoit.node.dispatcher import UNKNOWN
from tests.known_limits import limit
from tests.unit.gateways.harness import encode
from tests.unit.gateways.test_gone_while_blocked import Host
from tests.unit.node.harness import Cluster


def pipeline(*lines: str, again: bool = False) -> bytes:
    """The commands as a client sends them that counts."""
    claim = f"CLIENT ONCE a-client 1 BATCH {len(lines)} QUIET" + f" AGAIN {len(lines)} 0" * again
    return b"".join(encode(*line.split()) for line in (claim, *lines))


def hang_up(host: Host, commands: bytes) -> None:
    worker = host.client()
    worker.send(commands)
    worker.connection.eof_received()
    host.cluster.pass_ms(300, tick_ms=100)
    host.turn()
    assert worker.transport.closed
    worker.lost()


@pytest.mark.parametrize("before", [[], ["SET first 1"]])
@pytest.mark.parametrize("again", [False, True])
@pytest.mark.parametrize(
    "line",
    [
        "BLPOP b 0",
        "BLPOP a b 0",
        "BLMOVE b {b}taken LEFT LEFT 0",
        "XREAD BLOCK 0 STREAMS b $",
        "XREAD BLOCK 0 STREAMS __keyspace@0__:b $",
    ],
)
def test_a_write_does_not_run_behind_a_wait_that_was_cut_short(
    line: str, again: bool, before: list[str]
) -> None:
    host = Host(Cluster(1, shards=2))
    other = host.client()
    other.run("RPUSH", "mails", "mail")
    hang_up(host, pipeline(*before, line, "LPOP mails", again=again))
    assert other.run("LLEN", "mails") == b":1\r\n"
    assert host.cluster.idle()


@pytest.mark.parametrize("has_job", [False, True])
@pytest.mark.parametrize("done", ["{a}done", "{b}done"])
def test_the_repetition_gets_the_job_before_its_write_runs(done: str, has_job: bool) -> None:
    host = Host(Cluster(1, shards=2))
    worker, other = host.client(), host.client()
    lines = "BLPOP b 0", f"INCR {done}"
    if has_job:
        other.run("RPUSH", "b", "job")
    hang_up(host, pipeline(*lines))
    worker.send(pipeline(*lines, again=True))
    host.turn()
    if not has_job:
        assert other.run("EXISTS", done) == b":0\r\n"
        other.run("RPUSH", "b", "job")
    assert worker.taken() == encode("b", "job") + b":1\r\n"
    assert other.run("LLEN", "b") == b":0\r\n"


def test_a_write_runs_behind_a_move_that_has_found_its_element() -> None:
    host = Host()
    other = host.client()
    other.run("RPUSH", "jobs", "job")
    hang_up(host, pipeline("BLMOVE jobs taken LEFT LEFT 0", "INCR done"))
    assert other.run("EXISTS", "taken", "done") == b":2\r\n"


def stop_during(host: Host, commands: bytes) -> bytes:
    """The replies if the node stops meanwhile. On a directory's socket, it ends the client's input itself."""
    worker = host.client()
    worker.send(commands)
    worker.connection.leave()
    worker.connection.eof_received()
    host.turn()
    worker.lost()
    return worker.taken()


def test_a_stopping_node_lets_the_client_repeat_a_pop_that_had_not_begun() -> None:
    host = Host()
    lines = "RPUSH jobs job", "BLPOP jobs 0"
    assert stop_during(host, pipeline(*lines)) == b":1\r\n" + UNKNOWN
    worker = host.client()
    worker.send(pipeline(*lines, again=True))
    host.turn()
    assert worker.taken() == b":1\r\n" + encode("jobs", "job")
    assert worker.run("LLEN", "jobs") == b":0\r\n"


@pytest.mark.xfail(strict=True, reason="the node takes other clients for scripts that still read")
def test_a_write_of_another_client_does_not_run_behind_a_wait_that_was_cut_short() -> None:
    host = Host()
    hang_up(host, encode("BLPOP", "jobs", 0) + encode("INCR", "done"))
    assert host.client().run("EXISTS", "done") == b":0\r\n"


@pytest.mark.xfail(
    strict=True, reason="other clients of a directory's socket can get null at a stop"
)
def test_a_stopping_node_tells_no_other_client_that_its_time_is_over() -> None:
    assert b"*-1" not in stop_during(Host(), encode("INCR", "done") + encode("BLPOP", "jobs", 0))


@pytest.mark.parametrize("reads", [0, 30], ids=["in the node", "in the connection"])
@pytest.mark.parametrize("message", ["PUBLISH news taken", "MULTI,PUBLISH news taken,EXEC"])
def test_only_the_repetition_publishes_behind_a_wait_that_was_cut_short(
    message: str, reads: int
) -> None:
    host = Host()
    subscriber, worker = host.client(), host.client()
    subscriber.run("SUBSCRIBE", "news")
    lines = "BLPOP jobs 0", *["GET a"] * reads, *message.split(",")
    hang_up(host, pipeline(*lines))
    worker.raw(pipeline(*lines, again=True))
    assert not subscriber.taken()
    host.client().run("RPUSH", "jobs", "job")
    assert subscriber.taken() == encode("message", "news", "taken")


def test_a_message_before_a_wait_that_was_cut_short_is_published() -> None:
    host = Host()
    subscriber = host.client()
    subscriber.run("SUBSCRIBE", "news")
    hang_up(host, pipeline("SET a 1", "PUBLISH news ready", "BLPOP jobs 0"))
    assert subscriber.taken() == encode("message", "news", "ready")


@limit("a lost connection publishes its waiting messages at once, unless the wait has begun")
def test_nothing_is_published_behind_a_blocking_command_whose_connection_is_reset_early() -> None:
    host = Host()
    subscriber, worker = host.client(), host.client()
    subscriber.run("SUBSCRIBE", "news")
    worker.send(pipeline("BLPOP jobs 0", "PUBLISH news taken"))
    worker.lost()
    host.turn()
    assert not subscriber.taken()
