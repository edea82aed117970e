"""Keeps a member that has lost its disk from creating an empty store at its old address.

Such a node has the settings of a single node, because it knew its cluster only from its directory. Programs
would take the new store for the cluster. The other members still try to connect to the address, so a node
listens for them before it creates a store.

It cannot authenticate them, because the secret may have been in the lost directory. So whoever reaches the
peer port can keep a new store from being created, or that of a `file:` client from being served for the first
time. A caller cannot keep any other store from starting.
"""

import selectors
import socket
import time
from collections.abc import Iterable, Sequence
from contextlib import ExitStack, suppress
from pathlib import Path
from typing import cast

from quoit.base.errors import PeerFault, QuoitError
from quoit.cli.config import ServeConfig, is_exposed, parse_peer
from quoit.cli.listening import Unusable, bind_ports, close_all, known_cluster
from quoit.node.rollback_guard import RESTORED
from quoit.runtime.disk import PatientDisk
from quoit.runtime.former_peers import has_log, has_served
from quoit.runtime.nodes_file import ClusterView
from quoit.runtime.paths import may_exist
from quoit.runtime.ports import Sockets
from quoit.runtime.record_file import RECORD_FILE
from quoit.runtime.transport import BACKOFF_MAX_S, HANDSHAKE_S, TLS_START
from quoit.storage.identity import IDENTITY_FILE
from quoit.wire import handshake
from quoit.wire.frames import FrameReader

__all__ = [
    "check_empty", "check_file_store", "check_joiner", "check_no_file_store", "check_still_there",
    "has_data", "is_used",
]  # fmt: skip

_MARGIN_S = 0.3
_CALLERS_MAX = 64


def check_empty(nodes: Sequence[ServeConfig], data_dir: str, sockets: Sockets) -> bool:
    """Raise Unusable if these nodes of one machine would create a store in `data_dir`, and must not.
    `sockets` are their ports that are already open. Returns whether they may serve a store that a `file:`
    client has created, or creates before they have the directory's lock."""
    first = nodes[0]
    if first.if_empty == "create":
        return True
    if _has_store(nodes):
        # `join` does not prevent this, because a node with data and a list of peers does not join.
        return check_file_store(nodes, data_dir, sockets)
    if first.join:
        return False
    if first.if_empty == "refuse":
        raise Unusable(
            f"{data_dir} has no data, and if_empty is refuse, so no store was created."
            + _advice(first, "To create a new store")
        )
    # Other founders refuse an emptied directory themselves (node/rollback_guard.py).
    if first.auto_join or _lists_others(nodes):
        return False
    if caller := _listen(nodes, sockets):
        raise Unusable(
            f"{data_dir} has no data, but {caller} expects a member of its cluster at this address. "
            "Programs would take an empty store for that cluster, so none was created."
            + _advice(first, "To create a new store all the same")
        )
    return True


def check_file_store(nodes: Sequence[ServeConfig], data_dir: str, sockets: Sockets) -> bool:
    """Raise Unusable if the first of these nodes has the store of a `file:` client, and members of a cluster
    look for them. Returns whether it may serve such a store."""
    first = nodes[0]
    place = Path(first.data_dir)
    if first.if_empty == "create":
        return True
    # A restored or copied store may lack the log of a client's server, until a client opens it.
    had_no_ports = False
    with suppress(QuoitError, OSError):  # The node reports that when it opens the directory.
        had_no_ports = _has_no_ports(known_cluster(place))
    if not _is_of_a_file_client(place):
        return had_no_ports
    if caller := _listen(nodes, sockets):
        raise Unusable(
            f"{data_dir} has only a store that a file: client has created, but {caller} expects a "
            "member of its cluster at this address. Programs would take this store for that cluster, "
            "so it is not served. Stop the programs that open the directory, and move its files away."
            + _advice(first, "To serve this store all the same")
        )
    return True


def check_joiner(worker: ServeConfig) -> None:
    """Raise Unusable if this worker, which may only join or has no peers, would create a store. Its
    supervisor restarts it with the same flags after its directory has vanished."""
    if not (worker.join or has_data(worker)):
        raise Unusable(
            f"{worker.data_dir} has no data, but this worker was a member of a cluster, so no store was "
            "created. Bring the directory back, or decommission the worker "
            "(docs/how-to/change-a-cluster.md#use-more-cores)"
        )


def check_still_there(node: ServeConfig, place: Path) -> None:
    """Raise Unusable if the data with which this node passed the other checks are gone from `place`."""
    if not is_used(place):
        raise Unusable(
            f"the data in {node.data_dir} were deleted or moved during the start, so no store was created; "
            "bring the directory back"
        )


def check_no_file_store(node: ServeConfig, place: Path) -> None:
    """Raise Unusable if a `file:` client has created a store in `place`. This is for a node that has not
    listened for the others, because its directory was empty or had its own data."""
    if _is_of_a_file_client(place):
        raise Unusable(
            f"another process has created a store in {node.data_dir} during the start, so it is not served; "
            "if the disk is not mounted or data_dir is wrong, correct that, and start the node again"
        )


def _lists_others(nodes: Sequence[ServeConfig]) -> bool:
    """Whether `peers` has a node that is none of these."""
    own = {node.node_id or 1 for node in nodes}
    return any(parse_peer(peer).id not in own for peer in nodes[0].peers)


