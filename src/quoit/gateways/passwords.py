"""Hashes and checks the passwords of users, for the client port and the admin port.

A password is stored as argon2id over its SHA-256 in hexadecimal digits, because ACL SETUSER also takes that
form. A check takes about 30 ms on another thread. Its result is remembered under an HMAC with a key that only
this process has, so further log-ins take microseconds.

Each address may try 20 different wrong passwords, and then one every 3 seconds. A program that repeats one
wrong password counts once. A password that has worked from an address goes on working there, so nobody can
lock out a running application. A password uses up a try until it has proved right, so further ones of that
address may have to wait for its check.
"""

import hashlib
import hmac
import os
import re
import time
from collections.abc import Callable, Iterable
from contextlib import suppress
from functools import partial
from importlib import import_module
from typing import Any, TypeVar

from quoit.base import limits
from quoit.data.users import NO_SUCH_PASSWORD, modifier_error

__all__ = [
    "FAILED",
    "RIGHT",
    "TOO_MANY",
    "WRONG",
    "Offload",
    "Passwords",
    "at_once",
    "hashed_modifiers",
    "load_hashing",
]

RIGHT, WRONG, TOO_MANY, FAILED = range(4)
"""The results of a check. TOO_MANY means that the password was not looked at, and FAILED that the node could
not check it, for instance because it had no memory, or because too many checks wait."""

Offload = Callable[[Callable[[], Any], Callable[[Any], None]], None]
"""`offload(work, done)` runs slow work elsewhere, and then calls `done` with its result, or with None if the
work has failed."""

_MEMORY_KIB, _ROUNDS = 19 * 1024, 2
_HASH = re.compile(r"\$argon2id\$v=19\$m=19456,t=2,p=1\$[A-Za-z0-9+/]{22}\$[A-Za-z0-9+/]{43}")
_SHA256 = re.compile(r"[0-9a-f]{64}")
_BAD_HASH = (
    "The password hash must be exactly 64 characters and contain only lowercase hexadecimal "
    "characters"
)
_TRIES, _REFILL_S = 20, 3.0
_REMEMBERED_MAX = 16_384
_CHECKS_MAX = 256
"""How many different passwords may wait for their check."""

_Key = TypeVar("_Key")
_Value = TypeVar("_Value")


def at_once(work: Callable[[], Any], done: Callable[[Any], None]) -> None:
    """The Offload of a node without threads."""
    done(work())


def load_hashing() -> None:
    """Import what the checks need. At the first log-in, an installer may just have taken it away."""
    with suppress(ImportError):
        import_module("cryptography.exceptions")
        import_module("cryptography.hazmat.primitives.kdf.argon2")


def _sha256(password: bytes) -> str:
    return hashlib.sha256(password).hexdigest()


def _stretched(sha256: str) -> str:
    # Importing cryptography takes 160 ms, which stores without users should not pay.
    from cryptography.hazmat.primitives.kdf.argon2 import Argon2id

    kdf = Argon2id(
        salt=os.urandom(16), length=32, iterations=_ROUNDS, lanes=1, memory_cost=_MEMORY_KIB
    )
    return kdf.derive_phc_encoded(sha256.encode())


def _matching(sha256: str, hashes: Iterable[str]) -> list[str]:
    """The hashes that were made of this SHA-256."""
    from cryptography.exceptions import InvalidKey
    from cryptography.hazmat.primitives.kdf.argon2 import Argon2id

    found = []
    for one in hashes:
        try:
            Argon2id.verify_phc_encoded(sha256.encode(), one)
        except (InvalidKey, ValueError):
            continue
        found.append(one)
    return found


def hashed_modifiers(modifiers: list[str], hashes: tuple[str, ...]) -> list[str]:
    """The modifiers of ACL SETUSER with hashes in place of passwords, for a user who has these `hashes`.
    This is slow. Raises RuleError."""
    known = list(hashes)
    found = []
    for modifier in modifiers:
        kind, text = modifier[:1], modifier[1:]
        if modifier.lower() in ("reset", "resetpass", "nopass"):
            known = []
        if not kind or kind not in "<>#!":
            found.append(modifier)
            continue
        if kind in "#!" and _HASH.fullmatch(text):
            same = [text]
        elif kind in "#!" and not _SHA256.fullmatch(text):
            raise modifier_error(modifier, _BAD_HASH)
        else:
            text = text if kind in "#!" else _sha256(text.encode("latin-1"))
            same = _matching(text, known)
        if kind in ">#":
            added = same[0] if same else _stretched(text)
            known += [] if added in known else [added]
            found.append(f"#{added}")
            if len(known) > limits.USER_PASSWORDS_MAX:
                # Each further password would be compared with all of these, while log-ins wait.
                problem = f"a user can have at most {limits.USER_PASSWORDS_MAX} passwords"
                raise modifier_error("#", problem)
        elif same:
            known = [one for one in known if one not in same]
            found += [f"!{one}" for one in same]
        else:
            raise modifier_error(modifier, NO_SUCH_PASSWORD)
    return found


