"""A node goes on looking for a counted pop's receipt after 80 seconds, also if an older release leads."""

import pytest

from quoit.shard.holders import HOLDERS_LEVEL
from tests.upgrade.releases import cluster_of
from tests.upgrade.test_receipts import NEW, repeating


@pytest.mark.slow
@pytest.mark.parametrize("is_delivered", [False, True])
def test_an_older_leader_takes_an_overdue_job_back_unless_its_client_has_it(
    old, new, monkeypatch, is_delivered
):
    if old.protocol < HOLDERS_LEVEL:
        pytest.skip("receipts have no holders beside this release")
    returning = new.part("node.services.returning")
    monkeypatch.setattr(returning, "_PATIENCE_US", 4_000_000)
    monkeypatch.setattr(returning, "_LATE_US", 1_500_000)
    releases = {1: old, 2: old, NEW: new}
    cluster = cluster_of(releases)
    cluster.pass_ms(2000)
    cluster.lead(1)
    cluster.client(1).ask("RPUSH", "queue", "job")
    cluster.slow = {(1, NEW)}
    worker = repeating(cluster, releases, NEW)
    worker.ask("BLPOP", "queue", "0")
    worker.node.commands.close_session(worker.session)
    for other in (1, 2):
        cluster.disconnect(other, NEW)
    cluster.release()
    if is_delivered:
        assert b"job" in repeating(cluster, releases, 2).ask("BLPOP", "queue", "0")
    cluster.pass_ms(15_000)
    for other in (1, 2):
        cluster.connect(other, NEW)
    cluster.pass_ms(3000)
    assert cluster.client(1).ask("LLEN", "queue") == (b":0\r\n" if is_delivered else b":1\r\n")
    assert not cluster.nodes[NEW].commands.pending
    cluster.check_replicas()
