"""A blocking command whose repetitions keep failing must end before its receipt is forgotten."""

import asyncio

import pytest

import quoit
from quoit.client.numbers import Numbers
from quoit.client.retries import sync_retry
from quoit.client.simulated import Pipe, SimulatedCluster
from quoit.shard.forgetting import Forgetting
from tests.unit.gateways.harness import encode

pytestmark = pytest.mark.slow

_OUTAGE_S = 150


@pytest.fixture
def cluster(monkeypatch):
    """A cluster that forgets receipts, and whose clients measure and pause in virtual time."""
    monkeypatch.setattr(Forgetting, "keep_for_ever", lambda _: None)
    monkeypatch.setattr("quoit.client.simulated._Gateway.forgets_receipts", True)
    # The fixture `patience` has raised this for busy machines.
    monkeypatch.setattr("quoit.client.retries._PATIENCE_S", 3.0)
    cluster = SimulatedCluster()
    for module in ("careful", "deadline", "numbers", "retries"):
        monkeypatch.setattr(f"quoit.client.{module}.real_s", lambda: cluster.now)
    monkeypatch.setattr("quoit.client.numbers._wall_s", lambda: cluster.now)
    monkeypatch.setattr("quoit.client.retries._Backoff.compute", lambda *_: cluster.run(0.5) or 0)
    return cluster


def _consumer(cluster, *, is_one_way, **options):
    """A client that loses its next reply, after which its node cannot reach the leader for `_OUTAGE_S`."""
    leader = cluster.leader("jobs")
    node = leader % 3 + 1
    db = cluster.client(node, retry=sync_retry(), **options)
    db.rpush("jobs", "first", "second")
    (pipe,) = cluster.served[node].pipes.values()

    def lose():
        pipe.replies.clear()
        pipe.notify = None
        pipe.close()
        if is_one_way:
            cluster._world.network.cut(node, leader)
        else:
            cluster.partition(node)

    pipe.notify = lose
    cluster.after(_OUTAGE_S, cluster.heal)
    _keep_writing(cluster)
    return db


def _keep_writing(cluster):
    """Only a shard that gets writes forgets receipts."""
    leader = cluster.leader("jobs")
    write = cluster.connect(leader, Pipe()).data_received
    for at_s in range(1, _OUTAGE_S, 5):
        cluster.after(at_s, cluster._world.machines[leader].post, write, b"INCR {jobs}n\r\n")


@pytest.mark.parametrize("line", ["BLPOP jobs 0", "BLMOVE jobs {jobs}taken LEFT LEFT 5"])
def test_a_pop_does_not_run_again_after_a_long_partition(cluster, line):
    db = _consumer(cluster, is_one_way=False, wait=300)
    with pytest.raises(quoit.OutcomeUnknown):
        db.execute_command(*line.split())
    assert cluster.client(cluster.leader("jobs")).lrange("jobs", 0, -1) == [b"second"]


def test_a_pop_with_the_usual_patience_does_not_outlast_a_long_cut_in_one_direction(cluster):
    with pytest.raises(quoit.OutcomeUnknown):
        _consumer(cluster, is_one_way=True).blpop("jobs", 5)
    assert cluster.now < 80


def test_a_pop_that_does_not_block_ends_after_a_minute(cluster):
    with pytest.raises(quoit.OutcomeUnknown):
        _consumer(cluster, is_one_way=False, wait=300).lpop("jobs")
    assert 60 < cluster.now < 80


@pytest.mark.parametrize(("lasts_s", "age_s"), [(1, 2), (6, 0)])
def test_a_pop_goes_on_ageing_while_its_connections_break_early(cluster, lasts_s, age_s):
    numbers = Numbers()
    for _ in range(3):
        numbers.sends = 0
        numbers.begin(1, 1, watched=False)
        numbers.waits = True
        cluster.run(lasts_s)
        numbers.stop_waiting()
        numbers.doubt = ConnectionError()
    assert round(numbers.claim()[-1] / 1000) == age_s


def _break_connections(cluster, node):
    for pipe in list(cluster.served[node].pipes.values()):
        pipe.replies.clear()
        pipe.notify = None
        pipe.close()


def _at_follower(cluster, **options):
    """A node that does not lead, and a client of it."""
    node = cluster.leader("jobs") % 3 + 1
    return node, cluster.client(node, retry=sync_retry(), **options)


def test_the_pause_before_a_repetition_counts_as_waiting(cluster):
    node, db = _at_follower(cluster)
    for at_s in (2, 5.3):
        cluster.after(at_s, _break_connections, cluster, node)
    assert db.blpop("jobs", 4) is None


def test_a_pop_that_has_taken_nothing_gives_up_after_a_minute_despite_a_longer_wait(cluster):
    node, db = _at_follower(cluster, wait=300)
    cluster.after(2, _break_connections, cluster, node)
    cluster.after(2, cluster.partition, node)
    cluster.after(80, cluster.heal)
    with pytest.raises(quoit.OutcomeUnknown, match="too long ago"):
        db.blpop("jobs", 10)


