"""`quoit serve --auto-join`: all nodes have the same settings, and each finds its own place in the cluster.

    the data directory                  `host` is in `peers`    the node
    belongs to a node                   either                  is that node
    is empty                            yes                     is that founder
    is empty                            no                      joins
    has only what was set aside         either                  joins

A founder that has lost its disk cannot know that. The other nodes refuse it (node/rollback_guard.py), or it
waits for them (cluster/founding.py). After a refusal it moves its files into the folder `refused-TIME` and
joins. It does so only if the directory has never been a part of the cluster: with any other one, a person
must decide which data are the right ones. The node that answers removes the old number
(gateways/admin/predecessor.py).

If the other founders have been replaced as well, nobody refuses it, because nodes connect by number. Nor does
anybody if its settings would create another kind of cluster by now, as with a longer election time-out. So a
founder without a record also asks the other hosts whether its number was removed, or had another directory.
"""

import asyncio
import os
import sys
import time
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import Any

from quoit.base.errors import BadRequest, QuoitError
from quoit.base.words import ANYWHERE, url_host
from quoit.cli.admin_client import AdminError, ask, download
from quoit.cli.config import ServeConfig, parse_peer, typed
from quoit.cli.credentials import known
from quoit.cli.join import check_new
from quoit.cli.listening import PORTS, Unusable, known_cluster
from quoit.cli.password import without_password
from quoit.cli.trust import authorities_of
from quoit.cluster.record import WAS_REMOVED
from quoit.cluster.state import REMOVED
from quoit.node.config import PeerAddress
from quoit.runtime.directory import DirectoryLock
from quoit.runtime.disk import PatientDisk
from quoit.runtime.former_peers import has_served
from quoit.runtime.output import write_now
from quoit.runtime.paths import matching
from quoit.runtime.threads import in_daemon_thread
from quoit.storage.peer_marks import read_peer_marks
from quoit.wire.handshake import STRONG_SECRET_BYTES

__all__ = ["explain_failure", "find_refusal", "placed", "replaces_lost_disk"]

_ASIDE = "refused-"
_IDENTITY = "node.json*"
_MARKS = "peers.json"
_RECORD = "record.json*"
_EMPTIED = "was emptied or replaced"
"""Part of the refusal of a peer that knows another directory with this node's number."""
_OF_A_NODE = (
    "log",
    "data",
    _IDENTITY,
    "nodes.json*",
    "upgraded.json",
    "join.nonce",
    _RECORD,
    _MARKS,
)
"""What is set aside. The refusal comes last, so that the next start completes an interrupted move."""
_PATIENCE_S = 30.0
_ASK_AGAIN_S = 0.5
_WATCH_S = 2.0


def placed(values: dict[str, Any]) -> dict[str, Any]:
    """The values of `quoit serve` for this node in particular. Sets the files of a refused node aside, and
    waits for a node at which a new one can join. Raises BadRequest, or Unusable if a later start may work."""
    if not values.get("auto_join"):
        return values
    config = typed(values)
    if not config.auto_join:
        return values
    founders = [parse_peer(text) for text in config.peers]
    entry = _own_entry(config, founders)
    if not config.plain:
        known.ca = authorities_of(config, config.cluster_id)
    directory = Path(config.data_dir)
    if replaces_lost_disk(config):
        _set_aside(directory)
    _check_identity(directory)
    # Whatever its number, a node keeps the ports and the zone that the list gives to its host.
    own = {name: getattr(entry or ServeConfig(), name) for name in (*PORTS, "zone")} | values
    view = known_cluster(directory)
    if view is None:
        if entry is not None and not matching(directory, f"{_ASIDE}*"):
            if config.observer:
                raise BadRequest(
                    f"{config.host} is in peers, so this node votes; leave out observer, or use a host that "
                    "is not in that list"
                )
            return own | {"node_id": entry.id, "join": ""}
        check_new(directory)  # Joining would remove the node whose data these are.
        others = [_admin_of(one) for one in founders if one is not entry]
        # `join` alone is not enough, because it may name this very machine.
        admins = list(dict.fromkeys(filter(None, (config.join, *others))))
        return own | {"peers": [], "join": _first_ready(admins)}
    if view.own in view.founders:
        if "host" in values and entry is None:
            _warn_if_listed_elsewhere(view.own, config.host, founders)
        elif "host" in values and entry is not None and entry.id != view.own:
            # Its disk is in another founder's machine. Like a node that has joined, it has its address from
            # `host` now, and the others from its directory.
            return own | {"peers": [], "node_id": view.own}
        # It tells the others the entry with its number, so it needs that entry's ports.
        return values | {"node_id": view.own}
    return own | {"peers": []} if view.own else own | {"node_id": entry.id if entry else 0}


def replaces_lost_disk(config: ServeConfig) -> bool:
    """Whether the cluster has refused this node's directory, which has never been a part of it."""
    directory = Path(config.data_dir)
    if not config.auto_join or not (directory / _MARKS).exists():
        return False
    marks = read_peer_marks(PatientDisk(config.data_dir))
    if marks is None or not marks.refused:
        return False
    # A node that has never met the lost disk may have sent entries, or the record, before the refusal came.
    if not matching(directory, _RECORD):
        # A member can lack this file, too. Only a peer that knows another directory shows that it is none.
        return not has_served(directory) or _EMPTIED in marks.refused
    return _EMPTIED in marks.refused and not has_served(directory)


