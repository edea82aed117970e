"""`quoit audit` merges the audit logs of all nodes, and `quoit audit verify` checks them."""

import json as json_module
import sys
from collections.abc import Iterator
from contextlib import suppress
from datetime import UTC, datetime
from typing import Annotated, Any

import typer

from quoit.base.words import count
from quoit.cli.admin_client import AdminError, ask, download
from quoit.cli.cluster_client import DEFAULT, Admin, AsJson
from quoit.cli.every_node import Place, ask_each, places
from quoit.cli.shared import FAILED, OK, UNHEALTHY, new_app, print_json, run_app
from quoit.runtime.audit import parsed
from quoit.runtime.audit_check import AuditCheck

__all__ = ["main"]

app = new_app("Show who changed what. Without a command, this is `quoit audit show`.", group=True)

_TIMEOUT_S = 10.0
_PROBLEMS_SHOWN = 20
_OWN = ("audit.witness", "audit.dropped")


@app.command()
def show(
    last: Annotated[int, typer.Option(min=1, help="How many lines to show.")] = 50,
    admin: Admin = DEFAULT,
    json: AsJson = False,
) -> int:
    """Show the newest lines of all nodes. Example: quoit audit --last 200"""
    logs, silent = ask_each(places(admin, as_json=json), lambda node: _newest(node, last))
    events = [event for log, _ in logs.values() for event in log]
    events = sorted(events, key=lambda event: (event["at"], event["node"], event["n"]))[-last:]
    if json:
        print_json("Audit", {"lines": events, "silent": silent})
    else:
        if events or not silent:
            print("\n".join(map(_text, events)) or "the audit log is empty")
        for name, reason in silent.items():
            print(f"quoit: the lines of {name} are missing; {reason}", file=sys.stderr)
        _name_removed(admin)
    for node, (_, unreadable) in logs.items():
        if unreadable:
            lines = count(unreadable, "unreadable line")
            print(
                f"quoit: skipped {lines} of {node.name}; run: quoit audit verify", file=sys.stderr
            )
    return UNHEALTHY if silent else OK


@app.command()
def verify(admin: Admin = DEFAULT, json: AsJson = False) -> int:
    """Check that no node's log was changed or cut short. Example: quoit audit verify"""
    check = AuditCheck()
    nodes = places(admin, as_json=json)
    heard, silent = ask_each(nodes, lambda node: check.witnesses_of(node.name, _lines(node)))
    read, late = ask_each(list(heard), lambda node: check.add(node.id, node.name, _lines(node)))
    silent |= late
    problems = check.problems()
    if json:
        result = {"lines": check.lines, "witnessed": check.witnessed, "problems": problems}
        print_json("AuditCheck", {**result, "silent": silent})
    else:
        for problem in problems[:_PROBLEMS_SHOWN]:
            print(problem)
        for name, reason in silent.items():
            print(f"{name}: not checked; {reason}")
        verdict = "intact" if read else "not checked"
        if problems:
            verdict = count(len(problems), "problem")
        print(
            f"{verdict}: {count(check.lines, 'line')} of {count(len(read), 'node')}, compared with "
            f"{count(check.witnessed, 'note')} of their peers"
        )
        _name_removed(admin)
    return FAILED if problems else UNHEALTHY if silent else OK


def _name_removed(admin: str) -> None:
    """Say which nodes have left the cluster with their logs, if the node at `admin` can tell."""
    with suppress(AdminError, OSError, ValueError):
        records = [node["record"] for node in ask(admin, "/v1/nodes?all")]
        removed = [one for one in records if one["state"] == "removed"]
        # A node that has replaced another one can have the same name.
        if names := ", ".join(f"{one['name']} (node {one['id']})" for one in removed):
            print(f"quoit: the logs of removed nodes are not included: {names}", file=sys.stderr)


def _files(node: Place) -> list[str]:
    names: list[str] = ask(node.admin, "/v1/audit", None, _TIMEOUT_S)["files"]
    return names


def _read(node: Place, name: str) -> list[bytes]:
    return download(node.admin, f"/v1/audit/{name}", None, _TIMEOUT_S).splitlines()


def _lines(node: Place) -> Iterator[bytes]:
    for name in _files(node):
        yield from _read(node, name)


def _newest(node: Place, most: int) -> tuple[list[dict[str, Any]], int]:
    """The node's newest events, and the number of unreadable lines among them."""
    found, unreadable = [], 0
    for name in reversed(_files(node)):
        for event in map(parsed, reversed(_read(node, name))):
            if event is None:
                unreadable += 1
            elif event["what"] not in _OWN:
                found.append(event)
                if len(found) == most:
                    return found, unreadable
    return found, unreadable


def _text(event: dict[str, Any]) -> str:
    facts = {name: fact for name, fact in event.items() if name not in ("n", "hash")}
    if facts.get("command") == "":  # A key or a channel was denied.
        del facts["command"]
    try:
        when = f"{datetime.fromtimestamp(facts.pop('at'), UTC):%Y-%m-%d %H:%M:%S}"
    except (ValueError, OverflowError, OSError):
        when = "?"
    head = [_word(facts.pop(name)) for name in ("node", "by", "what")]
    rest = " ".join(f"{_word(name.rstrip('_'))}={_word(fact)}" for name, fact in facts.items())
    return "  ".join([when, *head, rest]).rstrip()


def _word(fact: object) -> str:
    """Clients choose some of these texts, so they must not be able to fake a line or steer the terminal."""
    is_plain = isinstance(fact, str) and fact.isprintable() and fact and " " not in fact
    return str(fact) if is_plain else json_module.dumps(fact)


def main(argv: list[str]) -> int:
    """Run the command and return its exit code."""
    named = argv and (not argv[0].startswith("-") or argv[0] == "--help")
    return run_app(app, argv if named else ["show", *argv], "audit")
