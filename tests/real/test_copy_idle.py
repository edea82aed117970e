"""What `quoit copy --until-idle` takes for a change of its source."""

import time
from contextlib import closing
from types import SimpleNamespace

import pytest
import redis

from quoit.cli.copy import _Operator
from quoit.copying.changes import Listener
from quoit.copying.copier import Copier
from quoit.copying.ledger import Ledger
from quoit.copying.notifications import Notifications
from quoit.copying.replication import Replication
from quoit.copying.store import Store
from tests.real.nodes import sure, until
from tests.real.test_copy import SETTING, copy, new, old, servers, state, unusual  # noqa: F401  (fixtures)

# ruff: noqa: F811  (Tests name the fixtures that are imported.)

pytestmark = pytest.mark.slow

ROUNDS = 5


@pytest.fixture(params=["replication", "notifications", "quoit"])
def sides(request, old, new):
    """The source, its address for the copy, and the target."""
    if request.param == "quoit":
        return new, new.url, old
    old.call("CONFIG", "SET", SETTING, "Km")  # This announces even the copy's own reads.
    login = "//managed:sesame@" if request.param == "notifications" else "//"
    return old, old.url.replace("//", login), new


@pytest.fixture
def seconds_followed(sides, monkeypatch):
    """Copies with `--until-idle 2`. Each round takes a second, and the first ones begin with a step."""
    now_s, take, cuts_over = 0, Listener.take, _Operator.cuts_over

    def tick(*args, **more):
        nonlocal now_s
        now_s += 1
        assert now_s < 100, "the copy does not end"
        return cuts_over(*args, **more)

    def run(step):
        due = set(range(1, ROUNDS))

        def take_after_step(listener):
            if now_s in due:
                due.remove(now_s)
                step(now_s)
                until(lambda: listener.backlog() > 0)
            return take(listener)

        monkeypatch.setattr(Listener, "take", take_after_step)
        monkeypatch.setattr(_Operator, "cuts_over", tick)
        monkeypatch.setattr("quoit.cli.copy.time", SimpleNamespace(monotonic=lambda: now_s))
        assert copy(sides[1], sides[2].url, "--until-idle", "2") == 0
        return now_s

    return run


def test_a_queue_whose_jobs_are_taken_at_once_is_not_idle(sides, seconds_followed):
    assert seconds_followed(lambda _: sides[0].play("RPUSH jobs a | LPOP jobs")) >= ROUNDS + 2


def test_a_source_whose_keys_only_expire_is_idle(sides, seconds_followed):
    source, _, target = sides
    at_s = int(time.time()) + 2
    source.play(f"SET session a EXAT {at_s} | HSET cart a 1 | HEXPIREAT cart {at_s} FIELDS 1 a")
    source.play("MSET 1 a 2 a 3 a 4 a")

    def expire(second):
        until(lambda: time.time() > at_s + 0.1)
        for side in (source, target):
            # A replica learns of expiry as DEL. This one also gives each round something to wait for.
            side.play(f"GET session | HGET cart a | DEL {second}")

    assert seconds_followed(expire) == 3


@pytest.mark.parametrize("is_interrupted", [False, True])
def test_a_copy_says_at_the_end_how_much_it_has_followed(
    old, new, monkeypatch, capsys, is_interrupted
):
    steps, take = ["MSET a 1 b 1", "DEL a", "SET last 1"], Listener.take

    def take_all(stream):
        stream.catch_up()
        return take(stream)

    def cuts_over(*_, **__):
        old.play(steps.pop(0))
        if is_interrupted and not steps:
            raise KeyboardInterrupt
        return not steps

    old.play("SET first 1")
    monkeypatch.setattr(Listener, "take", take_all)
    monkeypatch.setattr(_Operator, "cuts_over", cuts_over)
    code = copy(old.url, new.url, "--follow")
    expected_code, count = (130, 3) if is_interrupted else (0, 4)
    assert code == expected_code
    assert f"followed: {count} written or deleted since" in capsys.readouterr().err


def writes_seen(source, wants, step):
    with (
        closing(Store(source.url, "source")) as store,
        closing(Replication(store, wants)) as stream,
    ):
        stream.open()
        step()
        stream.catch_up()
        assert stream.backlog()
        return stream.writes()


