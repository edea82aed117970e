"""INFO: the sections and fields that redis_exporter, RedisInsight and client libraries read.

Fields that have no meaning in quoit are left out, or have the value that means "none". quoit counts commands
but does not measure their time, so their usec fields are 0. Clients and their subscriptions are those of this
node, so that monitoring tools can add them up.
"""

import os
import platform
import resource
from collections.abc import Callable
from functools import partial
from typing import TYPE_CHECKING

from quoit.base.slots import DATABASES
from quoit.base.version import VERSION
from quoit.cluster.status import NodeStatus
from quoit.data.table import REDIS_VERSION
from quoit.data.tally import EXPIRING, average_ttl_ms
from quoit.gateways.resp.counts import AskCounts
from quoit.gateways.resp.own import own, plain
from quoit.node.services.channels import CHANNEL, PATTERN, SHARDED
from quoit.wire import resp

if TYPE_CHECKING:
    from quoit.gateways.resp.connection import RespConnection
    from quoit.gateways.resp.gateway import RespGateway

__all__: list[str] = []

Facts = dict[str, object]
_PAGE = os.sysconf("SC_PAGE_SIZE")


def _human(size: int) -> str:
    amount = float(size)
    for unit in ("B", "K", "M"):
        if amount < 1024:
            return f"{amount:.2f}{unit}" if unit != "B" else f"{size}B"
        amount /= 1024
    return f"{amount:.2f}G"


def _resident_bytes() -> int:
    try:
        with open("/proc/self/statm", "rb") as file:
            return int(file.read().split()[1]) * _PAGE
    except OSError:
        return resource.getrusage(resource.RUSAGE_SELF).ru_maxrss * 1024


def _server(gateway: "RespGateway", status: NodeStatus) -> Facts:
    uptime_s = status.uptime_ms // 1000
    system = platform.uname()
    return {
        "redis_version": REDIS_VERSION,
        "redis_git_sha1": "00000000",
        "redis_git_dirty": 0,
        "redis_build_id": "0",
        "redis_mode": "standalone",
        "os": f"{system.system} {system.release} {system.machine}",
        "arch_bits": 64,
        "multiplexing_api": "epoll",
        "process_id": gateway.process_id,
        "run_id": gateway.run_id(status),
        "tcp_port": gateway.settings.port,
        "server_time_usec": gateway.wall_us(),
        "uptime_in_seconds": uptime_s,
        "uptime_in_days": uptime_s // 86400,
        "hz": 100,
        "executable": "quoit",
        "config_file": "",
        "server_name": "quoit",
        "quoit_version": VERSION,
    }


def _clients(gateway: "RespGateway", status: NodeStatus) -> Facts:
    clients = gateway.clients.values()
    waits = [wait for one in clients if (wait := one.host.member.waiting.of.get(one.session))]
    return {
        "connected_clients": len(clients),
        "cluster_connections": 0,
        "maxclients": gateway.settings.clients_max,
        "blocked_clients": len(waits),
        "tracking_clients": sum(1 for client in clients if client.caching is not None),
        "pubsub_clients": sum(1 for client in clients if client.subscriptions),
        "watching_clients": sum(1 for client in clients if client.session.watched),
        "clients_in_timeout_table": sum(1 for wait in waits if wait.deadline_us),
    }


def _memory(gateway: "RespGateway", status: NodeStatus) -> Facts:
    used = _resident_bytes()
    peak = resource.getrusage(resource.RUSAGE_SELF).ru_maxrss * 1024
    return {
        "used_memory": used,
        "used_memory_human": _human(used),
        "used_memory_rss": used,
        "used_memory_rss_human": _human(used),
        "used_memory_peak": max(peak, used),
        "used_memory_peak_human": _human(max(peak, used)),
        "used_memory_lua": 0,
        "mem_clients_normal": gateway.room.total,
        "maxmemory": 0,
        "maxmemory_human": "0B",
        "maxmemory_policy": "noeviction",
        "mem_fragmentation_ratio": "1.00",
        "mem_allocator": "libc",
    }


