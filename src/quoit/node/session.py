"""The state that a node keeps for each client connection, and the order in which a client's commands run.

A pipeline's commands run in *bursts*. A burst begins only when no command is in progress. A node refuses a
command if it no longer leads the shard, or if the client must first receive earlier replies. It then refuses
the rest of the burst, too. Refused commands wait at the client's own node, and the next burst sends them
again in order.
"""

from collections.abc import Container
from typing import Protocol

from quoit.base import limits
from quoit.data.scripts.cache import ScriptCache, as_eval, digest, digests_in, source_in
from quoit.node.numbering import Counted, Numbering
from quoit.node.rerouting import may_span
from quoit.node.router import Router
from quoit.shard.account import Account
from quoit.shard.batch import EXEC
from quoit.shard.items import Item, Watched
from quoit.shard.receipts import Once

__all__ = ["BY_SETTING", "FIRST_WAITING", "NO_LIMIT", "Pipeline", "ReplySink", "Session"]

BY_SETTING = -1
"""The age that a plain READONLY accepts: the cluster's `readonly_max_age_ms`."""
FIRST_WAITING = 1 << 39
"""The pipelines of blocking commands have ids from here on (services/waiting.py), and others smaller ones."""
NO_LIMIT = 1 << 62
"""The `wait_us` of a pipeline that waits for leaders as long as its node allows."""
_SCRIPTS_MAX = 1000
"""A burst ends when it has brought this many different scripts. Some programs send a new one each time."""


class ReplySink(Protocol):
    """Receives replies: a gateway's connection or a simulated client."""

    def fill(self, ticket: int, reply: bytes) -> None:
        """Take the encoded reply to the command that was submitted with `ticket`."""
        ...

    def flush(self) -> None:
        """This turn brings no more replies. Send the complete ones in the order of their tickets."""
        ...


class _Nobody:
    """Drops the replies of a session whose client is gone."""

    def fill(self, ticket: int, reply: bytes) -> None:
        """Drop the reply."""

    def flush(self) -> None:
        """Do nothing."""


_NOBODY = _Nobody()


def _scripting_commands(item: Item) -> list[list[bytes]]:
    """The arguments of the item's commands that belong to the group `scripting`, if it uses one shard."""
    if item.spec is EXEC:
        return [args for _, spec, args in item.args.commands if spec.group == "scripting"]
    return [item.args] if item.spec.first_key and item.spec.group == "scripting" else []


