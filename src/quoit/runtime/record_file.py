"""`record.json` in a data directory: this node's copy of the cluster's record (cluster/state.py). With it, a
node knows the cluster after a restart, even before the meta shard has a leader. A node that has lost the file
gets the record from its peers.

Only a node that has opened its log creates the file, so it also proves that there was a log (alone.py)."""

import msgspec

from quoit.base.errors import Corruption
from quoit.base.seams import Disk
from quoit.cluster.state import ClusterState
from quoit.storage.kept_file import KeptFile

__all__ = ["RECORD_FILE", "read_record", "write_record"]


def _decode(data: bytes) -> ClusterState:
    try:
        return msgspec.json.decode(data, type=ClusterState)
    except msgspec.MsgspecError as error:
        raise Corruption(
            f"{RECORD_FILE.name} cannot be read: {error}; remove it, and the other nodes will send it again"
        ) from None


RECORD_FILE = KeptFile("record.json", _decode)


def read_record(disk: Disk) -> ClusterState | None:
    """The copy in the directory, or None if there is none yet. Raises Corruption if it cannot be read."""
    return RECORD_FILE.read(disk)


def write_record(disk: Disk, state: ClusterState) -> None:
    """Replace the file atomically and durably."""
    RECORD_FILE.write(disk, msgspec.json.format(msgspec.json.encode(state), indent=1))
