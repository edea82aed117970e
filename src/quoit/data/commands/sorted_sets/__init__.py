"""Commands on sorted sets. Members are ordered by score, and members with equal scores by their bytes.

scored.py   replies of members with scores
members.py  single members: ZADD, ZSCORE, ZRANK and others
ranges.py   ranges of ranks, scores or names, and popping
unions.py   several sets at once
"""

from quoit.data.commands.sorted_sets import members, ranges, unions

__all__ = ["members", "ranges", "unions"]
