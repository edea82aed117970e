"""Whether subscribers hear of a removal in parts that meets a fault."""

import pytest

from tests.known_limits import beyond
from tests.unit.node.harness import Client
from tests.unit.node.load.test_large_removals import (  # noqa: F401 (a fixture)
    MEMBERS,
    make_cluster,
    remove_a_part,
)
from tests.unit.node.messages.test_channels import Subscriber


@pytest.mark.slow
@pytest.mark.parametrize(
    "fault",
    [
        "none",
        beyond("only the end of a removal sends its event", "slow disks"),
        "hand-over after a hang-up",
    ],
)
def test_a_removal_that_has_changed_its_key_causes_an_event(make_cluster, fault):  # noqa: F811
    cluster = make_cluster()
    leader, (near, far) = cluster.leader(), cluster.followers()
    cluster.members[leader].notices.choose("Kz")
    subscriber = Subscriber(cluster, far, b"c__keyspace@0__:z")
    cluster.run()
    client = Client(cluster, leader)
    remove_a_part(cluster, client)
    if fault == "slow disks":
        cluster.held = {leader, near, far}
        cluster.pass_s(6)
        cluster.held = set()
    elif fault != "none":
        client.node.commands.close_session(client.session)
        cluster.move_leader()
    cluster.pass_s(3)
    left = int(Client(cluster, near).ask("ZCARD", "z")[1:])
    assert left < MEMBERS
    assert subscriber.got or subscriber.missed, (left, client.replies)
