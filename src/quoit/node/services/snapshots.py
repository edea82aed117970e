"""Sends snapshots: a leader sends a shard's data to followers that have none, or that need entries which are
no longer in the log. snapshot_receiving.py is the other end.

Each follower of a shard gets one transfer (snapshot_sending.py), whose chunks arrive in order, one at a time.
If a chunk, an acknowledgement or the connection is lost, only one chunk has to be sent again. The receiver
keeps what it has and acknowledges a repeated chunk once more. If it no longer knows the transfer, because it
restarted or waited too long, the transfer ends and another begins.

Checksums cover each chunk with its position, and the data of all chunks so far.
"""

from itertools import chain, islice

import msgspec

from quoit.base import limits
from quoit.base.checksum import crc32c_extend
from quoit.base.seams import Clock
from quoit.node.config import NodeConfig
from quoit.node.links import Links
from quoit.node.service import Service, reader
from quoit.node.services.room import Room
from quoit.node.services.snapshot_receiving import IncomingSnapshots
from quoit.node.services.snapshot_sending import (
    HELD,
    INSTALLED,
    KEEP_US,
    RECORD_COST,
    REFUSED,
    SNAPSHOTS,
    TRANSFERS_MAX,
    Budget,
    Sending,
    SnapshotAck,
    SnapshotChunk,
    checksum_of,
)
from quoit.node.shards import Shards
from quoit.quorum.agreement import SnapshotMeta
from quoit.shard.replica import Replica
from quoit.shard.state import encode_state

__all__ = ["Copy", "Snapshots"]

_REFUSED_US = 1_000_000
"""How long to wait before a follower that refused the first chunk of a snapshot gets that of another one. It
has up to 1 MiB, and without a pause one would be sent for each heartbeat."""
_encode = msgspec.msgpack.Encoder().encode
_read = reader(SnapshotAck)


class Copy(msgspec.Struct, array_like=True):
    """What it has cost to give `node` a replica of the shard.

    sent  size of the keys, values and log entries that this node sent, including repeated chunks
    size  size of the shard's keys and values when the copy began; 0 until all of them were sent
    """

    shard: int
    node: int
    sent: int = 0
    size: int = 0


