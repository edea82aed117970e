"""Nodes recognize the commands that a connection sends again, so each takes effect once."""

import asyncio
import os
import socket
import threading
from collections.abc import Callable, Iterator
from contextlib import suppress
from typing import Any

import pytest
import redis
from redis.backoff import NoBackoff
from redis.retry import Retry

import quoit
from quoit.client import numbers
from quoit.client.nodes import Hosts
from quoit.client.numbers import BATCH_MAX, Numbers
from quoit.client.rule import Rule
from quoit.client.simulated import SimulatedCluster
from quoit.client.simulated_lines import _Channel
from quoit.gateways.resp.commands.client import _UPGRADE
from quoit.gateways.resp.own import unknown_command
from quoit.node.fanout import MOVING
from quoit.node.services.waiting import Waiting
from quoit.shard.forgetting import Forgetting
from quoit.shard.receipts import Once
from tests.client import disturbed
from tests.client.disturbed import SoftTimeLimit, interrupt, moments
from tests.client.fake import HANG_UP, FakeNode
from tests.client.plain import KINDS, Plain
from tests.known_limits import beyond
from tests.real.nodes import PATIENCE_S


class Losses:
    """Breaks connections after the node has run the commands.

    left  how many of the next replies get lost
    """

    def __init__(self, monkeypatch: pytest.MonkeyPatch) -> None:
        self.left = 0
        wait = _Channel.wait

        def lossy(channel: _Channel, seconds: float | None) -> bytes:
            data = wait(channel, seconds)
            if not self.left:
                return data
            self.left -= 1
            channel.pipe.closed = True
            return b""

        monkeypatch.setattr(_Channel, "wait", lossy)


@pytest.fixture
def losses(monkeypatch: pytest.MonkeyPatch) -> Losses:
    return Losses(monkeypatch)


@pytest.fixture(scope="module")
def cluster() -> SimulatedCluster:
    return SimulatedCluster()


@pytest.fixture(params=KINDS)
def db(request: pytest.FixtureRequest, cluster: SimulatedCluster) -> Iterator[Any]:
    """A client of either kind whose connection is open."""
    with asyncio.Runner() as runner:

        async def wait(awaitable: Any) -> Any:
            return await awaitable

        client: Any = cluster.client()
        if request.param == "async":
            client = Plain(cluster.async_client(), lambda one: runner.run(wait(one)))
        client.flushall()
        yield client
        if request.param == "async":
            client.aclose()


@pytest.mark.parametrize("lost", [1, 2])
def test_a_write_whose_reply_got_lost_counts_once(db: Any, losses: Losses, lost: int) -> None:
    losses.left = lost
    assert db.incr("n") == 1
    assert (losses.left, db.incr("n")) == (0, 2)


@pytest.mark.parametrize("transaction", [False, True])
def test_one_lost_reply_does_not_prove_that_a_pipeline_was_applied(
    db: Any, losses: Losses, transaction: bool
) -> None:
    """The client hangs up after this error, so the node may never run the later commands."""
    db.set("large", bytes(1_100_000))
    pipeline = db.pipeline(transaction=transaction).getset("large", "").incr("n")
    losses.left = 1
    beginning = "^this was applied" if transaction else "^maybe applied"
    with pytest.raises(quoit.OutcomeUnknown, match=beginning):
        pipeline.execute()


def test_a_write_counts_once_after_a_failed_login_with_health_checks(
    db: Any, losses: Losses
) -> None:
    db.connection_pool.connection_kwargs["health_check_interval"] = 1000
    db.connection_pool.reset()
    losses.left = 1
    assert db.ping()
    losses.left = 1
    assert (db.incr("n"), db.get("n")) == (1, b"1")


