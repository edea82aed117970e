"""The options of a run, which a seed determines.

Each purpose draws from its own random stream (`stream`), so a new draw in one place does not change the
others.
"""

import random
from typing import Any

import msgspec

__all__ = [
    "BY_SCENARIO",
    "CAN_CHANGE_MEMBERS",
    "FAULTS",
    "LIFE",
    "LOSING",
    "Options",
    "changed",
    "draw",
    "stream",
    "with_life",
]

FAULTS: dict[str, str] = {
    "split": "clean split into two sides",
    "oneway": "one direction of a link is dead",
    "pair": "two nodes cannot talk, all others can",
    "bridge": "one node connects two halves, or a chain",
    "loss": "frames get lost and are sent again, while all behind them wait",
    "jitter": "long and uneven delays",
    "reorder": "messages overtake one another",
    "hold": "messages arrive seconds late",
    "duplicate": "messages arrive twice, some of them much later",
    "slow_link": "few bytes per second",
    "small_frames": "large frames break their connections",
    "reset": "connections break",
    "leftover": "what a broken connection had under way arrives late, perhaps after the next one is made",
    "drop_reply": "a client leaves before its answer",
    "swizzle": "links stop one by one and return in another order",
    "kill": "a process is killed (what it had written stays)",
    "kill_all": "all processes are killed",
    "crash_point": "a process dies at named steps of making something durable",
    "oust": "the newest leader is killed for longer than an election takes",
    "boot_fail": "a process cannot start at first",
    "pause": "a process stands still",
    "slow": "a process gets little CPU",
    "compute": "a process works on one long command, and says so",
    "power_cut": "a machine loses what was not synced, or parts of it",
    "power_cut_all": "all machines lose it at once",
    "sync_error": "a sync fails once",
    "full": "no room on the disk for a while",
    "readonly": "the disk takes no change for a while",
    "slow_disk": "a slow disk",
    "hang_disk": "a disk that hangs",
    "flip": "one bit of a stopped node's log or mark changes",
    "flip_data": "bits of a block in a node's engine change",
    "misdirect": "a page of a stopped node's log lies in another one's place",
    "stale": "a page of a stopped node's log is as before it was written",
    "rollback": "a directory is put back to an older copy; its node must be refused",
    "wipe": "a directory is emptied; its node must be refused",
    "wall_jump": "Unix time jumps",
    "drift": "a clock runs faster or slower within the bound",
    "suspend": "a machine sleeps and wakes",
    "chase": "the newest leader is cut off, again and again",
    "rush": "clients hardly think, most use one key",
    "members": "a shard's replicas are added, removed or moved",
    "transfer": "a node is asked to hand its leaderships over",
    "end": "a node is asked to end, and starts again",
    "ring": "a node is drained, weighed anew or told to go; the cluster moves replicas by itself",
    "split_shard": "a shard splits in two",
    "merge_shard": "a shard gives its slots and data to its neighbour, and ends",
    "slow_flush": "flushes of the engines take up to seconds",
    "straggler": "single messages arrive after the next election",
    "wrong_clock": "a clock is minutes or hours ahead for a while",
    "changeover": "a node is asked to end just after another one has come back",
    "join": "a new machine joins the cluster",
    "absence": "a machine is off for about as long as it takes to be declared dead",
    "die": "a machine dies for good",
    "decommission": "a node is decommissioned, and sometimes called back",
    "remove": "a dead node is removed by hand",
    "cancel": "the running job is cancelled",
    "set_factor": "each shard gets another number of replicas",
    "doze": "a leader stands still with writes in flight, and goes on before it hears of its successor",
    "late_replies": "a node hears of the next leader before it gets the last replies of the old one",
    "ruin": "a stopped node's mark and much of its log become unreadable, and perhaps its engine is lost",
}
"""Fault kind -> description. nemesis.py has the functions. The options of a seed depend on this
table's order. Add new kinds to _OWN_STREAM, too, so that old seeds keep their options."""

_WEIGHTS = {"crash_point": 4, "full": 2, "hold": 2, "drop_reply": 2}
"""Fault kind -> how many times more often it is chosen. These kinds frequently have no effect."""

