"""Hashes, lists, sets, sorted sets, streams and large strings over a view.

A small collection is stored in its key's record. A large one stores its members in numbered pages of about
512 bytes (pages.py). Two structures find the right page: buckets.py by a member's hash, tree.py by rank or
order. A command opens a collection, changes it, and calls `save`.
"""

from quoit.data.collections.hash import Hash
from quoit.data.collections.list import List
from quoit.data.collections.map import Map
from quoit.data.collections.pages import Collection
from quoit.data.collections.sorted_set import SortedSet
from quoit.data.collections.stream import Stream
from quoit.data.collections.text import Text
from quoit.data.record import HASH, LIST, SET, SORTED_SET, STREAM, STRING
from quoit.data.view import View

__all__ = ["Hash", "List", "Map", "SortedSet", "Stream", "Text", "open_collection"]


def open_collection(view: View, db: int, key: bytes, type_: int) -> Collection:
    """The value of a key that has this type."""
    if type_ == SET:
        return Map(view, db, key, SET)
    classes = {HASH: Hash, LIST: List, SORTED_SET: SortedSet, STREAM: Stream, STRING: Text}
    return classes[type_](view, db, key)
