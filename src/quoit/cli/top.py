"""`quoit top` shows live what each node does, and whether the cluster is healthy."""

import sys
import time
from shutil import get_terminal_size
from textwrap import wrap
from typing import Annotated, Any

import msgspec
import typer

from quoit.base.histogram import percentile_ms
from quoit.cli.cluster_client import DEFAULT, Admin, AsJson, size
from quoit.cli.columns import aligned
from quoit.cli.every_node import admin_of
from quoit.cli.health import paragraphs, sentence, state_of
from quoit.cli.password import without_password
from quoit.cli.shared import (
    AUTH,
    CONNECT,
    fail,
    fetch_status,
    finite,
    how_to_reach,
    new_app,
    print_json,
    run_app,
)
from quoit.cluster.vitals import Vitals, rates_between

__all__ = ["Sample", "main", "rows", "table"]

app = new_app()

Sample = tuple[float, dict[str, Any]]
"""A time in seconds, and a node's status at that time."""

_TIMEOUT_S = 0.8
_INTERVAL_MAX_S = 1e9
"""`time.sleep` refuses much longer times."""


@app.command()
def top(
    admin: Admin = DEFAULT,
    interval: Annotated[
        float, typer.Option(callback=finite, help="Seconds between updates.")
    ] = 1.0,
    once: Annotated[bool, typer.Option("--once", help="Print one table and exit.")] = False,
    json: AsJson = False,
) -> None:
    """Show what each node does, and update the table until you press Ctrl-C."""
    interval = min(max(0.2, interval), _INTERVAL_MAX_S)
    before = _fetch_all(admin, json)
    if once or json or not sys.stdout.isatty():
        while True:
            time.sleep(interval)
            now = _fetch_all(admin, json)
            text, found = _sentence(now), rows(before, now)
            if json:
                print_json("Top", {"sentence": text, "nodes": found})
            else:
                print("\n".join(table(text, found, get_terminal_size().columns)), flush=True)
            if once or json:
                return
            before = now
    _live(admin, interval, before)


def _live(admin: str, interval: float, before: dict[int, Sample]) -> None:
    from rich.live import Live
    from rich.text import Text

    with Live(refresh_per_second=4, screen=True) as live:
        while True:
            time.sleep(interval)
            now = _fetch_all(admin, False)
            lines = table(_sentence(now), rows(before, now), live.console.width)
            live.update(Text("\n".join(lines)))
            before = now


def _fetch_all(admin: str, as_json: bool) -> dict[int, Sample]:
    """The status of each node that answers, by node number. The node at `admin` comes first."""
    try:
        first = fetch_status(admin)
    except PermissionError as error:
        fail(AUTH, "UNAUTHENTICATED", str(error), as_json=as_json)
    except (OSError, ValueError) as error:
        fail(CONNECT, "CANNOT_CONNECT", f"no node answers at {without_password(admin)}: {error}",
             how_to_reach(error), as_json=as_json)  # fmt: skip
    found = {first["node_id"]: (time.monotonic(), first)}
    for peer in first["peers"]:
        if peer["id"] == first["node_id"] or not peer["connected"]:
            continue
        try:
            status = fetch_status(admin_of(peer, admin), _TIMEOUT_S)
        except (OSError, ValueError):
            continue
        found[peer["id"]] = (time.monotonic(), status)
    return found


def _sentence(now: dict[int, Sample]) -> str:
    return sentence(next(iter(now.values()))[1])[1]


def rows(before: dict[int, Sample], now: dict[int, Sample]) -> list[dict[str, Any]]:
    """A row for each node, with rates per second between the two samples."""
    first = next(iter(now.values()))[1]
    found = []
    for peer in first["peers"]:
        row: dict[str, Any] = {"node": peer["name"], "state": state_of(peer)}
        if peer["id"] in now and peer["id"] in before:
            row.update(_rates(before[peer["id"]], now[peer["id"]]))
        found.append(row)
    return found


def _rates(before: Sample, now: Sample) -> dict[str, Any]:
    seconds = max(0.001, now[0] - before[0])

    def rate(*names: str) -> float:
        new, old = now[1]["counters"], before[1]["counters"]
        # The counters of a node that was restarted begin at 0 again. Older releases lack some.
        more = sum(int(new.get(name, 0)) - int(old.get(name, 0)) for name in names)
        return max(0.0, more / seconds)

    status = now[1]
    kept = [shard for shard in status["shards"] if shard["role"] != "none"]
    return {
        "leads": sum(shard["role"] == "leader" for shard in kept),
        "replicas": len(kept),
        "writes": round(rate("batch_commands")),
        "reads": round(rate("reads_local", "reads_indexed", "reads_old")),
        "forwards": round(rate("forwards")),
        "log_bytes": round(rate("log_bytes")),
        "syncs": round(rate("log_writes")),
        "pending": sum(shard["pending"] for shard in kept),
        "behind": sum(shard["commit_index"] - shard["applied_index"] for shard in kept),
        "lag_ms": round(status["event_loop_lag_us"] / 1000, 1),
        "health": status["local_health"],
        **_vitals(before[1], status, seconds),
    }


def _vitals(before: dict[str, Any], now: dict[str, Any], seconds: float) -> dict[str, Any]:
    """The figures that the console and the metrics show, too. A node of an older release has none, and its
    writes and reads are those that it ran as a leader."""
    if "vitals" not in before or "vitals" not in now:
        return {}
    old, new = (msgspec.convert(status["vitals"], Vitals) for status in (before, now))
    rates = rates_between(old, new, seconds)
    return {
        "writes": round(rates.writes),
        "reads": round(rates.reads),
        "p99_ms": percentile_ms(rates.latency, 0.99),
        "free_bytes": new.machine.free,
    }


_HEADS = {
    "node": "node", "state": "state", "leads": "leads", "replicas": "replicas", "writes": "writes/s",
    "reads": "reads/s", "p99_ms": "p99 ms", "forwards": "forwards/s", "log_bytes": "log/s",
    "syncs": "syncs/s", "pending": "pending", "behind": "behind", "lag_ms": "lag ms", "health": "doubt",
}  # fmt: skip
_LEFT_OUT_FIRST = (
    "health", "behind", "syncs", "pending", "replicas", "forwards", "log_bytes", "p99_ms",
    "leads",
)  # fmt: skip


def table(text: str, found: list[dict[str, Any]], width: int) -> list[str]:
    """The summary `text` and the rows as lines of at most `width` characters. The least important columns are
    left out until the others fit."""
    names = list(_HEADS)
    for left_out in ("", *_LEFT_OUT_FIRST):
        names = [name for name in names if name != left_out]
        sides = "".join("<" if name in ("node", "state") else ">" for name in names)
        heads = [_HEADS[name] for name in names]
        lines = aligned(sides, [heads, *([_cell(row, name) for name in names] for row in found)])
        if max(map(len, lines)) <= width:
            break
    summary = [line for paragraph in paragraphs(text) for line in wrap(paragraph, width)]
    return [*summary, *(line[:width] for line in lines)]


def _cell(row: dict[str, Any], name: str) -> str:
    value = row.get(name)
    if value is None:
        return "-"
    if name.endswith("_bytes"):
        return size(value)
    return f"{value:,}" if isinstance(value, int) else str(value)


def main(argv: list[str]) -> int:
    """Run the command and return its exit code."""
    return run_app(app, argv, "top")
