"""When a node stays after SIGTERM."""

import asyncio
from collections.abc import Sequence

import msgspec
import pytest

from quoit.cli.stop_wait import wait_while_needed, why_needed
from quoit.cluster.status import NodeStatus, PeerStatus, ShardStatus


def status(
    voters: Sequence[int] = (1, 2, 3),
    away: Sequence[int] = (),
    behind: Sequence[int] = (),
    leader: int = 1,
    consensus: str = "raft",
) -> NodeStatus:
    """What node 1 knows."""
    peers = [PeerStatus(one, f"n{one}", "", 0, 0, 0, one not in away, 0) for one in range(1, 6)]
    shard = ShardStatus(0, 0, 1, list(voters), leader, "leader", 1, 1, 1, 1, 1, {}, 0)
    shard.behind = list(behind)
    return NodeStatus("c", 1, "n1", "", consensus, 0, peers, [shard], {})


@pytest.mark.parametrize(
    "seen", [status(away=[2]), status(behind=[2]), status(behind=[2, 3]), status(leader=0)]
)
def test_a_node_stays_while_another_voter_is_away_or_may_be_behind(seen: NodeStatus) -> None:
    assert "shard 0" in why_needed(seen)


@pytest.mark.parametrize(
    "seen",
    [
        status(),
        status(voters=[1, 2, 3, 4, 5], away=[2]),
        status(voters=[2, 3, 4], away=[2], behind=[3]),
        status(away=[2, 3], leader=0),
        msgspec.structs.replace(status(away=[2], leader=0), missing_founders=["n2"]),
        status(voters=[1]),
        status(voters=[1, 2]),
        status(consensus="paxos/all"),
    ],
)
def test_it_goes_if_it_is_not_needed_or_if_waiting_cannot_help(seen: NodeStatus) -> None:
    assert why_needed(seen) == ""


@pytest.mark.slow
def test_the_wait_ends_when_the_other_voter_is_back_or_the_time_is_over() -> None:
    seen = [status(), status(away=[2])]
    asyncio.run(wait_while_needed(seen.pop, 1000))
    assert not seen
    asyncio.run(wait_while_needed(lambda: status(away=[2]), 0.01))
