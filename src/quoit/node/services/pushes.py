"""Makes the commands that put back what a blocking pop has taken, from its reply (returning.py)."""

from quoit.base import limits
from quoit.data.table import COMMANDS, keys_of

__all__ = ["WORD_BYTES", "in_parts", "push_for"]

WORD_BYTES = 4
"""About what an element or a score takes in a page besides its text."""


def push_for(pop: list[bytes], reply: bytes) -> list[bytes]:
    """The command that puts back what a blocking command has taken. Raises ValueError if the reply is not
    that of such a command."""
    name = pop[0].upper()
    key, *taken = _strings(reply)
    if not taken or key not in keys_of(COMMANDS[name], pop):
        raise ValueError("the reply has no elements of these keys")
    if name.startswith(b"BZ"):
        pairs = zip(taken[::2], taken[1::2], strict=True)
        # A member that somebody has added again meanwhile keeps its new score.
        return [b"ZADD", key, b"NX", *(word for member, score in pairs for word in (score, member))]
    left = name == b"BLPOP" or (name == b"BLMPOP" and pop[3 + int(pop[2])].upper() == b"LEFT")
    return [b"LPUSH" if left else b"RPUSH", key, *reversed(taken)]


def in_parts(push: list[bytes]) -> list[list[bytes]]:
    """Pushes that together do the same as this one, and each fit into an entry of the log. Other clients can
    write between them, so a push that surely fits stays whole."""
    # A sorted set stores each member twice: by name and by score.
    first, step, copies = (3, 2, 2) if push[0] == b"ZADD" else (2, 1, 1)

    def size_of(words: list[bytes]) -> int:
        return copies * (sum(map(len, words)) + WORD_BYTES * len(words))

    if size_of(push) <= limits.ENTRY_BYTES_MAX // 2:
        return [push]
    parts: list[list[bytes]] = []
    room = 0
    for at in range(first, len(push), step):
        element = push[at : at + step]
        size = size_of(element)
        if size > room:
            parts.append(push[:first])
            room = limits.ENTRY_BYTES_MAX // 8
        parts[-1] += element
        room -= size
    return parts


def _strings(reply: bytes) -> list[bytes]:
    """All strings and scores in a reply, however deep in its arrays. Raises ValueError for anything else."""
    found = []
    at = 0
    while at < len(reply):
        end = reply.index(b"\r\n", at)
        kind, head = reply[at : at + 1], reply[at + 1 : end]
        at = end + 2
        if kind == b"$" and head.isdigit():
            found.append(reply[at : at + int(head)])
            at += int(head) + 2
        elif kind == b",":
            found.append(head)
        elif kind != b"*":
            raise ValueError("no pop returns this type")
    return found
