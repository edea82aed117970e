"""Declares the settings of `quoit serve`. config.py loads and checks them."""

from typing import Annotated, Literal

import msgspec
from typer import Option

__all__ = ["HOST_PLACEHOLDER", "ServeConfig"]

HOST_PLACEHOLDER = "THIS-MACHINE"
"""What stands for `host` in the command that `quoit node token` prints."""


class ServeConfig(msgspec.Struct, kw_only=True, forbid_unknown_fields=True):
    """All settings of `quoit serve`. Each one is declared only here: its `Option` makes the flag and its line
    in `quoit serve --help`, and the text under it goes into docs/reference/settings.md."""

    name: Annotated[str, Option(help="Name of the node. [default: nID]")] = ""
    """The node's name in the output of commands. By default it is the name of its last start, or `n` and its
    number. Do not change it later: `quoit node` and the console keep the first name, while `quoit status`,
    `quoit shard` and the check before maintenance know only the new one. Commands also take the number.
    Nothing checks that the nodes in `peers` have different names. If they share one, use their numbers in
    commands; that name is also their default zone."""
    node_id: Annotated[int, Option(help="Number of the node. [default: 1]")] = 0
    """The node's number in the cluster, from 1. With 0, a node that joins gets a free number, and any other
    node is 1."""
    workers: Annotated[int, Option(help="Run this many nodes, numbered from --node-id up.")] = 1
    """The number of processes to start. Each one is a node, and their numbers begin at `node_id`."""
    zone: Annotated[
        str, Option(help="Failure domain, such as a rack. Replicas avoid sharing one.")
    ] = ""
    """The node's [zone](../how-to/change-a-cluster.md#zones-and-weights), such as its rack. By default each
    node is a zone of its own, and the workers of a machine are one zone."""
    weight: Annotated[
        float, Option(help="Share of the data, relative to other nodes. [default: 1]")
    ] = 1.0
    """The node's share of the data, relative to the weights of the other nodes. It does not count when the
    cluster is created."""
    data_dir: Annotated[str, Option(help="[default: quoit-data]")] = "quoit-data"
    """The directory for the node's data. It always belongs to the same node of the same cluster. Do not put
    `..` after a symbolic link, or some files end up in another place."""
    if_empty: Annotated[
        Literal["check", "create", "refuse"],
        Option(help="Without data and --join: check, create or refuse. [default: check]"),
    ] = "check"
    """What a node without `join` does if its directory has no data. With `create`, it creates a new store.
    With `check`, it does so unless [members of a cluster look for
    it](../how-to/run-a-cluster.md#a-directory-without-data). With `refuse`, it does not start."""
    key: str = ""
    """The master key, of at least 32 characters, that
    [encrypts the data directory](../how-to/audit-and-erase.md#encrypt-a-data-directory)."""
    key_file: Annotated[str, Option(help="File with the key that encrypts the data.")] = ""
    """A file that contains the master key."""
    key_command: Annotated[str, Option(help="Shell command that prints that key.")] = ""
    """A shell command that prints the master key."""
    cluster_id: Annotated[str, Option(help="Cluster name. [default: local]")] = "local"
    """The cluster's name, which must be the same on every node."""
    secret: str = ""
    """The secret with which nodes prove that they belong to the cluster, the same on every node. It needs at
    least 16 characters if `host` is not a loopback address, and 32 for TLS. If it is empty, `cluster_id`
    takes its place, unless the node [secures itself](../how-to/encrypt-connections.md)."""
    secret_file: Annotated[str, Option(help="File with the cluster secret.")] = ""
    """A file that contains the secret. It has several lines while you
    [change the secret](../how-to/encrypt-connections.md#change-the-secret)."""
    host: Annotated[str, Option(help="Node address. [default: 127.0.0.1]")] = "127.0.0.1"
    """The address at which clients and other nodes reach this node. If it is not a loopback address and
    there is no password, or `workers` have no secret, the node
    [secures itself](../how-to/encrypt-connections.md). With 0.0.0.0, such a node tells the others its
    machine's host name."""
    listen: Annotated[str, Option(help="Address to listen on. [default: the host]")] = ""
    """The address on which the node listens for clients and other nodes. By default it is `host`, but a node
    that has secured itself listens on all addresses."""
    admin_host: Annotated[str, Option(help="Address for the admin API. [default: 127.0.0.1]")] = (
        "127.0.0.1"
    )
    """The address of the admin port. If it is not a loopback address, or once the user `default` has been
    changed, requests need a [log-in](../how-to/users.md#the-admin-port): a user and its password, or the
    password of `default` as a bearer token. `/livez` and `/readyz` need none. On a node that has secured
    itself, it is `listen` by default."""
    resp_port: Annotated[int, Option(help="Port for clients. [default: 7379]")] = 7379
    """The port for Redis clients."""
    admin_port: Annotated[int, Option(help="Port for HTTP. [default: 7400]")] = 7400
    """The HTTP port for the `quoit` command, health probes and Prometheus."""
    peer_port: Annotated[int, Option(help="Port for nodes. [default: 7401]")] = 7401
    """The port for the other nodes."""
    cluster_port: Annotated[
        int, Option(help="Port for clients of Redis Cluster, such as 7402. [default: none]")
    ] = 0
    """The port for [clients of Redis Cluster](../how-to/connect-redis-clients.md#cluster-mode). Give it to
    all nodes of a cluster or to none. With 0, the node has none."""
    peers: Annotated[
        list[str],
        Option(help="A node, as ID=HOST:PEER/RESP/ADMIN[@ZONE]. Repeat this for each node."),
    ] = []
    """`ID=HOST:PEERPORT[/RESPPORT[/ADMINPORT]][@ZONE]` for every node, including this one, with the address
    at which the others reach it. This node takes its own ports and its zone from the list, unless you also
    set them separately. If you leave out `node_id` and `auto_join`, it takes those of entry 1, even if it
    joins or its directory has another number."""
    join: Annotated[str, Option(help="Join the cluster of the node with this admin address.")] = ""
    """The admin address of any node of a running cluster that this node should join. The node gets the
    cluster's settings from there. You need it only once, but a node that was away for long can use it again
    to find the others. If a default port is in use, a node on a loopback address takes the next free one."""
    join_token: Annotated[
        str,
        Option(
            "--join-token", "--token", help="Token from `quoit node token`, for another machine."
        ),
    ] = ""
    """A token from `quoit node token`. You need it only if the node that `join` names is on another
    machine, and this one does not have the cluster's secret."""
    auto_join: Annotated[
        bool, Option(help="Take the number of the host in --peers, or else join. [default: off]")
    ] = False
    """All nodes have [the same settings](../how-to/run-a-cluster.md#start-all-nodes-at-once), except `host`.
    A node whose `host` is in `peers` has the number of that entry. Any other node joins with the secret
    alone, and so does one that has lost its disk. A new cluster accepts only TLS, unless you set `plain` or
    its nodes listen only on loopback addresses."""
    observer: Annotated[bool, Option(help="Join as a node that has all data but never votes.")] = (
        False
    )
    """Join as an [observer](../how-to/far-sites.md), which follows every shard but never votes or leads. The
    node stays one for good."""
    shards: Annotated[int, Option(help="Shards to create. [default: 1]")] = 1
    """At creation: the number of shards, up to 1024. Shards split by themselves, so there is seldom a reason
    to begin with more than one."""
    replication_factor: Annotated[
        int,
        Option(
            help="Replicas of each shard in a new cluster. [default: 3; 1 with --workers and no --peers]"
        ),
    ] = 3
    """At creation: the [setting of the cluster](#settings-of-the-cluster) with this name. With `workers` and
    without `peers`, the default is 1, and it stays 1 when other machines join."""
    password: Annotated[str, Option(help="Password that clients need.")] = ""
    """The password that clients must send with AUTH."""
    password_file: Annotated[str, Option(help="File with that password.")] = ""
    """A file that contains the password."""
    plain: Annotated[
        bool, Option(help="Use no TLS, for instance behind a proxy. [default: off]")
    ] = False
    """The node has no TLS, so everybody on the network can read passwords and data. It still needs a
    password. Give it to all nodes of a cluster or to none."""
    tls_cert_file: Annotated[str, Option(help="Your own certificate for clients and browsers.")] = (
        ""
    )
    """A file with [your own certificate](../how-to/encrypt-connections.md#use-your-own-certificate) and its
    chain, for clients and the admin port. The node reads it again when it changes."""
    tls_key_file: Annotated[str, Option(help="File with the key of that certificate.")] = ""
    """The file with its private key, unless that is in the same file."""
    tls_names: Annotated[
        list[str], Option(help="A further name for the node's certificate. Repeat this for each.")
    ] = []
    """Further host names and addresses at which clients reach the node, such as that of a load balancer. The
    node's own certificate always has `host` and the machine's name and addresses."""
    election_timeout_ms: Annotated[
        int, Option(help="Shortest silence that starts an election. [default: 300]")
    ] = 300
    """A follower that hears from no leader starts an election after one to two times this time. It must be
    at least three times `heartbeat_ms`, and not less than when the cluster was created."""
    heartbeat_ms: Annotated[
        int, Option(help="Time between a leader's heartbeats. [default: 60]")
    ] = 60
    """How often a leader sends a heartbeat. An idle node waits up to twice as long, but at most
    two fifths of `election_timeout_ms`."""
    lease: Annotated[
        bool, Option(help="Let leaders with a lease answer reads alone. [default: on]")
    ] = True
    """Leaders answer reads alone while they hold a lease. If this is off, each read waits for a majority."""
    drift_ppm: Annotated[
        int, Option(help="Largest clock drift, in millionths. [default: 10000]")
    ] = 10_000
    """At creation: how much faster or slower than real time a node's clock may run, in millionths. Leases
    rely on this."""
    digest_interval_s: Annotated[
        int, Option(help="Time between comparisons of replicas. [default: 600]")
    ] = 600
    """How often the replicas of a shard compare digests of their data. A node whose data differ stops."""
    dead_after_s: Annotated[
        int, Option(help="Declare a node dead after this silence. [default: 600]")
    ] = 600
    """At creation: the [setting of the cluster](#settings-of-the-cluster) with this name."""
    suspect_phi: Annotated[
        float, Option(help="Suspicion at which a silent node is probed. [default: 8]")
    ] = 8.0
    """How [surprising](../explanation/failure-detection.md#from-silence-to-a-verdict) a node's silence must
    be before this node asks others about it. A lower value finds failures faster, and is wrong more often."""
    cache_bytes: Annotated[int, Option(help="Memory for hot records. [default: 134217728]")] = (
        128 * 1024 * 1024
    )
    """The size of the cache for records that are used often."""
    consensus: Annotated[
        str, Option(help="Protocol of a new cluster: raft or paxos. [default: raft]")
    ] = "raft"
    """At creation: the [protocol](../explanation/raft-paxos-write-all.md), `raft` or `paxos`."""
    quorum: Annotated[
        str, Option(help="Who must accept a write, with paxos: majority or all replicas.")
    ] = "majority"
    """At creation: the replicas that must accept a write, `majority` or `all` (only with `paxos`)."""
    hold_level: Annotated[
        bool, Option(help="Keep the way back to the last release open. [default: off]")
    ] = False
    """As long as a node has this setting after an upgrade, the cluster writes nothing that the last release
    cannot read, so [you can go back](../how-to/upgrade.md#take-more-time)."""
    log_level: Annotated[
        Literal["debug", "info", "warning", "error"], Option(help="debug, info, warning or error")
    ] = "info"
    """The least severe messages to log: `debug`, `info`, `warning` or `error`."""
    log_format: Annotated[Literal["auto", "text", "json"], Option(help="auto, text or json")] = (
        "auto"
    )
    """`text`, `json` or `auto`, which means text on a terminal and JSON elsewhere."""
    stop_wait_s: Annotated[
        int, Option(help="After SIGTERM, stay this long while others need the node. [default: 0]")
    ] = 0
    """After SIGTERM, the node [goes on](../how-to/run-a-cluster.md#restart-nodes) for at most this time while
    a shard would accept no writes without it. With `workers`, nobody waits."""
    ready_file: Annotated[str, Option(help="Write this file once clients can connect.")] = ""
    """A file that the node writes when every shard has a leader, and removes when it stops. If the path names
    a device, a pipe or a directory, the node leaves it alone and logs `ready_file_not_written`.
    A node that joins first waits up to three seconds for the cluster's record."""
