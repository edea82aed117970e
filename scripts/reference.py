"""Generates pages of docs/reference from the code: commands, settings, metrics and the admin API.

`make reference` runs it. tests/arch/test_reference.py fails when a page is out of date.
"""

import inspect
import random
import re
import textwrap
from collections import Counter
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import msgspec

# Importing these two fills the table of commands.
import quoit.data
import quoit.gateways.resp.gateway
from quoit.cli.config import ServeConfig
from quoit.cluster.member import Member
from quoit.cluster.state import Settings
from quoit.data.table import COMMANDS, Spec
from quoit.gateways.admin.metrics import StatusCollector
from quoit.gateways.admin.routes import Route, openapi
from quoit.gateways.admin.server import all_routes
from quoit.node.config import NodeConfig, PeerAddress
from quoit.runtime.described import field_docs
from quoit.sim.clock import NodeClock, TrueTime
from quoit.sim.disk import SimDisk
from quoit.storage.log import Log
from quoit.storage.memory import MemoryEngine

__all__ = ["families", "pages"]

FOLDER = Path(__file__).resolve().parents[1] / "docs" / "reference"
NOTE = (
    "\n<!-- `make reference` writes this page from the code. Change the code, not the page. -->\n"
)

GROUPS = {
    "string": "Strings",
    "hash": "Hashes",
    "list": "Lists",
    "set": "Sets",
    "sorted-set": "Sorted sets",
    "stream": "Streams",
    "bitmap": "Bitmaps",
    "hyperloglog": "HyperLogLogs",
    "geo": "Geographic positions",
    "generic": "Keys of any type",
    "transactions": "Transactions",
    "scripting": "Lua scripts",
    "pubsub": "Pub/sub",
    "connection": "Connection",
    "server": "Server",
    "cluster": "Cluster",
}
"""Group of commands -> its title. The page has the groups in this order."""

DESCRIBED_GROUPS = {"server", "cluster"}
DESCRIBED = {
    "CLIENT", "CONTRACTS", "DELEX", "DELIFEQ", "HGETDEL", "HGETEX", "HSETEX", "PUBLISH", "PUBSUB", "TOUCH",
    "WAIT", "WAITAOF", "SQL.BEGIN", "SQL.COMMIT", "SQL.END", "SQL.PULL", "SQL.READ", "SQL.SWAP",
}  # fmt: skip
"""Commands that Redis 7.4 lacks, or that mean something special here. The page describes these and those of
DESCRIBED_GROUPS. It only names the others, because they do what they do in Redis."""

COMMANDS_HEAD = f"""# Commands
{NOTE}
quoit supports the commands of Redis 7.4 that are listed here, and [refuses the others](#not-supported).
`COMMAND DOCS NAME` says what a command does, and `COMMAND INFO NAME` how many arguments it takes, whether it
writes, and where its keys are.

A command on several keys reads and writes all of them at the same moment, even if they are in different
shards. So do `FLUSHDB` and `FLUSHALL`, but not [the other commands on a whole
database](../explanation/what-acknowledged-means.md#never-back-in-time).

## Differences from Redis

"""


SETTINGS_HEAD = f"""# Settings
{NOTE}
A setting of `quoit serve`, such as `data_dir`, comes from the first of these places that has it:

1. a flag: `--data-dir /var/lib/quoit`
2. an environment variable: `QUOIT_DATA_DIR=/var/lib/quoit`
3. the TOML file that `--config` or `QUOIT_CONFIG` names: `data_dir = "/var/lib/quoit"`
4. the default

The node does not start if the file or a variable names a setting that does not exist. It ignores the
variables with which Kubernetes describes services, such as `QUOIT_SERVICE_HOST`.
`QUOIT_WORKER` marks the processes that `--workers` starts, and any other node refuses it.

- **Lists.** `peers` is a list in TOML. As a variable, separate its entries by commas; as a flag, repeat it.
- **Secrets.** Prefer `secret_file` and `password_file` to the plain values. Every user of the machine can
  see a flag, and child processes inherit variables. So `secret` has no flag.
- **"At creation"** marks settings that count only when the cluster starts for the first time. Nodes that
  join later get them from the cluster.
- **Timing.** Give all nodes the same `election_timeout_ms`, `heartbeat_ms` and `drift_ppm`. If the network
  is slow, raise `election_timeout_ms` on all nodes, and only then `heartbeat_ms`. A node whose time-out is
  shorter than its leader's heartbeat forgets that leader between heartbeats. Nodes tick every 10 ms, so a
  time-out below that may leave shards without a leader. Deleting `election_timeout_ms` does not bring its
  default back: the node keeps the value of its last start. It then refuses a `heartbeat_ms` above 100. A
  node that has joined also keeps `heartbeat_ms` and `lease`, and begins with all three values of the node
  at `join`. To undo a change, set the former value.
- **Without a restart** you can change only what `CONFIG HELP` names, with `CONFIG SET`. The change ends
  with the process.

## Settings of a node
"""


