"""Log entries that a newer release wrote. A replica that skipped them would have other data than the rest.

The cluster's level (cluster/levels.py) keeps newer releases from writing such entries while this node is a
member. If one arrives nevertheless, the node has to stop. Its data and its log stay as they are, and a newer
release continues from there.

The data of most entries are a msgpack array, and newer releases add fields at its end. This release may
ignore a field that has its default, which is always something empty.
"""

import msgspec

from quoit.base.errors import BadRequest
from quoit.base.words import shard_text
from quoit.quorum.agreement import Entry

__all__ = ["require_known", "written_by_newer"]

_ARRAY = 0x90
"""The first byte of a msgpack array with fewer than 16 elements is this plus their number."""


def written_by_newer(shard: int, entry: Entry) -> BadRequest:
    """The error for an entry that this release does not understand."""
    return BadRequest(
        f"a newer release of quoit wrote entry {entry.index} of {shard_text(shard)} (kind {entry.kind}), "
        "and this release cannot read it: upgrade this node. Its data are unharmed"
    )


def require_known(shard: int, entry: Entry, fields: int) -> None:
    """Raise BadRequest if the entry's array has a value after the first `fields` ones that is not empty."""
    data = entry.data
    if not data or _ARRAY <= data[0] <= _ARRAY + fields:
        return
    try:
        values = msgspec.msgpack.decode(data)
    except msgspec.MsgspecError:
        return  # It is damaged, which is for its decoder to say.
    if isinstance(values, list) and any(values[fields:]):
        raise written_by_newer(shard, entry)
