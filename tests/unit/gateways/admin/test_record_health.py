"""What health, status and metrics say while only the cluster's record has lost its majority."""

import pytest
from msgspec.structs import replace
from prometheus_client import CollectorRegistry, generate_latest

from quoit.base.slots import META_SHARD
from quoit.gateways.admin.metrics import StatusCollector
from quoit.quorum.agreement import TAKE
from quoit.shard.merging import encode_take
from tests.unit.gateways.admin.test_admin import Client, FakeDriver, ask
from tests.unit.node.harness import Client as RedisClient
from tests.unit.node.harness import Cluster


def make_cluster(consensus: str = "raft", **settings: object) -> Cluster:
    """Nodes 1, 2 and 3 keep the record, 2, 3 and 5 the only shard, 4 keeps nothing."""
    cluster = Cluster(5, shards=1, meta_shard=True, consensus=consensus, **settings)
    cluster.pass_ms(500)
    assert set(cluster.members[4].announcements.members_of(META_SHARD).voters) == {1, 2, 3}
    assert set(cluster.members[4].announcements.members_of(0).voters) == {2, 3, 5}
    return cluster


@pytest.fixture(params=["raft", "paxos"])
def cluster(request: pytest.FixtureRequest) -> Cluster:
    return make_cluster(request.param)


def probe(cluster: Cluster, number: int, *paths: str) -> list[tuple[int, str]]:
    """What the admin port of this node answers."""
    found = []

    async def questions(driver: FakeDriver, get: Client) -> None:
        driver.member = cluster.members[number]
        for path in paths:
            status, text, _ = await get(path)
            found.append((status, text))

    ask(questions)
    return found


def test_a_node_is_not_ready_if_a_shard_has_a_leader_but_will_never_serve() -> None:
    """Shard 0 cannot apply its log, because it takes slots that shard 1 has not given."""
    cluster = Cluster(1, shards=2)
    replicas = cluster.nodes[1].replicas
    take = encode_take(cluster.members[1].splitting.merges.estate(replicas[1]))
    replicas[0].core.propose(take, cluster.clock.now_us(), TAKE)
    cluster.pass_s(7)
    ready, health = probe(cluster, 1, "/readyz?verbose", "/healthz/cluster")
    assert ready[0] == 503
    assert "[-]every-slot-is-served" in ready[1]
    assert health == (503, "these accept no writes:\nshard 0 will never serve its slots\n")


@pytest.mark.slow
@pytest.mark.parametrize("number", [3, 4, 5])
def test_a_lost_record_is_told_by_every_node(cluster: Cluster, number: int) -> None:
    for gone in (1, 2):
        cluster.stop(gone)
    cluster.pass_ms(3_000)
    assert RedisClient(cluster, number).ask("SET", "a", "1") == b"+OK\r\n"
    ready, without, health = probe(
        cluster, number, "/readyz?verbose", "/readyz?exclude=cluster-record-has-a-leader",
        "/healthz/cluster",
    )  # fmt: skip
    assert ready[0] == 503
    assert "[-]cluster-record-has-a-leader" in ready[1]
    assert "[+]every-shard-has-a-leader" in ready[1]
    assert without[0] == 200
    assert health == (
        503, "these accept no writes:\nthe cluster's record has 1 of 3 voters and needs 2\n",
    )  # fmt: skip


@pytest.mark.slow
def test_a_node_that_the_record_needs_is_not_ready_for_maintenance(cluster: Cluster) -> None:
    cluster.stop(1)
    cluster.pass_ms(3_000)
    now, needed, free = probe(
        cluster, 4, "/healthz/cluster", "/healthz/cluster?maintenance=n2",
        "/healthz/cluster?maintenance=n5",
    )  # fmt: skip
    assert (now[0], free[0]) == (200, 200)
    assert needed[0] == 412
    assert "the cluster's record has 1 of 3 voters and needs 2" in needed[1]


def test_a_lost_leader_is_not_remembered_by_nodes_without_a_replica(cluster: Cluster) -> None:
    for gone in (2, 3):
        cluster.stop(gone)
    cluster.pass_ms(3_000)
    status = cluster.members[4].status()
    assert [shard.leader for shard in status.shards] == [0]


@pytest.mark.slow
@pytest.mark.parametrize(
    ("size", "settings"),
    [
        (1, {}),
        (2, {}),
        (4, {"founders": (1, 2, 3)}),
        (3, {"consensus": "paxos", "quorum": "all"}),
        (3, {"meta_shard": False}),
    ],
)
def test_every_node_of_a_whole_cluster_is_ready(size: int, settings: dict[str, object]) -> None:
    cluster = Cluster(size, **{"meta_shard": True, **settings})
    cluster.pass_s(10)
    for number in cluster.nodes:
        assert [status for status, _ in probe(cluster, number, "/readyz", "/healthz/cluster")] == [
            200, 200,
        ]  # fmt: skip


@pytest.mark.slow
def test_metrics_tell_of_the_record_beside_the_shards(cluster: Cluster) -> None:
    def metrics() -> str:
        registry = CollectorRegistry()
        registry.register(StatusCollector(cluster.members[5].status))
        return generate_latest(registry).decode()

    assert 'quoit_shard_has_leader{shard="record"} 1.0' in metrics()
    for gone in (1, 2):
        cluster.stop(gone)
    cluster.pass_ms(3_000)
    assert 'quoit_shard_has_leader{shard="record"} 0.0' in metrics()
    assert 'quoit_shard_has_leader{shard="0"} 1.0' in metrics()
    assert 'quoit_shard_keys{shard="record"}' not in metrics(), "its value is no key of a client"


@pytest.mark.slow
def test_the_check_before_maintenance_covers_every_node_of_that_name() -> None:
    """Founders that share a settings file can have the same name."""
    cluster = make_cluster()
    cluster.stop(1)
    cluster.pass_s(3)
    peers = cluster.members[4].peers.nodes
    for number in (1, 2):
        peers[number] = replace(peers[number], name="db")
    both, stopped = probe(
        cluster, 4, "/healthz/cluster?maintenance=db", "/healthz/cluster?maintenance=1"
    )
    assert (both[0], stopped[0]) == (412, 200)


@pytest.mark.slow
def test_founders_that_share_a_name_have_series_of_their_own() -> None:
    """Of samples with the same labels, Prometheus keeps only one."""
    cluster = make_cluster()
    cluster.stop(2)
    cluster.pass_s(3)
    peers = cluster.members[4].peers.nodes
    for number in (1, 2):
        peers[number] = replace(peers[number], name="db")
    ((_, text),) = probe(cluster, 4, "/metrics")
    series = [line.rpartition(" ")[0] for line in text.splitlines() if not line.startswith("#")]
    assert len(series) == len(set(series))
    assert 'quoit_node_up{node="db (node 1)"} 1.0' in text
    assert 'quoit_node_up{node="db (node 2)"} 0.0' in text
    assert 'quoit_node_up{node="n3"} 1.0' in text
