"""A client has repeated a blocking pipeline. The original still waits at a node that has not noticed the
broken connection."""

import pytest

from quoit.node import numbering
from quoit.node.dispatcher import UNKNOWN
from quoit.node.services import waiting
from quoit.shard import forgetting
from quoit.shard.receipts import OVERTAKEN
from tests.unit.node.harness import Client, Cluster
from tests.unit.node.receipts.test_receipts import count, lose_replies, total

ONE = b"$1\r\n1\r\n"
READS = [
    "XREAD BLOCK 3000 STREAMS b $",
    "XREAD BLOCK 3000 STREAMS a b $ $",
    "XREAD BLOCK 3000 STREAMS __keyspace@0__:b $",
]
POPS = ["BLPOP b 3", "BLPOP a b 3", "BLMOVE b a LEFT LEFT 3"]


@pytest.fixture
def short_times(monkeypatch):
    monkeypatch.setattr(forgetting, "FORGET_MS", 1_000)
    monkeypatch.setattr(numbering, "FORGET_MS", 1_000)
    monkeypatch.setattr(waiting, "_RECEIPT_US", 250_000)


def send(cluster, number, pop, **more):
    """A new connection sends the pop, and a write behind it."""
    client = Client(cluster, number)
    count(client, 1, depth=2, **more)
    client.send(*pop.split())
    client.send("INCR", "{b}done")
    cluster.run()
    return client


def serve_repetition(cluster, pop):
    """The original waits behind another client while the repetition ends and its write is forgotten."""
    other = Client(cluster, cluster.leader())
    old, new = cluster.followers()
    Client(cluster, old).ask(*pop.split()[:-1], "0")
    original = send(cluster, old, pop)
    repetition = send(cluster, new, pop, again=2)
    cluster.slow = {(other.number, old)}
    other.ask("RPUSH", "b", "job")
    cluster.release()
    cluster.run()
    assert repetition.replies[2] == b":1\r\n"
    for _ in range(2):
        cluster.pass_ms(1050, tick_ms=50)
        other.ask("INCR", "{b}busy")
    return original, other


@pytest.mark.parametrize("pop", ["BLPOP b 0", "BLPOP b a 0", "BLMOVE b a LEFT LEFT 0"])
def test_a_write_does_not_run_early_behind_an_overtaken_pop(pop):
    cluster = Cluster(1, shards=2)
    other = Client(cluster, 1)
    original = send(cluster, 1, pop)
    Client(cluster, 1).ask("BLPOP", "b", "0")
    repetition = send(cluster, 1, pop, again=2)
    other.ask("RPUSH", "b", "for the other worker")
    assert original.replies[1] == OVERTAKEN
    assert other.ask("EXISTS", "{b}done") == b":0\r\n"
    other.ask("RPUSH", "b", "job")
    assert repetition.replies[1].endswith(b"job\r\n")
    assert other.ask("GET", "{b}done") == ONE
    assert cluster.idle()


@pytest.mark.slow
def test_a_write_does_not_run_twice_behind_an_overtaken_pop(monkeypatch):
    monkeypatch.setattr(forgetting, "FORGET_MS", 1_000)
    original, other = serve_repetition(Cluster(), "BLPOP b 0")
    assert not original.replies
    other.ask("RPUSH", "b", "second", "third")
    assert original.replies[1] == OVERTAKEN
    assert other.ask("GET", "{b}done") == ONE


@pytest.mark.slow
@pytest.mark.usefixtures("short_times")
@pytest.mark.parametrize("pop", ["BLPOP b 3", "BLPOP b a 3", "BLMOVE b a LEFT LEFT 3"])
def test_a_write_does_not_run_twice_behind_a_pop_that_outlasts_the_receipts(pop):
    cluster = Cluster()
    original, other = serve_repetition(cluster, pop)
    cluster.pass_s(2)
    assert other.ask("GET", "{b}done") == ONE
    assert original.replies[1] == OVERTAKEN


@pytest.mark.usefixtures("short_times")
@pytest.mark.parametrize(
    "pop", ["BLPOP b 0", "XREAD BLOCK 0 STREAMS b $", "BLMOVE b a LEFT LEFT 0"]
)
def test_a_pipeline_whose_client_is_there_goes_on_after_a_probe_was_sent_again(pop):
    cluster = Cluster()
    worker, leader = send(cluster, cluster.follower(), pop), cluster.leader()
    lose_replies(cluster, worker.number)
    cluster.pass_ms(500, tick_ms=50)
    cluster.edit = None
    cluster.disconnect(worker.number, leader)
    cluster.connect(worker.number, leader)
    cluster.pass_ms(600, tick_ms=50)
    assert total(cluster, "writes_repeated")
    Client(cluster, leader).ask(*("XADD b * a job" if "XREAD" in pop else "RPUSH b job").split())
    assert worker.replies[1].endswith(b"job\r\n")
    assert worker.replies[2] == b":1\r\n"


