"""Changes the users in the cluster's record, and waits until the change holds everywhere.

The client's node checks each command with its own copy of the record. So a change is reported only when each
connected node has *confirmed* it: the node has the new rules, and the commands that it let pass with the old
ones have ended. From then on, nothing that the rules forbid takes effect through these nodes, except writes
whose clients were told that the outcome is unknown. A node that does not answer is waited for until the
change's time is over.

Such a node may still have a change of a user who was deleted meanwhile, and the record's leader does not know
who has asked for a change. So each attempt begins by bringing the node's copy up to date. The node then
checks the author's rights again, and sends the change at once or not at all.
"""

from collections.abc import Callable
from functools import partial

import msgspec

from quoit.base.seams import Clock
from quoit.cluster.changes import ChangeUser, DeleteUsers, SetAllChannels
from quoit.cluster.record import UNKNOWN, ClusterRecord, Proposal
from quoit.cluster.state import ALL_CHANNELS_LEVEL
from quoit.data.users import User
from quoit.node.links import Links
from quoit.node.service import Service, reader
from quoit.node.session import Session

__all__ = ["GIVEN_UP", "AclChange", "UserChange", "Users"]

AclChange = ChangeUser | DeleteUsers | SetAllChannels

GIVEN_UP = "ERR this node took too long, and closes the connection; nothing was changed"
_PATIENCE_US = 5_000_000
_AGAIN_US = 50_000
_NO_CHANGE = DeleteUsers(())
_OLD_COPY = "TRYAGAIN this node could not get the newest users; nothing was changed"
_NO_LEVEL = "TRYAGAIN nodes may still run an older release; finish the upgrade first"


class Confirm(msgspec.Struct, frozen=True, array_like=True, tag=1):
    """The sender waits until the receiver has confirmed this version of the record."""

    version: int


class Confirmed(msgspec.Struct, frozen=True, array_like=True, tag=2):
    """The rules of this version of the record, or newer ones, hold for all clients of the sender."""

    version: int


_read = reader(Confirm | Confirmed)


class UserChange:
    """A change that this node makes.

    done        is called once, with "" or with the outcome of the `Proposal` that failed
    allowed_at  the version of the record whose rules have allowed the change
    client      the session that has asked for the change, if any
    refusal     returns why the present rules forbid the change, or ""
    given_up    whether no further attempt may begin
    proposal    the latest attempt; None while the next one waits
    missing     the nodes that have not confirmed the change; None until it is in the record
    """

    def __init__(
        self,
        change: AclChange,
        done: Callable[[str], None],
        allowed_at: int,
        until_us: int,
        client: Session | None,
        refusal: Callable[[], str],
    ) -> None:
        self.change = change
        self.done = done
        self.allowed_at = allowed_at
        self.until_us = until_us
        self.client = client
        self.refusal = refusal
        self.given_up = False
        self.proposal: Proposal | None = None
        self.missing: list[int] | None = None