CAN_CHANGE_MEMBERS = ("raft", "paxos")
"""The agreement protocols that can change the members of a shard."""
_DAMAGING = ("flip", "flip_data", "misdirect", "stale", "rollback", "wipe", "ruin")
"""The kinds that change or remove synced data."""
_OWN_STREAM = (
    "leftover", "end", "split_shard", "merge_shard", "slow_flush", "straggler", "wrong_clock",
    "compute", "changeover",
)  # fmt: skip
"""Kinds that were added later. Each has its own random stream, so that the other options of old seeds stay
the same."""
BY_SCENARIO = ("ring", "ruin")
"""Kinds that happen only in scenarios and with a focus."""
_CONTENTION = ("doze", "late_replies")
"""Kinds that happen only in runs in which most writes change nothing (`_with_contenders`)."""
_CONTENTION_SHARE = 0.12
"""The share of the seeds with such runs."""
LIFE = ("join", "absence", "die", "decommission", "remove", "cancel", "set_factor")
"""Kinds that happen only in runs about the whole life of a cluster (`with_life`)."""
_LIFE_SHARE = 0.2
"""The share of the seeds with such runs."""
_TRAILING_SHARE = 0.5
_ABANDONING_SHARE = 0.5
"""The share of the seeds with repeaters or waiters in which these abandon attempts."""
_OBSERVER_SHARE = 0.3
"""The share of the seeds without damage to disks in which an observer joins."""
_WITH_LIFE = ("split_shard", "merge_shard", "slow_flush")
"""Other kinds that happen in all of these runs."""
LOSING = ("rollback", "wipe")
"""Kinds that remove a node for good. They cannot happen if every write needs all nodes."""