def explain_failure(config: ServeConfig, message: str) -> str:
    """The message of a node that stops itself. If it is about to join again, this replaces the advice of the
    peer that has refused it, which does not know its settings. Only a refusal makes this read the disk."""
    cause = next((one for one in (_EMPTIED, WAS_REMOVED) if one in message), "")
    with suppress(QuoitError, OSError):
        if cause and replaces_lost_disk(config):
            return (
                f"{message.partition(cause)[0]}{cause}. This node now joins again by itself (auto_join), so "
                "do not replace it by hand. That needs a majority of the nodes with their data. Without one, "
                "see docs/how-to/run-a-cluster.md#when-two-of-three-disks-are-lost"
            )
    return message


def _check_identity(directory: Path) -> None:
    """Raise BadRequest if the directory has data, but would look like an emptied one after this start."""
    files = matching(directory, _IDENTITY) + matching(directory, _RECORD)
    if not files and has_served(directory):
        raise BadRequest(
            f"{directory} has the data of a node, but no node.json; nothing was changed; bring that file "
            "back, or, if most other nodes work, empty the directory to join under a new number; if all "
            "nodes have lost their .json files, start them once with node_id instead of auto_join"
        )


async def find_refusal(
    config: ServeConfig, directory: int, has_record: Callable[[], bool]
) -> tuple[int, str] | None:
    """The founder at whose host somebody would refuse this node, and why. `directory` is the random number of
    this node's directory. None once this node has the cluster's record, and so hears of that by itself."""
    others = [one for one in map(parse_peer, config.peers) if one.id != config.node_id]
    while others:
        await asyncio.sleep(_WATCH_S)
        for other in others:
            if has_record():
                return None
            with suppress(AdminError, OSError, ValueError):
                request = partial(_refusal_at, _admin_of(other), config, directory)
                reason = await in_daemon_thread(request)
                if reason and not has_record():
                    return other.id, reason
    return None


def _refusal_at(admin: str, config: ServeConfig, directory: int) -> str:
    """Why the node at `admin` would refuse this one, or "". Raises AdminError if it has no record, or if it
    knows another directory but is not ready."""
    own = config.node_id
    state = ask(admin, f"/v1/nodes/{own}?number")["record"]["state"]
    status = ask(admin, "/v1/status")
    if status["cluster_id"] != config.cluster_id:
        return ""
    if state == REMOVED:
        return f"node {own} {WAS_REMOVED}"
    seen: dict[str, Any] = next((peer for peer in status["peers"] if peer["id"] == own), {})
    # Without TLS, a node of an earlier cluster with another secret can answer, too.
    if seen.get("rejected"):
        return ""
    # Older releases report no directories.
    if seen.get("directory", "") not in ("", str(directory)):
        # The last node of an earlier cluster says the same, but nobody could join at it.
        download(admin, "/readyz")
        if status.get("consensus", "").endswith("/all"):
            # With write-all, that node elects itself, and is ready for a moment each time.
            download(admin, "/healthz/cluster")
        return f"node {own}'s data directory {_EMPTIED}"
    return ""


def _admin_of(node: PeerAddress) -> str:
    return f"{url_host(node.host)}:{node.admin_port}"


def _warn_if_listed_elsewhere(number: int, host: str, founders: list[PeerAddress]) -> None:
    """The founder may have moved. But the list still counts, because behind NAT only its address works."""
    listed = next((one.host for one in founders if one.id == number), host)
    if host not in (listed, *ANYWHERE):
        write_now(
            sys.stderr,
            f"quoit: warning: host is {host}, but the other nodes look for node {number} at {listed}; if it "
            "has moved, correct its entry in peers on every node\n",
        )


def _own_entry(config: ServeConfig, founders: list[PeerAddress]) -> PeerAddress | None:
    """The founder with this node's host, if there is one. Raises BadRequest if the settings do not fit."""
    if config.node_id or config.workers > 1 or config.join_token:
        raise BadRequest(
            "with auto_join, each node finds its number by itself; leave out node_id, workers and join_token"
        )
    # With fewer, one or two lost disks could begin an empty cluster beside the nodes that joined later.
    if len(founders) < 3 or len({one.host for one in founders}) < len(founders):
        raise BadRequest(
            "auto_join needs the cluster's first nodes in peers: at least three, each with a host of its own"
        )
    if len(config.secret) < STRONG_SECRET_BYTES:
        raise BadRequest(
            f"auto_join needs a secret of at least {STRONG_SECRET_BYTES} characters, the same on every "
            "node; make one with: openssl rand -hex 32"
        )
    return next((one for one in founders if one.host == config.host), None)


def _set_aside(directory: Path) -> None:
    aside = directory / f"{_ASIDE}{time.time_ns()}"
    lock = DirectoryLock(directory)
    try:
        aside.mkdir()
        for pattern in _OF_A_NODE:
            _sync(aside, directory)
            for path in matching(directory, pattern):
                path.rename(aside / path.name)
        _sync(aside, directory)
    except OSError as error:
        raise Unusable(f"the refused files cannot be moved to {aside}: {error}") from None
    finally:
        lock.release()


def _sync(*directories: Path) -> None:
    for directory in directories:
        descriptor = os.open(directory, os.O_RDONLY | os.O_DIRECTORY)
        try:
            os.fsync(descriptor)
        finally:
            os.close(descriptor)


def _first_ready(admins: list[str]) -> str:
    """The first of these admin addresses whose node is ready. Raises Unusable if none becomes so."""
    deadline = time.monotonic() + _PATIENCE_S
    while True:
        reasons = []
        for admin in admins:
            try:
                download(admin, "/readyz")
            except (AdminError, OSError, ValueError) as error:
                reasons.append(f"\n  {without_password(admin)}: {error}")
            else:
                return admin
        if time.monotonic() > deadline:
            raise Unusable(
                "this node has to join the cluster, but no other node is ready; check that they run, and "
                "that they have the same secret and cluster_id; if they were all removed, set join to the "
                f"admin address of another node{''.join(reasons)}"
            )
        time.sleep(_ASK_AGAIN_S)
