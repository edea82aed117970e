"""Carries out an operation on a shard at its leader, follows a change of leader, and reports the progress."""

import time
from collections.abc import Callable
from typing import Any

from quoit.cli.admin_client import AdminError, ask, fetch_status
from quoit.cli.cluster_client import HOW_TO_REACH_LEADER
from quoit.cli.every_node import with_scheme
from quoit.cluster.membership import STEP_WORDS

__all__ = ["Refused", "Unreachable", "ask_leader", "carry_out", "describe"]

_POLL_S = 0.1
_RETRY_S = 0.3
_PATIENCE_S = 15.0


class Refused(Exception):
    """The leader refused the operation. The message says why.

    may_have_begun  whether an earlier attempt got no answer, so that it may be the cause of the refusal
    """

    def __init__(self, reason: str, *, may_have_begun: bool = False) -> None:
        super().__init__(reason)
        self.may_have_begun = may_have_begun


class Unreachable(Exception):
    """No leader of the shard answered in time."""


def describe(step: list[Any], names: dict[int, str]) -> str:
    """A step in words, such as `n4 gets the data`."""
    return f"{names.get(step[1], step[1])} {STEP_WORDS[step[0]]}"


def ask_leader(admin: str, shard: int, body: dict[str, Any]) -> tuple[str, Any]:
    """Find the shard's leader, starting at the node `admin`, and POST the operation `body` to it. Returns the
    leader's admin address and its response. Raises Refused, Unreachable, or PermissionError if the password
    is wrong or the user lacks the right."""
    at, why, unanswered = admin, "", False
    deadline = time.monotonic() + _PATIENCE_S
    while time.monotonic() < deadline:
        try:
            return at, ask(at, f"/v1/shards/{shard}/operations", body, 5.0)
        except AdminError as error:
            if error.status == 403:
                raise PermissionError(str(error)) from None
            if error.status not in (421, 503):
                raise Refused(str(error), may_have_begun=unanswered) from None
            why = str(error)
            leader = str(error.more.get("admin", ""))
            at = with_scheme(admin, leader) if leader else admin
            if error.status == 503 or error.more.get("leader") is None:
                time.sleep(_RETRY_S)
        except PermissionError:
            raise
        except OSError as error:
            unanswered |= not isinstance(error, ConnectionRefusedError)
            why = f"{at} does not answer: {error}"
            if at != admin:
                why += f"; {HOW_TO_REACH_LEADER}"
            at = admin
            time.sleep(_RETRY_S)
    raise Unreachable(why)


def carry_out(
    admin: str,
    shard: int,
    body: dict[str, Any],
    tell: Callable[[str], None],
    names: dict[int, str],
    voters: list[int],
) -> dict[str, Any]:
    """Start the operation and wait until it ends. If the leader changes, continue with the new one. Returns
    the leader's last response. `voters` are the shard's present ones. Raises Refused or Unreachable."""
    begun = adds = False
    deadline = time.monotonic() + _PATIENCE_S
    while True:
        try:
            at, found = ask_leader(admin, shard, body)
        except Refused as error:
            begun |= error.may_have_begun
            # The operation may have been complete before the leader changed, so that nothing is left to do.
            if begun and _is_reached(admin, shard, body):
                return {"state": "done"}
            if adds and "already a member" in str(error) and _has_both(admin, shard, body, voters):
                # A new leader finishes a move only if the shard has more voters than `replication_factor`.
                body, adds = {"kind": "remove-replica", "node": body["source"]}, False
                continue
            if not (begun and "under way" in str(error)):
                raise
            if same := _same_operation(admin, shard, body):
                at, found = same
            elif time.monotonic() < deadline:
                time.sleep(_RETRY_S)
                continue
            else:
                raise
        begun = True
        adds |= body["kind"] == "move" and ["vote", body["node"]] in found["steps"]
        found = _wait(at, shard, found, tell, names)
        if found["state"] == "done":
            return found
        if found["state"] == "failed":
            raise Refused(found["reason"])
        if found["state"] == "unanswered":
            tell("the leader has not answered; asking again")
        else:
            tell("the leader changed; continuing with the new one")
        deadline = time.monotonic() + _PATIENCE_S
        time.sleep(_RETRY_S)


def _has_both(admin: str, shard: int, body: dict[str, Any], before: list[int]) -> bool:
    """Whether the move in `body` has added its new voter to those `before` it, and no voter has left."""
    _, plan = ask_leader(admin, shard, {**body, "dry_run": True})
    return sorted(plan["voters"]) == sorted([*before, body["node"]])


def _same_operation(admin: str, shard: int, body: dict[str, Any]) -> tuple[str, Any] | None:
    """The leader's admin address and its running operation, if that is the one that `body` asks for. An
    operation goes on when a response about it is lost."""
    at, _ = ask_leader(admin, shard, {**body, "dry_run": True})
    try:
        found = ask(at, f"/v1/shards/{shard}/operation", timeout_s=5.0)
    except (OSError, AdminError):
        return None
    return (at, found) if found["state"] == "running" and body.items() <= found.items() else None


def _wait(
    at: str, shard: int, found: dict[str, Any], tell: Callable[[str], None], names: dict[int, str]
) -> dict[str, Any]:
    said = ""
    operation = found["id"]
    while True:
        steps, finished = found["steps"], found["finished"]
        if found["state"] == "running" and finished < len(steps):
            waits = f"; waits for {found['waits_for']}" if found["waits_for"] else ""
            text = f"step {finished + 1} of {len(steps)}: {describe(steps[finished], names)}"
            if text != said:
                tell(text + waits)
                said = text
        if found["state"] != "running":
            return found
        time.sleep(_POLL_S)
        try:
            found = ask(at, f"/v1/shards/{shard}/operation", timeout_s=5.0)
        except (OSError, AdminError) as error:
            return {**found, "state": "unanswered", "reason": str(error)}
        if found["id"] != operation:
            return {**found, "state": "interrupted", "reason": "another operation was begun"}


def _is_reached(admin: str, shard: int, body: dict[str, Any]) -> bool:
    """Whether the shard is already as `body` demands, according to the node at `admin`."""
    try:
        status = fetch_status(admin)
    except OSError:
        return False
    found = next((one for one in status["shards"] if one["id"] == shard), None)
    if found is None:  # It was merged meanwhile.
        return False
    node, everyone = body["node"], found["replicas"] + found["learners"]
    if body["kind"] == "remove-replica":
        return node not in everyone
    if body["kind"] == "leader":
        return bool(found["leader"] == node)
    return node in found["replicas"] and body.get("source", 0) not in everyone