class Options(msgspec.Struct, kw_only=True):
    """The settings of one run. Times are in virtual microseconds."""

    seed: int
    nodes: int = 3
    shards: int = 2
    founders: int = 0
    """The number of nodes with which the cluster begins; 0: all. The others may join later."""
    observers: int = 0
    """So many of the nodes, the last ones, join as observers when the cluster's level allows it. That needs
    `sealed`."""
    lead_zones: str = ""
    """The cluster's setting, which is made as soon as the level allows it. Node 2 is in the zone n2."""
    replication_factor: int = 3
    meta_shard: bool = True
    """Whether the cluster keeps its record in a shard of its own, and moves and rebuilds replicas by
    itself."""
    consensus: str = "raft"
    quorum: str = "majority"
    lease: bool = True
    shared_beats: bool = False
    """Whether idle shards fall silent even if there are only a few."""
    drift_ppm: int = 10_000
    election_timeouts_us: list[int] = []
    """Election time-outs of the nodes. If empty, all use election_timeout_us. Leases always do."""
    rates_ppm: list[int] = []
    """Rates of the nodes' clocks. If empty, they are drawn within drift_ppm of true time."""
    clients: int = 8
    pipeliners: int = 0
    """The number of additional clients that send several commands at once (pipelines.py)."""
    contenders: int = 0
    """The number of additional clients whose pipelines mostly change nothing (pipelines.py)."""
    repeaters: int = 0
    """The number of additional clients that count their commands, and send them again (repeaters.py)."""
    togglers: int = 0
    """The number of additional repeaters that set and delete a key of their own (pipelines.py)."""
    abandoned_attempts: float = 0.0
    """The share of the repeaters' attempts whose replies nobody reads. Many reach their nodes late."""
    abandoned_us: int = 0
    """How late these attempts may arrive; 0 means a few seconds."""
    stalls: float = 0.0
    """The share of the repeaters' attempts that they send again after up to three minutes."""
    trailing_reads: bool = False
    """Whether the reads at the end of the repeaters' pipelines get no receipts (repeaters.py)."""
    cachers: int = 0
    """The number of additional clients that keep what they have read (cachers.py)."""
    cached_burst: int = 0
    """If not 0, their writers rest after each so many writes."""
    old_readers: int = 0
    """The number of additional clients that accept old data (old_readers.py)."""
    committers: int = 0
    """The number of additional clients that commit pages of SQLite databases (committers.py)."""
    consumers: int = 0
    """The number of additional clients that read the feed of changes (consumers.py). That needs `sealed`."""
    waiters: int = 0
    """The number of additional clients that wait for the elements of lists (waiters.py)."""
    abandoned_pops: float = 0.0
    """The share of the counting waiters' attempts that reach their nodes late, and whose replies nobody
    reads."""
    waiters_node: int = 0
    """The node at which all waiters wait; 0: any."""
    patient_waiters: bool = False
    """Whether the waiters' commands wait until the end of `safety_us`."""
    subscribers: int = 0
    """The number of additional clients that subscribe to channels (subscribers.py)."""
    readers: int = 0
    """The number of additional clients that request much data and receive it slowly (readers.py)."""
    collectors: int = 0
    """The number of additional clients that use lists, hashes and sorted sets (collectors.py)."""
    waits: float = 0.0
    """How many of their pops and moves are blocking commands, as a share."""
    transactors: int = 0
    """The number of additional clients that run transactions on several keys (transactors.py)."""
    paged_transactions: bool = False
    """Whether their keys are lists with pages instead of strings, unless the limits are divided."""
    commanders: int = 0
    """The number of additional clients that send random commands of all types (commanders.py)."""
    importers: int = 0
    """The number of additional clients that send far more than the cluster can run (importers.py)."""
    bulk: bool = False
    """Whether some of these commands have thousands of elements."""
    keys: int = 20
    operations_per_key_max: int = 60
    """After so many operations a new key replaces the old one, so that each key's history stays small."""
    think_us: int = 60_000
    """The mean pause of a client between two operations."""
    value_bytes: int = 16
    large_values: float = 0.0
    """The share of the written values that have 100 kB to 2 MB."""
    limits_divisor: int = 1
    """The limits for entries, frames and queues are divided by this (see scaled_limits.py)."""
    append_bytes: int = 0
    """If not 0, the limit for the entries in one message, so that a replica catches up in many steps."""
    key_bytes: int = 0
    """How many bytes are added to the names of half of the keys."""
    safety_us: int = 8_000_000
    """How long faults happen. The liveness part of the run follows."""
    fault_gap_us: int = 700_000
    """The mean time between two faults."""
    fault_length_us: int = 1_500_000
    """The mean length of a fault."""
    faults: list[str] = []
    """The kinds of faults that may happen."""
    weights: list[int] = []
    """How often each kind happens, relative to the others. If empty, all happen equally often."""
    fragile_node: int = 0
    """If not 0, only this node's log and engine are damaged. That is fair even while replicas move."""
    latency_us: int = 300
    jitter_us: int = 300
    """The mean of the exponentially distributed part of each frame's delay."""
    tail_share: float = 0.0
    """The share of the frames that take twenty times as long."""
    disk_us: int = 800
    """The mean duration of a log write with its sync."""
    election_timeout_us: int = 300_000
    mixed_settings: bool = False
    """Whether each start of a node has its own settings, as during a rolling change of the configuration."""
    sealed: bool = False
    """Whether all directories are sealed from the start, so that the cluster's level soon rises
    (cluster/levels.py)."""
    heartbeat_us: int = 60_000
    tick_us: int = 20_000
    dead_after_us: int = 600_000_000
    """After this time an unreachable node is declared dead."""
    leader_wait_us: int = 2_000_000
    outcome_wait_us: int = 1_500_000
    pending_commands_min: int = 1000
    """How many commands may always wait on a node before it stops reading from importers."""
    pending_commands_max: int = 10_000
    """How many commands may wait on a node before it refuses more."""
    inflight_batches_max: int = 4
    pipelined_commands_min: int = 0
    """How many waiting commands begin another batch while one is under way; 0: one or two, depending on the
    node's number."""
    flush_log_bytes: int = 64 * 1024 * 1024
    log_tail_entries: int = 10_000
    segment_bytes: int = 262_144
    """The size of a log segment; 0: the default of storage/log.py."""
    snapshot_chunk_items: int = 2048
    """The most records in one chunk of a snapshot."""
    snapshot_bytes_per_s: int = 32 * 1024 * 1024
    """How fast a node sends snapshots. Each record counts as 400 bytes more than its size. At 20,000 a
    second, copying a shard takes about a second."""
    digest_interval_us: int = 1_500_000
    """The time between two comparisons of the replicas' data. Each comparison adds an entry to the log."""
    work_factor: int = 1
    """How many times slower than real nodes the simulated ones are while faults happen (see
    machine.cost_us)."""
    command_us: int = 0
    """How long a node works on a command each time that it forwards, receives or runs it."""
    commands_divisor: int = 1
    """The limits for commands in a batch or a turn are divided by this (see scaled_limits.py)."""
    clock_step_us: int = 0
    """How much time passes each time a node reads its clock."""
    check_turns: int = 8
    """How many turns a node makes for each check of its invariants. A check in every turn would double the
    time that a run takes."""

    def line(self) -> str:
        """One line with the options that differ from their defaults."""
        plain = msgspec.to_builtins(Options(seed=self.seed))
        mine: dict[str, Any] = msgspec.to_builtins(self)
        parts = [
            f"{name}={','.join(map(str, value)) if isinstance(value, list) else value}"
            for name, value in mine.items()
            if value != plain[name] or name in ("seed", "nodes", "shards")
        ]
        return " ".join(parts)