class Users(Service):
    """See the module's docstring.

    is_drained  set by the gateway: whether all commands have ended that were checked with older rules
    changes     those that are under way
    """

    number = 22

    def __init__(self, clock: Clock, links: Links, cluster: ClusterRecord) -> None:
        self.clock = clock
        self.links = links
        self.cluster = cluster
        self.is_drained: Callable[[], bool] = lambda: True
        self.changes: list[UserChange] = []
        self._next_us = 0

    @property
    def all(self) -> dict[str, User]:
        """The users in this node's copy of the record."""
        return self.cluster.state.users

    @property
    def all_channels(self) -> bool:
        """Whether new users begin with the right to all channels."""
        return self.cluster.state.settings.all_channels

    @property
    def has_record(self) -> bool:
        """Whether this node has a copy of the record, and so knows the users."""
        return bool(self.cluster.state.nodes)

    @property
    def expects_news(self) -> bool:
        """Whether this node has not got the record from the cluster since its start, so that it may lack
        users and passwords."""
        return self.can_change and not (self.has_record and self.cluster.is_heard)

    @property
    def can_change(self) -> bool:
        """False for a store in memory and for `quoit_cluster`, which have no record."""
        return self.cluster.config.meta_shard

    def follow(self, changed: Callable[[bool], None], is_drained: Callable[[], bool]) -> None:
        """Call `changed` as soon as this node has its first record, or one with other users. Its argument
        says whether the node has skipped versions of the record."""
        self.cluster.users_changed = changed
        self.is_drained = is_drained

    def change(
        self,
        change: AclChange,
        done: Callable[[str], None],
        client: Session | None = None,
        refusal: Callable[[], str] = lambda: "",
    ) -> None:
        """Make the change. `done` is called in a later turn. See `UserChange` for the arguments."""
        until_us = self.clock.now_us() + _PATIENCE_US
        self.changes.append(
            UserChange(change, done, self.cluster.state.version, until_us, client, refusal)
        )
        self._next_us = 0

    def catch_up(self, done: Callable[[str], None]) -> None:
        """Bring this node's copy up to date, by a change without effect. `done` is called as by `change`."""
        self.change(_NO_CHANGE, done)

    def drop_abandoned(self) -> None:
        """The node has stood still. Drop the changes that have not begun if their clients are gone, because
        they could undo newer ones."""
        for one in self.changes:
            if one.client is not None and (one.client.given_up or one.client.closed):
                one.given_up = True

    @property
    def in_a_hurry(self) -> bool:
        return bool(self.changes)

    def tick(self, now_us: int) -> None:
        # This also lets the gateway end commands that have only just begun to block.
        self.is_drained()
        if not self.changes or now_us < self._next_us:
            return
        self._next_us = now_us + _AGAIN_US
        for one in list(self.changes):
            if one.missing is not None:
                self._ask(one, now_us)
            elif one.given_up and one.proposal is None:
                self._end(one, GIVEN_UP)
            elif (
                isinstance(one.change, SetAllChannels)
                and self.cluster.state.level < ALL_CHANNELS_LEVEL
            ):
                # An older leader could not read the change. A new cluster has its level in a moment.
                if now_us >= one.until_us:
                    self._end(one, _NO_LEVEL)
            elif one.proposal is None:
                then = self._probed if one.change is _NO_CHANGE else self._caught_up
                one.proposal = self.cluster.propose(_NO_CHANGE, partial(then, one))

    def _probed(self, one: UserChange, outcome: str) -> None:
        # A proposal succeeds after a second even if this node's copy does not show it yet.
        is_old = one.proposal is not None and self.cluster.state.version < one.proposal.version
        self._proposed(one, _OLD_COPY if is_old else outcome)

    def _caught_up(self, one: UserChange, outcome: str) -> None:
        probe = one.proposal
        if one.given_up:
            self._end(one, GIVEN_UP)
        elif outcome and outcome != UNKNOWN:
            self._proposed(one, outcome)
        elif outcome or probe is None or self.cluster.state.version < probe.version:
            self._proposed(one, _OLD_COPY)
        elif refusal := one.refusal():
            self._end(one, refusal)
        else:
            one.proposal = None  # A full disk refuses the change before `propose` returns.
            one.proposal = self.cluster.propose(one.change, partial(self._proposed, one))
            # It must neither wait for a leader nor go on to the next one, because the rules may change.
            one.proposal.give_up()

    def _proposed(self, one: UserChange, outcome: str) -> None:
        if not outcome and one.change is _NO_CHANGE:
            self._end(one, "")
        elif not outcome:
            one.missing = [self.links.own, *self.links.connected]
            one.until_us = self.clock.now_us() + _PATIENCE_US
            self._next_us = 0
        elif one.proposal is not None and not one.proposal.refused and outcome != UNKNOWN:
            # Nothing was changed. A new cluster needs a moment until it has a record and its level.
            one.proposal = None
            if self.clock.now_us() >= one.until_us:
                self._end(one, outcome)
        elif one.change is _NO_CHANGE and one.proposal is not None and one.proposal.refused:
            self._end(one, _NO_LEVEL)  # Only a leader that knows no users refuses it.
        else:
            self._end(one, outcome)

    def _ask(self, one: UserChange, now_us: int) -> None:
        if now_us >= one.until_us or not one.missing or one.proposal is None:
            self._end(one, "")
            return
        for node in one.missing:
            if node == self.links.own or node in self.links.connected:
                self.links.send(node, self.number, Confirm(one.proposal.version))

    def _end(self, one: UserChange, outcome: str) -> None:
        self.changes.remove(one)
        one.done(outcome)

    def received(self, peer: int, payload: bytes, now_us: int) -> None:
        """See the messages."""
        message = _read(payload)
        if isinstance(message, Confirmed):
            for one in list(self.changes):
                if one.missing and one.proposal and one.proposal.version <= message.version:
                    one.missing = [node for node in one.missing if node != peer]
                    if not one.missing:
                        self._end(one, "")
            return
        self.cluster.refresh()
        if self.cluster.state.version < message.version:
            self.cluster.ask()
        elif self.is_drained() and not self._proposes_from_before(message.version):
            self.links.send(peer, self.number, Confirmed(message.version))

    def _proposes_from_before(self, version: int) -> bool:
        """Whether a change that older rules have allowed may still enter the record. The gateway does not
        wait for these, because a user who changes its own rights would wait for itself."""
        return any(one.missing is None and one.allowed_at < version for one in self.changes)
