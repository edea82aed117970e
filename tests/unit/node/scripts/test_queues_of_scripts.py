"""What happens to other commands while many scripts wait in a shard (docs/how-to/errors.md)."""

import pytest

from quoit.shard.batch import Runner
from tests.known_limits import beyond
from tests.unit.node.harness import Client, Cluster
from tests.unit.node.held_letters import key_in

pytestmark = pytest.mark.slow


@pytest.fixture
def cluster():
    return Cluster(shards=2, election_timeout_us=1_000_000)


@pytest.fixture
def queue(cluster, monkeypatch):
    """A function that lets so many clients each send a script to shard 1, and returns them."""

    def send(scripts, each_us):
        run = Runner._run

        def slowly(runner, spec, *more):
            cluster.clock.us += each_us if spec.name == "EVAL" else 0
            return run(runner, spec, *more)

        monkeypatch.setattr(Runner, "_run", slowly)
        workers = [Client(cluster, cluster.leader(1)) for _ in range(scripts)]
        workers[0].node.commands.scripts.now_us = cluster.clock.now_us
        counter = key_in(cluster, 1, "counter")
        for worker in workers:
            worker.send("EVAL", "return redis.call('INCR', KEYS[1])", "1", counter)
        return workers

    return send


def steps(cluster, clients):
    """Yield before each turn of the nodes, until each client has a reply."""
    for _ in range(1000):
        if all(client.replies for client in clients):
            return
        yield
        cluster.step()
        cluster.clock.us += 3000
        for node in cluster.nodes.values():
            node.tick()
    pytest.fail("a client has no reply")


@pytest.mark.parametrize("scripts", [20, beyond("a write keeps its place after UNKNOWN", 100)])
def test_a_write_takes_effect_within_a_second_of_its_reply_or_never(cluster, queue, scripts):
    workers, key = queue(scripts, 100_000), key_in(cluster, 1)
    writer, reader = Client(cluster, cluster.follower(1)), Client(cluster, cluster.leader(1))
    writer.send("SET", key, "v")
    list(steps(cluster, [writer]))
    answered_us = cluster.clock.us
    for _ in steps(cluster, workers):
        if cluster.clock.us > answered_us + 1_000_000:
            break
    early = reader.send("GET", key)
    list(steps(cluster, [reader, *workers]))
    cluster.pass_ms(100)
    assert reader.replies[early] == reader.ask("GET", key)


@pytest.mark.parametrize(
    "each_us", [100_000, beyond("the time of other scripts counts as a wait for locks", 800_000)]
)
def test_no_script_gets_busy_beside_transactions_that_all_end(cluster, queue, each_us):
    workers, spanning = queue(20, each_us), Client(cluster, cluster.leader(0))
    for _ in steps(cluster, workers):
        if len(spanning.replies) == spanning.ticket:
            spanning.send("MSET", key_in(cluster, 0), "1", key_in(cluster, 1), "1")
    assert not [one.replies for one in workers if one.replies[1].startswith(b"-BUSY")]


@pytest.mark.parametrize("each_us", [2000, beyond("short scripts do not end a batch", 900)])
def test_a_node_pauses_between_the_scripts_of_a_long_queue(cluster, queue, each_us):
    queue(500, each_us)
    began_us = cluster.clock.us
    cluster.step()
    assert 0 < cluster.clock.us - began_us < 200_000