def stream(seed: int, name: str) -> random.Random:
    """The random stream of a seed for one purpose."""
    # A string seed is hashed with SHA-512 by `random`, so PYTHONHASHSEED does not matter.
    return random.Random(f"quoit/{seed}/{name}")


def changed(options: Options, changes: dict[str, Any]) -> Options:
    """Replace some options. If the fault kinds change without new weights, all are equally likely."""
    if "faults" in changes:
        changes = {"weights": [], **changes}
    return msgspec.structs.replace(options, **changes)


def draw(
    seed: int, *, nodes: int = 0, consensus: str = "raft", quorum: str = "majority"
) -> Options:
    """The options that a seed determines. If `nodes` is not 0, it is the size of the cluster."""
    rng = stream(seed, "options")
    size = rng.choices((3, 4, 5, 6, 1), (47, 17, 17, 16, 3))[0]
    size = nodes or size
    common = [kind for kind in FAULTS if kind not in (*BY_SCENARIO, *LIFE, *_CONTENTION)]
    kinds = [
        kind
        for kind in common
        if (stream(seed, kind) if kind in _OWN_STREAM else rng).random() < 0.35
    ]
    if not kinds:
        kinds = [rng.choice(common)]
    # Without one of these kinds, leaders seldom change. A run without such a change tests little.
    if rng.random() < 0.7 and not any(kind in kinds for kind in ("kill", "power_cut", "split")):
        kinds.append(rng.choice(("kill", "power_cut", "split")))
    # Replicas can move only if the cluster has more nodes than each shard has replicas.
    if size > 3 and stream(seed, "members").random() < 0.4:
        kinds.append("members")
    kinds = [kind for kind in FAULTS if kind in kinds]
    if consensus not in CAN_CHANGE_MEMBERS or "members" not in kinds or size == 1:
        kinds = [kind for kind in kinds if kind != "members"]
    else:
        # faults/damage.py limits the damage by the number of replicas, and assumes that it never changes.
        kinds = [kind for kind in kinds if kind not in _DAMAGING]
    if size > 3 and any(kind in kinds for kind in _DAMAGING):
        # The halves of a shard would move, so the number of replicas would change.
        kinds = [kind for kind in kinds if kind not in ("split_shard", "merge_shard")]
    if quorum == "all" or size < 3:
        kinds = [kind for kind in kinds if kind not in LOSING]
    tail_share = rng.choice((0.0, 0.0, 0.01, 0.05))
    if quorum == "all" or any(kind in LOSING for kind in kinds):
        # If one of three nodes is gone for good, or if every write needs all nodes, there is no spare
        # replica. Frames that are often later than the election time-out would then prevent any stable
        # leadership.
        tail_share = 0.0
    # The effects of these faults differ where a segment of the log begins or ends, so segments are small.
    often = "full" in kinds or "crash_point" in kinds
    segments = (8_192,) if often else (8_192, 16_384, 65_536, 262_144)
    small_log = rng.random() < 0.5 or "crash_point" in kinds
    weights = [_WEIGHTS.get(kind, 1) * rng.choice((2, 2, 3, 6)) for kind in kinds]
    load = stream(seed, "load")
    work = stream(seed, "work")
    # A large value would take minutes on a slow link.
    large_values = 0.0 if "slow_link" in kinds else load.choice((0.0, 0.0, 0.01))
    limits_divisor = 1 if large_values else stream(seed, "limits").choice((1, 1, 1024, 4096))
    # Readers use a large value themselves, and checkers/memory.py assumes that all other values are small.
    can_read = not (large_values or limits_divisor > 1 or "slow_link" in kinds)
    commanders = stream(seed, "commanders").choice((0, 1, 2))
    # Readers need small values, too.
    bulk = bool(commanders) and can_read and stream(seed, "bulk").random() < 0.3
    fast = 32 * 1024 * 1024
    options = Options(
        seed=seed,
        nodes=size,
        consensus=consensus,
        quorum=quorum,
        shards=rng.choices((1, 2, 3, 4), (40, 30, 15, 15))[0],
        lease=rng.random() < 0.8,
        shared_beats=stream(seed, "shared_beats").random() < 0.4,
        drift_ppm=rng.choice((10_000, 10_000, 1_000, 50_000)),
        clients=rng.choice((4, 8, 8, 12)),
        pipeliners=load.choice((1, 2, 4)),
        repeaters=stream(seed, "repeaters").choice((0, 0, 2)),
        cachers=stream(seed, "cachers").choice((0, 0, 2)),
        old_readers=stream(seed, "old_readers").choice((0, 0, 4)),
        committers=stream(seed, "committers").choice((0, 0, 3)) if limits_divisor == 1 else 0,
        waiters=stream(seed, "waiters").choice((0, 0, 5)),
        subscribers=stream(seed, "subscribers").choice((0, 0, 3)),
        readers=stream(seed, "readers").choice((1, 2, 3)) if can_read and not bulk else 0,
        collectors=stream(seed, "collectors").choice((0, 2)),
        waits=stream(seed, "waits").choice((0.0, 0.7)),
        transactors=stream(seed, "transactors").choice((0, 2, 5)),
        paged_transactions=stream(seed, "paged").random() < 0.5,
        commanders=commanders,
        bulk=bulk,
        large_values=large_values,
        limits_divisor=limits_divisor,
        key_bytes=800 if limits_divisor > 1 else 0,
        keys=rng.choice((4, 10, 20)),
        think_us=rng.choice((20_000, 60_000, 60_000, 120_000)),
        value_bytes=rng.choice((8, 16, 16, 200)),
        safety_us=rng.choice((5_000_000, 7_000_000)),
        fault_gap_us=rng.choice((250_000, 500_000, 1_000_000)),
        fault_length_us=rng.choice((300_000, 1_000_000, 2_000_000)),
        faults=kinds,
        weights=weights,
        latency_us=rng.choice((100, 300, 1_000, 5_000)),
        jitter_us=rng.choice((50, 300, 2_000, 10_000)),
        tail_share=tail_share,
        inflight_batches_max=rng.choice((1, 2, 4, 4)),
        pipelined_commands_min=rng.choice((0, 0, 1, 4)),
        disk_us=rng.choice((100, 800, 800, 5_000)),
        mixed_settings=stream(seed, "settings").random() < 0.5,
        sealed=stream(seed, "sealed").random() < 0.7,
        election_timeout_us=rng.choice((150_000, 300_000, 300_000, 600_000)),
        pending_commands_max=rng.choice((2, 10_000, 10_000, 10_000, 10_000)),
        flush_log_bytes=rng.choice((4_000, 20_000)) if small_log else 64 * 1024 * 1024,
        log_tail_entries=rng.choice((0, 5, 50)) if small_log else 10_000,
        snapshot_chunk_items=rng.choice((1, 3, 10, 2048)),
        snapshot_bytes_per_s=fast if large_values else load.choice((50_000, 200_000, fast)),
        segment_bytes=rng.choice(segments),
        work_factor=work.choice((1, 1, 10, 100)),
        clock_step_us=work.choice((0, 0, 1, 20)),
    )
    lives = not nodes and quorum == "majority" and stream(seed, "life").random() < _LIFE_SHARE
    options = with_life(options) if lives else options
    if not (nodes or lives) and size > 1 and stream(seed, "contended").random() < _CONTENTION_SHARE:
        options = _with_contenders(options)
    if options.repeaters and stream(seed, "abandoned").random() < _ABANDONING_SHARE:
        options = msgspec.structs.replace(options, togglers=8, abandoned_attempts=0.5)
    if options.repeaters and stream(seed, "trailing").random() < _TRAILING_SHARE:
        options = msgspec.structs.replace(options, trailing_reads=True)
    if options.waiters and stream(seed, "abandoned pops").random() < _ABANDONING_SHARE:
        options = msgspec.structs.replace(options, abandoned_pops=0.5)
    is_far = not nodes and stream(seed, "observer").random() < _OBSERVER_SHARE
    return _with_observer(options) if is_far else options