@pytest.mark.parametrize(
    ("command", "counts"),
    [
        ("SUNIONSTORE report user:1", False),
        ("COPY user:1 report", False),
        ("COPY user:1 user:1 DB 2", False),
        ("SUNIONSTORE user:2 user:1", True),
    ],
)
def test_a_command_that_only_reads_the_copied_keys_is_no_write(old, command, counts):
    def wants(db, key):
        return db == 0 and key.startswith(b"user:")

    old.play("SADD user:1 a")
    assert bool(writes_seen(old, wants, lambda: old.play(command))) == counts


@pytest.mark.parametrize(("copied", "counts"), [([0], False), (range(16), True)])
def test_a_write_to_another_database_of_a_replica_does_not_count(old, unusual, copied, counts):
    port = old.url.rpartition(":")[2]
    unusual.play(f"CONFIG SET repl-diskless-sync-delay 0 | REPLICAOF 127.0.0.1 {port}")

    def write():
        value = b"%d" % old.client(3).incr("a")
        until(lambda: sure(lambda: unusual.client(3).get("a"), (redis.RedisError,)) == value)

    # After the second write, the master has no reason to send SELECT again.
    write()
    write()
    assert bool(writes_seen(unusual, lambda db, key: db in copied, write)) == counts


def test_a_copy_ends_although_another_database_is_flushed_during_each_pass(old, new, monkeypatch):
    take, flushes = Listener.take, 0

    def take_after_flush(stream):
        nonlocal flushes
        flushes += 1
        assert flushes < 20, "the copy does not end"
        old.play("SELECT 1 | SET cached 1 | FLUSHDB")
        stream.catch_up()
        return take(stream)

    old.play("SET session a")
    monkeypatch.setattr(Listener, "take", take_after_flush)
    assert copy(f"{old.url}/0", new.url, "--until-idle", "0") == 0
    assert new.call("GET", "session") == b"a"


def test_the_notifications_of_redis_miss_the_progress_of_a_consumer(old, state):
    """move-from-redis.md states this limit."""
    old.play("XADD jobs 1-1 a 1 | XGROUP CREATE jobs g 0 | XGROUP CREATECONSUMER jobs g ann")
    ledger = Ledger(state, "job")
    with (
        closing(Store(old.url, "source")) as store,
        closing(Notifications(store, lambda db, key: True, ledger)) as changes,
    ):
        changes.open()
        old.play("XREADGROUP GROUP g ann STREAMS jobs > | XACK jobs g 1-1 | SET last 1")
        until(lambda: changes.backlog() > 0)
        assert changes.take() == {0: [b"last"]}
    ledger.close(remove=True)


@pytest.fixture
def after_each_pass(monkeypatch):
    """Takes a step, which gets the number of the pass. Each pass takes 10 seconds."""
    passes, everything, take = 0, Copier.everything, Listener.take

    def take_all(stream):
        stream.catch_up()
        return take(stream)

    def arrange(step):
        def slow(copier, tally):
            nonlocal passes
            yield from everything(copier, tally)
            passes += 1
            assert passes < 20, "the copy does not end"
            step(passes)

        monkeypatch.setattr(Copier, "everything", slow)
        monkeypatch.setattr(Listener, "take", take_all)
        monkeypatch.setattr("quoit.cli.copy.time", SimpleNamespace(monotonic=lambda: passes * 10))

    return arrange


@pytest.mark.parametrize("change", ["DEL job:{}", "SELECT 1 | SET rate {} | SWAPDB 0 1"])
def test_a_change_that_a_flush_has_hidden_keeps_the_copy_following(
    old, new, after_each_pass, change
):
    due = [5, 8]

    def step(number):
        if number in due:
            old.play(change.format(due.pop(0)))
        old.play("SELECT 1 | SET cached 1 | FLUSHDB")

    old.play("MSET job:5 a job:8 a")
    after_each_pass(step)
    code = copy(f"{old.url}/0", new.url, "--until-idle", "30")
    assert (code, due) == (0, [])


FLUSH = "SELECT 1 | SET cached 1 | FLUSHDB"


@pytest.mark.parametrize(
    ("late", "code"),
    [("SET session b", 1), ("DEL session", 1), (f"SET session b | {FLUSH}", 1), (FLUSH, 0)],
)
def test_a_comparison_that_a_flush_has_caused_notices_a_late_write(
    old, new, after_each_pass, late, code
):
    steps = {2: FLUSH, 3: late}
    old.play("SET session a")
    after_each_pass(lambda number: old.play(steps.get(number, "PING")))
    assert copy(f"{old.url}/0", new.url, "--until-idle", "0") == code
    assert new.call("GET", "session") == b"a"
