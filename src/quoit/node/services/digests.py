"""Compares the data of a shard's replicas from time to time.

Replicas that applied the same log should have the same data. A bug, or a bit that flips in memory before a
checksum covers it, can break that unnoticed (etcd issue 13766: etcd 3.5 diverged for months). So now and then
the leader proposes a DIGEST entry. Each replica that applies it computes a digest of its data at exactly that
index, a few records per tick, and the leader compares the digests.

A replica that differs from the majority stops its node, because its data must neither be served nor copied.
It first marks them as incomplete, so that it waits for a snapshot after the next start. If there are only
two replicas, nobody knows which is right. Then the follower stops, because clients have seen the leader's
data, but it keeps its own. So does a replica that stops although no majority of the voters is known to agree.
A snapshot repeats its sender's faults, so its receiver confirms nothing until all voters have agreed again.
Neither does a replica after a restart or a split, because it may have received one before.
A missing digest means nothing: the replica may be down, or may have received a snapshot instead.

A comparison can take minutes, and a replica's data may be replaced meanwhile. So a replica stops only for the
last digest that its present process has begun for its present data (`frozen_at`). If wrong data outlast a
restart, the next comparison finds them.

A replica computes a digest only if the leader asked it since its process started, and since its last
snapshot. When it applies the entry again after a crash, its engine may already contain newer records
(storage/buffered.py). So may the snapshot of a leader that has crashed.
"""

from collections.abc import Iterator
from hashlib import blake2b
from itertools import islice
from typing import NoReturn

import msgspec

from quoit.base.errors import Diverged
from quoit.base.seams import Trace
from quoit.base.slots import META_SHARD
from quoit.base.words import shard_text
from quoit.node.config import NodeConfig
from quoit.node.links import Links
from quoit.node.service import Service, reader
from quoit.node.shards import Shards
from quoit.quorum.agreement import DIGEST
from quoit.quorum.majority import quorum_size
from quoit.shard.replica import Replica
from quoit.shard.state import encode_state

__all__ = ["Digests"]

_RECORDS_PER_TICK = 400
_BYTES_PER_TICK = 4 << 20
"""A tick ends earlier if the values are large. All replicas of a shard compute at the same time."""
_ALL_RECORDS_PER_TICK = 16 * _RECORDS_PER_TICK
_ALL_BYTES_PER_TICK = 4 * _BYTES_PER_TICK
"""The same for all digests of a node together, because those of all shards begin at the same time."""
_LARGE_MAX = 8
"""While so many digests read large values, the others wait. Between its steps, each holds several values."""
_LOOK_US_MAX = 1_000_000


class DigestAsk(msgspec.Struct, frozen=True, array_like=True, tag=1):
    """The leader has proposed a DIGEST entry at this index."""

    shard: int
    index: int


class DigestReply(msgspec.Struct, frozen=True, array_like=True, tag=2):
    """A replica's digest of its data at this index."""

    shard: int
    index: int
    digest: bytes
    copied_index: int = 1 << 62
    """See `Agreement.copied_index`. Older releases do not say, so each of their replicas may be a copy."""


class DigestVerdict(msgspec.Struct, frozen=True, array_like=True, tag=3):
    """The receiver's data differ from the leader's at this index."""

    shard: int
    index: int
    is_confirmed: bool = False
    """Whether a majority of the voters confirms the leader's data. Older releases do not say."""


_read = reader(DigestAsk | DigestReply | DigestVerdict)


class _Running(msgspec.Struct):
    """A digest that is being computed."""

    index: int
    pairs: Iterator[tuple[bytes, bytes]]
    hash: "blake2b"
    begun_us: int
    is_large: bool = False
    """Whether the size of the values ended its last step."""

    def step(self) -> tuple[int, int]:
        """Add the records of one tick. Returns their number and size."""
        count = size = 0
        for key, value in islice(self.pairs, _RECORDS_PER_TICK):
            count += 1
            self.hash.update(len(key).to_bytes(4, "big") + key)
            self.hash.update(len(value).to_bytes(4, "big") + value)
            size += len(key) + len(value)
            if size >= _BYTES_PER_TICK:
                break
        self.is_large = size >= _BYTES_PER_TICK
        return count, size