METRICS_HEAD = f"""# Metrics
{NOTE}
`GET /metrics` on the admin port returns these metrics in Prometheus' text format, and the standard
`process_*` metrics. [Monitor a cluster](../how-to/run-a-cluster.md#monitor-it) says which ones need an alert.
Metrics whose names end in `_total` are counters, and all others are gauges. Labels are in braces.

| name | meaning |
|---|---|
"""

API_HEAD = f"""# Admin API
{NOTE}
Each node serves this API over HTTP on its admin port (7400). Requests and responses are JSON, and an error
is `{{"error": {{"code", "message"}}}}`, with a `code` for programs and a `message` for people. The body of
every POST must be JSON, at least `{{}}`. [Users](../how-to/users.md#the-admin-port) says who has to log in,
and how. `/livez` and `/readyz` never need a password.
"""


EXPLAINED = {
    "Error": "",
    "Settings": "[Settings](settings.md#settings-of-the-cluster)",
}
"""Types that the page of the admin API explains elsewhere -> what it shows instead of their names."""


def _deviations() -> list[str]:
    """The list of differences from Redis, from the docstring of quoit.data."""
    listed = (quoit.data.__doc__ or "").partition("on purpose:\n")[2]
    return [line.removeprefix("  ") for line in listed.rstrip().splitlines()]


def _group(specs: list[Spec]) -> list[str]:
    """The lines for a group of commands: the names of the ordinary ones, then a list of the others."""
    named: list[str] = []
    described: list[str] = []
    for spec in specs:
        name = f"`{spec.name}`"
        if spec.subcommands:
            name += f" ({', '.join(spec.subcommands)})"
        if spec.group in DESCRIBED_GROUPS or spec.name in DESCRIBED:
            described.append(f"- {name}: {spec.summary}")
        else:
            named.append(name)
    blocks = (textwrap.fill(", ".join(named), 120, break_on_hyphens=False), "\n".join(described))
    return [line for block in blocks if block for line in ("", block)]


def commands() -> str:
    """The page of commands. It also lists those that quoit refuses, with the reasons."""
    lines = [COMMANDS_HEAD + "\n".join(_deviations())]
    groups: dict[str, list[Spec]] = {group: [] for group in GROUPS}
    refused: dict[str, str] = {}
    for name, spec in sorted(COMMANDS.items()):
        if spec.unsupported:
            refused[name.decode()] = spec.unsupported
        else:
            groups[spec.group].append(spec)
        refused |= {f"{spec.name} {part}": spec.refused[part] for part in sorted(spec.refused)}
    for group, title in GROUPS.items():
        lines += ["", f"## {title}", *_group(groups[group])]
    lines += ["", "## Not supported", "", "| command | why, or what to use |", "|---|---|"]
    same: dict[str, list[str]] = {}
    for command, error in refused.items():
        same.setdefault(error.removeprefix("ERR ").replace(command, "..."), []).append(command)
    for error, names in same.items():
        reason = re.sub(r"^\.\.\. is not (supported|needed)[:;]? ?", "", error) or "-"
        reason = reason.replace("...", names[0])
        lines.append(f"| {', '.join(f'`{name}`' for name in names)} | {reason} |")
    return "\n".join(lines) + "\n"


def _member() -> Member:
    """Create one node of a cluster with two nodes, so that it has metrics about a peer."""
    log, recovery = Log.open(SimDisk(random.Random(1)))
    config = NodeConfig(
        node_id=1, cluster_id="reference", nodes=(PeerAddress(1, "n1"), PeerAddress(2, "n2"))
    )
    clock = NodeClock(TrueTime(), 1, 1, 1_000_000)
    return Member(
        config, clock, random.Random(1), MemoryEngine(), log, recovery, lambda *_, **__: None
    )


def families() -> Iterator[tuple[str, str, list[str], str]]:
    """The name, type, labels and description of each metric."""
    for family in sorted(StatusCollector(_member().status).collect(), key=lambda one: one.name):
        labels = dict.fromkeys(label for sample in family.samples for label in sample.labels)
        name = family.name + ("_total" if family.type == "counter" else "")
        yield name, family.type, list(labels), family.documentation


def metrics() -> str:
    """The page of metrics."""
    lines = [METRICS_HEAD]
    for name, _, labels, meaning in families():
        shown = f"{{{','.join(labels)}}}" if labels else ""
        lines.append(f"| `{name}{shown}` | {meaning} |\n")
    return "".join(lines)


def _shown(value: Any) -> str:
    if isinstance(value, bool):
        return "on" if value else "off"
    return f"`{value}`" if value not in ("", []) else "empty"


