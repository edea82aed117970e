"""Checks the audit logs of several nodes: the chain of each, and what the others have witnessed of it."""

from collections.abc import Iterable

from quoit.runtime.audit import DROPPED, START, WITNESS, chained, parsed

__all__ = ["AuditCheck"]


class AuditCheck:
    """Give it each node's log with `witnesses_of` and with `add`, and then ask for the `problems`.

    lines      how many lines it has seen
    _names     node -> its name
    _hashes    node -> number of a line -> its hash
    _witnesses  (name of the witness, node, number of a line, its hash)
    """

    def __init__(self) -> None:
        self.lines = 0
        self._names: dict[int, str] = {}
        self._hashes: dict[int, dict[int, str]] = {}
        self._witnesses: list[tuple[str, int, int, str]] = []
        self._broken: list[str] = []

    def add(self, node: int, name: str, lines: Iterable[bytes]) -> None:
        """Check the chain of a node's whole log. If the nodes are running, read it after all witnesses: one
        of a line that was written later would look like a loss."""
        hashes: dict[int, str] = {}
        before, first, first_kept, oldest = START, 1, 1, b""
        follows = {1: START[1]}  # A line with which the log may begin -> the hash before it.
        for line in lines:
            self.lines += 1
            event = parsed(line)
            if event is None:
                self._broken.append(f"{name}: the line after line {before[0]} cannot be read")
                continue
            number = event["n"]
            if not oldest:
                first, oldest = number, line
            elif number != before[0] + 1:
                self._broken.append(f"{name}: line {number} follows line {before[0]}")
            elif chained(before[1], line) != event["hash"]:
                self._broken.append(f"{name}: line {number} was changed")
            before = (number, event["hash"])
            hashes[number] = event["hash"]
            if event["what"] == DROPPED and isinstance(event.get("first_kept"), int):
                first_kept = event["first_kept"]
                follows.setdefault(first_kept, str(event.get("follows")))
        if first > first_kept:
            self._broken.append(f"{name}: lines {first_kept} to {first - 1} are missing")
        elif oldest and (first not in follows or chained(follows[first], oldest) != hashes[first]):
            self._broken.append(f"{name}: line {first} was changed")
        self._names[node], self._hashes[node] = name, hashes

    def witnesses_of(self, name: str, lines: Iterable[bytes]) -> None:
        """Note what the node with this name has witnessed."""
        for line in lines:
            event = parsed(line) if WITNESS.encode() in line else None
            if event is not None and event["what"] == WITNESS:
                peer, number, head = event.get("peer"), event.get("line"), event.get("head")
                if isinstance(peer, int) and isinstance(number, int):
                    self._witnesses.append((name, peer, number, str(head)))

    @property
    def witnessed(self) -> int:
        """How many witnesses concern the logs that were added."""
        return sum(node in self._hashes for _, node, _, _ in self._witnesses)

    def problems(self) -> list[str]:
        """What is wrong, as text for people. Empty if nothing is."""
        found: dict[tuple[str, int], str] = {}
        firsts = {node: min(hashes, default=1) for node, hashes in self._hashes.items()}
        for witness, node, number, digest in self._witnesses:
            if node in firsts and number >= firsts[node]:
                there = self._hashes[node].get(number)
                if there != digest:
                    state = "is missing" if there is None else "was replaced"
                    text = f"{self._names[node]}: line {number} {state}, says {witness}"
                    found.setdefault((witness, node), text)
        return [*self._broken, *found.values()]
