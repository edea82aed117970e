"""Numbers the commands of clients, so that the leader recognizes those that come again (shard/receipts.py).

A client of quoit counts its commands itself, and tells the node where it begins (CLIENT ONCE). So it can send
a command again through another node. For all other clients, the node numbers the writes that it forwards, and
sends them again itself.
"""

from heapq import heappop, heappush

import msgspec

from quoit.shard.forgetting import FORGET_MS
from quoit.shard.receipts import BLOCKING_PLACES, FIRST_PLACE, Once

__all__ = [
    "AGAIN_MS_MAX",
    "PLACES_MAX",
    "TOO_OLD",
    "Claim",
    "Counted",
    "Forwards",
    "Numbering",
    "Proof",
]

PLACES_MAX = 0xFFFF
AGAIN_MS_MAX = FORGET_MS // 2
"""How old commands may be when their client says that it will send them again. Receipts live much
longer, so a younger write without a receipt was not applied."""
_BEGIN_MS_MAX = FORGET_MS * 2 // 3
"""How old they may be when their turn comes. Until then, the client, a pause or earlier commands can delay
them for any time."""
TOO_OLD = b"-UNKNOWN this may have run, but it was sent too long ago to be recognized\r\n"
"""Clients do not send a command again after this reply."""
_BLOCKING_COUNT = 8
"""How many places a client has for its blocking commands. Clients rely on this (client/numbers.py)."""


class Proof:
    """What the first attempt of a pipeline knows: at the time `_at_us`, no repetition had passed the blocking
    command at which it waits. So receipts of the later commands are younger (services/left_pipelines.py).

    _first_us  when the first blocking command of the pipeline began
    """

    __slots__ = ("_at_us", "_first_us")

    def __init__(self, now_us: int) -> None:
        self._first_us = self._at_us = now_us

    @property
    def is_final(self) -> bool:
        """Whether it holds for ever, because it is too late for a repetition (_BEGIN_MS_MAX)."""
        return self._at_us >= self._first_us + FORGET_MS * 1000

    def is_due(self, now_us: int) -> bool:
        """Whether it is time to renew it."""
        return not self.is_final and now_us >= self._at_us + FORGET_MS * 250

    def has_expired(self, now_us: int) -> bool:
        """Whether those receipts could be forgotten before the later commands reach their leaders."""
        return not self.is_final and now_us >= self._at_us + FORGET_MS * 1000 * 5 // 6

    def renew(self, sent_us: int, now_us: int) -> None:
        """A command that was sent at `sent_us` has found no receipt of a repetition. That proves nothing if
        one could have been written and forgotten since the previous proof."""
        if now_us < self._at_us + FORGET_MS * 1000:
            self._at_us = max(self._at_us, sent_us)


class Numbering:
    """How the commands of one session get their numbers.

    A refused command has no receipt. If the replies are lost, it runs when its pipeline comes again, unless
    its shard has the receipt of a later command. It cannot see the receipts in other shards. So nothing runs
    behind it, except that deletions have to get through on a full disk.

    last_ticket  no command of the present pipeline may run after the one with this ticket
    found_disk_full  whether a command got DISKFULL. Another may follow if each of the two uses one shard
    """

    __slots__ = ("found_disk_full", "last_ticket")

    def __init__(self) -> None:
        self.last_ticket = 1 << 62
        self.found_disk_full = False

    def once(self, ticket: int, *, write: bool, blocks: bool = False) -> Once | None:
        """What makes the command with this ticket recognizable, if the client counts its commands. `blocks`
        says whether it may wait."""
        return None

    def forwarded(self, request: int) -> Once | None:
        """What makes a write recognizable that is forwarded with this request id."""
        return None

    def stop_after(self, ticket: int) -> None:
        """The command with this ticket was refused. Earlier ones that still wait may run."""
        self.last_ticket = min(self.last_ticket, ticket)

    def stop(self) -> None:
        """A command has an unknown outcome, so the client sends the whole pipeline again. If a later command
        ran now, the repetition could see or undo its changes."""
        self.last_ticket = -1

    def deadline_us(self, once: Once) -> int | None:
        """Until when a command may begin that the client has sent before. None for all others."""
        return None

    def is_followed(self, once: Once) -> bool:
        """Whether the client has announced later commands in the same pipeline."""
        return False

    def has_lost_watch(self, ticket: int) -> bool:
        """Whether the EXEC with this ticket may only be answered from its receipt, because the versions of
        the keys that the client had watched are lost."""
        return False

    def answered(self, once: Once) -> None:
        """The client has got the reply to a write."""


