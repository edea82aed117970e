"""What a merge needs besides its two entries (splitting.py): whether both shards are ready, what the giver
hands over, and the offers that bring this to the taker's leader."""

import msgspec

from quoit.base import limits
from quoit.base.seams import Clock
from quoit.node.disk import Disk
from quoit.node.dispatcher import Dispatcher
from quoit.node.links import Links
from quoit.node.services.announcements import Announcements
from quoit.node.shards import Shards
from quoit.quorum.members import quorums
from quoit.shard.merging import Take, estate
from quoit.shard.replica import Replica
from quoit.shard.splitting import Census

__all__ = ["Merges", "Offer", "pause_after"]

_OFFER_US = 50_000
_OFFER_BYTES_PER_US = 10
"""Large offers are repeated less often, because the taker may be busy for seconds."""
_PAUSE_PER_READING, _PAUSE_US_MAX = 10, 5_000_000
_HELD_UP_PART = 4
"""Nobody serves the slots of an offer, so a pause is at most this part of the time they have waited."""


def pause_after(reading_us: int) -> int:
    """How long a held-up merge waits before it reads its shard again, if the last reading took `reading_us`.
    The shard's size would be a poor measure, because the engine also has to skip deleted keys."""
    return min(_PAUSE_PER_READING * reading_us, _PAUSE_US_MAX)


class Offer(msgspec.Struct, frozen=True, array_like=True, tag=3):
    """A shard has given its slots to `taker`, whose leader gets this until it has them."""

    taker: int
    take: Take


class _Offered(msgspec.Struct, frozen=True):
    """The taker's `leader` has got offers since `since_us`, and gets no further one before `next_us`."""

    leader: int
    since_us: int
    next_us: int


class Merges:
    """offer_us  when to repeat the offers of shards that have given their slots away
    _offered  giver -> its offers so far, for as long as this node has to make them and reaches the taker
    _service  the number of the service that gets the offers
    """

    def __init__(
        self,
        clock: Clock,
        links: Links,
        disk: Disk,
        shards: Shards,
        commands: Dispatcher,
        announcements: Announcements,
        service: int,
    ) -> None:
        self.clock = clock
        self.links = links
        self.disk = disk
        self.shards = shards
        self.commands = commands
        self.announcements = announcements
        self._service = service
        self.offer_us = 0
        self._offered: dict[int, _Offered] = {}

    def estate(self, replica: Replica) -> Take | None:
        """What the shard gives, or has given, to its neighbour. None if that is too much for one entry."""
        state = replica.state
        slots = state.given[1:] if state.given is not None else (state.slot_low, state.slot_high)
        take = estate(replica.id, state, slots, self.disk.engine, limits.BATCH_BYTES_MAX // 2)
        if take is None or replica.is_counted:
            return take
        # The taker adds these counts to its own, and may not count again.
        census = Census(iter(take.records))
        census.step(len(take.records))
        return msgspec.structs.replace(take, counts=census.total())

    def could_take(self, taker: int, giver: Replica) -> bool:
        """Whether the taker could store the giver's slots soon. Nobody would serve them until then."""
        if not self._reaches_leader(taker):
            return False
        voters = self.announcements.members_of(taker).voters
        able = set(voters).difference(self.announcements.behind_in(taker))
        if not voters or len(able) < quorums(self.shards.config.quorum, len(voters)).write:
            return False
        return self._knows_of(giver, self.commands.leader_of(taker))

    def _reaches_leader(self, shard: int) -> bool:
        leader = self.commands.leader_of(shard)
        return leader == self.links.own or leader in self.links.connected

    def _knows_of(self, giver: Replica, node: int) -> bool:
        """Whether the node will soon have applied what the giver's log has now. If it leads the taker, it can
        take the slots only when its own replica of the giver has lost them."""
        core = giver.core
        if node == self.links.own or node not in core.members.everyone:
            return True
        if node in self.announcements.behind_in(giver.id):
            return False  # In a quiet shard, even a node that stores nothing seems to keep up.
        return core.keeps_up(node) and core.reached(node) >= core.first_index - 1

    def offer(self, now_us: int) -> None:
        """Offer what shards have given away to the takers' leaders, if that is due."""
        if now_us < self.offer_us:
            return
        self.offer_us = now_us + _OFFER_US
        earlier, self._offered = self._offered, {}
        for replica in self.shards.serving.values():
            given = replica.state.given
            if given is None or self.shards.router.slot_to_shard[given[1]] == given[0]:
                continue
            if not self.shards.holdings.has_gift(replica):
                continue  # The taker has the slots, and this node has the taker's data.
            if self._reaches_leader(given[0]):
                leader = self.commands.leader_of(given[0])
                last = earlier.get(replica.id)
                if last is None or last.leader != leader:
                    last = _Offered(leader, now_us, now_us)
                if now_us >= last.next_us:
                    pause_us = pause_after(self._send_offer(replica, given[0], leader))
                    pause_us = min(pause_us, (now_us - last.since_us) // _HELD_UP_PART)
                    last = _Offered(leader, last.since_us, now_us + pause_us)
                self._offered[replica.id] = last

    def _send_offer(self, giver: Replica, taker: int, leader: int) -> int:
        """Returns how many microseconds that took."""
        begun_us = self.clock.now_us()
        take = self.estate(giver)
        if take is not None:
            self.links.send(leader, self._service, Offer(taker, take))
            size = sum([len(key) + len(value) for key, value in take.records + take.receipts])
            self.offer_us += size // _OFFER_BYTES_PER_US
        return self.clock.now_us() - begun_us

    def forgets_receipts(self, replica: Replica) -> bool:
        """Propose to delete the receipts that a write would delete now, because an idle shard could otherwise
        stay too large to merge. Returns whether such an entry is under way."""
        if replica.inflight:
            return any(batch.effects.receipts and not batch.items for batch in replica.inflight)
        now_ms, now_us = replica.now_ms(), self.clock.now_us()
        old = replica.receipts.forgetting.outdated(now_ms, now_us, [])
        return bool(old) and replica.propose_own(old, {}, now_ms, now_us)

    def restores_replies(self, replica: Replica, take: Take, now_us: int) -> bool:
        """Propose an entry that restores the replies of pops which only the giver still has, because they may
        be the only copies of jobs. Returns whether TAKE has to wait for such an entry."""
        now_ms = replica.now_ms()
        restored = replica.receipts.restored(take.receipts, now_ms)
        while restored and not replica.propose_own(restored, {}, now_ms, now_us):
            # The log has little room. The rest follows when this entry is applied. Small replies go first,
            # because a large one may never fit.
            by_size = sorted(restored.items(), key=lambda pair: len(pair[1] or b""))
            restored = dict(by_size[: len(by_size) // 2])
        return bool(restored)