def _with_contenders(options: Options) -> Options:
    """Let clients ask for a lock that is usually taken, while leaders are replaced behind their backs.

    All other clients stay away, because a single change gives a whole batch an entry and receipts. Other
    faults are few, because a sleeping leader gets a successor only while the rest of the cluster works."""
    rng = stream(options.seed, "contention options")
    others = rng.sample(options.faults, min(len(options.faults), 4))
    return msgspec.structs.replace(
        options,
        contenders=rng.choice((6, 8)),
        think_us=max(options.think_us, 60_000),
        clients=0,
        pipeliners=0,
        repeaters=0,
        cachers=0,
        old_readers=0,
        committers=0,
        waiters=0,
        subscribers=0,
        readers=0,
        collectors=0,
        transactors=0,
        commanders=0,
        bulk=False,
        shards=min(options.shards, rng.choice((1, 1, 2))),
        operations_per_key_max=400,
        election_timeout_us=min(options.election_timeout_us, rng.choice((150_000, 300_000))),
        safety_us=15_000_000,
        fault_gap_us=500_000,
        mixed_settings=False,  # With longer time-outs, the leader would wake up before the election.
        inflight_batches_max=4,
        pipelined_commands_min=1,
        fault_length_us=min(options.fault_length_us, 1_000_000),
        faults=[*others, *_CONTENTION],
        weights=[*(1 for _ in others), *rng.choice(((12, 1), (12, 1), (3, 12)))],
    )


