"""Active expiry cannot remove a field whose page is lost (docs/explanation/storage-and-damage.md)."""

import pytest

from tests.known_limits import beyond
from tests.unit.node.damage.test_commands_after_loss import FIELDS, page_with, restart_with_gap
from tests.unit.node.harness import Client, Cluster


@pytest.mark.parametrize(
    "is_deleted", [True, beyond("each attempt to remove the field writes its time", False)]
)
def test_an_idle_node_writes_nothing_after_a_lost_field_has_expired(is_deleted):
    cluster = Cluster(1)
    client = Client(cluster, 1)
    client.ask("HSET", "a", *(word for field in FIELDS for word in (field, "v")))
    client.ask("HEXPIRE", "a", "100", "FIELDS", "1", FIELDS[0])
    page = page_with(cluster, FIELDS[0])
    client = restart_with_gap(cluster, page, page + b"\0")
    cluster.clock.wall_shift_ms += 200_000
    cluster.pass_s(1)
    if is_deleted:
        client.ask("DEL", "a")
    core = client.node.replicas[0].core
    before = core.last_index
    cluster.pass_s(1)
    assert core.last_index == before