class Pipeline(Account):
    """Commands that take effect in the order in which they were sent, by a client or by a part of this node.
    Its fields of Account count the commands at replicas here and at other nodes.

    id         unique among the clients of this node
    burst      the number of the current burst (see the module's docstring)
    sent_to    shard -> the node that gets the commands of this burst for the shard
    scripts    digest of a script whose EVAL this burst has sent -> the shards where an EVALSHA cannot get
               ahead of the source: the one that has got all of these EVALs, and those that have got a copy
    answered   shard -> the id of the newest forwarded request that has a reply
    waiting    (ticket, shard, item, until_us): commands for the next burst. If the shard has no leader, a
               command is refused at `until_us + delay_us`. `until_us` is 0 until it first has to wait for a
               leader
    delay_us   how long commands have waited in all for earlier ones to run, or for the client to read. That
               does not count as waiting for a leader
    delay_since_us  when the present delay began, or 0
    window     the next burst sends at most twice this number of commands
    throttled  (burst, newest answered request) when another node last refused a command because the client
               must first receive earlier replies
    pause_us   no burst begins before this time
    retry_us   shard -> when to forward commands again after its leader has refused one of this pipeline
    blocked    the client does not read its replies, so no burst begins
    closed     the client has disconnected, and its replies are dropped
    given_up   the client may have sent its commands again elsewhere, so those that have not begun are refused
    gives_back  those that may have run are sent again nevertheless, because what they have taken goes back
    may_finish  a transaction that has begun goes on nevertheless, because the client waits for its reply
    wait_us    a command waits for a leader for at most this time
    client     the session for whose blocking command it runs the first attempt, or None. While that waits
               for a leader, so do the session's later commands
    numbering  gives its commands numbers, if they have any
    """

    __slots__ = (
        "answered", "blocked", "burst", "client", "closed", "delay_since_us", "delay_us", "given_up",
        "gives_back", "id", "may_finish", "numbering", "pause_us", "retry_us", "scripts", "sent_to",
        "throttled", "wait_us", "waiting", "window",
    )  # fmt: skip

    def __init__(self, pipeline_id: int = 0) -> None:
        super().__init__()
        self.id = pipeline_id
        self.burst = 0
        self.sent_to: dict[int, int] = {}
        self.scripts: dict[bytes, set[int]] = {}
        self.answered: dict[int, int] = {}
        self.waiting: list[tuple[int, int, Item, int]] = []
        self.delay_us = self.delay_since_us = 0
        self.window = limits.PIPELINE_COMMANDS_MAX
        self.throttled = (-1, -1)
        self.pause_us = 0
        self.retry_us: dict[int, int] = {}
        self.blocked = False
        self.closed = False
        self.given_up = self.gives_back = self.may_finish = False
        self.wait_us = NO_LIMIT
        self.client: Pipeline | None = None
        self.numbering: Numbering | None = None

    def begin_burst(self) -> None:
        """Start the next burst. Call this only when no command is under way."""
        self.may_run = True
        self._used = 0
        if self.batched:
            self.batched.clear()
        self.burst = (self.burst + 1) & 0xFFFF
        if self.sent_to:
            self.sent_to = {}
        if self.scripts:
            self.scripts = {}

    def note_scripts(self, shard: int, item: Item) -> None:
        """Remember the scripts whose sources the item takes to the shard."""
        for args in _scripting_commands(item):
            if (source := source_in(args)) is not None:
                # An earlier EVAL may never run, as in a transaction whose watched key has changed.
                self.scripts.setdefault(digest(source), {shard}).intersection_update((shard,))
                if len(self.scripts) >= _SCRIPTS_MAX:
                    self.hold()

    def awaits_script(
        self, shard: int, item: Item, known: Container[bytes], *, is_local: bool
    ) -> bool:
        """Whether the item has to wait for the next burst, because it names a script whose EVAL may not have
        run yet. All shards of a node share one cache of scripts, but their batches run in any order.

        `known` has the digests of this node's scripts, and `is_local` says whether it leads the shard. If
        not, an EVALSHA can take a known source along, but a SCRIPT EXISTS cannot."""
        return bool(self.under_way) and any(
            self._may_overtake_eval(shard, name)
            and not (name in known and (is_local or args[0].upper() != b"SCRIPT"))
            for args in _scripting_commands(item)
            for name in map(bytes.lower, digests_in(args))
        )

    def with_source(self, shard: int, item: Item, cache: ScriptCache) -> list[bytes]:
        """The arguments with which to forward a command of the group `scripting`. An EVALSHA becomes an EVAL
        if it could overtake the EVAL of its script. The later calls in its shard then need no copy."""
        args: list[bytes] = item.args
        if self.scripts and item.spec.name in ("EVALSHA", "EVALSHA_RO"):
            name = args[1].lower()
            if self._may_overtake_eval(shard, name) and (source := cache.find(name)) is not None:
                self.scripts[name].add(shard)
                return as_eval(args, source)
        return args

    def _may_overtake_eval(self, shard: int, name: bytes) -> bool:
        return name in self.scripts and shard not in self.scripts[name]

    @property
    def must_park(self) -> bool:
        """Whether a new command has to wait for a later burst."""
        return bool(self.waiting or (self.under_way and not self.may_run))

    def may_overtake(self, ticket: int) -> bool:
        """Whether this command, which is under way, may have earlier ones that have not run. Another shard
        can have sent them back."""
        return self.under_way > 1 or any(place < ticket for place, _, _, _ in self.waiting)

    def note_throttled(self, shard: int, next_tick_us: int) -> None:
        """Another node refused a command for the shard, because the client must first receive earlier
        replies. If none has come since the last refusal, the node still runs a command that was sent before
        the connection broke. Then the next burst waits, because it would only be refused again."""
        burst, newest = self.throttled
        if burst != self.burst:
            self.throttled = (self.burst, self.answered.get(shard, 0))
            if self.throttled[1] == newest:
                self.pause_us = next_tick_us