def _with_observer(options: Options) -> Options:
    """Add a node that joins as an observer, and sometimes prefer two of the others as leaders."""
    if any(kind in _DAMAGING for kind in options.faults):
        return options  # faults/damage.py counts on the members with which the cluster begins.
    has_zones = options.nodes > 2 and stream(options.seed, "lead zones").random() < 0.5
    return msgspec.structs.replace(
        options,
        nodes=options.nodes + 1,
        observers=1,
        lead_zones="n2,n3" if has_zones else "",
        sealed=True,
    )


def with_life(options: Options) -> Options:
    """Let three or four nodes begin, and others join, leave and die while the other faults happen.

    There is no damage to disks, because the cluster would lose more than it can stand. Nobody adds or removes
    single replicas, because the cluster accepts the result as its operator's wish."""
    rng = stream(options.seed, "life options")
    others = [kind for kind in options.faults if kind not in (*_DAMAGING, *_WITH_LIFE, "members")]
    kinds = [*rng.sample(others, min(len(others), 4)), *_WITH_LIFE, *LIFE]
    return msgspec.structs.replace(
        options,
        nodes=7,
        founders=rng.choice((3, 3, 4)),
        shards=min(options.shards, 2),
        dead_after_us=rng.choice((2_000_000, 3_000_000)),
        clients=4,
        pipeliners=1,
        readers=0,
        collectors=min(options.collectors, 1),
        transactors=min(options.transactors, 2),
        large_values=0.0,
        safety_us=15_000_000,
        fault_gap_us=500_000,
        snapshot_bytes_per_s=max(options.snapshot_bytes_per_s, 200_000),
        faults=kinds,
        weights=[2 if kind in LIFE else 1 for kind in kinds],
    )
