"""Decides whether one order of a key's commands explains their replies, and keeps each client's order."""

import math
from dataclasses import dataclass
from functools import cache

NIL = b"$-1\r\n"
_UNCHANGED = (b"-TRYAGAIN", b"-CLUSTERDOWN", b"-BUSY", b"-DISKFULL")


@dataclass(eq=False)
class Use:
    """What a command does to one key.

    kind   the command, with K for the key and V for the value
    began  the number of the event that sent it; ended: of the one that brought its reply
    """

    client: str
    kind: str
    key: str
    value: str
    began: int
    ended: float = math.inf
    reply: bytes = b"-UNKNOWN"

    @property
    def line(self):
        return " ".join({"K": self.key, "V": self.value}.get(one, one) for one in self.kind.split())

    @property
    def is_certain(self):
        return not self.reply.startswith(b"-UNKNOWN")

    def precedes(self, other):
        """A command with an unknown outcome may take effect at any later time."""
        moment = self.began if self.client == other.client else self.ended
        return self.is_certain and moment < other.began

    def run(self, old):
        """(the key's new content, the reply). The content is a tuple of elements or appended pieces."""
        new = (self.value,)
        return {
            "GET K": (old, _bulk(old)),
            "DEL K": ((), b":%d\r\n" % bool(old)),
            "GETDEL K": ((), _bulk(old)),
            "GETSET K V": (new, _bulk(old)),
            "SET K V NX GET": (old or new, _bulk(old)),
            "SET K V XX GET": (old and new, _bulk(old)),
            "APPEND K V": (old + new, b":%d\r\n" % len("".join(old + new))),
            "LINDEX K 0": (old, _bulk(old[:1])),
            "LPOP K": (old[1:], _bulk(old[:1])),
            "RPUSH K V": (old + new, b":%d\r\n" % len(old + new)),
            "RPUSHX K V": (old and old + new, b":%d\r\n" % len(old and old + new)),
        }[self.kind]


def _bulk(pieces):
    text = "".join(pieces).encode()
    return b"$%d\r\n%b\r\n" % (len(text), text) if text else NIL


def has_order(uses):
    """Whether these uses of one key, which did not exist before, are linearizable."""
    uses = [use for use in uses if not use.reply.startswith(_UNCHANGED)]
    earlier = {use: {other for other in uses if other.precedes(use)} for use in uses}
    certain = {use for use in uses if use.is_certain}

    @cache
    def can_finish(done, content):
        if certain <= done:
            return True
        for use in uses:
            if use not in done and earlier[use] <= done:
                after, reply = use.run(content)
                fits = reply == use.reply if use.is_certain else after != content
                if fits and can_finish(done | {use}, after):
                    return True
        return False

    return can_finish(frozenset(), ())
