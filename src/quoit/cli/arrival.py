"""Tasks of a node that has just started with --join: it finds the other nodes, and warns if the cluster makes
less use of it than its operator may expect."""

import asyncio
import time
from functools import partial
from typing import Any

import msgspec
import structlog

from quoit.cli.admin_client import AdminError, ask, fetch_status
from quoit.cli.password import without_password
from quoit.cli.trust import ask_own_cluster
from quoit.cluster.member import Member
from quoit.cluster.observed import fingerprint
from quoit.cluster.state import REMOVED, ClusterState
from quoit.node.config import PeerAddress
from quoit.runtime.driver import Driver
from quoit.runtime.threads import in_daemon_thread

__all__ = ["find_others", "say_if_spare", "spare_text", "warn_of_one_copy"]

_ASK_AGAIN_S = 0.5
_PLAN_S = 60.0

logger = structlog.get_logger("quoit")


async def find_others(driver: Driver, join: str) -> None:
    """Ask the node at `join` for the addresses of all nodes, until it answers. This helps when all nodes have
    moved to new addresses at once, so that none of them finds another one."""

    def authorities() -> str:
        certificates = driver.encryption.certificates
        return certificates.ca if certificates is not None else ""

    request = partial(fetch_status, join)
    while True:
        try:
            status = await in_daemon_thread(partial(ask_own_cluster, request, authorities))
        except PermissionError as error:
            logger.warning("join_ignored", join=join, reason=str(error))
            return
        except (OSError, ValueError) as error:
            logger.debug("join_unanswered", join=without_password(join), reason=str(error))
            await asyncio.sleep(_ASK_AGAIN_S)
            continue
        if await _is_foreign(join, status, driver.member):
            logger.warning("join_ignored", join=join, reason="that node belongs to another cluster")
            return
        driver.learn_nodes(msgspec.convert(status["peers"], list[PeerAddress]))
        return


async def _is_foreign(admin: str, status: dict[str, Any], member: Member) -> bool:
    """Whether the node at `admin`, which has this status, is known to belong to another cluster. Most
    clusters have the default name, so this also compares the random numbers of the nodes' directories. If
    there are none to compare, as with older releases, it compares the founders."""
    if status["cluster_id"] != member.config.cluster_id:
        return True
    directories = member.directories()
    same = [
        peer["directory"] == str(directories[peer["id"]])
        for peer in status["peers"]
        if peer.get("directory") and peer["id"] in directories
    ]
    if same:
        return not any(same)
    try:
        view = await in_daemon_thread(partial(ask, admin, "/v1/cluster"))
    except (AdminError, OSError, ValueError):
        return False
    return sorted(view["founders"]) != sorted(member.config.founders)


async def warn_of_one_copy(member: Member) -> None:
    """Log a warning if the cluster has several machines, but keeps one copy. This waits for the cluster's
    record, because the node's own settings have only the factor at creation."""
    cluster = member.cluster
    while not cluster.is_heard or cluster.state.node(member.config.node_id) is None:
        await asyncio.sleep(_ASK_AGAIN_S)
    voters = [node for node in cluster.state.nodes if node.state != REMOVED and not node.observer]
    machines = {(node.host, node.zone) for node in voters}
    if cluster.state.settings.replication_factor == 1 and len(machines) > 1:
        logger.warning(
            "only_one_copy",
            hint="The cluster is set to keep only one copy of each key, so a lost disk can lose data. Once "
            "it has three machines, run `quoit settings replication_factor 3` and `quoit job wait`.",
        )


async def say_if_spare(driver: Driver) -> None:
    """Log a warning if the cluster's placement has no replica for this new node. Log nothing if there is no
    placement within a minute, because the rebalancer may be switched off."""
    deadline = time.monotonic() + _PLAN_S
    while time.monotonic() < deadline:
        text = spare_text(driver.member.cluster.state, driver.member.config.node_id)
        if text is not None:
            if text:
                logger.warning("holds_no_data", hint=text)
            return
        await asyncio.sleep(_ASK_AGAIN_S)


def spare_text(state: ClusterState, own: int) -> str | None:
    """A message for people if the cluster's placement has no replica for the node, "" if it has one, and None
    if there is no placement with this node yet."""
    node = state.node(own)
    if node is None or not node.is_holder or state.placed_for != fingerprint(state):
        return None
    if any(own in shard.replicas for shard in state.shards):
        return ""
    count = sum(len(shard.replicas) for shard in state.shards)
    if count >= sum(one.is_holder for one in state.nodes):
        return (
            "This node has no data, because the cluster's placement gives it no replica. Its weight or its "
            "zone may leave it a share of less than one (see `quoit ring show`). To change that, use `quoit "
            "node set` or `quoit shard split`."
        )
    return (
        f"This node has no data yet, because the cluster has more nodes than replicas ({count}). It will "
        "split a shard and move a part of the data here, unless `split` or `rebalance` is off (see `quoit "
        "settings`)."
    )