class Snapshots(Service):
    """The transfers that this node sends.

    sending    (shard, peer) -> the transfer
    queue      (shard, peer) -> the term in which the snapshot was requested; it waits until another transfer
               has ended, and while the peer's disk is full
    refused    (shard, peer) -> until when no other snapshot begins, because the follower refused the first
               chunk of the last one. Another shard there may still have the slots
    behind     (shard, peer) -> until when the log is kept for a follower that has its snapshot and needs the
               entries after it; later while it is connected and has room. Another transfer ends this only if
               the follower accepts it, because a request for a snapshot may arrive after the last one's end
    copies     (shard, peer) -> the cost of the peer's new replica since the cluster's current job began
    job        the number of that job, or 0 if none is running
    """

    number = SNAPSHOTS

    def __init__(
        self,
        config: NodeConfig,
        clock: Clock,
        links: Links,
        shards: Shards,
        room: Room,
        counters: dict[str, int],
        first_transfer: int,
    ) -> None:
        self.links = links
        self.shards = shards
        self.room = room
        self.counters = counters
        self.sending: dict[tuple[int, int], Sending] = {}
        self.queue: dict[tuple[int, int], int] = {}
        self.refused: dict[tuple[int, int], int] = {}
        self.behind: dict[tuple[int, int], int] = {}
        self.copies: dict[tuple[int, int], Copy] = {}
        self.job = 0
        self.next_transfer = first_transfer
        self.chunk_records = config.snapshot_chunk_records
        self.tail_bytes = config.log_tail_bytes
        self.budget = Budget(config.snapshot_bytes_per_s, clock.now_us())

    def serve(self, job: int, bytes_per_s: int) -> None:
        """Set the cluster's current job (0 if there is none), and how fast this node may send."""
        self.budget.bytes_per_s = bytes_per_s
        if job != self.job:
            self.job = job
            self.copies = {}
            self.shards.learner_bytes.clear()

    def costs(self) -> list[Copy]:
        """The costs of all copies of the current job so far."""
        learner_bytes = self.shards.learner_bytes
        for shard, peer in list(learner_bytes):
            self._copy(shard, peer).sent += learner_bytes.pop((shard, peer))
        return list(self.copies.values())

    def replica_changed(self, shard: int, now_us: int) -> None:
        """Send snapshots to the followers that need one. If the replica was removed, forget its transfers."""
        replica = self.shards.replicas.get(shard)
        if replica is None:
            for known in (self.sending, self.queue, self.refused, self.behind):
                for key in [key for key in known if key[0] == shard]:
                    del known[key]
            return
        wanted, replica.needs_snapshot = replica.needs_snapshot, []
        for peer in wanted:
            self.start(replica, peer, now_us)

    def start(self, replica: Replica, peer: int, now_us: int) -> None:
        """Send a snapshot to the follower `peer`, now or when another transfer has ended."""
        if not replica.core.is_leader:
            return  # It has lost its leadership since it asked. A chunk must not name another leader's term.
        key = (replica.id, peer)
        running = self.sending.get(key)
        if running is not None:
            core = replica.core
            if running.meta.index + 1 >= core.first_index:
                running.term = core.term
                return  # The running transfer is new enough, even if this node was elected again meanwhile.
            del self.sending[key]
            self._release_log(replica, peer)
        self.queue[key] = replica.core.term
        self._begin_next(now_us)

    def _begin_next(self, now_us: int) -> None:
        """Begin waiting transfers. Those to observers have a limit of their own, so that a slow observer
        cannot keep a voter waiting."""
        observers = self.links.observers
        for shard, peer in list(self.queue):
            active = [one for one in self.sending.values() if one.active]
            active = [one for one in active if (one.peer in observers) == (peer in observers)]
            if sum(one.peer not in self.room.full for one in active) >= TRANSFERS_MAX:
                if observers:
                    continue
                return
            if peer in self.room.full or now_us < self.refused.get((shard, peer), 0):
                continue
            self.refused.pop((shard, peer), None)
            term = self.queue.pop((shard, peer))
            replica = self.shards.replicas.get(shard)
            # The follower must have stored the term before its engine gets the data (SharedCore.may_apply).
            # Only its reply proves that, so a later leadership has to ask for the snapshot again.
            if replica is None or not replica.core.is_leader or replica.core.term != term:
                continue
            if peer in self.links.connected:
                self._begin(replica, peer, now_us)
            else:
                # Begun now, all of its transfers would move at once when it is back. It will ask again.
                replica.core.snapshot_done(peer, 0, False, now_us)

    def _begin(self, replica: Replica, peer: int, now_us: int) -> None:
        """Begin a transfer of the data as they are now."""
        state, core = replica.state, replica.core
        start = core.first_index - 1
        slots, items = (state.slot_low, state.slot_high), replica.records()
        if state.given is not None and self.shards.holdings.has_gift(replica):
            # Their new owner may not have these records yet, and the follower may have to offer them.
            slots, items = state.given[1:], chain(items, replica.given_records())
        self.next_transfer += 1
        self.counters["snapshots_sent"] += 1
        self.sending[replica.id, peer] = Sending(
            shard=replica.id,
            peer=peer,
            term=core.term,
            transfer=self.next_transfer,
            meta=SnapshotMeta(
                state.applied_index, state.applied_term, state.members or core.members
            ),
            log_start=(start, core.term_at(start) or 0),
            slots=slots,
            epoch=state.epoch,
            state=encode_state(state),
            items=items,
            ends_us=now_us + KEEP_US,
            connected=peer in self.links.connected,
        )
        replica.pending_snapshots.setdefault(peer, state.applied_index)
        self._send_ready(now_us)

    def _send_ready(self, now_us: int) -> None:
        """Send the next chunks of all transfers that are ready, in turn, as far as the budget allows.
        Those that are overdue do not wait for it."""
        for sending in list(self.sending.values()):
            may_send = self.budget.left() or sending.is_overdue(now_us)
            if may_send and sending.ready and sending.active:
                # Move this transfer to the end, so that the others get their turn.
                del self.sending[sending.shard, sending.peer]
                self.sending[sending.shard, sending.peer] = sending
                sending.take(self._make_next(sending), now_us)
                self._send(sending, now_us)

    def _make_next(self, sending: Sending) -> SnapshotChunk:
        items: list[tuple[bytes, bytes]] = []
        size = 0
        for pair in islice(sending.items, self.chunk_records):
            items.append(pair)
            size += len(pair[0]) + len(pair[1])
            if size >= limits.SNAPSHOT_CHUNK_BYTES:
                break
        data = _encode(items)
        sending.size += len(data)
        if not items:
            self._copy(sending.shard, sending.peer).size = sending.size
        sending.count = len(items)
        sending.records += len(items)
        sending.total = crc32c_extend(sending.total, data)
        number = sending.chunk.number + 1 if sending.chunk is not None else 0
        chunk = SnapshotChunk(
            sending.shard, sending.term, sending.transfer, number, sending.meta, sending.log_start,
            sending.slots, data, b"" if items else sending.state, sending.records, sending.total, 0,
            sending.epoch,
        )  # fmt: skip
        return msgspec.structs.replace(chunk, check=checksum_of(chunk))

    def _send(self, sending: Sending, now_us: int) -> None:
        chunk = sending.chunk
        if chunk is None:
            return
        sending.sent(now_us)
        counters = self.counters
        counters["snapshot_chunks"] += 1
        counters["snapshot_bytes"] += len(chunk.data)
        self._copy(sending.shard, sending.peer).sent += len(chunk.data)
        self.budget.spend(len(chunk.data) + len(chunk.state) + RECORD_COST * sending.count)
        self.links.send(sending.peer, IncomingSnapshots.number, chunk)

    def received(self, peer: int, payload: bytes, now_us: int) -> None:
        """A follower has acknowledged a chunk or refused the transfer."""
        ack: SnapshotAck = _read(payload)
        sending = self.sending.get((ack.shard, peer))
        if sending is None or sending.chunk is None:
            return
        if (ack.transfer, ack.number) != (sending.transfer, sending.chunk.number):
            return
        if ack.answer != HELD:
            if ack.answer == REFUSED and not ack.number:
                self.refused[ack.shard, peer] = now_us + _REFUSED_US
            self._end(sending, ok=ack.answer == INSTALLED, now_us=now_us)
            return
        sending.acknowledged(now_us)
        replica = self.shards.replicas.get(ack.shard)
        if self.behind.pop((ack.shard, peer), 0) and replica is not None:
            replica.pending_snapshots[peer] = sending.meta.index
        if sending.handed:
            self._begin_next(now_us)
        self._send_ready(now_us)

    def _end(self, sending: Sending, *, ok: bool, now_us: int) -> None:
        del self.sending[sending.shard, sending.peer]
        replica = self.shards.replicas.get(sending.shard)
        if replica is not None:
            if ok:
                self.behind[sending.shard, sending.peer] = now_us + KEEP_US
            else:
                self._release_log(replica, sending.peer)
            # The core may wait for a peer that is no member yet: with Paxos, until the change is applied.
            replica.core.snapshot_done(sending.peer, sending.meta.index, ok, now_us)
        self._begin_next(now_us)

    def _release_log(self, replica: Replica, peer: int) -> None:
        """No longer keep the log for `peer`, unless it gets a snapshot or catches up after one."""
        key = (replica.id, peer)
        if key not in self.sending and key not in self.behind:
            replica.pending_snapshots.pop(peer, None)

    def _is_wanted(self, shard: int, peer: int) -> bool:
        """Whether the peer is still a member, and no other node leads the shard. A leader often loses its
        leadership only for a moment. Its snapshots contain committed data, so they stay valid."""
        replica = self.shards.replicas.get(shard)
        if replica is None:
            return False
        core = replica.core
        return core.leader in (0, self.links.own) and peer in core.members.everyone

    @property
    def in_a_hurry(self) -> bool:
        """Each tick sends a part of the snapshots."""
        waiting = any(peer not in self.room.full for _, peer in self.queue)
        return bool(self.sending or waiting or self.behind)

    def tick(self, now_us: int) -> None:
        """End useless or stuck transfers, repeat overdue chunks, and send the next ones."""
        self.budget.refill(now_us)
        for sending in list(self.sending.values()):
            if now_us >= sending.ends_us:
                self._move_to_back(sending.peer)
            if now_us >= sending.ends_us or not self._is_wanted(sending.shard, sending.peer):
                self._end(sending, ok=False, now_us=now_us)
            elif sending.must_repeat(now_us):
                self._send(sending, now_us)
        if self.queue:
            self._begin_next(now_us)
        self._send_ready(now_us)
        if self.behind:
            self._end_catching_up(now_us)

    def _move_to_back(self, peer: int) -> None:
        """Let other peers have their turn first. If this one's disk hangs, each of its transfers would keep
        them waiting for KEEP_US."""
        for key in [key for key in self.queue if key[1] == peer]:
            self.queue[key] = self.queue.pop(key)

    def _end_catching_up(self, now_us: int) -> None:
        """No longer keep the log for followers that have caught up, have left, or have been away or full for
        long. The log of a copy can have gigabytes, and erasure waits for it."""
        for (shard, peer), until_us in list(self.behind.items()):
            replica = self.shards.replicas.get(shard)
            if replica is None:
                continue  # `replica_changed` will say so.
            if peer in self.links.connected and peer not in self.room.full:
                until_us = self.behind[shard, peer] = now_us + KEEP_US
            wanted = self._is_wanted(shard, peer)
            if not wanted or self._has_caught_up(replica, peer) or now_us >= until_us:
                del self.behind[shard, peer]
                self._release_log(replica, peer)

    def _has_caught_up(self, replica: Replica, peer: int) -> bool:
        """Whether the entries that the follower lacks are few, and fit easily into the tail that the log
        keeps for any connected follower."""
        core = replica.core
        lacking = core.commit_index - core.reached(peer)
        held = core.last_index - core.first_index + 1
        return core.keeps_up(peer) and 2 * lacking * core.log_bytes() <= self.tail_bytes * held

    def _copy(self, shard: int, peer: int) -> Copy:
        return self.copies.setdefault((shard, peer), Copy(shard, peer))

    def connection(self, peer: int, connected: bool, now_us: int) -> None:
        """Transfers to a disconnected peer wait, and others may run instead. When the peer is back, it gets
        the last chunk again."""
        for sending in list(self.sending.values()):
            if sending.peer == peer and sending.connected != connected:
                sending.connected = connected
                if connected:
                    self._send(sending, now_us)
        if connected:
            self._send_ready(now_us)
        else:
            self._begin_next(now_us)
