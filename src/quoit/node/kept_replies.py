"""Keeps the newest small replies to a peer's commands, to send them again after a broken connection.

A node forwards commands on one connection and gets the replies on another. If only that other one breaks, the
node notices nothing, and would wait in vain for what was lost. So the leader's node sends the replies of the
last seconds again. The ids of requests are never reused, and a node ignores replies that it does not expect.

Parts of large replies are not kept: a reply with a missing part would look complete.
"""

from collections import deque

from quoit.base import limits
from quoit.node.frames import Frame

__all__ = ["KEEP_US", "KeptReplies"]

KEEP_US = limits.COMMAND_US
"""After this time, the peer waits for no reply any more."""


class KeptReplies:
    """The newest replies and refusals for one peer.

    _turns  (time, replies, refusals) of each turn, oldest first
    _count  how many replies and refusals these are
    """

    __slots__ = ("_count", "_turns")

    def __init__(self) -> None:
        self._turns: deque[tuple[int, list[tuple[int, bytes]], list[tuple[int, int]]]] = deque()
        self._count = 0

    def add(self, frame: Frame, size: int, now_us: int) -> None:
        """Keep what is small in the frame, whose encoded size is `size`."""
        replies, refused = frame.replies, frame.refused
        if size > len(replies) * limits.REPLY_BYTES_SMALL:
            # Otherwise they are small on average, which is enough to limit the memory.
            replies = [reply for reply in replies if _is_small(reply)]
        turns = self._turns
        turns.append((now_us, replies, refused))
        self._count += len(replies) + len(refused)
        while turns and (turns[0][0] < now_us - KEEP_US or self._count > limits.KEPT_REPLIES_MAX):
            _, replies, refused = turns.popleft()
            self._count -= len(replies) + len(refused)

    def is_outdated(self, now_us: int) -> bool:
        """Whether the peer waits for none of these any more."""
        return not self._turns or self._turns[-1][0] < now_us - KEEP_US

    def newest(self, now_us: int) -> tuple[list[tuple[int, bytes]], list[tuple[int, int]]]:
        """The replies and refusals for which the peer may still wait."""
        turns = [turn for turn in self._turns if turn[0] >= now_us - KEEP_US]
        replies = [reply for _, replies, _ in turns for reply in replies if _is_small(reply)]
        return replies, [refusal for _, _, refused in turns for refusal in refused]


def _is_small(reply: tuple[int, bytes]) -> bool:
    """Whether it is a whole reply, and a small one."""
    return reply[0] > 0 and len(reply[1]) <= limits.REPLY_BYTES_SMALL