def _persistence(gateway: "RespGateway", status: NodeStatus) -> Facts:
    return {
        "loading": 0,
        "async_loading": 0,
        "rdb_changes_since_last_save": 0,
        "rdb_bgsave_in_progress": 0,
        "rdb_last_save_time": int(gateway.started_s),
        "rdb_last_bgsave_status": "ok",
        "rdb_last_bgsave_time_sec": -1,
        "rdb_current_bgsave_time_sec": -1,
        "aof_enabled": 1,
        "aof_rewrite_in_progress": 0,
        "aof_rewrite_scheduled": 0,
        "aof_last_rewrite_time_sec": -1,
        "aof_current_rewrite_time_sec": -1,
        "aof_last_bgrewrite_status": "ok",
        "aof_last_write_status": "ok",
    }


def _stats(gateway: "RespGateway", status: NodeStatus) -> Facts:
    denied = gateway.access.logins.denials.counts
    return {
        "total_connections_received": gateway.connections_received,
        "total_commands_processed": sum(gateway.calls.values()),
        "total_net_input_bytes": gateway.input_bytes,
        "total_net_output_bytes": gateway.output_bytes,
        "rejected_connections": gateway.connections_rejected,
        "sync_full": status.counters.get("snapshots_sent", 0),
        "sync_partial_ok": 0,
        "sync_partial_err": 0,
        "evicted_keys": 0,
        "evicted_clients": status.counters.get("clients_evicted", 0),
        "total_error_replies": sum(gateway.errors.values()),
        "client_output_buffer_limit_disconnections": gateway.output_limit_disconnections,
        "acl_access_denied_auth": denied["auth"],
        "acl_access_denied_cmd": denied["command"],
        "acl_access_denied_key": denied["key"],
        "acl_access_denied_channel": denied["channel"],
    }


def _replication(gateway: "RespGateway", status: NodeStatus) -> Facts:
    offset = sum(shard.applied_index for shard in status.shards)
    return {
        "role": "master",
        "connected_slaves": 0,
        "master_failover_state": "no-failover",
        "master_replid": gateway.run_id(status),
        "master_repl_offset": offset,
        "second_repl_offset": -1,
        "repl_backlog_active": 0,
    }


def _cpu(gateway: "RespGateway", status: NodeStatus) -> Facts:
    used = resource.getrusage(resource.RUSAGE_SELF)
    return {
        "used_cpu_sys": f"{used.ru_stime:.6f}",
        "used_cpu_user": f"{used.ru_utime:.6f}",
        "used_cpu_sys_children": "0.000000",
        "used_cpu_user_children": "0.000000",
    }


def _cluster(gateway: "RespGateway", status: NodeStatus) -> Facts:
    return {"cluster_enabled": 0}


def _keyspace(counts: dict[int, int], now_ms: int) -> Facts:
    return {
        f"db{db}": f"keys={keys},expires={counts.get(EXPIRING + db, 0)},"
        f"avg_ttl={average_ttl_ms(counts, db, now_ms)},subexpiry=0"
        for db, keys in sorted(counts.items())
        if db < DATABASES and keys
    }


def _commandstats(gateway: "RespGateway", status: NodeStatus) -> Facts:
    row = "calls={},usec=0,usec_per_call=0.00,rejected_calls={},failed_calls=0"
    return {
        f"cmdstat_{name.lower()}": row.format(count, gateway.rejected.get(name, 0))
        for name, count in sorted(gateway.calls.items())
    }


def _errorstats(gateway: "RespGateway", status: NodeStatus) -> Facts:
    return {f"errorstat_{code}": f"count={count}" for code, count in sorted(gateway.errors.items())}


def _none(gateway: "RespGateway", status: NodeStatus) -> Facts:
    return {}


def _quoit(gateway: "RespGateway", status: NodeStatus) -> Facts:
    shards = status.shards
    facts: Facts = {
        "quoit_cluster_id": status.cluster_id,
        "quoit_node_id": status.node_id,
        "quoit_node_name": status.node_name,
        "quoit_consensus": status.consensus,
        "quoit_nodes": len(status.peers),
        "quoit_nodes_connected": sum(1 for peer in status.peers if peer.connected),
        "quoit_shards": len(shards),
        "quoit_shards_led_here": sum(1 for shard in shards if shard.leader == status.node_id),
        "quoit_shards_without_leader": sum(1 for shard in shards if not shard.leader),
        "quoit_pending_commands": sum(shard.pending for shard in shards),
    }
    for name, value in sorted(status.counters.items()):
        facts[f"quoit_{name}_total"] = value
    return facts


