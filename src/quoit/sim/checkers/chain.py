"""The check SQL: the commits of a SQLite database form one chain, and clients see only states of it.

A state is a tuple of pages. Each page that is written has a unique text, so two states are equal only if they
are the same one, or empty. The check demands that
 - a version always stands for the same state, and that some client has tried to write this state,
 - no two commits succeed on the same version, and the versions rise,
 - nobody ever sees a state whose commit was refused, and
 - a pull returns no older version than a client had got when it began.

It cannot see whether a write with an unknown outcome was lost, unless somebody has seen its state."""

from collections.abc import Callable

__all__ = ["Chain", "State"]

State = tuple[bytes, ...]


class Chain:
    """What clients have learned of one database.

    newest     the highest version that a client has got
    states     version -> its state
    tried      the states that clients have tried to write
    seen       those that a client has read
    refused    those whose commits have certainly not been applied
    following  version -> that of the commit which succeeded on it
    """

    def __init__(self, key: bytes, fail: Callable[[str], None]) -> None:
        self.key = key
        self._fail = fail
        self.newest = 0
        self.states: dict[int, State] = {0: ()}
        self.tried: set[State] = {()}
        self.seen: set[State] = set()
        self.refused: set[State] = set()
        self.following: dict[int, int] = {}

    def fail(self, text: str) -> None:
        """Report a violation."""
        self._fail(f"the database {self.key!r}: {text}")

    def tries(self, state: State) -> None:
        """A client is about to write this state."""
        self.tried.add(state)

    def committed(self, before: int, version: int, state: State) -> None:
        """A commit on the version `before` was acknowledged."""
        if self.following.setdefault(before, version) != version or version <= before:
            other = self.following[before]
            self.fail(f"commits on version {before} have made the versions {other} and {version}")
        self.saw(version, state)

    def was_refused(self, state: State) -> None:
        """The client was told that its commit has changed nothing."""
        self.refused.add(state)
        if state in self.seen:
            self.fail(f"the commit of {state} was refused, but a client has seen it")

    def pulled(self, version: int, least: int) -> None:
        """A pull has returned this version. `least` was `newest` when it began."""
        if version < least:
            self.fail(
                f"a pull returned version {version}, although a client had got {least} before"
            )
        self.newest = max(self.newest, version)

    def saw(self, version: int, state: State) -> None:
        """A client has all pages of this version."""
        self.newest = max(self.newest, version)
        self.seen.add(state)
        if self.states.setdefault(version, state) != state:
            self.fail(f"version {version} was both {self.states[version]} and {state}")
        elif state not in self.tried:
            self.fail(f"version {version} is {state}, which nobody has written")
        elif state in self.refused:
            self.fail(f"version {version} is {state}, whose commit was refused")
