"""The summary that `quoit serve` prints once it runs. Its last line has commands to try next. A machine with
several workers prints one summary for all of them."""

from collections import Counter
from contextlib import suppress
from pathlib import Path

import msgspec

from quoit.base import words
from quoit.base.errors import QuoitError
from quoit.base.version import VERSION
from quoit.base.words import ANYWHERE, url_host
from quoit.cli.config import ServeConfig, is_exposed
from quoit.cli.listening import known_cluster
from quoit.cli.securing import Protection, needs_password, plain_is_off, stored_record
from quoit.cluster.state import ClusterState
from quoit.data.users import DEFAULT
from quoit.gateways.admin.access import is_loopback
from quoit.quorum.members import quorums
from quoit.runtime.nodes_file import ClusterView
from quoit.runtime.quota import room_at

__all__ = ["banner", "human_bytes", "machine_banner"]

LINES_MAX = 14
WORKERS_SHOWN = 8


def banner(
    view: ClusterView,
    settings: ServeConfig,
    protection: Protection | None = None,
    *,
    plain: bool = True,
) -> str:
    """The summary for a single node, in at most LINES_MAX lines. `plain` says whether it accepts connections
    without TLS."""
    own = next(node for node in view.nodes if node.id == view.own)
    protection = protection or Protection(values={}, home=Path(settings.data_dir))
    redis, admin = _addresses(settings, own.host, own.resp_port, protection, plain)
    rows = [
        ("redis", redis),
        ("admin", f"{admin} (web console)   metrics /metrics   health /livez /readyz"),
        *_data_and_note(settings, protection, plain, needs_password(settings)),
        *_open_admin_port(settings),
        *_missing_host(view),
        _next(settings, own.host, own.resp_port, protection, plain),
    ]
    redundancy = _redundancy(view, settings.data_dir)
    head = f"quoit {VERSION}  node {own.name} · cluster {view.cluster_id} · {redundancy}"
    return _block(head, rows)


def machine_banner(
    view: ClusterView,
    workers: list[ServeConfig],
    settings: ServeConfig,
    protection: Protection | None = None,
) -> str:
    """The summary for a machine with several workers. `settings` are those of the machine."""
    view = _with_own_addresses(view, workers)
    own = {peer.id: peer for peer in view.nodes}
    protection = protection or Protection(values={}, home=Path(settings.data_dir))
    plain = not plain_is_off(workers[0].data_dir, at_first=protection.secured)
    rows = []
    for worker in workers[:WORKERS_SHOWN]:
        peer = own.get(worker.node_id)
        host, port = (peer.host, peer.resp_port) if peer else (worker.host, worker.resp_port)
        redis, admin = _addresses(worker, host, port, protection, plain)
        rows.append((worker.name, f"{redis}   admin {admin} (web console)"))
    if len(workers) > WORKERS_SHOWN:
        rows.append(("", f"and {len(workers) - WORKERS_SHOWN} more, to {workers[-1].name}"))
    first = workers[0]
    numbers = tuple(worker.node_id for worker in workers)
    # Workers that join may start before they get the cluster's record.
    is_known = not settings.join or stored_record(first.data_dir) not in (None, ClusterState())
    rows += _data_and_note(settings, protection, plain, needs_password(first), knows_plain=is_known)
    rows += _open_admin_port(first) + _missing_host(view)
    rows.append(_next(first, first.host, first.resp_port, protection, plain))
    head = (
        f"quoit {VERSION}  {words.count(len(workers), 'worker')} · cluster {view.cluster_id} · "
        f"zone {first.zone} · {_redundancy(view, first.data_dir, numbers)}"
    )
    return _block(head, rows)


def _with_own_addresses(view: ClusterView, workers: list[ServeConfig]) -> ClusterView:
    """The view with each worker's address from its own directory. The others learn of a new one later."""
    nodes = {node.id: node for node in view.nodes}
    for worker in workers:
        with suppress(QuoitError, OSError):  # The summary must not stop the machine.
            if known := known_cluster(worker.data_dir):
                nodes |= {node.id: node for node in known.nodes if node.id == worker.node_id}
    return msgspec.structs.replace(view, nodes=tuple(nodes.values()))


def _redundancy(view: ClusterView, data_dir: str, workers: tuple[int, ...] = ()) -> str:
    # The view may still lack workers that have joined at the same time.
    count = len({node.id for node in view.nodes}.union(workers))
    nodes = words.count(count, "node")
    record = stored_record(data_dir)
    if record is not None and record.shards:
        # With observers, or while `rebalance` is off, shards can have fewer voters than the setting asks for.
        factor = _fewest_copies(record)
    elif not view.founders or view.own in view.founders:
        factor = view.replication_factor
    else:
        # A node that has just joined knows only the factor at creation, which may have changed since.
        return f"{nodes}, {view.consensus}"
    copies = min(factor, count)
    return (
        f"{nodes}, {words.count(copies, 'copy', 'copies')}, "
        f"quorum {quorums(view.quorum, copies).write}, {view.consensus}"
    )


def _fewest_copies(record: ClusterState) -> int:
    """The fewest voters of any shard. The record also lists those that the running job has yet to add."""
    job = record.running()
    missing: Counter[int] = Counter()
    for step in job.steps if job is not None else ():
        missing[step.shard] += bool(step.add) - bool(step.remove)
    return min(len(shard.replicas) - max(0, missing[shard.id]) for shard in record.shards)