class Claim(msgspec.Struct, frozen=True):
    """What a client has said with CLIENT ONCE.

    name    of its session
    number  that of the next command
    depth   how many of the next commands belong together, because the client waits for the replies to all of
            them. It will send them again together, so reads among them need receipts, too
    again   how many of the next commands it has sent before; age_ms: how long ago it did so first
    watched  whether these include an EXEC whose watched keys are not known any more
    quiet   whether the client expects no reply to CLIENT ONCE
    wait_ms  a command should wait for a leader for at most this time; 0: as long as the node allows
    """

    name: bytes
    number: int
    depth: int = 1
    again: int = 0
    age_ms: int = 0
    watched: int = 0
    quiet: int = 0
    wait_ms: int = 0


class Counted(Numbering):
    """The numbers of a client that counts its commands.

    needs_proof  whether a repetition could run and be forgotten while this connection seems open (see Proof)
    """

    __slots__ = ("_claim", "_deadline_us", "_first_place", "_proof", "_shift", "needs_proof")

    def __init__(self, claim: Claim, ticket: int, *, needs_proof: bool = True) -> None:
        """`ticket` is that of the next command."""
        super().__init__()
        self.needs_proof = needs_proof
        self._claim = claim
        self._shift = claim.number - ticket
        self._first_place = claim.name + FIRST_PLACE
        self._deadline_us: int | None = None
        self._proof: Proof | None = None

    def proof(self, now_us: int) -> Proof:
        """The proof of the claim's pipeline, in which a blocking command begins now."""
        self._proof = self._proof or Proof(now_us)
        return self._proof

    def set_deadline(self, now_us: int, before: Numbering | None) -> None:
        """The claim has arrived now, and replaces the numbering `before`. A pipeline is announced twice with
        the same age, so the first time counts."""
        claim = self._claim
        earlier_us = before.deadline_us(Once(self._first_place, claim.number)) if before else None
        own_us = now_us + (_BEGIN_MS_MAX - claim.age_ms) * 1000
        self._deadline_us = earlier_us if claim.quiet and earlier_us is not None else own_us

    def deadline_us(self, once: Once) -> int | None:
        """See Numbering."""
        claim = self._claim
        is_claimed = 0 <= once.number - claim.number < claim.again and once.session == claim.name
        return self._deadline_us if is_claimed else None

    def once(self, ticket: int, *, write: bool, blocks: bool = False) -> Once | None:
        """See Numbering."""
        claim = self._claim
        number = ticket + self._shift
        # It is negative for a command before CLIENT ONCE that had to wait.
        place = number - claim.number
        is_again = 0 <= place < claim.again
        if claim.depth > 1 and 0 <= place < claim.depth:
            return Once(claim.name + place.to_bytes(2, "big"), number, True, is_again)
        if write and blocks:
            place = BLOCKING_PLACES + number % _BLOCKING_COUNT
            return Once(claim.name + place.to_bytes(2, "big"), number, False, is_again)
        return Once(self._first_place, number, False, is_again) if write else None

    def is_followed(self, once: Once) -> bool:
        """See Numbering."""
        return once.is_kept and once.number - self._claim.number < self._claim.depth - 1

    def has_lost_watch(self, ticket: int) -> bool:
        """See Numbering."""
        claim = self._claim
        return bool(claim.watched) and ticket + self._shift < claim.number + claim.again


class Forwards(Numbering):
    """The numbers of writes that this node forwards for an ordinary client.

    _free  a heap of the places that no write uses at the moment. A single write must get the first place,
           because the pipelines of other clients can displace large replies in the others
    _used  how many places there are
    """

    __slots__ = ("_free", "_name", "_used")

    def __init__(self, name: bytes) -> None:
        super().__init__()
        self._name = name
        self._free: list[bytes] = []
        self._used = 0

    def forwarded(self, request: int) -> Once | None:
        """See Numbering."""
        if not self._free:
            if self._used >= BLOCKING_PLACES:
                return None
            self._free.append(self._name + self._used.to_bytes(2, "big"))
            self._used += 1
        return Once(heappop(self._free), request)

    def answered(self, once: Once) -> None:
        """See Numbering."""
        # A blocking command may have the number that its client has given it. A return, which is alone in its
        # pipeline, can get replies under one number for a day (services/returning.py).
        free, place = self._free, once.place
        if place.startswith(self._name) and not (free and free[0] == place):
            heappush(free, place)