def _freezing_consumer(cluster):
    """A client whose node forwards the next command, and freezes before it has the reply."""
    node, db = _at_follower(cluster, socket_timeout=10, socket_connect_timeout=1)
    db.rpush("jobs", "first", "second")
    _keep_writing(cluster)
    cluster._world.network.cut(cluster.leader("jobs"), node)
    cluster.after(0.05, cluster.pause, node)
    cluster.after(1, cluster.heal)
    cluster.after(_OUTAGE_S, cluster.resume, node)
    return db


def test_a_pop_without_a_time_out_loses_an_element_at_a_node_that_freezes_for_long(cluster):
    db = _freezing_consumer(cluster)
    assert db.blpop("jobs") == (b"jobs", b"second")
    assert not db.exists("jobs")


def test_a_pop_with_a_time_out_does_not_run_again_at_such_a_node(cluster):
    with pytest.raises(quoit.OutcomeUnknown):
        _freezing_consumer(cluster).blpop("jobs", 30)
    cluster.run(_OUTAGE_S)
    assert cluster.client().lindex("jobs", -1) == b"second"


def test_a_time_out_does_not_save_the_element_of_a_program_that_stops_for_long(cluster):
    node, db = _at_follower(cluster, socket_timeout=10)
    db.rpush("jobs", "first", "second")
    _keep_writing(cluster)
    parse = db.parse_response

    def parse_late(*args, **options):
        db.parse_response = parse
        cluster.run(1)
        _break_connections(cluster, node)
        cluster.run(_OUTAGE_S)
        return parse(*args, **options)

    db.parse_response = parse_late
    assert db.blpop("jobs", 30) == (b"jobs", b"second")
    assert not db.exists("jobs")


_WRITES = {
    "alone": lambda db: db.incr("{jobs}count"),
    "pipeline": lambda db: (
        db.pipeline(transaction=False).incr("{jobs}count").incr("{jobs}b").execute()
    ),
    "transaction": lambda db: db.pipeline().incr("{jobs}count").incr("b").execute(),
    "script": lambda db: db.eval("return redis.call('INCR', KEYS[1])", 1, "{jobs}count"),
}


@pytest.mark.parametrize("is_at_leader", [False, True])
@pytest.mark.parametrize("write", _WRITES)
def test_a_write_runs_once_if_its_program_stops_for_long_after_reconnecting(
    cluster, monkeypatch, write, is_at_leader
):
    leader = cluster.leader("jobs")
    db = cluster.client(leader if is_at_leader else leader % 3 + 1, retry=sync_retry())
    db.ping()
    _keep_writing(cluster)
    monkeypatch.setattr(Numbers, "is_claim_stale", lambda _: cluster.run(_OUTAGE_S))
    _lose_next_replies(cluster, db)
    with pytest.raises(quoit.OutcomeUnknown, match="too long ago"):
        _WRITES[write](db)
    monkeypatch.setattr(Numbers, "is_claim_stale", lambda _: False)
    assert db.incr("{jobs}count") == 2


def _send_at(cluster, at_s, node, data):
    """Let another client send `data` to the node after `at_s` seconds."""
    receive = cluster.connect(node, Pipe()).data_received
    cluster.after(at_s, cluster._world.machines[node].post, receive, data)


def _lose_next_replies(cluster, db):
    """Break the client's connection two seconds after its next commands, before it has read anything."""
    connection = db.connection_pool.get_connection()
    db.connection_pool.release(connection)

    def lose(*args, **options):
        del connection._parser.read_response
        cluster.run(2)
        raise ConnectionResetError

    connection._parser.read_response = lose


def _interrupted_pipeline(cluster, job_s):
    """A pipeline whose connection breaks after a second, and for which a job arrives after `job_s`."""
    node, db = _at_follower(cluster)
    cluster.after(1, _break_connections, cluster, node)
    _send_at(cluster, job_s, cluster.leader("jobs"), b"RPUSH jobs job\r\n")
    return db.pipeline(transaction=False)


def test_a_repeated_pipeline_takes_no_job_if_a_write_has_waited_behind_it_for_long(cluster):
    with pytest.raises(quoit.OutcomeUnknown):
        _interrupted_pipeline(cluster, 85).blpop("jobs", 90).incr("count").execute()
    cluster.run(5)
    assert cluster.client().lrange("jobs", 0, -1) == [b"job"]
    assert not cluster.client().exists("count")


def test_a_write_can_wait_behind_a_repeated_pop_for_a_minute(cluster):
    pipe = _interrupted_pipeline(cluster, 59).blpop("jobs", 60).incr("count")
    assert pipe.execute() == [(b"jobs", b"job"), 1]


