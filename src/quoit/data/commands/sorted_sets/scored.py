"""What the commands on sorted sets share: replies of members with scores, and storing a result."""

from quoit.data.collections import SortedSet
from quoit.data.collections.pages import INLINE_BYTES
from quoit.data.deadline import counted
from quoit.data.errors import BatchFull
from quoit.data.view import View
from quoit.wire import resp

__all__ = [
    "GROUP",
    "MEMBERS_PER_READ",
    "TO_MEMBER",
    "Scored",
    "members_reply",
    "scored_array",
    "scored_pair",
    "store",
]

GROUP = "sorted-set"
TO_MEMBER = "O(log N) with N the number of members"
MEMBERS_PER_READ = 32
"""Reading this many members in sequence takes about as long as finding one by its rank."""
_MEMBER_BYTES = 22
"""What the pages of a sorted set need at least for a member, besides two copies of its name."""

Scored = tuple[bytes, float]
"""A member with its score."""


def scored_array(view: View, found: list[Scored], proto: int) -> bytes:
    """A reply of members with scores: an array of pairs in RESP3, a flat array in RESP2. Raises Overdue,
    because formatting the scores takes much longer than reading them."""
    pairs = counted(found, view.spend)
    if proto == 3:
        return resp.array([scored_pair(member, score, proto) for member, score in pairs])
    return resp.array(
        [part for member, score in pairs for part in (resp.bulk(member), resp.double(score, proto))]
    )


def scored_pair(member: bytes, score: float, proto: int) -> bytes:
    """One member with its score, as an array of two."""
    return resp.array([resp.bulk(member), resp.double(score, proto)])


def members_reply(view: View, found: list[Scored], with_scores: bool, proto: int) -> bytes:
    """A reply of members, with or without their scores."""
    if with_scores:
        return scored_array(view, found, proto)
    return resp.bulk_array([member for member, _ in found])


def store(view: View, db: int, key: bytes, scores: dict[bytes, float]) -> bytes:
    """Replace a key by a sorted set, or only delete it if there are no members. Replies with their number.
    Raises BatchFull."""
    paged_bytes = 2 * sum(map(len, scores)) + _MEMBER_BYTES * len(scores)
    if paged_bytes > max(view.bytes_max, 2 * INLINE_BYTES):
        # Nothing could interrupt the building of millions of members.
        raise BatchFull
    view.delete(db, key)
    members = SortedSet(view, db, key)
    members.replace(scores)
    members.save()
    return resp.integer(len(members))
