"""Checks the sizes of what nodes send.

No frame may be larger than its receiver accepts. While the connection to a peer is busy, replies must
wait at the node. They would otherwise fill the queue to the peer, and the connection would be cut for
everybody.
"""

from quoit.base import limits

__all__ = ["FlowChecker"]


class FlowChecker:
    """Follows all connections between nodes.

    replies  (sender, receiver) -> bytes of replies sent since the connection became busy, or turned over
    """

    def __init__(self) -> None:
        self.replies: dict[tuple[int, int], int] = {}

    def busy(self, sender: int, receiver: int, busy: bool) -> None:
        """The connection became busy or turned over, or it ceased to be busy."""
        if busy:
            self.replies[sender, receiver] = 0
        else:
            self.replies.pop((sender, receiver), None)

    def sends(
        self, sender: int, receiver: int, payload: bytes, replies: list[tuple[int, bytes]]
    ) -> str:
        """What is wrong with this frame, or ""."""
        if len(payload) > limits.FRAME_BYTES_MAX:
            return (
                f"node {sender} sends {len(payload)} bytes in one frame, which node {receiver} refuses: "
                f"at most {limits.FRAME_BYTES_MAX}"
            )
        sent = self.replies.get((sender, receiver))
        if sent is None:
            return ""
        sent += sum(len(reply) for _, reply in replies)
        self.replies[sender, receiver] = sent
        # The turn in which the connection became busy may finish, and its last reply may exceed the limit.
        most = limits.REPLIES_TURN_BYTES_MAX + limits.FRAME_BYTES_SOFT
        if sent > most:
            return f"node {sender} sent {sent} bytes of replies on its busy connection to node {receiver}"
        return ""
