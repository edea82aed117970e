"""With write-all, a voter that starts alone answers reads. So its start ends, although it names no leader."""

from unittest.mock import MagicMock

import msgspec
import pytest

from quoit.cli.cluster import LocalCluster
from quoit.cli.process import _Process
from tests.unit.node.harness import Client, Cluster

pytestmark = pytest.mark.slow


def _tells_systemd(member):
    return _Process._serves_data(MagicMock(driver=MagicMock(member=member)))


def _ends_local_restart(member):
    local = MagicMock(status=lambda node: msgspec.to_builtins(member.status()))
    return LocalCluster._is_ready(local, {}, with_record=False)


@pytest.mark.parametrize("is_ready", [_tells_systemd, _ends_local_restart])
@pytest.mark.parametrize("quorum", ["all", "majority"])
def test_a_voter_that_starts_alone_becomes_ready_only_with_write_all(quorum, is_ready):
    cluster = Cluster(consensus="paxos", quorum=quorum)
    Client(cluster, 1).ask("SET", "k", "v")
    cluster.pass_s(1)
    for node in (1, 2, 3):
        cluster.stop(node)
    cluster.start(1)
    seen = []
    for _ in range(60):
        cluster.pass_ms(50)
        seen.append(is_ready(cluster.members[1]))
    assert any(seen) == (quorum == "all")
