"""What a single read that accepts old data costs the leaders of shards that nobody uses."""

import pytest

from tests.unit.node.harness import Client, Cluster

SHARDS = 3


def read_once(cluster, age_ms):
    client = Client(cluster, 1)
    cluster.members[1].old_reads.accept(client.session, age_ms)
    client.ask("GET", "a")
    cluster.pass_ms(20)


def commands_per_second(cluster, tick_ms):
    """The figure that the overview shows for each shard, measured over the next second."""
    exchange = cluster.members[1].exchange
    exchange.ask()
    cluster.run()
    cluster.pass_ms(1000, tick_ms=tick_ms)
    exchange.ask()
    cluster.run()
    return [exchange.heard[cluster.leader(shard)].ops[shard] for shard in range(SHARDS)]


@pytest.mark.slow
@pytest.mark.parametrize(("age_ms", "questions"), [(0, 0), (5000, 4), (250, 20), (50, 100)])
def test_after_one_read_every_shard_gets_questions_that_count_as_its_commands(age_ms, questions):
    cluster = Cluster(shards=SHARDS)
    read_once(cluster, age_ms)
    assert commands_per_second(cluster, 10) == SHARDS * [pytest.approx(questions, abs=1)]


@pytest.mark.slow
@pytest.mark.parametrize(("age_ms", "questions"), [(50, 0), (3_600_000, 4)])
def test_the_questions_end_after_a_minute_unless_the_limit_is_longer(age_ms, questions):
    cluster = Cluster(shards=SHARDS)
    read_once(cluster, age_ms)
    cluster.pass_ms(61_000, tick_ms=200)
    assert commands_per_second(cluster, 50) == SHARDS * [questions]