@pytest.mark.usefixtures("short_times")
def test_a_pop_at_the_end_of_its_pipeline_does_not_probe():
    cluster = Cluster(1)
    worker = Client(cluster, 1)
    count(worker, 1, depth=2)
    worker.send("INCR", "{b}done")
    worker.ask("BLPOP", "b", "0")
    cluster.pass_ms(600, tick_ms=50)
    assert worker.node.commands.blocking[worker.session].attempts == 1


def bystander(cluster):
    """A node that leads neither shard."""
    return next(number for number, node in cluster.nodes.items() if not node.serving)


def repeat_and_forget(cluster, command):
    """The repetition ends at once, and the receipt of its write is forgotten."""
    other = Client(cluster, cluster.leader())
    if command in POPS:
        other.ask("RPUSH", "b", "job")
    repetition = send(cluster, other.number, command, again=2)
    cluster.pass_ms(50)
    if wait := other.node.commands.blocking.get(repetition.session):
        wait.waiting.unblock(repetition.session, b"")
    cluster.pass_ms(50)
    assert repetition.replies[2] == b":1\r\n"
    for _ in range(2):
        cluster.pass_ms(1050, tick_ms=50)
        other.ask("INCR", "{b}busy")
        other.ask("INCR", "{a}busy")
    return other


@pytest.mark.slow
@pytest.mark.usefixtures("short_times")
@pytest.mark.parametrize("read", READS)
def test_a_write_does_not_run_twice_behind_a_read_that_outlasts_the_receipts(read):
    cluster = Cluster(shards=2)
    original = send(cluster, bystander(cluster), read)
    other = repeat_and_forget(cluster, read)
    cluster.pass_s(2)
    assert other.ask("GET", "{b}done") == ONE
    assert original.replies[2].startswith(b"-CLUSTERDOWN")
    assert cluster.idle()


@pytest.mark.slow
@pytest.mark.usefixtures("short_times")
@pytest.mark.parametrize("command", POPS + READS)
def test_a_write_does_not_run_twice_although_its_node_could_not_look_for_the_repetition(command):
    cluster = Cluster(shards=2)
    original = send(cluster, bystander(cluster), command)
    peers = [number for number in cluster.nodes if number != original.number]
    for peer in peers:
        cluster.disconnect(original.number, peer)
    other = repeat_and_forget(cluster, command)
    for peer in peers:
        cluster.connect(original.number, peer)
    cluster.pass_s(2)
    assert other.ask("GET", "{b}done") == ONE
    assert original.replies[2].startswith(b"-CLUSTERDOWN")


@pytest.mark.slow
@pytest.mark.usefixtures("short_times")
@pytest.mark.parametrize("command", POPS + READS[:2])
def test_a_pipeline_that_is_too_old_to_be_repeated_waits_through_an_outage(command):
    cluster = Cluster(shards=2)
    worker = send(cluster, bystander(cluster), command)
    cluster.pass_ms(1500, tick_ms=50)
    peers = [number for number in cluster.nodes if number != worker.number]
    for peer in peers:
        cluster.disconnect(worker.number, peer)
    cluster.pass_ms(1100, tick_ms=50)
    for peer in peers:
        cluster.connect(worker.number, peer)
    cluster.pass_s(1)
    assert worker.replies == {1: b"*-1\r\n", 2: b":1\r\n"}


@pytest.mark.usefixtures("short_times")
@pytest.mark.parametrize("command", [POPS[0], READS[0], READS[2]])
def test_a_pipeline_whose_client_is_there_goes_on_after_a_long_wait(command):
    cluster = Cluster(1)
    worker = send(cluster, 1, command)
    cluster.pass_ms(3300, tick_ms=100)
    assert worker.replies[2] == b":1\r\n"
    assert cluster.idle()


@pytest.mark.usefixtures("short_times")
@pytest.mark.parametrize("command", ["BLPOP b 0.1", "XREAD BLOCK 100 STREAMS s $"])
def test_a_pipeline_goes_on_after_many_short_waits(command):
    cluster = Cluster(1)
    Client(cluster, 1).ask("BLPOP", "b", "0")
    worker = Client(cluster, 1)
    count(worker, 1, depth=16)
    for _ in range(15):
        worker.ask(*command.split())
        cluster.pass_ms(100, tick_ms=50)
    assert worker.ask("INCR", "done") == b":1\r\n"


