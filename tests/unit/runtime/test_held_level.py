"""What a node with `hold_level` logs when it meets sealed peers."""

import asyncio
from unittest.mock import Mock

import pytest

from quoit.runtime import connections
from quoit.storage.identity import Identity, claim, sealed_at
from quoit.wire.handshake import PROTOCOL
from tests.unit.node.harness import Cluster


@pytest.mark.parametrize(("protocol", "warns"), [(PROTOCOL - 1, False), (PROTOCOL, True)])
def test_it_is_too_late_only_if_the_seal_keeps_the_older_release_out(protocol, warns, monkeypatch):
    cluster = Cluster(1, hold_level=True)
    member, disk, logger = cluster.members[1], cluster.disks[1], Mock()
    claim(disk, Identity("test", 1, 1, 3), 1)
    monkeypatch.setattr(connections, "logger", logger)

    async def seal():
        member.levels.must_seal(protocol)
        connections.PeerConnections(Mock(), member, disk, Mock(), Mock(), Mock(), Mock()).seal()

    asyncio.run(seal())
    assert sealed_at(disk) == protocol
    assert logger.warning.called == warns
