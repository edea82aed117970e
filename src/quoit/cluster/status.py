"""What a node knows about itself and the cluster, for INFO, CLUSTER, the admin API and the command line."""

import msgspec

from quoit.cluster.vitals import Vitals

__all__ = ["NodeStatus", "PeerStatus", "ShardStatus", "TlsStatus", "UpgradeStatus"]


class PeerStatus(msgspec.Struct):
    """A node of the cluster; this one is included."""

    id: int
    name: str
    host: str
    resp_port: int
    peer_port: int
    admin_port: int
    connected: bool
    heard_ms_ago: int
    """Milliseconds since its last message; 0 for this node, -1 if there was none."""
    state: str = "live"
    """live, suspect, unreachable or dead, according to this node's failure detector."""
    phi: float = 0.0
    """How unusual its current silence is. At `suspect_phi`, the node becomes suspect."""
    returned: bool = False
    """Whether it was declared dead but has been heard since, and waits to be readmitted."""
    moves: int = 0
    """How many times it has come back at another address."""
    cluster_port: int = 0
    """Its port for clients of Redis Cluster; 0 if it has none, or this node does not know it."""
    observer: bool = False
    """Whether it follows every shard without voting."""
    full: bool = False
    """Whether it refuses writes because its disk is full."""
    directory: str = ""
    """The random number of its data directory; empty if this node has not met it."""
    rejected: str = ""
    """Why the handshake with it fails, if it answers but seems to have another secret; usually empty."""


class ShardStatus(msgspec.Struct):
    """A shard, as this node sees it."""

    id: int
    slot_low: int
    slot_high: int
    """Inclusive."""
    replicas: list[int]
    """The voters. For the preferred leader, see `/v1/ring`."""
    leader: int
    """Id of the leader; 0 if this node knows of none, or sees that it cannot commit its first entry."""
    role: str
    """leader, follower, learner, observer, candidate, pre-candidate, damaged, incomplete, or none if this
    node has no replica."""
    term: int
    commit_index: int
    applied_index: int
    last_index: int
    first_index: int
    keys: dict[int, int]
    """Database -> number of keys, at this replica's applied index."""
    pending: int
    """Commands that wait for their outcome on this node."""
    learners: list[int] = []
    """Nodes that receive the log but do not vote."""
    config_index: int = 0
    """Index of the log entry that made these nodes the members; 0 for the first members."""
    behind: list[int] = []
    """The voters that the leader cannot reach, or that have not caught up with it. Empty if this node
    knows of no leader, or if it runs an older release. While a new leader cannot commit its first entry,
    they may be those that the previous one named."""
    observers: list[int] = []
    """Nodes that receive the log and will never vote."""
    self_elected: int = 0
    """With write-all, the voter that leads without reaching a majority, or 0. `leader` does not name it,
    because it commits nothing, but it may answer reads."""


class UpgradeStatus(msgspec.Struct):
    """An upgrade of the cluster that is not complete yet (levels.py)."""

    level: int
    """The level after it."""
    way_back_s: int
    """For how many seconds the cluster still waits, so that all nodes can go back to the older release. 0 if
    no node has run it for a day."""
    final: bool
    """Whether some nodes are sealed already, so that no node can go back."""
    held_by: dict[str, str]
    """Names of the nodes for which the upgrade waits -> why."""


class TlsStatus(msgspec.Struct):
    """How the connections of this node are encrypted."""

    enabled: bool = False
    """Whether clients can use TLS."""
    missing: str = ""
    """Why other machines reach this node, or its peers do, without TLS; empty if they need not."""
    plain: bool = True
    """Whether the node accepts connections without TLS."""
    plain_clients: int = 0
    """The number of clients that could use TLS here and do not."""
    plain_addresses: dict[str, int] = {}
    """The addresses with most of these clients -> how many."""
    plain_peers: list[str] = []
    """The nodes with which this one talks without TLS, because they have none."""
    authorities: list[str] = []
    """The fingerprints of the cluster's authorities. The first one signs."""
    certificate_file: str = ""
    """The company's certificate that clients see; empty if they see the node's own."""
    expires_s: int = 0
    """The Unix time at which the certificate that clients see expires."""
    problem: str = ""
    """Why the node does not use a changed certificate or secret; empty if it does."""


class NodeStatus(msgspec.Struct):
    """What a node knows about itself and the cluster.

    counters  Totals since the node started.
    """

    cluster_id: str
    node_id: int
    node_name: str
    version: str
    consensus: str
    uptime_ms: int
    peers: list[PeerStatus]
    shards: list[ShardStatus]
    counters: dict[str, int]
    rebuilding: str = ""
    """Why the node is fetching all data from the other replicas; empty if it is not."""
    isolated: bool = False
    """Whether the node cannot reach a majority of the nodes. Then `SENTINEL` names no master on this node."""
    local_health: int = 0
    """How far the node doubts itself; 0 is healthy. Its time-outs for peers are multiplied by 1 + this."""
    event_loop_lag_us: int = 0
    """The longest delay of a tick in the last ten to twenty seconds."""
    record_version: int = 0
    """Version of this node's copy of the cluster's record; 0 if it has none yet."""
    placement_epoch: int = 0
    node_states: dict[str, int] = {}
    """State in the cluster's record -> number of nodes."""
    job: str = ""
    """The running job, as text for people; empty if there is none."""
    record: ShardStatus | None = None
    """The shard that holds the cluster's record. It is not among `shards`, which hold clients' data. None
    if the cluster was created without one."""
    missing_founders: list[str] = []
    """A new cluster begins when this node has met these. Empty once this node has seen it begin."""

    level: int = 0
    """The cluster's level: the newest protocol that all nodes read for good. 0 if there is no record."""
    upgrade: UpgradeStatus | None = None
    """The upgrade that is not complete yet, if any."""
    lost: str = ""
    """Which data earlier damage has taken from this node's disk, of which no other node had a copy; empty if
    there was none."""
    mended: str = ""
    """How this node dealt with a damaged log at its last start, if it is the only one with its data."""
    tls: TlsStatus = msgspec.field(default_factory=TlsStatus)
    """The node's encryption. Only the admin port fills it in."""
    users_checksum: int = 0
    """Equal on nodes that know the same users and rules; 0 if there are none. Only the admin port fills it
    in."""
    vitals: Vitals = Vitals()
    """Commands, latencies, disk and memory."""
    unserved: str = ""
    """Which slots a node without peers will never serve, and what to do; empty if there are none."""
    unserved_shards: list[int] = []
    """The shards to which those slots belong; -1 for slots without a shard."""
    reads_stopped: bool = False
    """With write-all, whether open writes keep this node from reading any shard."""
    wanted_replicas: int = 0
    """How many voters each shard should have: `replication_factor`, or the number of nodes that can hold
    replicas if that is lower. 0 if there is no record."""

    @property
    def every_shard(self) -> list[ShardStatus]:
        """The shards with clients' data, then the one with the cluster's record."""
        return [*self.shards, self.record] if self.record is not None else self.shards
