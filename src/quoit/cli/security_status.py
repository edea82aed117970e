"""The lines of `quoit status` about security. Each node knows only its own connections and files, so the
command asks all of them."""

import time
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from functools import partial
from typing import Any, NamedTuple

from quoit.base.words import count, url_host
from quoit.cli.admin_client import AdminError, ask, is_here, look_here
from quoit.cli.cert import expiry_text
from quoit.cli.credentials import known
from quoit.cli.every_node import distinct_names, has_other_directory

__all__ = ["Report", "lines_of", "security_lines"]

_EXPIRY_WARNING_S = 30 * 86_400
_AT_ONCE = 64
_SHOWN_MAX = 20


class Report(NamedTuple):
    """A node's answers to GET /v1/status and GET /v1/at-rest."""

    status: dict[str, Any]
    at_rest: dict[str, Any]


def security_lines(admin: str, status: dict[str, Any]) -> list[str]:
    """What to say about the cluster whose node at `admin` has this status. A cluster that only its own
    machine can reach, and that has neither users nor keys, gets no lines."""
    tls = status.get("tls")
    if not tls:
        return []
    try:
        own = Report(status, ask(admin, "/v1/at-rest"))
    except (OSError, ValueError, AdminError):
        return _own_lines(status, time.time())
    if not (
        tls["enabled"] or tls["missing"] or status["users_checksum"] or own.at_rest["encryption"]
    ):
        return []
    if tls["enabled"]:
        look_here(admin)
    with ThreadPoolExecutor(_AT_ONCE) as threads:
        reports = threads.map(partial(_report, admin, own), status["peers"])
        names = distinct_names(status["peers"])
        return lines_of(dict(zip(names, reports, strict=True)), time.time())


def _report(admin: str, own: Report, peer: dict[str, Any]) -> Report | None:
    if peer["id"] == own.status["node_id"]:
        return own
    host = peer["host"]
    is_local = is_here(host) and is_here(admin.rpartition(":")[0].rpartition("/")[2].strip("[]"))
    address = url_host(host)
    address = f"{'https://' * admin.startswith('https://')}{address}:{peer['admin_port']}"
    with suppress(OSError, ValueError, AdminError):
        # The password goes without TLS only to the machine that the user has named.
        if not is_local and (is_here(host) or not known.authorities()):
            return None
        status = ask(address, "/v1/status")
        if not peer["connected"] and has_other_directory(status, peer.get("directory", "")):
            return None
        if (status["cluster_id"], status["node_id"]) == (own.status["cluster_id"], peer["id"]):
            return Report(status, ask(address, "/v1/at-rest"))
    return None


def lines_of(reports: dict[str, Report | None], now_s: float) -> list[str]:
    """The lines for the reports of these nodes. None stands for one that has not answered."""
    from quoit.cli.key import at_rest_text

    answered = {name: one for name, one in reports.items() if one is not None}
    silent = [name for name in reports if name not in answered]
    statuses = [one.status for one in answered.values()]
    lines = [line for status in statuses for line in _own_lines(status, now_s)]
    if plain := [one["tls"] for one in statuses if _could_encrypt(one["tls"])]:
        lines.append(_plain_text(plain, silent))
    lines.append(at_rest_text({name: one.at_rest for name, one in answered.items()}, silent))
    newest = max(statuses, key=lambda one: one["record_version"])["users_checksum"]
    if old := [name for name, one in answered.items() if one.status["users_checksum"] != newest]:
        lines.append(f"old users and rights, until the cluster's record arrives: {_some(old)}")
    return lines


def _could_encrypt(tls: dict[str, Any]) -> bool:
    return bool(tls["enabled"] and tls["plain"] and not tls["missing"])


def _plain_text(nodes: list[dict[str, Any]], silent: list[str]) -> str:
    clients: Counter[str] = Counter()
    for tls in nodes:
        clients.update(tls["plain_addresses"])
    found = [f"{address} ({count(number, 'client')})" for address, number in clients.most_common()]
    found += dict.fromkeys(f"node {peer}" for tls in nodes for peer in tls["plain_peers"])
    if not (found or silent):
        return "connections without TLS: none now. To refuse them: quoit settings plain off"
    text = f"connections without TLS: {_some(found) or 'none'}"
    if silent:
        text += f"; unknown at {_some(silent)} (run quoit status there)"
    return f"{text}. When there are none: quoit settings plain off"


def _some(texts: list[str]) -> str:
    more = len(texts) - _SHOWN_MAX
    return ", ".join(texts[:_SHOWN_MAX]) + (f" and {more} more" if more > 0 else "")


def _own_lines(status: dict[str, Any], now_s: float) -> list[str]:
    """Why this node has no TLS, and what will soon fail there."""
    tls, name = status["tls"], status["node_name"]
    lines = []
    if tls["missing"]:
        where = " between nodes" if tls["enabled"] else ""
        lines.append(
            f"no TLS{where}: everybody on the network can read passwords and data; {name}: {tls['missing']}"
        )
    if tls["enabled"] and tls["expires_s"] - now_s < _EXPIRY_WARNING_S:
        lines.append(f"{name}: {expiry_text(tls, now_s)}")
    if tls["problem"]:
        lines.append(f"{name} does not use a changed file: {tls['problem']}")
    return lines
