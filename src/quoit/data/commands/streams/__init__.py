"""Commands on streams. collections/stream.py stores them.

ids.py      how commands and replies write IDs
entries.py  XADD, XTRIM, XDEL, XSETID
reading.py  XLEN, XRANGE, XREVRANGE, XREAD
groups.py   consumer groups
info.py     XINFO
"""

from quoit.data.commands.streams import entries, groups, info, reading
from quoit.data.commands.streams.reading import FEED_NAME

__all__ = ["FEED_NAME", "entries", "groups", "info", "reading"]
