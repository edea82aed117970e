"""Mutants of the feed of changes that the simulator's consumers expose."""

from tests.mutants.patch import Mutant

__all__ = ["CONSUMER_MUTANTS"]

_READER = "quoit.node.services.feed_reader"
_SCENARIO = "changes-through-everything"

CONSUMER_MUTANTS = [
    Mutant(
        id="xFeedTwice",
        what="a consumer that changes its node gets its last change again",
        module=_READER,
        function="FeedReader._collect",
        old="if effects.moment < after[0]:",
        new="after = (after[0], after[1] - 1)\n        if effects.moment < after[0]:",
        checks="FEED",
        scenario=_SCENARIO,
    ),
    Mutant(
        id="xFeedOrder",
        what="the feed hands out changes in the order in which it has read them",
        module=_READER,
        function="FeedReader._read_parts",
        old="    self.found.sort(key=lambda change: change.place)\n    return",
        new="    return",
        checks="FEED",
        scenario=_SCENARIO,
    ),
    Mutant(
        id="xFeedMerge",
        what="a consumer that begins before a merge misses the changes of the shard that has ended",
        module=_READER,
        function="FeedReader._seek",
        old="giver in live[shard].taken",
        new="giver not in live[shard].taken",
        checks="FEED",
        scenario=_SCENARIO,
    ),
]
