"""The limits of plans that docs/explanation/placement.md states."""

from unittest.mock import Mock

import pytest

from quoit.base import limits
from quoit.cluster import planning
from tests.unit.cluster.model import Model
from tests.unit.cluster.site import Site
from tests.unit.node.harness import Client


def test_a_plan_is_computed_again_until_the_record_has_it(monkeypatch):
    model = Model(0)
    model.until_settled()
    plan, propose = Mock(wraps=planning.plan), Mock()
    monkeypatch.setattr(planning, "plan", plan)
    monkeypatch.setattr(model, "propose", propose)
    model.join()
    model.run(1)
    assert plan.call_count > propose.call_count == 1

    change, done = propose.call_args.args
    model.change(change)
    done("")
    plan.reset_mock()
    model.run(1)
    assert not plan.called


@pytest.mark.slow
def test_a_lower_factor_can_leave_the_only_replica_on_a_full_disk():
    site = Site(size=3, shards=1)
    site.settings(split=False)
    site.wait(1)
    full = site.state.shards[0].replicas[0]
    site.cluster.disks[full].free_bytes = lambda: limits.DISK_RESERVE_BYTES - 1
    site.wait(3)
    client = Client(site.cluster, 1)
    assert client.ask("SET", "k", "v") == b"+OK\r\n"

    site.settings(replication_factor=1)
    site.until(lambda: site.members_of(0) == (full,))
    assert client.ask("SET", "k", "v").startswith(b"-DISKFULL")

    site.settings(replication_factor=3)
    site.until(lambda: client.ask("SET", "k", "v") == b"+OK\r\n")
    del site.cluster.disks[full].free_bytes
    site.check_whole()