def test_a_write_counts_once_after_its_connection_was_closed_during_the_login(
    db: Any, losses: Losses, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Another thread or a finalizer can close a connection at any time."""

    def close_once(connection: Any) -> tuple[()]:
        patch.undo()
        connection._start_anew()
        return ()

    db.connection_pool.reset()
    with monkeypatch.context() as patch:
        patch.setattr("quoit.client.nodes._Node.preferences", close_once)
        assert db.ping()
    losses.left = 1
    assert (db.incr("n"), db.get("n")) == (1, b"1")


def test_a_pipeline_whose_replies_got_lost_returns_what_its_reads_saw(
    db: Any, losses: Losses
) -> None:
    pipeline = db.pipeline(transaction=False)
    for _ in range(2):
        pipeline.incr("n")
        pipeline.get("n")
    losses.left = 1
    assert pipeline.execute() == [1, b"1", 2, b"2"]
    assert db.get("n") == b"2"


def test_the_database_is_emptied_before_the_rest_of_a_pipeline(db: Any, losses: Losses) -> None:
    pipeline = db.pipeline(transaction=False)
    pipeline.flushdb()
    pipeline.set("a", 1)
    losses.left = 1
    assert pipeline.execute() == [True, True]
    assert db.get("a") == b"1"


def test_a_program_that_repeats_its_transaction_counts_once(db: Any, losses: Losses) -> None:
    attempts = 0
    with db.pipeline() as pipeline:
        while True:
            attempts += 1
            pipeline.watch("n")
            before = int(pipeline.get("n") or 0)
            pipeline.multi()
            pipeline.set("n", before + 1)
            losses.left = attempts == 1
            try:
                assert pipeline.execute() == [True]
                break
            except redis.WatchError:
                continue
    assert (attempts, db.get("n")) == (1, b"1")


def test_a_pipeline_in_a_transaction_of_single_commands_gets_its_own_replies(db: Any) -> None:
    db.execute_command("MULTI")
    pipeline = db.pipeline(transaction=False)
    pipeline.rpush("list", 1)
    pipeline.rpush("list", 2)
    assert pipeline.execute() == [b"QUEUED"] * 2
    pipeline.rpush("list", 3)
    pipeline.execute_command("EXEC")
    assert pipeline.execute() == [b"QUEUED", [1, 2, 3]]
    assert db.echo("hello") == b"hello"


def test_a_library_that_does_not_repeat_a_lost_command_can_send_another_one(
    cluster: SimulatedCluster, losses: Losses
) -> None:
    """It must not get the reply to the lost command, and a write must not be taken for that one."""
    db = cluster.client()
    db.flushall()
    connection = db.connection_pool.get_connection()
    connection.send_command("RPUSH", "a", 1)
    losses.left = 1
    with pytest.raises(quoit.OutcomeUnknown):
        connection.read_response()
    connection.send_command("RPUSH", "b", 1, 2)
    assert connection.read_response() == 2
    assert (db.lrange("a", 0, -1), db.lrange("b", 0, -1)) == ([b"1"], [b"1", b"2"])


@pytest.mark.parametrize("lost", [1, 2])
def test_a_retry_around_several_commands_does_not_confuse_them(
    cluster: SimulatedCluster, losses: Losses, lost: int
) -> None:
    db = cluster.client()
    db.flushall()
    connection = db.connection_pool.get_connection()
    attempts = 0

    def send() -> list[Any]:
        nonlocal attempts
        attempts += 1
        replies = []
        for place, key in enumerate("ab", 1):
            connection.send_command("RPUSH", key, *range(place))
            losses.left = (attempts, place) == (1, lost)
            replies.append(connection.read_response())
        return replies

    if lost == 1:
        assert connection.retry.call_with_retry(send, lambda _: connection.disconnect()) == [1, 2]
    else:
        with pytest.raises(quoit.OutcomeUnknown):
            connection.retry.call_with_retry(send, lambda _: connection.disconnect())
    assert (db.llen("a"), db.llen("b")) == (1, 2)


def _message(*words: bytes) -> bytes:
    return b"*%d\r\n%b" % (len(words), b"".join(b"$%d\r\n%b\r\n" % (len(w), w) for w in words))


def test_a_subscription_survives_its_connection(connect: Callable[..., Any]) -> None:
    hello, one, two = (
        _message(b"subscribe", b"c", b"1"),
        *(_message(b"message", b"c", w) for w in (b"1", b"2")),
    )
    node = FakeNode(hello + one + one, hello + two)
    listener = connect(f"redis://{node.address}", protocol=2).pubsub()
    listener.subscribe("c")
    found = [listener.get_message(timeout=PATIENCE_S)["data"] for _ in range(3)]
    assert (found, node.names) == ([b"1"] * 3, [b"SUBSCRIBE"])
    node.open[-1].shutdown(socket.SHUT_RDWR)
    found = [listener.get_message(timeout=PATIENCE_S)["data"] for _ in range(2)]
    assert (found, node.names) == ([b"1", b"2"], [b"SUBSCRIBE"] * 2)


def _interrupted(*args: object) -> None:
    raise SoftTimeLimit


@pytest.mark.slow
@pytest.mark.filterwarnings("ignore::pytest.PytestUnraisableExceptionWarning")
@pytest.mark.parametrize("kind", ["single", "pipeline", "transaction"])
def test_an_interrupted_command_does_not_make_the_two_sides_count_differently(
    cluster: SimulatedCluster, losses: Losses, monkeypatch: pytest.MonkeyPatch, kind: str
) -> None:
    # Only the modules that count. The other moments are in test_interruptions.py.
    counting = ("quoit.client.careful", "quoit.client.rule", "quoit.client.numbers")
    monkeypatch.setattr(disturbed, "_INTERRUPTED", counting)
    # Virtual time would pass in the pauses of the usual policy.
    db = cluster.client(retry=Retry(NoBackoff(), 3))
    db.flushall()

    def write() -> None:
        if kind == "single":
            db.set("a", 1)
            return
        with db.pipeline(transaction=kind == "transaction") as pipeline:
            pipeline.set("a", 1).set("b", 1).execute()

    write()
    places = moments(write)
    assert places > 20
    for place in range(places):
        interrupt(write, place, KeyboardInterrupt())
        db.ping()
        losses.left = 1
        assert db.incr("n") == place + 1, f"after an exception at moment {place}"


def test_no_command_gets_the_number_of_a_repetition_that_was_interrupted(
    db: Any, losses: Losses, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The node has been told that the lost command comes again. It would answer the next write with the reply
    to that one, and not run it."""
    with monkeypatch.context() as patch:
        patch.setattr(Hosts, "reached", _interrupted)
        losses.left = 1
        with pytest.raises(SoftTimeLimit):
            db.rpush("list", 1, 2, 3)
    assert db.incr("n") == 1
    assert db.get("n") == b"1"


def test_a_connection_to_a_new_cluster_counts_as_soon_as_the_cluster_can(
    connect: Callable[..., Any], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(numbers, "_ASK_AGAIN_S", -1.0)
    node = FakeNode()
    node.once = _UPGRADE
    db = connect(f"redis://{node.address}")
    db.ping()
    node.once = b":0\r\n"
    for _ in range(3):
        db.ping()
    assert len([words for words in node.greetings if words[1] == b"ONCE"]) == 2
    node.answers.extend((HANG_UP, b":1\r\n"))
    assert db.incr("n") == 1


def test_a_very_long_pipeline_is_not_sent_again() -> None:
    mine = Numbers()
    mine.known = mine.busy = True
    for depth, can_repeat in ((BATCH_MAX, True), (BATCH_MAX + 1, False)):
        mine.begin(depth, depth, watched=False)
        assert mine.can_repeat() is can_repeat
        assert (mine.batch() is not None) is can_repeat


def test_a_pipeline_does_not_grow_too_old_between_its_login_and_its_commands(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """The node would refuse it with a reply that nobody expects."""
    now_s = 0.0
    monkeypatch.setattr(numbers, "real_s", lambda: now_s)
    mine = Numbers()
    mine.known = True
    mine.begin(2, 2, watched=False)
    mine.doubt = redis.ConnectionError()
    now_s = 59.999
    claim = mine.claim()
    now_s = 60.001
    batch = mine.batch()
    assert batch is not None
    assert claim[-3:] == batch[-3:] == ("AGAIN", 2, 59_999)


def test_a_forked_process_has_another_name() -> None:
    mine = Numbers()
    before = mine.claim()
    mine.rename()
    assert mine.claim()[2] != before[2]


@pytest.mark.slow
def test_a_command_that_waits_for_long_survives_the_restart_of_one_node_after_the_other(
    connect: Callable[..., Any], monkeypatch: pytest.MonkeyPatch
) -> None:
    """Its reply would have come at once, so its receipt would be young."""
    monotonic = numbers.real_s
    node = FakeNode(HANG_UP, HANG_UP, HANG_UP, b"*2\r\n$1\r\nq\r\n$1\r\na\r\n")
    node.once = b":1\r\n"
    # It waits for 1,000 seconds each time.
    monkeypatch.setattr(numbers, "real_s", lambda: monotonic() + 1000 * len(node.asked))
    monkeypatch.setattr("quoit.client.retries.real_s", numbers.real_s)
    assert list(connect(f"redis://{node.address}").blpop(["q"], 0)) == [b"q", b"a"]
    ages_ms = [int(words[-1]) for words in node.greetings if b"AGAIN" in words]
    assert len(ages_ms) == 3
    assert max(ages_ms) < 1_000_000


def test_later_commands_leave_the_receipt_of_an_abandoned_pop_alone(
    db: Any, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Its node may need it for a while to put the element back."""
    seen: list[Once] = []
    begin = Waiting._try

    def noting(waiting: Waiting, wait: Any) -> None:
        seen.append(wait.item.once)
        begin(waiting, wait)

    def stop(channel: _Channel, seconds: float | None) -> bytes:
        wait(channel, seconds)
        raise SoftTimeLimit

    monkeypatch.setattr(Waiting, "_try", noting)
    db.rpush("jobs", *range(21))
    with monkeypatch.context() as patch, pytest.raises(SoftTimeLimit):
        wait = _Channel.wait
        patch.setattr(_Channel, "wait", stop)
        db.blpop("jobs")
    assert len({db.blpop("jobs") for _ in range(20)}) == 20
    abandoned, *later = seen
    assert len({one.place for one in later}) == 7
    assert {one.place[:8] for one in later} == {abandoned.place[:8]}
    assert abandoned.place not in {one.place for one in later}


def test_a_connection_that_abandons_every_pop_still_finds_a_number() -> None:
    counting = Numbers()
    counting.heard(1)
    rests = []
    for _ in range(20):
        counting.begin(1, 1, watched=False)
        counting.waits = True
        counting.leave()
        rests.append(counting.claim()[3] % 8)
    assert all(len(set(rests[at : at + 8])) == 8 for at in range(12))


def test_a_subscriber_skips_no_numbers(monkeypatch: pytest.MonkeyPatch) -> None:
    """A node refuses CLIENT ONCE from a subscriber that speaks RESP2."""

    def stop(channel: _Channel, seconds: float | None) -> bytes:
        raise SoftTimeLimit

    db = SimulatedCluster().client(protocol=2)
    db.ping()
    with monkeypatch.context() as patch, pytest.raises(SoftTimeLimit):
        patch.setattr(_Channel, "wait", stop)
        db.blpop("jobs")
    subscriber = db.pubsub()
    subscriber.subscribe("news")
    assert subscriber.get_message(timeout=None)["type"] == "subscribe"
    for _ in range(8):
        subscriber.ping()
        assert subscriber.get_message(timeout=None)["type"] == "pong"


def test_an_error_whose_reply_got_lost_is_raised_although_it_begins_like_a_refusal(db, losses):
    db.xgroup_create("stream", "group", mkstream=True)
    losses.left = 1
    with pytest.raises(redis.ResponseError, match="BUSYGROUP"):
        db.xgroup_create("stream", "group")


@pytest.mark.slow
@pytest.mark.parametrize(
    ("command", "seen_s"),
    [
        ("LMOVE a b LEFT LEFT", 150),
        ("BLMOVE a b LEFT LEFT 0", 150),
        beyond("a client whose clocks hide a pause repeats too late", "LMOVE a b LEFT LEFT", 0),
    ],
)
def test_a_write_is_not_repeated_after_its_machine_has_slept(
    monkeypatch: pytest.MonkeyPatch, command: str, seen_s: int
) -> None:
    """The monotonic clock stands still meanwhile, and the cluster forgets the receipt."""
    monkeypatch.setattr(Forgetting, "keep_for_ever", lambda _: None)
    quoit_cluster = SimulatedCluster(nodes=1)
    db, other = quoit_cluster.client(), quoit_cluster.client()
    db.rpush("a", 1, 2)
    wait, clock = _Channel.wait, numbers.time.clock_gettime

    def afterwards(kind: int) -> float:
        return clock(kind) + (seen_s if kind == numbers.time.CLOCK_REALTIME else 0)

    def sleep(channel: _Channel, seconds: float | None) -> bytes:
        monkeypatch.setattr(_Channel, "wait", wait)
        wait(channel, seconds)
        for _ in range(15):
            quoit_cluster.run(10)
            other.incr("others")
        monkeypatch.setattr(numbers.time, "clock_gettime", afterwards)
        channel.pipe.closed = True
        return b""

    monkeypatch.setattr(_Channel, "wait", sleep)
    with pytest.raises(quoit.OutcomeUnknown) if seen_s else suppress(quoit.OutcomeUnknown):
        db.execute_command(*command.split())
    assert db.lrange("b", 0, -1) == [b"1"]


@pytest.mark.quoit(nodes=1)
@pytest.mark.parametrize("command", ["LMOVE a b LEFT LEFT", "BLMOVE a b LEFT LEFT 0"])
def test_a_write_is_repeated_after_freezegun_has_moved_the_clock(
    quoit_cluster: SimulatedCluster, monkeypatch: pytest.MonkeyPatch, command: str
) -> None:
    db = quoit_cluster.client()
    db.rpush("a", 1, 2)
    wait, later_ns = _Channel.wait, numbers.time.time_ns() + 3600 * 10**9

    def jump(channel: _Channel, seconds: float | None) -> bytes:
        monkeypatch.setattr(_Channel, "wait", wait)
        wait(channel, seconds)
        monkeypatch.setattr(numbers.time, "time_ns", lambda: later_ns)
        channel.pipe.closed = True
        return b""

    monkeypatch.setattr(_Channel, "wait", jump)
    assert db.execute_command(*command.split()) == b"1"
    assert db.lrange("b", 0, -1) == [b"1"]


def test_a_program_may_mock_the_time(db, monkeypatch):
    """A mock often has as many values as the program itself needs."""
    values, real, thread = iter([1, 2]), numbers.time.time, threading.get_ident()

    def mock():
        # Threads of earlier tests must not use up the values.
        return next(values) if threading.get_ident() == thread else real()

    with monkeypatch.context() as patch:
        patch.setattr(numbers.time, "time", mock)
        assert (numbers.time.time(), db.incr("count"), numbers.time.time()) == (1, 1, 2)


def test_a_write_stays_in_doubt_if_the_next_login_is_refused(connect: Callable[..., Any]) -> None:
    node = FakeNode(b"+PONG\r\n", HANG_UP)
    node.once = b":1\r\n"
    db = connect(f"redis://{node.address}", protocol=3)
    db.ping()
    node.greeting = b"-ERR not now\r\n"
    with pytest.raises(quoit.OutcomeUnknown, match="not now"):
        db.incr("n")


def test_a_write_in_doubt_passes_a_node_that_refuses_the_login(connect: Callable[..., Any]) -> None:
    nodes = [FakeNode(HANG_UP), FakeNode(greeting=b"-ERR not now\r\n"), FakeNode(b":1\r\n")]
    for node in nodes:
        node.once = b":1\r\n"
    db = connect("redis://" + ",".join(node.address for node in nodes), protocol=3)
    assert db.incr("n") == 1


@pytest.mark.parametrize(
    "refusal",
    [
        b"-NOPERM No permissions to access a key\r\n",
        b"-NOAUTH Authentication required.\r\n",
        b"-ERR BY option of SORT denied due to insufficient ACL permissions.\r\n",
        b"-ERR Protocol error: invalid bulk length\r\n",
        b"-ERR this node does not know that command\r\n",
        unknown_command([b"INCRBY"]),
        MOVING,
    ],
)
def test_a_write_stays_in_doubt_if_its_repetition_is_refused(
    connect: Callable[..., Any], refusal: bytes
) -> None:
    node = FakeNode(refusal, HANG_UP, refusal, b":7\r\n")
    node.once = b":1\r\n"
    db = connect(f"redis://{node.address}")
    with pytest.raises((redis.ResponseError, redis.AuthenticationError)):
        db.incr("n")
    with pytest.raises(quoit.OutcomeUnknown):
        db.incr("n")
    assert db.incr("n") == 7


@pytest.mark.parametrize("denied", ["a pipeline", "a queued command", "EXEC"])
def test_several_writes_stay_in_doubt_if_the_rights_change_before_their_repetition(
    connect: Callable[..., Any], denied: str
) -> None:
    noperm, aborted = b"NOPERM no\r\n", b"-EXECABORT Transaction discarded because of"
    queued = [b"+OK\r\n", b"+QUEUED\r\n", b"+QUEUED\r\n"]
    answers = {
        "a pipeline": [b":1\r\n", b"-" + noperm],
        "a queued command": [*queued[:2], b"-" + noperm, aborted + b" previous errors.\r\n"],
        "EXEC": [*queued, aborted + b": " + noperm],
    }[denied]
    node = FakeNode(HANG_UP, *answers)
    node.once = b":1\r\n"
    pipeline = connect(f"redis://{node.address}").pipeline(transaction=denied != "a pipeline")
    pipeline.incr("a")
    pipeline.incr("b")
    with pytest.raises(quoit.OutcomeUnknown):
        pipeline.execute()


@pytest.mark.parametrize("end", ["EXEC", "exec", b"EXEC", "DISCARD"])
def test_a_pipeline_of_several_transactions_is_recognized_as_a_whole(
    db: Any, losses: Losses, end: str | bytes
) -> None:
    db.ping()
    pipeline = db.pipeline(transaction=False)
    for name in ("MULTI", "INCR m", end, "INCR n", "MULTI", "INCR n", "EXEC"):
        pipeline.execute_command(name)
    losses.left = 1
    assert pipeline.execute()[-1] == [2]
    assert int(db.get("n")) == 2


@pytest.mark.parametrize("rebuild", [list, iter, lambda chunks: [b"".join(chunks)]])
@pytest.mark.parametrize("transaction", [False, True])
def test_a_pipeline_counts_once_if_a_wrapper_rebuilds_its_chunks(
    db: Any, losses: Losses, monkeypatch: pytest.MonkeyPatch, rebuild: Any, transaction: bool
) -> None:
    pack = Rule.pack_commands
    monkeypatch.setattr(Rule, "pack_commands", lambda *given: rebuild(pack(*given)))
    with pytest.raises(redis.DataError):
        db.get(None)  # The pipeline must not be taken for this read.
    losses.left = 1
    assert db.pipeline(transaction=transaction).incr("a").incr("b").execute() == [1, 1]
    losses.left = 1
    assert db.incr("a") == 2
    assert db.mget("a", "b") == [b"2", b"1"]


def test_a_write_counts_once_after_commands_that_a_library_has_packed(
    cluster: SimulatedCluster, losses: Losses
) -> None:
    db: Any = cluster.client(single_connection_client=True)
    db.flushall()
    connection = db.connection
    connection.send_packed_command([*connection.pack_command("INCR", "a")] * 2)
    assert [connection.read_response(), connection.read_response()] == [1, 2]
    losses.left = 1
    assert db.pipeline().incr("a").execute() == [3]
    losses.left = 1
    assert db.incr("a") == 4


@pytest.mark.parametrize("size", [7, 24, 50, 100, 256])
def test_a_library_may_send_commands_in_blocks_of_any_size(
    cluster: SimulatedCluster, losses: Losses, size: int
) -> None:
    db: Any = cluster.client(single_connection_client=True)
    db.flushall()
    connection = db.connection
    data = b"".join(connection.pack_command("INCR", "many")) * 60
    for start in range(0, len(data), size):
        connection.send_packed_command([data[start : start + size]])
    assert [connection.read_response() for _ in range(60)] == list(range(1, 61))
    connection.disconnect()
    assert db.incr("many") == 61
    losses.left = 1
    assert db.incr("many") == 62


def test_a_write_counts_once_after_an_inline_command(
    cluster: SimulatedCluster, losses: Losses
) -> None:
    db: Any = cluster.client()
    db.flushall()
    connection = db.connection_pool.get_connection()
    connection.send_packed_command([b"PING\r\n"])
    assert connection.read_response() == b"PONG"
    db.connection_pool.release(connection)
    db.ping()
    losses.left = 1
    assert db.incr("a") == 1


def test_a_write_counts_once_if_a_library_appends_it_to_packed_reads(
    cluster: SimulatedCluster, losses: Losses
) -> None:
    db: Any = cluster.client(single_connection_client=True)
    db.flushall()
    connection = db.connection

    def run() -> list[Any]:
        chunks = connection.pack_commands([("GET", "b")])
        chunks += connection.pack_commands([("INCR", "a"), ("INCR", "a")])
        connection.send_packed_command(chunks)
        return [connection.read_response() for _ in range(3)]

    losses.left = 1
    assert connection.retry.call_with_retry(run, lambda _: connection.disconnect()) == [None, 1, 2]
    losses.left = 1
    assert db.incr("a") == 3


def test_a_connection_has_another_name_in_another_process(
    db: Any, monkeypatch: pytest.MonkeyPatch
) -> None:
    single = db.client()
    single.incr("n")
    name, child = single.connection.numbers._name, os.getpid() + 1
    with monkeypatch.context() as patch:
        patch.setattr(os, "getpid", lambda: child)
        assert single.incr("n") == 2
        assert single.connection.numbers._name != name
    (single.aclose if isinstance(single, Plain) else single.close)()


def test_the_error_of_a_script_is_no_unknown_outcome(db: Any) -> None:
    pipeline = db.pipeline(transaction=False).eval("return redis.error_reply('UNKNOWN user')", 0)
    error, count = pipeline.incr("n").execute(raise_on_error=False)
    assert (str(error), count) == ("UNKNOWN user", 1)
