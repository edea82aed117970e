"""The whole cluster at one moment, as the admin API shows it. overview.py makes these values.

Times are Unix seconds, and null means that the asked node does not know. The chronicle stores frames, so a
new field needs a default.
"""

import msgspec

from quoit.cluster.jobs import JobView

__all__ = ["Copying", "Frame", "FrameJob", "FrameNode", "FrameShard", "Move", "Place", "Totals"]


class Totals(msgspec.Struct, gc=False):
    """The commands of all nodes that answer.

    writes  Per second.
    reads   Per second.
    p50     Median latency in milliseconds.
    p99     99th percentile of the latency in milliseconds.
    """

    writes: float | None = None
    reads: float | None = None
    p50: float | None = None
    p99: float | None = None


class FrameNode(msgspec.Struct, kw_only=True):
    """A node.

    state     Its state in the cluster's record.
    seen      live, suspect, unreachable or dead, for the asked node.
    since     When it started if it answers, otherwise when it was last heard.
    may_stop  Whether every shard and the cluster's record would accept writes without it.
    reported  When its figures arrived; null if none have, as from an older release.
    ops       Commands per second that clients send to it. `writes` and `reads` are among them.
    p50       Median latency of these commands in milliseconds.
    bytes     What its data directory takes.
    disk      The size of its disk.
    fsync     99th percentile of the time of its log writes in milliseconds.
    clock     By how many milliseconds its clock is ahead of the asked node's.
    hears     The nodes that it is connected to, unless they are unreachable or answer only through others.
    trips     Node -> round trip in milliseconds, for up to 16 nodes that share a shard with it.
    paused_s  For how many more seconds a CLIENT PAUSE holds its clients; absent without one.
    damaged   The shards in which its replica is damaged and cannot vote yet; absent if none is known.
    """

    id: int
    name: str
    zone: str
    host: str
    resp_port: int
    admin_port: int
    version: str
    state: str
    observer: bool
    seen: str
    phi: float
    since: float | None = None
    replicas: int = 0
    leads: int = 0
    may_stop: bool = False
    reported: float | None = None
    ops: float | None = None
    writes: float | None = None
    reads: float | None = None
    p50: float | None = None
    p99: float | None = None
    bytes: int | None = None
    disk: int | None = None
    free: int | None = None
    fsync: float | None = None
    clock: int | None = None
    clients: int | None = None
    memory: int | None = None
    hears: list[int] | None = None
    trips: dict[int, float] | None = None
    paused_s: int | msgspec.UnsetType = msgspec.UNSET
    damaged: list[int] | msgspec.UnsetType = msgspec.UNSET


class Place(msgspec.Struct, gc=False):
    """A member of a shard.

    role     leader, follower, learner or observer.
    index    The last entry of its log.
    behind   Whether it does not answer or does not keep up.
    """

    node: int
    role: str
    index: int | None
    applied: int | None
    behind: bool


class Copying(msgspec.Struct, gc=False):
    """A replica that `node` is getting.

    from  The node whose replica it replaces; 0 if there is none.
    over  The share that is done, from 0 to 1. It is an estimate.
    """

    node: int
    source: int = msgspec.field(name="from")
    over: float


class FrameShard(msgspec.Struct, kw_only=True):
    """A shard.

    id      Negative for slots whose shard the asked node does not know yet, as just after a split.
    lo      Its first slot.
    hi      Its last slot.
    leader  0 if there is none, or if the asked node cannot reach it.
    since   When the leader began to lead.
    ops     Commands per second.
    bytes   Estimate of one replica's data.
    needs   How many voters have to accept a write.
    """

    id: int
    lo: int
    hi: int
    leader: int
    needs: int
    members: list[Place]
    term: int | None = None
    since: float | None = None
    ops: float | None = None
    commit: int | None = None
    first: int | None = None
    keys: int | None = None
    bytes: int | None = None
    pending: int | None = None
    copy: Copying | None = None


class Move(msgspec.Struct, gc=False):
    """A running step of a job. `from` is 0 if it only adds a replica; `over` is the share that is done."""

    shard: int
    source: int = msgspec.field(name="from")
    to: int
    over: float


class FrameJob(JobView, frozen=True, kw_only=True):
    """A job as in `GET /v1/jobs`, with its running moves as data."""

    now_moves: list[Move]


class Frame(msgspec.Struct, kw_only=True):
    """The cluster as one node sees it.

    asked     That node.
    record    Whether the cluster's record has a leader.
    oldest    The earliest moment of which that node keeps a frame.
    digests   Comparisons of replicas since the nodes started.
    differed  Replicas that differed in them.
    has_lost  Whether damage to that node's disk has taken keys of which no other node had a copy.
    has_unserved  Whether some slots will never be served; `unserved` in that node's status says which.
    full      The nodes that refuse writes because their disks are full.
    missing_founders  The nodes that it has to meet before a new cluster begins.
    rejected  The nodes that it reaches, but whose secret seems to differ. Empty in frames of the past.
    certificate_expires_s  When its `tls_cert_file` expires. 0 without one, and in frames of the past.
    """

    t: float
    cluster: str
    version: str
    asked: int
    consensus: str
    record: bool
    oldest: float
    digests: int
    differed: int
    has_lost: bool = False
    has_unserved: bool = False
    full: list[int] | msgspec.UnsetType = msgspec.UNSET
    missing_founders: list[str] = []
    rejected: list[str] = []
    certificate_expires_s: int = 0
    rates: Totals
    nodes: list[FrameNode]
    shards: list[FrameShard]
    jobs: list[FrameJob]
