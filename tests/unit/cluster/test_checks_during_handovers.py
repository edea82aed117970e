"""What the health checks say while a healthy cluster moves a leadership."""

import msgspec
import pytest

from quoit.cli import status as command
from quoit.gateways.admin.health import leaderless, readiness
from tests.unit.cluster.test_observers import sealed_site
from tests.unit.node.harness import Client


@pytest.mark.slow
def test_the_checks_fail_for_a_moment_while_clients_only_wait():
    site = sealed_site(shards=1)
    site.until(site.all_well)
    cluster = site.cluster
    leader, heir = cluster.leader(), cluster.follower()
    cluster.held.add(heir)  # Its vote for itself waits for the disk.
    cluster.nodes[leader].replicas[0].core.transfer(heir, cluster.clock.us)
    cluster.run()
    status = cluster.members[heir].status()
    assert not site.all_well()
    assert leaderless(status)
    assert not all(readiness(status, stopping=False).values())
    client = Client(cluster, heir)
    ticket = client.send("INCR", "count")
    cluster.held.clear()
    site.wait(0.2)
    assert site.all_well()
    assert client.replies[ticket] == b":1\r\n"


@pytest.mark.slow
@pytest.mark.parametrize("ends", [False, True])
def test_status_checks_once_more_before_it_fails(monkeypatch, ends):
    site = sealed_site(shards=1)
    site.until(site.all_well)
    cluster = site.cluster
    leader, heir = cluster.leader(), cluster.follower()
    cluster.held.add(heir)
    cluster.nodes[leader].replicas[0].core.transfer(heir, cluster.clock.us)
    cluster.run()

    def fetch(admin):
        found = msgspec.to_builtins(cluster.members[heir].status())
        if ends:
            cluster.held.clear()
            site.wait(0.2)
        return found

    monkeypatch.setattr(command, "fetch_status", fetch)
    assert command.main(["--check", "--json"]) == (0 if ends else 6)