_Section = Callable[["RespGateway", NodeStatus], Facts]
_SECTIONS: dict[str, tuple[str, _Section]] = {
    "server": ("Server", _server),
    "clients": ("Clients", _clients),
    "memory": ("Memory", _memory),
    "persistence": ("Persistence", _persistence),
    "stats": ("Stats", _stats),
    "replication": ("Replication", _replication),
    "cpu": ("CPU", _cpu),
    "modules": ("Modules", _none),
    "commandstats": ("Commandstats", _commandstats),
    "errorstats": ("Errorstats", _errorstats),
    "latencystats": ("Latencystats", _none),
    "cluster": ("Cluster", _cluster),
    "keyspace": ("Keyspace", _none),
    "quoit": ("Quoit", _quoit),
}
_AS_CLUSTER: Facts = {"redis_mode": "cluster", "cluster_enabled": 1}
"""What the port for clients of Redis Cluster says instead. Some of them check it."""
_NOT_BY_DEFAULT = ("commandstats", "latencystats")
_IN_TRANSACTION = b"-ERR INFO keyspace asks all shards, which a transaction cannot do\r\n"
_NO_LEADER = b"-CLUSTERDOWN a shard has no leader, so its keys cannot be counted now; try again\r\n"


@own(
    "INFO",
    -1,
    group="server",
    since="1.0.0",
    summary="Shows information about this node, by section.",
)
def info(connection: "RespConnection", args: list[bytes], ticket: int) -> bytes | None:
    """INFO [section ...].

    The keyspace section counts the keys of the whole cluster, so this asks the leaders of all shards. If that
    is impossible, INFO leaves the section out, and INFO keyspace returns the reason.
    """
    asked = [plain(arg).lower() for arg in args[1:]] or ["default"]
    wanted: dict[str, None] = {}
    for name in asked:
        if name in ("all", "everything"):
            wanted.update(dict.fromkeys(_SECTIONS))
        elif name == "default":
            wanted.update(dict.fromkeys(key for key in _SECTIONS if key not in _NOT_BY_DEFAULT))
        elif name in _SECTIONS:
            wanted[name] = None
    # A later command of the pipeline may change the protocol before the counts come.
    answer = partial(_answer, connection, connection.session.proto, wanted)
    if "keyspace" not in wanted:
        return answer({})
    if ticket < 0:
        return answer(_IN_TRANSACTION)
    status = connection.gateway.status(connection.host.member)
    if not all(shard.leader for shard in status.shards):
        # Monitoring tools must get an answer even while a shard has no leader.
        return answer(_NO_LEADER)
    counts = AskCounts(connection, answer)
    connection.host.commands.submit_aside(
        connection.session, ticket, counts.start, len(status.shards)
    )
    return None


def _answer(
    connection: "RespConnection",
    proto: int,
    wanted: dict[str, None],
    counts: dict[int, int] | bytes,
) -> bytes:
    """The reply, with the cluster's key counts or the reason why they are unknown."""
    if isinstance(counts, bytes) and list(wanted) == ["keyspace"]:
        return counts
    gateway = connection.gateway
    status = gateway.status(connection.host.member)
    parts = []
    for name, (title, section) in _SECTIONS.items():
        if name not in wanted:
            continue
        if name != "keyspace":
            facts = section(gateway, status)
            if name == "server":
                numbers = sorted(connection.host.member.directories().values())
                facts["quoit_directories"] = ",".join(map(str, numbers))
            elif name == "stats":
                kinds = connection.host.member.channels.own_kinds()
                facts["pubsub_channels"] = kinds[CHANNEL]
                facts["pubsub_patterns"] = kinds[PATTERN]
                facts["pubsubshard_channels"] = kinds[SHARDED]
            if connection.session.led_only:
                facts |= {key: value for key, value in _AS_CLUSTER.items() if key in facts}
        elif isinstance(counts, bytes):
            continue
        else:
            facts = _keyspace(counts, connection.host.commands.wall_ms)
        lines = "".join(f"{key}:{value}\r\n" for key, value in facts.items())
        parts.append(f"# {title}\r\n{lines}")
    return resp.verbatim("\r\n".join(parts), proto)