def test_a_repeated_pop_at_the_end_of_its_pipeline_can_wait_for_long(cluster):
    pipe = _interrupted_pipeline(cluster, 85).incr("count").blpop("jobs", 90)
    assert pipe.execute() == [1, (b"jobs", b"job")]


def test_a_write_runs_once_behind_a_long_xread_at_a_node_that_has_no_room_for_it(cluster):
    node, db = _at_follower(cluster)
    _keep_writing(cluster)
    ballast = b"x" * (cluster.served[node].commands.config.pending_bytes_max // 8)
    _send_at(cluster, 1.5, node, encode("BLPOP", "idle", 0) + encode("SET", "large", ballast))
    for at_s in (1, _OUTAGE_S):
        _send_at(cluster, at_s, cluster.leader("jobs"), b"XADD news * a b\r\n")
    _lose_next_replies(cluster, db)
    pipe = db.pipeline(transaction=False).xread({"news": "$"}, block=0).incr("{jobs}count")
    with pytest.raises(quoit.OutcomeUnknown):
        pipe.execute()
    assert db.get("{jobs}count") == b"1"


@pytest.mark.parametrize(("line", "timeout_s"), [("BLPOP jobs 0", 10), ("LPOP jobs", None)])
def test_a_pop_runs_once_if_a_long_client_pause_holds_its_repetition(cluster, line, timeout_s):
    node, db = _at_follower(cluster, socket_timeout=timeout_s)
    db.rpush("jobs", "first", "second")
    _keep_writing(cluster)
    # A simulated gateway has no timers, and would refuse to pause without one.
    cluster.served[node].gateway.events.later = lambda seconds, call: call
    _send_at(cluster, 1, node, b"CLIENT PAUSE 300000 WRITE\r\n")
    _send_at(cluster, _OUTAGE_S, node, b"CLIENT UNPAUSE\r\n")
    _lose_next_replies(cluster, db)
    with pytest.raises(quoit.OutcomeUnknown):
        db.execute_command(*line.split())
    assert db.lrange("jobs", 0, -1) == [b"second"]


def test_a_pop_runs_twice_if_its_connection_breaks_again_after_a_long_client_pause(cluster):
    node, db = _at_follower(cluster)
    db.rpush("jobs", "first", "second")
    _keep_writing(cluster)
    cluster.served[node].gateway.events.later = lambda seconds, call: call
    _send_at(cluster, 1, node, b"CLIENT PAUSE 300000 WRITE\r\n")
    cluster.after(_OUTAGE_S, cluster.kill, node)
    cluster.after(_OUTAGE_S + 0.1, cluster.restart, node)
    _lose_next_replies(cluster, db)
    assert db.blpop("jobs", 0) == (b"jobs", b"second")
    assert not db.exists("jobs")


@pytest.mark.parametrize("is_async", [False, True])
def test_a_write_runs_once_if_its_program_stops_before_it_tells_the_age(
    cluster, monkeypatch, is_async
):
    node, db = _at_follower(cluster)
    _keep_writing(cluster)
    claim, heard = Numbers.claim, Numbers.heard

    def lose_next_reply(numbers, reply):
        heard(numbers, reply)
        monkeypatch.setattr(Numbers, "heard", heard)
        monkeypatch.setattr(Numbers, "claim", claim_and_stop)
        (pipe,) = cluster.served[node].pipes.values()
        pipe.notify = lambda: _break_connections(cluster, node)

    def claim_and_stop(numbers):
        monkeypatch.setattr(Numbers, "claim", claim)
        words = claim(numbers)
        cluster.run(_OUTAGE_S)
        return words

    monkeypatch.setattr(Numbers, "heard", lose_next_reply)
    with pytest.raises(quoit.OutcomeUnknown, match="too long ago"):
        asyncio.run(cluster.async_client(node).incr("count")) if is_async else db.incr("count")
    assert db.get("count") == b"1"


def test_a_write_gets_its_reply_if_its_client_has_to_tell_the_age_twice(cluster, monkeypatch):
    _, db = _at_follower(cluster)
    _lose_next_replies(cluster, db)
    stops_s = [0, 30]
    monkeypatch.setattr(Numbers, "heard", lambda *_: cluster.run(stops_s.pop()))
    assert _WRITES["pipeline"](db) == [1, 1]
    assert not stops_s
    assert db.incr("{jobs}count") == 2


def test_a_write_is_not_repeated_if_telling_its_age_always_takes_over_five_seconds(
    cluster, monkeypatch
):
    _, db = _at_follower(cluster)
    _lose_next_replies(cluster, db)
    heard = Numbers.heard
    monkeypatch.setattr(Numbers, "heard", lambda *args: cluster.run(6) or heard(*args))
    with pytest.raises(quoit.OutcomeUnknown, match="too long ago"):
        db.incr("count")
    assert 60 < cluster.now < 80
    assert db.get("count") == b"1"