class Passwords:
    """Checks passwords. A *mark* is the HMAC of a user's name and a password.

    _right    mark -> the hash that it has matched
    _wrong    mark -> the hashes that it has not matched
    _welcome  (mark, address) of the passwords that have worked from an address
    _tried    the same for the others that have cost it a try
    _spent    address -> (how many of its tries it has used, when that was)
    _waiting  (mark, hashes) -> what to call when their check has ended
    _latest   address -> the key in `_waiting` of the latest check that has cost it a try
    """

    def __init__(self, offload: Offload, now_s: Callable[[], float] = time.monotonic) -> None:
        self.offload = offload
        self._now_s = now_s
        self._key = os.urandom(32)
        self._right: dict[bytes, str] = {}
        self._wrong: dict[bytes, tuple[str, ...]] = {}
        self._welcome: dict[tuple[bytes, str], None] = {}
        self._tried: dict[tuple[bytes, str], None] = {}
        self._spent: dict[str, tuple[float, float]] = {}
        self._waiting: dict[tuple[bytes, tuple[str, ...]], list[Callable[[], None]]] = {}
        self._latest: dict[str, tuple[bytes, tuple[str, ...]]] = {}

    def check(
        self,
        user: str,
        password: bytes,
        hashes: tuple[str, ...],
        address: str,
        done: Callable[[int], None],
    ) -> None:
        """Call `done` with RIGHT, WRONG, TOO_MANY or FAILED, at once or later."""
        mark = self._mark(user, password)
        attempt = (mark, address)
        if attempt not in self._welcome and attempt not in self._tried:
            if not self._spend(address, 1):
                if (latest := self._latest.get(address)) in self._waiting:
                    again = partial(self.check, user, password, hashes, address, done)
                    self._waiting[latest].append(again)
                else:
                    done(TOO_MANY)
                return
            _remember(self._tried, attempt, None)
        answer = partial(self._answer, attempt, hashes, done)
        if not hashes or self._right.get(mark) in hashes or self._wrong.get(mark) == hashes:
            answer()
            return
        if attempt in self._tried:
            _remember(self._latest, address, (mark, hashes))
        if (mark, hashes) in self._waiting:
            self._waiting[mark, hashes].append(answer)
        elif len(self._waiting) >= _CHECKS_MAX:
            # The try stays spent. Otherwise anybody could now guess the remembered passwords without a limit.
            done(FAILED)
        else:
            self._waiting[mark, hashes] = [answer]
            work = partial(_matching, _sha256(password), hashes)
            self.offload(work, partial(self._checked, mark, hashes))

    def note_match(self, user: str, password: bytes, hashed: str) -> None:
        """The caller knows that the password belongs to this hash, so `check` need not find that out."""
        _remember(self._right, self._mark(user, password), hashed)

    def _mark(self, user: str, password: bytes) -> bytes:
        name = user.encode("latin-1")
        return hmac.digest(self._key, b"%d:%b%b" % (len(name), name, password), "sha256")

    def _spend(self, address: str, tries: int) -> bool:
        """Use up some of the address's tries, or give them back. False if it has too few."""
        now_s = self._now_s()
        spent, since_s = self._spent.get(address, (0.0, now_s))
        spent = max(0.0, spent - (now_s - since_s) / _REFILL_S) + tries
        if spent > _TRIES:
            return False
        _remember(self._spent, address, (spent, now_s))
        return True

    def _checked(self, mark: bytes, hashes: tuple[str, ...], same: list[str] | None) -> None:
        if same:
            _remember(self._right, mark, same[0])
        elif same is not None:
            _remember(self._wrong, mark, hashes)
        for answer in self._waiting.pop((mark, hashes)):
            answer()

    def _answer(
        self, attempt: tuple[bytes, str], hashes: tuple[str, ...], done: Callable[[int], None]
    ) -> None:
        mark, address = attempt
        is_right = self._right.get(mark) in hashes
        if not is_right and (not hashes or self._wrong.get(mark) == hashes):
            done(WRONG)
            return
        if attempt in self._tried:
            del self._tried[attempt]
            self._spend(address, -1)
        if is_right:
            _remember(self._welcome, attempt, None)
        done(RIGHT if is_right else FAILED)


def _remember(memory: dict[_Key, _Value], key: _Key, value: _Value) -> None:
    """Set a value, and forget the oldest one if there are too many."""
    memory.pop(key, None)
    memory[key] = value
    if len(memory) > _REMEMBERED_MAX:
        del memory[next(iter(memory))]