@pytest.mark.usefixtures("short_times")
def test_a_pipeline_goes_on_after_many_pops_that_need_not_wait():
    cluster = Cluster(1)
    Client(cluster, 1).ask("RPUSH", "b", *["job"] * 15)
    worker = Client(cluster, 1)
    count(worker, 1, depth=16)
    for _ in range(15):
        worker.ask("BLPOP", "b", "0")
        cluster.pass_ms(100, tick_ms=50)
    assert worker.ask("INCR", "done") == b":1\r\n"


@pytest.mark.slow
@pytest.mark.usefixtures("short_times")
def test_a_pop_takes_nothing_once_the_write_behind_it_cannot_run():
    cluster = Cluster()
    worker, other = (
        send(cluster, cluster.follower(), "BLPOP b 0"),
        Client(cluster, cluster.leader()),
    )
    cluster.disconnect(worker.number, other.number)
    other.ask("RPUSH", "b", "job")
    cluster.pass_ms(1200, tick_ms=50)
    cluster.connect(worker.number, other.number)
    cluster.pass_s(1)
    assert [reply[:12] for reply in worker.replies.values()] == [b"-CLUSTERDOWN"] * 2
    assert other.ask("LLEN", "b") == b":1\r\n"


def test_a_repetition_stops_behind_a_read_if_its_original_could_not_learn_of_it():
    cluster = Cluster(shards=2)
    other = Client(cluster, bystander(cluster))
    other.ask("XADD", "a", "*", "a", "job")
    full = cluster.nodes[cluster.leader(other.node.commands.router.shard(0, b"a"))].commands
    full.entry_bytes_max = lambda **_: 0
    repetition = send(cluster, other.number, "XREAD BLOCK 0 STREAMS a 0", again=2)
    assert repetition.replies[1].endswith(b"job\r\n")
    assert repetition.replies[2] == UNKNOWN
    assert other.ask("EXISTS", "{b}done") == b":0\r\n"


@pytest.mark.usefixtures("short_times")
def test_a_pop_does_not_begin_if_the_write_behind_it_cannot_run():
    cluster = Cluster(1)
    worker, other = Client(cluster, 1), Client(cluster, 1)
    other.ask("RPUSH", "b", "first", "second")
    count(worker, 1, depth=3)
    worker.ask("BLPOP", "b", "0")
    cluster.pass_ms(1100, tick_ms=100)
    assert worker.ask("BLPOP", "b", "0").startswith(b"-CLUSTERDOWN")
    assert other.ask("LLEN", "b") == b":1\r\n"


@pytest.mark.usefixtures("short_times")
def test_a_check_that_comes_after_the_receipts_may_be_gone_proves_nothing():
    cluster = Cluster(1)
    worker = send(cluster, 1, "BLPOP b 0")
    cluster.clock.us += 1_100_000
    Client(cluster, 1).ask("RPUSH", "b", "job")
    assert worker.replies[2].startswith(b"-CLUSTERDOWN")


@pytest.mark.parametrize("command", ["BLPOP b 0", "XREAD BLOCK 0 STREAMS b $"])
def test_a_busy_node_checks_all_pipelines_in_time_although_its_ticks_are_rare(monkeypatch, command):
    monkeypatch.setattr(waiting, "_RECEIPTS_MAX", 1)
    cluster = Cluster(1)
    workers = [Client(cluster, 1) for _ in range(30)]
    for place, worker in enumerate(workers):
        worker.session.numbering = numbering.Counted(numbering.Claim(b"%8d" % place, 1, depth=2), 1)
        worker.send(*command.split())
    cluster.run()
    cluster.pass_ms(110_000, tick_ms=3000)
    assert not any(worker.replies for worker in workers)


@pytest.mark.parametrize("pop", POPS)
@pytest.mark.parametrize("waited_ms", [100, 300])
def test_a_repetition_leaves_its_job_to_the_next_worker_if_its_write_is_too_old(pop, waited_ms):
    cluster = Cluster(1, shards=2)
    original = send(cluster, 1, pop)
    repetition = send(cluster, 1, pop, again=2, age_ms=numbering._BEGIN_MS_MAX - 200)
    repetition.session.numbering.set_deadline(cluster.clock.us, None)
    worker, other = Client(cluster, 1), Client(cluster, 1)
    worker.ask("BLPOP", "b", "0")
    cluster.pass_ms(waited_ms, tick_ms=100)
    other.ask("RPUSH", "b", "job")
    assert original.replies[1] == OVERTAKEN
    if waited_ms < 200:
        assert repetition.replies[1].endswith(b"job\r\n")
        assert repetition.replies[2] == b":1\r\n"
    else:
        assert list(repetition.replies.values()) == [numbering.TOO_OLD] * 2
        assert worker.replies[1].endswith(b"job\r\n")
        assert cluster.idle()
