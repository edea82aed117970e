"""Who may log in at this node. The client port and the admin port share this.

The users are in the cluster's record. Until that has the user `default`, this one may do everything, and has
the password of the node's settings, or needs none. The same password holds while the record leaves it
undecided.
"""

import asyncio
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from hmac import compare_digest
from typing import Any, Protocol

from quoit.data.rights import Denial
from quoit.data.users import DEFAULT, EVERYTHING, User, is_undecided, with_passwords_of
from quoit.gateways.denials import Denials
from quoit.gateways.passwords import RIGHT, Offload, Passwords, load_hashing
from quoit.runtime.threads import started_thread

__all__ = ["AuditLog", "Logins", "on_a_thread", "start_threads"]

_OF_SETTINGS = "*"
"""Stands for the hash of the password in the node's settings."""

_threads: dict[str, ThreadPoolExecutor] = {}


def start_threads() -> None:
    """Start the threads of `on_a_thread` now. By the first log-in, other programs may have used up those of
    the user or container."""
    for name in ("passwords", "audit"):
        if name not in _threads:
            with suppress(RuntimeError):  # `on_a_thread` tries again.
                _threads[name] = started_thread(f"quoit-{name}")


def on_a_thread(
    work: Callable[[], Any], done: Callable[[Any], None], name: str = "passwords"
) -> None:
    """The Offload of a node with an event loop. One thread for each `name` is enough, and leaves the other
    cores alone."""
    loop = asyncio.get_running_loop()
    if name not in _threads:
        _threads[name] = ThreadPoolExecutor(1, f"quoit-{name}")

    def failed(error: BaseException) -> None:
        import structlog  # This is slow to import, and stores in memory seldom need it.

        structlog.get_logger("quoit").error("password_thread_failed", exc_info=error)
        done(None)

    def ended(future: asyncio.Future[Any]) -> None:
        if (error := future.exception()) is None:
            done(future.result())
        else:
            failed(error)

    try:
        loop.run_in_executor(_threads[name], work).add_done_callback(ended)
    except RuntimeError as error:  # The thread could not be started.
        del _threads[name]  # The next thread must not find this work in its queue.
        loop.call_soon(failed, error)


class AuditLog(Protocol):
    """What the gateways use of `quoit.runtime.audit.Audit`."""

    def record(self, what: str, by: str, **facts: object) -> None:
        """Write a line durably. Blocks. Raises QuoitError."""

    def count(self, what: str, by: str, **facts: object) -> None:
        """Note an event that may come very often."""


class _NoAudit:
    """The audit log of a node without files."""

    def record(self, what: str, by: str, **facts: object) -> None:
        """Do nothing."""

    count = record


class Logins:
    """stored  the users of the cluster's record, with this node's password in place of an undecided one
    first   the user `default` while the record has none
    lacks_password  whether this process stands in for a stopped node whose settings have a password
    audit   the node's audit log; its process sets this
    offload_audit  runs what waits for that log, so that a hanging disk holds up no log-in
    expects_news  whether the node has just started, and may not have the cluster's newest users yet
    on_change  functions that get the former users when `stored` has been replaced
    _acting  for each change that runs at the admin port, its user's name and that user when it began
    """

    def __init__(
        self, password: bytes, offload: Offload, offload_audit: Offload | None = None
    ) -> None:
        self.password = password
        self.offload = offload
        self.offload_audit = offload_audit or offload
        self.stored: dict[str, User] = {}
        hashes = (_OF_SETTINGS,) if password else ()
        self.first = User(True, not password, hashes, (EVERYTHING,))
        self.lacks_password = False
        self.denials = Denials()
        self.audit: AuditLog = _NoAudit()
        self.expects_news: Callable[[], bool] = lambda: False
        self.on_change: list[Callable[[dict[str, User]], None]] = []
        self._passwords = Passwords(offload)
        self._acting: list[tuple[str, User | None]] = []

    def replace(self, users: dict[str, User]) -> dict[str, User]:
        """Take the users of a new record. Returns the former ones."""
        if DEFAULT in users and is_undecided(users[DEFAULT]):
            users = {**users, DEFAULT: with_passwords_of(users[DEFAULT], self.first)}
        before, self.stored = self.stored, users
        if users and not before:
            load_hashing()
        for tell in self.on_change:
            tell(before)
        return before

    def user(self, name: str) -> User | None:
        """The user with this name."""
        return self.stored.get(name, self.first if name == DEFAULT else None)

    def names(self) -> list[str]:
        """The names of all users, in order."""
        return sorted({DEFAULT, *self.stored})

    @property
    def is_open(self) -> bool:
        """Whether clients are `default` without a log-in."""
        default = self.stored.get(DEFAULT, self.first)
        return default.on and default.nopass

    @contextmanager
    def acting(self, name: str) -> Iterator[None]:
        """While the block runs, a change of this user waits for it."""
        entry = (name, self.user(name))
        self._acting.append(entry)
        try:
            yield
        finally:
            self._acting.remove(entry)

    @property
    def is_drained(self) -> bool:
        """Whether all blocks of `acting` have ended whose users have changed since they began."""
        return all(self.user(name) == user for name, user in self._acting)

    def check(self, name: str, password: bytes, address: str, done: Callable[[int], None]) -> None:
        """Call `done` with a result of passwords.py, at once or later."""
        user = self.user(name)
        if user is not None and user.on and user.nopass:
            done(RIGHT)
        else:

            def checked(result: int) -> None:
                if self.user(name) == user:
                    done(result)
                else:
                    self.check(name, password, address, done)

            hashes = user.passwords if user is not None and user.on else ()
            if _OF_SETTINGS in hashes:
                # This password needs no hashing, but a wrong one must use up a try.
                self._passwords.note_match(name, self.password, _OF_SETTINGS)
                hashes = hashes if compare_digest(password, self.password) else ()
            self._passwords.check(name, password, hashes, address, checked)

    def refused(
        self, denial: Denial, context: str, user: str, client: tuple[str, str], now_ms: int
    ) -> None:
        """Note a log-in or command that was refused. `client` is its address and its description."""
        self.denials.add(denial, context, user, client[1], now_ms)
        if denial.reason == "auth":
            # People type passwords in place of names.
            known = user if self.user(user) is not None else "unknown"
            self.audit.count("login.failed", known, address=client[0])
        else:
            # The names of keys and channels are data.
            command = denial.name.decode("latin-1") if denial.reason == "command" else ""
            self.audit.count(
                "denied", user, address=client[0], reason=denial.reason, command=command
            )