class Session(Pipeline):
    """The state of one client connection. The gateway creates it.

    sink      gets the replies that `Node.submit` could not return at once
    db        the selected database, 0 to 15
    proto     the RESP version, 2 or 3
    user      the name under which the client is logged in, or None
    rights    what the client's scripts may call (`Rights.encoded`); empty if they may do everything
    readonly  whether the client sent READONLY. CLIENT LIST and the port for Redis Cluster use this
    max_age_ms  how old the data of its reads may be, or BY_SETTING (services/old_reads.py)
    seen_us   they must be newer than this time, at which the client got an answer from another node
    answered_us  when it last got a leader's answer or ended a blocking command, if any client here accepted
              old data then
    only_displays  whether it only reads, and shows the replies to a person. Other clients' reads may then be
              older than its own
    caches    whether it keeps what it reads until it hears of a change, so that old data would stay for ever
    led_only  whether reads of all keys, such as DBSIZE, answer only for the shards that this node leads. The
              clients of Redis Cluster ask every node and combine the replies
    unanswered  shard -> how many of this session's writes have no reply so far. Reads from such a shard join
              its batches, so that a client sees its own writes. They count, too: they may see other clients'
              writes in that batch, and later reads must not see an older state
    joined    the tickets of these reads
    ended     the client sends nothing more. It has probably gone, so its commands do not wait for elements
    cut_ticket  that of the blocking command which got UNKNOWN for this reason, or NO_LIMIT
    waits_to_copy  whether one of its reads waits for its turn to copy collections (copies.py)
    has_hung_up  whether the client has hung up during such a wait, while the node was not reading from it
    watched   the versions that the next EXEC checks. EXEC and UNWATCH replace the dict, so a late reply to a
              WATCH fills the dict that it was meant for
    watched_bytes  the lengths of the keys in `watched`, unless that is empty
    """

    __slots__ = (
        "answered_us", "caches", "cut_ticket", "db", "ended", "has_hung_up", "joined", "led_only",
        "max_age_ms", "only_displays", "proto", "readonly", "rights", "seen_us", "sink", "unanswered", "user",
        "waits_to_copy", "watched", "watched_bytes",
    )  # fmt: skip
    direct = True

    def __init__(self, sink: ReplySink, session_id: int) -> None:
        super().__init__(session_id)
        self.sink = sink
        self.db = 0
        self.proto = 2
        self.user: str | None = None
        self.rights = b""
        self.readonly = self.caches = self.only_displays = False
        self.max_age_ms = 0
        self.seen_us = self.answered_us = -1 << 62
        self.led_only = False
        self.ended = self.waits_to_copy = self.has_hung_up = False
        self.cut_ticket = NO_LIMIT
        self.unanswered: dict[int, int] = {}
        self.joined: set[int] = set()
        self.watched: Watched = {}
        self.watched_bytes = 0

    def once(self, ticket: int, *, write: bool, blocks: bool = False) -> Once | None:
        """What makes the command with this ticket recognizable, or None. See Numbering."""
        if self.numbering is None:
            return None
        return self.numbering.once(ticket, write=write, blocks=blocks)

    @property
    def counts_commands(self) -> bool:
        """Whether the client numbers its commands, and so sends them again if it loses the connection."""
        return isinstance(self.numbering, Counted)

    @property
    def is_reading(self) -> bool:
        """Whether a read is under way. This is exact only while no command is parked."""
        return bool(self.joined) or self.under_way > sum(self.unanswered.values())

    def note_cut_short(self, ticket: int) -> None:
        """The wait of this command has ended early, and the client may repeat it."""
        self.cut_ticket = min(self.cut_ticket, ticket)

    def may_publish(self, ticket: int) -> bool:
        """Whether the command with this ticket may still send messages."""
        return not self.given_up and ticket < self.cut_ticket

    def is_doubtful(self, router: Router, item: Item) -> bool:
        """Whether this command must not run because of what became of an earlier one of its pipeline."""
        once, numbering = item.once, self.numbering
        if once is None or numbering is None or not once.is_kept:
            return False
        is_behind = item.origin.place(item.ticket) > numbering.last_ticket
        return is_behind or (numbering.found_disk_full and may_span(router, item))

    @property
    def owner(self) -> Account:
        """See Origin."""
        return self

    def place(self, ticket: int) -> int:
        """See Origin."""
        return ticket

    def joins_batch(self, shard: int, ticket: int) -> None:
        """Count a read in `unanswered`, unless it counts already."""
        if ticket not in self.joined:
            self.joined.add(ticket)
            self.unanswered[shard] = self.unanswered.get(shard, 0) + 1

    def becomes_write(self, shard: int, ticket: int) -> None:
        """Count a read as a write, because it has to run as a transaction over several shards."""
        if ticket in self.joined:
            self.joined.remove(ticket)
        else:
            self.unanswered[shard] = self.unanswered.get(shard, 0) + 1

    def outcome_known(self, shard: int) -> None:
        """Count a command less in `unanswered`."""
        left = self.unanswered.get(shard, 0) - 1
        if left > 0:
            self.unanswered[shard] = left
        else:
            self.unanswered.pop(shard, None)

    def forget_sink(self) -> None:
        """Drop all further replies, and release the object that received them."""
        self.sink = _NOBODY

    def unwatch(self) -> None:
        """Forget all watched keys, including those whose WATCH has no reply yet."""
        self.watched.clear()  # Such a WATCH still has the dict, and may wait for ever.
        self.watched = {}
