"""Checks that nodes claim only what is on disk.

The watcher reports each log write after its sync, so the checker knows what every node would still have
after a power cut. It checks:

 * votes, and the terms of replies: the sender's disk has that term and that vote;
 * acknowledged entries: the sender's disk has an entry at that index;
 * committed entries: when an entry is first applied, the disks of a quorum have it, with the same term;
 * sound replicas: one whose disk had an entry when that was committed has it whenever it is not damaged.
   Otherwise it could elect a leader without the entry, which few runs would get as far as showing.
"""

from typing import Any

from quoit.raft import messages as m
from quoit.storage.api import ShardUpdate

__all__ = ["PromiseChecker"]


class _Disk:
    """The part of one shard's log that is on the disk of one node.

    term, vote  the durable term and vote
    base        the engine has durably applied the entries up to here; the log may lack them
    last        the last index of the log
    terms       index -> term of each entry in the log
    owed        index -> term of each entry that the log had before it was damaged. The node has acknowledged
                these entries, so they still count for quorums. This is safe because a damaged replica does
                not vote until it has all of them again
    """

    def __init__(self) -> None:
        self.term = 0
        self.vote = 0
        self.base = 0
        self.last = 0
        self.terms: dict[int, int] = {}
        self.owed: dict[int, int] = {}


class PromiseChecker:
    """Knows what every node has on disk, as reported by the watcher.

    disks    (node, shard) -> its log
    counted  (node, shard) -> the newest committed entry for whose quorum the node may have counted
    """

    def __init__(self) -> None:
        self.disks: dict[tuple[int, int], _Disk] = {}
        self.counted: dict[tuple[int, int], int] = {}

    def disk(self, node: int, shard: int) -> _Disk:
        """The part of the shard's log that is on the node's disk."""
        return self.disks.setdefault((node, shard), _Disk())

    def recovered(
        self,
        node: int,
        shard: int,
        hard_state: tuple[int, int],
        base: tuple[int, int],
        entries: list[Any],
        *,
        damaged: bool = False,
    ) -> None:
        """A node has started and recovered this (term, vote) and these entries after `base`."""
        old = self.disk(node, shard)
        disk = self.disks[node, shard] = _Disk()
        if damaged:
            disk.owed = {**old.owed, **old.terms}
        disk.term, disk.vote = hard_state
        disk.base = disk.last = base[0]
        for index, term in _places(entries):
            disk.terms[index] = term
            disk.last = index

    def synced(self, node: int, updates: list[ShardUpdate]) -> None:
        """A node's log write has become durable."""
        for update in updates:
            disk = self.disk(node, update.shard)
            if update.reset is not None:
                disk.base = disk.last = update.reset.index
                disk.terms = {}
            if update.hard_state is not None:
                disk.term, disk.vote = update.hard_state.term, update.hard_state.vote
            if update.entries:
                for index in range(update.entries[0].index, disk.last + 1):
                    disk.terms.pop(index, None)
                for entry in update.entries:
                    disk.terms[entry.index] = entry.term
                disk.last = update.entries[-1].index
            if update.healed:
                disk.owed = {}
            if update.compacted is not None:
                disk.base = max(disk.base, update.compacted[0])

    def sends(self, sender: int, receiver: int, shard: int, message: Any) -> str:
        """What is wrong with this message, or ""."""
        disk = self.disk(sender, shard)
        kind = type(message)
        if kind is m.RequestVote:
            if (disk.term, disk.vote) != (message.term, sender) and disk.term <= message.term:
                return (
                    f"node {sender} asks for votes in term {message.term} before its own is durable"
                )
        elif kind is m.RequestVoteReply and message.granted:
            if disk.term == message.term and disk.vote == receiver:
                return ""
            if disk.term <= message.term:
                return f"node {sender} votes for {receiver} in term {message.term}, not durably"
        elif kind in (m.AppendEntriesReply, m.InstallSnapshotReply, m.HeartbeatReply):
            if message.term > disk.term:
                return f"node {sender} answers in term {message.term}, which is not durable"
            # The write that made a newer term durable may also have replaced entries of the older one.
            current = message.term == disk.term and kind is m.AppendEntriesReply
            if current and message.ok and message.match_index > disk.last:
                return (
                    f"node {sender} acknowledges entry {message.match_index} of shard {shard}; "
                    f"its disk ends at {disk.last}"
                )
        return ""

    def commits(
        self, shard: int, index: int, term: int, voters: tuple[int, ...], quorum: int
    ) -> str:
        """An entry is applied for the first time anywhere. Returns the problem, or ""."""
        holders, debtors = [], []
        for node in voters:
            disk = self.disk(node, shard)
            if index <= disk.base or disk.terms.get(index) == term:
                holders.append(node)
            elif disk.owed.get(index) == term:
                debtors.append(node)
        if len(holders) < quorum:
            holders += debtors
        if len(holders) >= quorum:
            for node in holders:
                self.counted[node, shard] = index
            return ""
        return (
            f"entry {index} of term {term} of shard {shard} is applied, but only the disks of nodes "
            f"{holders} hold it"
        )

    def is_sound(self, node: int, shard: int, last_index: int) -> str:
        """A replica whose log ends here is not damaged. Returns the problem, or ""."""
        counted = self.counted.get((node, shard), 0)
        if last_index >= counted:
            return ""
        return (
            f"node {node} has counted for entry {counted} of shard {shard}, but may vote with a log that "
            f"ends at {last_index}"
        )


def _places(entries: list[Any]) -> list[tuple[int, int]]:
    return [entry if type(entry) is tuple else (entry.index, entry.term) for entry in entries]
