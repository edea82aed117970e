"""Keeps back messages of transactions over several shards, so that tests see what happens meanwhile."""

import msgspec

from quoit.base.slots import slot_of
from quoit.node.frames import Frame, encode_frame
from quoit.node.services.participant import (
    COORDINATOR,
    PARTICIPANT,
    Done,
    End,
    Granted,
    Lock,
    Prepare,
    Vote,
)

_KINDS = {
    (PARTICIPANT, 1): Lock, (PARTICIPANT, 2): Prepare, (PARTICIPANT, 3): End,
    (COORDINATOR, 1): Granted, (COORDINATOR, 3): Vote, (COORDINATOR, 4): Done,
}  # fmt: skip


class HeldLetters:
    """Holds the messages of these kinds between nodes until `release`."""

    def __init__(self, cluster, *kinds):
        self.cluster = cluster
        self.kinds = kinds
        self.held = []
        cluster.edit = self._sort

    def _sort(self, source, target, frame):
        passed = []
        for number, payload in frame.services:
            tag = msgspec.msgpack.decode(payload)[0] if number in (PARTICIPANT, COORDINATOR) else 0
            if _KINDS.get((number, tag)) in self.kinds:
                self.held.append(
                    (source, target, encode_frame(Frame(services=[(number, payload)])))
                )
            else:
                passed.append((number, payload))
        frame.services = passed
        return frame

    def release(self):
        """All held messages arrive, and no further ones are held."""
        self.cluster.edit = None
        self.cluster.frames += self.held
        self.held = []
        self.cluster.run()


class HeldReads(HeldLetters):
    """Holds the internal commands of this name that nodes forward to each other until `release`."""

    def __init__(self, cluster, name):
        super().__init__(cluster)
        self.name = name

    def _sort(self, source, target, frame):
        found = [forward for forward in frame.forwards if forward[-1][0] == self.name]
        if found:
            self.held.append((source, target, encode_frame(Frame(forwards=found))))
            frame.forwards = [forward for forward in frame.forwards if forward not in found]
        return frame


def key_in(cluster, shard, name="k"):
    """A key that the shard has now."""
    router = cluster.nodes[next(iter(cluster.nodes))].commands.router
    keys = (f"{name}{number}" for number in range(5000))
    return next(key for key in keys if router.slot_to_shard[slot_of(key.encode())] == shard)


def another_leaders_shard(cluster, shard=0):
    """A shard whose leader is not that of `shard`."""
    shards = cluster.nodes[1].commands.router.all_shards
    return next(one for one in shards if cluster.leader(one) != cluster.leader(shard))