def _advice(node: ServeConfig, otherwise: str) -> str:
    first = "\n  If the disk is not mounted or data_dir is wrong, correct that.\n  If the data are lost,"
    if node.auto_join:  # A listed node ignores `join` until the others have refused it.
        return f"{first} or the cluster is new, start the node once with --if-empty check"
    return (
        f"{first} replace the node (docs/how-to/change-a-cluster.md).\n"
        "    That needs a majority of the nodes with their data.\n"
        "    1. Run `quoit settings rebalance off`.\n"
        "    2. Remove node_id and peers from its settings; set its ports and zone there instead.\n"
        "    3. Run `quoit serve --join ANY_NODE`.\n"
        "       If ANY_NODE is on another machine, get a token there with `quoit node token`.\n"
        "    4. Run `quoit node decommission OLD_NODE` and `quoit settings rebalance on`.\n"
        f"  {otherwise}: --if-empty create"
    )


def has_data(node: ServeConfig) -> bool:
    """Whether the directory belongs to a node that has run, or has got its number from a cluster."""
    return is_used(Path(node.data_dir))


def _has_store(nodes: Sequence[ServeConfig]) -> bool:
    """Whether these nodes of one machine have data. Beside an empty worker, a founder that has only waited
    does not count, because they would create a store together."""
    used = [node for node in nodes if has_data(node)]
    return len(used) == len(nodes) or not all(map(_has_only_waited, used))


def _has_only_waited(node: ServeConfig) -> bool:
    """Whether the directory is that of a founder whose cluster has not begun. A start leaves such a directory
    in the place of a lost one."""
    place = Path(node.data_dir)
    with suppress(QuoitError, OSError):  # The node reports that when it opens the directory.
        if not may_exist(place / RECORD_FILE.name) and (view := known_cluster(place)):
            return view.own in view.founders and not has_served(place)
    return False


def is_used(place: Path) -> bool:
    """Like `has_data`, for a directory."""
    return may_exist(place / "node.json") or may_exist(place / "nodes.json") or has_log(place)


def _is_of_a_file_client(place: Path) -> bool:
    """Whether the server of `file:`, which has no ports, has created the store, and nothing else has served
    it. A client cannot tell the empty directory of a member from a new one."""
    if not (may_exist(place / "server.log") and is_used(place)):
        return False
    with suppress(QuoitError):  # The node reports that when it opens the directory.
        stored = IDENTITY_FILE.read(PatientDisk(str(place)))
        if stored and (stored.directory > RESTORED or stored.identity.node_id != 1):
            return False
    # That server may still be creating the store. It writes the log after the list of nodes.
    is_unfinished = not has_log(place)
    view = known_cluster(place)
    return is_unfinished if view is None else _has_no_ports(view)


def _has_no_ports(view: ClusterView | None) -> bool:
    return view is not None and [one.peer_port for one in view.nodes] == [0]


def _listen(nodes: Sequence[ServeConfig], sockets: Sockets) -> str:
    """Describes a node that tries to reach one of these nodes; "" if none does."""
    with ExitStack() as stack:
        ports: list[socket.socket] = []
        for node in nodes:
            if not (opened := sockets):
                opened = bind_ports(node, ("resp_port", "admin_port", "peer_port"))[1]
                stack.callback(close_all, opened)
            ports += opened[node.peer_port]
        # If the address has only just appeared, an attempt from before may have to time out first.
        seconds = HANDSHAKE_S if is_exposed(nodes[0]) else BACKOFF_MAX_S
        return _caller(ports, seconds + _MARGIN_S)


def _caller(ports: Iterable[socket.socket], seconds: float) -> str:
    """Describes the first node that connects to one of these sockets in this time; "" if none does."""
    end_s = time.monotonic() + seconds
    callers: dict[socket.socket, tuple[str, FrameReader]] = {}
    with selectors.DefaultSelector() as selector, ExitStack() as stack:
        for port in ports:
            port.setblocking(False)
            selector.register(port, selectors.EVENT_READ)

        def drop(one: socket.socket) -> None:
            selector.unregister(one)
            del callers[one]
            one.close()

        @stack.callback
        def drop_all() -> None:
            for one in list(callers):
                drop(one)

        while (left_s := end_s - time.monotonic()) > 0:
            # One at a time, because accepting a connection may close another one.
            for key, _ in selector.select(left_s)[-1:]:
                ready = cast(socket.socket, key.fileobj)
                if ready in callers:
                    if (who := _read(ready, *callers[ready])) is None:
                        drop(ready)
                    elif who:
                        return who
                    continue
                if len(callers) >= _CALLERS_MAX:
                    drop(next(iter(callers)))
                with suppress(OSError):
                    one, address = ready.accept()
                    callers[one] = address[0], FrameReader(handshake.HELLO_BYTES_MAX)
                    selector.register(one, selectors.EVENT_READ)
    return ""


def _read(connection: socket.socket, host: str, reader: FrameReader) -> str | None:
    """Describes the node at the other end; "" if more bytes are needed, and None if it is no node."""
    try:
        data = connection.recv(handshake.HELLO_BYTES_MAX, socket.MSG_DONTWAIT)
        if (bytes(reader.buffer) + data).startswith(TLS_START):
            return f"a node on {host}"
        for payload in reader.feed(data, 1):
            hello = handshake.decode(payload)
            return f"node {hello.sender} on {host}" if isinstance(hello, handshake.Hello) else None
    except (OSError, PeerFault):
        return None
    return "" if data else None