def settings() -> str:
    """The page with the settings of a node and of the cluster."""
    lines = [
        SETTINGS_HEAD,
        "\n| key | default | meaning |\n|---|---|---|\n",
    ]
    docs = field_docs(ServeConfig)
    for field in msgspec.structs.fields(ServeConfig):
        name = field.name
        default = field.default if field.default is not msgspec.NODEFAULT else []
        lines.append(
            f"| `{name}` | {_shown(default)} | {docs[name].replace('|', chr(92) + '|')} |\n"
        )
    lines.append(
        "\n## Settings of the cluster\n\n`quoit settings` shows them, and `quoit settings NAME VALUE` "
        "changes one on all nodes at once.\n\n| name | default | meaning |\n|---|---|---|\n"
    )
    docs = field_docs(Settings)
    for field in msgspec.structs.fields(Settings):
        lines.append(f"| `{field.name}` | {_shown(field.default)} | {docs[field.name]} |\n")
    return "".join(lines)


class _Host:
    node = None
    options = None


def _routes() -> list[Route]:
    host: Any = _Host()
    return all_routes(host)


def _request(route: Route, shared: set[tuple[int, str]]) -> str:
    """One row of the table of requests. The errors in `shared` appear only as numbers."""
    does = [route.does, *(f"`?{name}`: {text}" for name, text in route.query.items())]
    if route.body is not None and _shape(route.body) != "`{}`":
        does.append(f"Body: {_shape(route.body)}")
    errors = [
        str(status) if (status, when) in shared else f"{status} ({when})"
        for status, when in route.errors.items()
    ]
    cells = (
        f"`{route.method} {route.path.replace(':[0-9]{1,18}', '')}`",
        ". ".join(does) + ".",
        "" if route.answer is None else _shape(route.answer),
        ", ".join(errors),
    )
    return f"| {' | '.join(cells)} |\n"


def api() -> str:
    """The page of the admin API, from the table of routes that the server uses."""
    lines = [API_HEAD]
    routes = _routes()
    answers = Counter(answer for route in routes for answer in route.errors.items())
    shared = {answer for answer, count in answers.items() if count > 2}
    lines.append("\nSeveral requests share these errors. The table names only their numbers:\n\n")
    lines += [f"- {status}: {when}\n" for status, when in sorted(shared)]
    lines.append(
        "\n## Requests\n\n| request | what it does | response | errors |\n|---|---|---|---|\n"
    )
    lines += [_request(route, shared) for route in routes]
    lines.append("\n## Types\n\nFields that need no explanation are in parentheses.\n")
    structs = _structs(msgspec.Struct)
    for name, schema in sorted(openapi(routes, "")["components"]["schemas"].items()):
        fields = schema.get("properties")
        if not fields or name in EXPLAINED:
            continue
        struct = next(
            one
            for one in structs
            if (one.__name__, {*one.__struct_encode_fields__}) == (name, {*fields})
        )
        text, about = _explained(struct)
        plain = ", ".join(f"`{field}`" for field in fields if not about.get(field))
        described = [f"- `{field}`: {about[field]}\n" for field in fields if about.get(field)]
        lines.append(f"\n**{name}**{f' ({plain})' if plain else ''}: {text}\n")
        if described:
            lines += ["\n", *described]
    return "".join(lines)


def _structs(base: Any) -> list[Any]:
    """Return all direct and indirect subclasses of `base`."""
    direct = base.__subclasses__()
    return [*direct, *(one for struct in direct for one in _structs(struct))]


def _explained(struct: type) -> tuple[str, dict[str, str]]:
    """Return the description of a class, and the descriptions of its fields. Those come from the docstrings
    under the fields, and from the list in the docstring of the class."""
    text: list[str] = []
    about = dict.fromkeys(getattr(struct, "__struct_encode_fields__", ()), "") | field_docs(struct)
    field = ""
    for line in (inspect.getdoc(struct) or "").splitlines():
        listed = re.match(r"(\w+)  +(.+)", line)
        if listed and listed[1] in about:
            field = listed[1]
            about[field] = listed[2]
        elif field and line.startswith(" "):
            about[field] += " " + line.strip()
        else:
            text.append(line)
    return " ".join(" ".join(text).split()).replace("<", "&lt;"), about


def _shape(shape: Any) -> str:
    if isinstance(shape, str):
        return shape
    name = getattr(shape, "__name__", "")
    if name in EXPLAINED:
        return EXPLAINED[name]
    if getattr(shape, "__struct_fields__", None) == ():
        return "`{}`"
    if getattr(shape, "__args__", None):
        inner = [getattr(one, "__name__", "any") for one in shape.__args__]
        return f"{name} of {', '.join(inner)}"
    return name


def pages() -> dict[str, str]:
    """Return the name of each generated file in docs/reference -> its text."""
    return {
        "commands.md": commands(),
        "settings.md": settings(),
        "metrics.md": metrics(),
        "admin-api.md": api(),
    }


if __name__ == "__main__":
    for name, text in pages().items():
        (FOLDER / name).write_text(text)
