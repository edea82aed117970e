"""Snapshots, for a follower that needs entries which the leader's log no longer has (Raft section 7).

The node moves the data. The core decides who needs a snapshot (`SharedCore.offered` on the follower's
side), and what it does to the log.
"""

from quoit.base.check import invariant
from quoit.base.ids import Index, NodeId, Term
from quoit.quorum.agreement import SnapshotMeta
from quoit.quorum.core import SharedCore
from quoit.quorum.progress import Mode, Progress

__all__ = ["ended", "install", "want"]


def want(core: SharedCore, peer: NodeId, progress: Progress) -> None:
    """Leader: ask the node to send `peer` a snapshot. Until that ends, nothing else is sent to it."""
    progress.need_snapshot()
    core.trace("snapshot_wanted", node=core.id, term=core.term, follower=peer)
    core.snapshot_wanted.append(peer)
    core.wake()


def ended(core: SharedCore, peer: NodeId, index: Index, ok: bool) -> bool:
    """Leader: the node's transfer of the snapshot at `index` has ended. Return whether to send the entries
    after it now. After a failure, the answer to the next heartbeat starts a new attempt."""
    progress = core.progress.get(peer)
    if progress is None or progress.mode is not Mode.SNAPSHOT:
        return False
    progress.snapshot_ended(index if ok else 0)
    progress.probing = not ok
    return ok


def install(core: SharedCore, sender: NodeId, term: Term, meta: SnapshotMeta, now_us: int) -> None:
    """Follower: the node has the snapshot's data, so everything up to meta.index is applied."""
    current = core.follow(sender, term, now_us)
    if not core.incomplete and not (current and meta.index > core.commit_index):
        return
    log = core.log
    # Beginning the log again before its start would discard entries that this replica has acknowledged.
    start = log.compacted_index
    invariant(meta.index >= start, "snapshot older than the log", index=meta.index, start=start)
    core.trace("snapshot_installed", node=core.id, term=core.term, index=meta.index)
    if log.term(meta.index) != meta.term:
        log.reset(meta.index, meta.term)
        core.handed_index = meta.index
        core.stable_index = 0  # The new start of the log is not durable yet.
        core.snapshot = meta
    # Otherwise the log already has that entry. The entries after it may have been acknowledged, so they stay
    # (Raft figure 13, step 6).
    core.restore_members(meta)
    core.applied_index = core.applying_index = meta.index
    core.incomplete = False
    core.arriving_index = None
    core.copied_index = log.last_index
    core.commit_to(meta.index)
    core.wake()