def _prefers_tls(settings: ServeConfig, protection: Protection, plain: bool) -> bool:
    # A node that joins does not know the cluster's setting `plain` yet, and TLS works in either case.
    may_need = protection.secured or not plain or bool(settings.join)
    return protection.tls(settings)[0] is not None and may_need


def _authority(settings: ServeConfig, protection: Protection) -> str:
    """The file with which clients verify the node, or a placeholder if only the user knows it."""
    return "YOUR-CA.pem" if settings.tls_cert_file else str(protection.home / "ca.pem")


def _addresses(
    settings: ServeConfig, host: str, port: int, protection: Protection, plain: bool
) -> tuple[str, str]:
    """The URLs for clients and of the admin port."""
    tls = "s" if _prefers_tls(settings, protection, plain) else ""
    admin = f"http://{url_host(settings.admin_host)}"
    if tls and not is_loopback(settings.admin_host):
        everywhere = settings.admin_host in ANYWHERE
        admin = f"https://{url_host(host if everywhere else settings.admin_host)}"
    return f"redis{tls}://{url_host(host)}:{port}/0", f"{admin}:{settings.admin_port}"


def _data_and_note(
    settings: ServeConfig,
    protection: Protection,
    plain: bool,
    has_password: bool,
    *,
    knows_plain: bool = True,
) -> list[tuple[str, str]]:
    room = room_at(settings.data_dir)
    free = room.f_bavail * room.f_frsize
    rows = [("data", f"{settings.data_dir}  ({human_bytes(free)} free)")]
    tls, why = protection.tls(settings)
    ca = _authority(settings, protection)
    notes = []
    if settings.password and not has_password:
        notes.append(
            "clients need no password, because the user default has the rule nopass; safer: "
            "quoit user password default"
        )
    elif protection.password_ignored:
        notes.append("the user default was changed, so this node's own password no longer works")
    elif (
        protection.secured
        and settings.password_file == ""
        and protection.has_stored("password", settings.password)
    ):
        may_join = settings.join or settings.auto_join
        age = "new " if "password" in protection.new and not may_join else ""
        needed = f"; programs need it, and the file {ca}" if tls is not None else ""
        notes.append(f"{age}password in {protection.home / 'password'}{needed}")
    watched = tls.secret_file if tls is not None and not settings.secret_file else ""
    if watched and not protection.has_stored("secret", settings.secret):
        notes.append(f"{watched} may replace the secret of the settings; keep only one of them")
    if why and tls is not None:
        notes.append(f"no TLS between nodes, because {why}")
    elif why:
        notes.append(f"no TLS: everybody on the network can read passwords and data; {why}")
    elif tls is not None and plain and is_exposed(settings):
        unless = "" if knows_plain else ", unless plain is off"
        notes.append(
            f"connections without TLS are accepted{unless}; safer: rediss:// with {ca}, then "
            "quoit settings plain off"
        )
    elif not (has_password or settings.password):
        rest = " and no TLS" if tls is None else ""
        notes.append(f"only this machine can connect; there is no password{rest}")
    return rows + [("note", text) for text in notes]


def _open_admin_port(settings: ServeConfig) -> list[tuple[str, str]]:
    """A note if clients need a password, but the admin port does not ask for it."""
    record = stored_record(settings.data_dir)
    has_default = record is not None and DEFAULT in record.users
    if has_default or not (settings.password and is_loopback(settings.admin_host)):
        return []
    problem = "any program on this machine can manage the cluster without the password"
    if (settings.join or settings.auto_join) and (record is None or not record.nodes):
        # The node prints its summary before it gets the cluster's users.
        return [("note", f"{problem}, unless the user default has been changed")]
    return [("note", f"{problem}, until the user default is changed: quoit user password default")]


def _missing_host(view: ClusterView) -> list[tuple[str, str]]:
    """A note if this node has a loopback address and a peer has not, as after a start without `--host`."""
    local = {node.id: node.host for node in view.nodes if is_loopback(node.host)}
    if view.own not in local or len(local) == len(view.nodes):
        return []
    problem = f"nodes on other machines cannot reach this one at {local[view.own]}"
    return [("note", f"{problem}; start it again with --host ADDRESS")]


def _next(
    settings: ServeConfig, host: str, port: int, protection: Protection, plain: bool
) -> tuple[str, str]:
    tls = _prefers_tls(settings, protection, plain)
    everywhere = tls and settings.admin_host in ANYWHERE
    local = "::1" if ":" in settings.admin_host else "127.0.0.1"
    admin = f"{url_host(local if everywhere else settings.admin_host)}:{settings.admin_port}"
    if everywhere and protection.secured:
        where = "" if admin == "127.0.0.1:7400" else f" --admin {admin}"
        return "next", f"quoit node token{where}   prints the command that adds a machine"
    words = "-a PASSWORD " if needs_password(settings) else ""
    if tls:
        words += f"--tls --cacert {_authority(settings, protection)} "
    where = "" if host == "127.0.0.1" else f"-h {host} "
    status = "quoit status" if settings.admin_port == 7400 else f"quoit status --admin {admin}"
    return "next", f"redis-cli {where}-p {port} {words}set hello world   ·   {status}"


def _block(head: str, rows: list[tuple[str, str]]) -> str:
    width = max(len(name) for name, _ in rows)
    return "\n".join([head, *(f"  {name:<{width}}  {text}" for name, text in rows)])


def human_bytes(count: int) -> str:
    """A number of bytes with a decimal unit, as in `12 MB`."""
    size = float(count)
    for unit in ("B", "kB", "MB", "GB"):
        if size < 1000:
            return f"{size:.0f} {unit}"
        size /= 1000
    return f"{size:.0f} TB"