class Digests(Service):
    """The work of leaders and followers on one node.

    running  shard -> the digest that is being computed; the one whose turn is next comes first
    found    (shard, index) -> node -> digest, for shards that this node leads
    agreed   shard -> the last entry of this leadership at which all voters had equal digests
    copies   shard -> the nodes in its `found` that may have got a snapshot since that comparison
    next_us  shard -> when to compare the data next, for shards that this node leads
    look_us  when to look next whether a comparison is due
    """

    number = 4

    def __init__(
        self,
        config: NodeConfig,
        links: Links,
        shards: Shards,
        trace: Trace,
        counters: dict[str, int],
    ) -> None:
        self.config = config
        self.links = links
        self.shards = shards
        self.trace = trace
        self.counters = counters
        self.running: dict[int, _Running] = {}
        self.found: dict[tuple[int, int], dict[int, bytes]] = {}
        self.agreed: dict[int, int] = {}
        self.copies: dict[int, set[int]] = {}
        self.next_us: dict[int, int] = {}
        self.look_us = 0

    @property
    def in_a_hurry(self) -> bool:
        """Each tick reads a part of the data."""
        return bool(self.running)

    def tick(self, now_us: int) -> None:
        """Start the comparisons that are due, and continue the running digests."""
        if now_us >= self.look_us:
            self._begin(now_us)
        for shard, replica in self.shards.replicas.items():
            if replica.frozen is not None:
                index, pairs = replica.frozen
                replica.frozen = None
                self.running[shard] = _Running(index, pairs, blake2b(digest_size=16), now_us)
        for shard, running in list(self.running.items()):
            if not self._is_present(shard, running.index):
                del self.running[shard]
        if self.running:
            self._continue(now_us)

    def replica_changed(self, shard: int, now_us: int) -> None:
        """Note the end of a leadership, and forget a removed replica."""
        replica = self.shards.replicas.get(shard)
        if replica is None or not replica.core.is_leader:
            # Another leader may send snapshots whose index is before the last agreement.
            self.agreed.pop(shard, None)
        if replica is None:
            self._forget_comparison(shard)
            self.next_us.pop(shard, None)

    def _forget_comparison(self, shard: int) -> None:
        self.found = {key: found for key, found in self.found.items() if key[0] != shard}
        self.copies.pop(shard, None)

    def _is_present(self, shard: int, index: int) -> bool:
        """Whether this node's digest at `index` describes the data that it has now."""
        replica = self.shards.replicas.get(shard)
        return replica is not None and replica.frozen_at == index

    def _begin(self, now_us: int) -> None:
        interval = self.config.digest_interval_us
        self.look_us = now_us + min(interval // 10, _LOOK_US_MAX)
        if not self.shards.disk.space.can_delete:
            return  # The log needs the rest of its room for elections.
        for shard, replica in self.shards.serving.items():
            due = self.next_us.setdefault(shard, now_us + interval)
            if now_us >= due and shard not in self.running and replica.core.takes_proposals():
                self.next_us[shard] = now_us + interval
                # Digests that are still missing from the last comparison will not come any more.
                self._forget_comparison(shard)
                index, _ = replica.core.propose(b"", now_us, DIGEST)
                replica.digest_at = index
                for peer in replica.core.members.everyone:
                    if peer != self.config.node_id:
                        self.links.send(peer, self.number, DigestAsk(shard, index))

    def _continue(self, now_us: int) -> None:
        """Let the running digests read their next records, in turn, as far as one tick allows."""
        records, room = _ALL_RECORDS_PER_TICK, _ALL_BYTES_PER_TICK
        large = sum(running.is_large for running in self.running.values())
        for shard in list(self.running):
            if records <= 0 or room <= 0:
                return
            if large >= _LARGE_MAX and not self.running[shard].is_large:
                continue
            running = self.running.pop(shard)
            large -= running.is_large
            count, size = running.step()
            large += running.is_large
            records -= count
            room -= size
            if count == _RECORDS_PER_TICK or running.is_large:
                self.running[shard] = running
            else:
                self._finish(shard, running, now_us)

    def _finish(self, shard: int, running: _Running, now_us: int) -> None:
        if shard in self.next_us:
            # Pause for as long as it took. Slower replicas can finish, and the engine can remove old files.
            self.next_us[shard] = max(self.next_us[shard], 2 * now_us - running.begun_us)
        replica = self.shards.replicas[shard]
        digest, copied_index = running.hash.digest(), replica.core.copied_index
        own = self.config.node_id
        if replica.core.is_leader:
            self._compare(shard, running.index, own, digest, copied_index)
        elif replica.core.leader:
            reply = DigestReply(shard, running.index, digest, copied_index)
            self.links.send(replica.core.leader, self.number, reply)

    def received(self, peer: int, payload: bytes, now_us: int) -> None:
        """Handle a leader's or follower's message. Raises Diverged if this node's data are wrong."""
        message = _read(payload)
        replica = self.shards.replicas.get(message.shard)
        if replica is None:
            return
        if isinstance(message, DigestAsk):
            # This message arrives before the replica applies the entry. That of an earlier leader may even
            # have been sent before a snapshot.
            if replica.core.leader == peer:
                replica.digest_at = message.index
        elif isinstance(message, DigestReply):
            self._compare(message.shard, message.index, peer, message.digest, message.copied_index)
        elif replica.core.leader == peer and self._is_present(message.shard, message.index):
            self._stop(replica, message.index, is_confirmed=message.is_confirmed)

    def _compare(
        self, shard: int, index: int, node: int, digest: bytes, copied_index: int = 0
    ) -> None:
        replica = self.shards.replicas.get(shard)
        if replica is None or not replica.core.is_leader:
            return
        found = self.found.setdefault((shard, index), {})
        found[node] = digest
        copies = self.copies.setdefault(shard, set())
        if copied_index >= self.agreed.get(shard, 1):
            copies.add(node)
        self.counters["digests_compared"] += 1
        own = self.config.node_id
        everyone = replica.core.members.everyone
        if own not in found or len(found) < min(2, len(everyone)):
            return
        if not self._is_present(shard, index):
            return
        different = [node for node, other in found.items() if other != found[own]]
        voters, observers = replica.core.members.voters, replica.core.members.observers
        is_current = index >= replica.core.term_start
        if is_current and all(found.get(voter) == found[own] for voter in voters):
            self.agreed[shard] = index
        if not different:
            return
        # Observers are told if they differ, but they have no say in who is right.
        heard = [node for node in found if node not in observers]
        against = [node for node in different if node not in observers]
        votes = [found[voter] for voter in voters if voter in found]
        most = max(map(votes.count, votes), default=0)
        has_majority = most >= quorum_size(len(voters))
        if has_majority:
            # Learners do not count against a majority of the voters, because they copy the leader's data.
            is_wrong = votes.count(found[own]) < most
        else:
            is_tie = 2 * len(against) == len(heard) > 2
            if is_tie or len(heard) < len(everyone) - len(observers):
                return  # The missing digests, or the next comparison, may tell which ones are right.
            is_wrong = 2 * len(against) > len(heard)
        originals = [found[voter] for voter in voters if voter in found and voter not in copies]
        is_confirmed = max(map(originals.count, originals), default=0) >= quorum_size(len(voters))
        if is_wrong:
            self._stop(replica, index, is_confirmed=is_confirmed)
        if not has_majority and _may_count_three(replica, index):
            return  # A verdict could stop half of the voters, whose data may be the right ones.
        for peer in different:
            if has_majority:
                del found[peer]  # Older releases would stop again for a second verdict.
            self.counters["digests_differ"] += 1
            self.trace("digest_differs", shard=shard, index=index, node=peer)
            self.links.send(peer, self.number, DigestVerdict(shard, index, is_confirmed))

    def _stop(self, replica: Replica, index: int, *, is_confirmed: bool) -> NoReturn:
        """Raise Diverged. The runtime then flushes the engine, so that the mark of the data survives."""
        shard, own, members = replica.id, self.config.node_id, replica.core.members
        # Until the third voter is committed, the second one may be unable to win without this replica.
        voters = min(len(members.voters), len((replica.state.members or members).voters))
        text = _OF_TWO
        if own in members.observers:
            text = _OF_OBSERVER
        elif voters > 2 and not is_confirmed:
            text = _OF_NO_MAJORITY
        elif voters > 2:
            text = _OF_MANY
            replica.state.incomplete = True
            self.shards.disk.engine.write([([], {replica.state_key: encode_state(replica.state)})])
        if shard == META_SHARD and own not in members.observers:
            text = _OF_RECORD
        raise Diverged(text.format(shard=shard, name=shard_text(shard), index=index, node=own))


def _may_count_three(replica: Replica, index: int) -> bool:
    """Whether a follower that has applied the entry at `index` may believe in three or more voters. It may
    have missed a later removal. With build fe5ef154, it then gives its data up after any verdict."""
    state, members = replica.state, replica.core.members
    voters = max(len(members.voters), len((state.members or members).voters))
    return voters > 2 or state.config_index > index


_OF_MANY = (
    "this node's data of shard {shard} differ from those of its peers after the same log entries (up to "
    "index {index}), so the node stops. Check this machine's memory. After its next start, node {node} "
    "replaces these data with those of its peers"
)
_OF_NO_MAJORITY = (
    "the replicas of shard {shard} differ after the same log entries (up to index {index}), and no majority "
    "has confirmed any of them, so this node stops. It keeps its data, which may be the right ones. Let a "
    "node that you trust lead the shard, and rebuild each other replica with `quoit shard remove-replica "
    "{shard} NODE` and `quoit shard add-replica {shard} NODE`"
)
_OF_TWO = (
    "this node's data of shard {shard} differ from those of its peers after the same log entries (up to "
    "index {index}), so the node stops. Rebuild the replica: run `quoit shard remove-replica {shard} "
    "{node}`, start this node, and run `quoit shard add-replica {shard} {node}`"
)
_OF_RECORD = (
    "this node's replica of {name} differs from those of its peers after the same log entries (up to index "
    "{index}), so the node stops. Replace the node: let a new one join, and run `quoit node decommission "
    "{node}`. Keep this data directory until that has finished"
)
"""`quoit shard` does not change the replicas of the meta shard."""
_OF_OBSERVER = (
    "this observer's data of {name} differ from those of the leader after the same log entries (up to "
    "index {index}), so the node stops. If `quoit status` names lost keys, keep this data directory, because "
    "it may have the only copy of them. Run `quoit node remove {node}`, and let the observer join again with "
    "an empty directory"
)
