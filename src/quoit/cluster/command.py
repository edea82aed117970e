"""The internal command that changes the cluster's record.

The meta shard's leader runs it in a batch like any other command, so forwarding, replication and unknown
outcomes work as for every write. Clients cannot send it, because it is not in their table of commands.
"""

import msgspec

from quoit.base.slots import META_DB
from quoit.cluster.changes import NotYet, Refused, decode_change
from quoit.cluster.rules import change_cluster, number_of
from quoit.cluster.state import ClusterState, decode_cluster, encode_cluster
from quoit.data.errors import CommandError
from quoit.data.keys import physical_key
from quoit.data.record import STRING, decode_record
from quoit.data.table import INTERNAL, Context, Spec
from quoit.data.view import View
from quoit.wire import resp

__all__ = ["CHANGE", "RECORD_KEY", "REFUSED", "change_result", "record_in"]

_KEY = b"cluster"
RECORD_KEY = physical_key(META_DB, _KEY)
"""The engine's key of the record."""
REFUSED = b"-REFUSED "


def _change(view: View, args: list[bytes], context: Context) -> bytes:
    raw = view.get_string(META_DB, _KEY)
    state = decode_cluster(raw) if raw is not None else ClusterState()
    try:
        change = decode_change(args[1])
        after = change_cluster(state, change, view.now_ms)
    except NotYet as not_yet:
        raise CommandError(f"NOTYET {not_yet}") from None
    except (Refused, msgspec.MsgspecError) as error:
        raise CommandError(f"REFUSED {error}") from None
    if after is not state:
        view.put(META_DB, _KEY, STRING, encode_cluster(after))
    return resp.bulk(b"%d %d" % (after.version, number_of(after, change)))


CHANGE = Spec(name="META.CHANGE", arity=2, write=True, first_key=0, handler=_change)
"""META.CHANGE change -> "version id": the version of the record after it, and the id of the node that
joined, or 0."""
INTERNAL[b"META.CHANGE"] = CHANGE


def change_result(reply: bytes) -> tuple[int, int]:
    """The two numbers in the reply of `CHANGE`: the version, and the id of the node that joined, or 0."""
    version, number = reply.split(b"\r\n")[1].split()
    return int(version), int(number)


def record_in(raw: bytes | None) -> bytes | None:
    """The encoded ClusterState in a value of the engine."""
    return decode_record(raw).payload if raw is not None else None
