"""Decides whether a user's rules (users.py) allow a command.

The client's node asks for each command, and the shard's leader for each command that a script calls. The
answers are those of Redis (tests/compare/test_rights.py), except that these are denied:

 - malformed commands whose keys cannot be found;
 - XCLAIM and XAUTOCLAIM without the right to read, because they return entries;
 - commands that show the keys or values of other users, unless the user may read all keys;
 - new contracts, unless the user has all keys or a rule that names FUNCTION (commands/functions.py asks);
 - PUBLISH on the channels in which Sentinel announces addresses, without the right `quoit|operate`.
"""

import re
from functools import lru_cache
from itertools import pairwise
from typing import NamedTuple

import msgspec

from quoit.data.categories import categories, named
from quoit.data.glob import Glob
from quoit.data.table import Spec, keys_of
from quoit.data.users import EVERYTHING, Selector, User

__all__ = ["LISTS_KEYS", "Denial", "Rights", "decode_rights", "rights_of"]

LISTS_KEYS = frozenset(("KEYS", "RANDOMKEY", "SCAN"))
"""The gateway removes the keys of others from the replies to these. In a transaction their handlers do,
because a client can fetch the reply again from its receipt. Scripts may only call KEYS, with a pattern
that cannot match the keys of others."""

_ACCESS = {
    name: kinds.split(" ")
    for kinds, names in {
        "": "EXISTS HEXISTS HLEN HSTRLEN LLEN MEMORY OBJECT SCARD SISMEMBER STRLEN TOUCH TYPE WATCH XLEN "
        "ZCARD",
        "R": "XREADGROUP",
        "R W": "COPY GEORADIUS GEORADIUSBYMEMBER SORT",
        "RW R": "PFMERGE",
        "RW W": "BLMOVE BRPOPLPUSH LMOVE RENAME RENAMENX RPOPLPUSH SMOVE",
        "W R": "BITOP GEOSEARCHSTORE SDIFFSTORE SINTERSTORE SUNIONSTORE ZDIFFSTORE ZINTERSTORE ZRANGESTORE "
        "ZUNIONSTORE",
        "W": "APPEND DEL DELIFEQ EXPIRE EXPIREAT GEOADD HDEL HEXPIRE HEXPIREAT HMSET HPERSIST HPEXPIRE "
        "HPEXPIREAT HSET HSETEX HSETNX LINSERT LPUSH LPUSHX LREM LSET LTRIM MSET MSETNX PERSIST PEXPIRE "
        "PEXPIREAT PFADD PSETEX RESTORE RPUSH RPUSHX SADD SET SETEX SETNX SETRANGE SREM UNLINK XACK XADD "
        "XDEL XGROUP XSETID XTRIM ZADD ZREM ZREMRANGEBYLEX ZREMRANGEBYRANK ZREMRANGEBYSCORE",
    }.items()
    for name in names.split()
}
"""Command -> whether it reads (R) or writes (W) its first key, its second one, and so on. The last entry
counts for all further keys, and "" means that either right is enough. Other commands need R, or RW if they
write, so an omission denies too much and never too little."""
_SET_READS = frozenset((b"GET", b"IFEQ", b"IFNE", b"IFDEQ", b"IFDNE"))
_SORTS = ("SORT", "SORT_RO")
"""Their patterns name keys that are not among their arguments."""
_ALWAYS = frozenset(("auth", "hello", "quit", "reset", "client|once"))
_HISTORY = frozenset(f"history|{name}" for name in ("base", "log", "pass", "record", "shards"))
"""These show all data, also deleted ones, and the users. So they need the right `quoit|admin` as well."""
_SHOW_OTHERS = frozenset(("cluster|getkeysinslot", "monitor", "slowlog|get", *_HISTORY))
_ANNOUNCEMENTS = frozenset((b"+reboot", b"+sentinel", b"+switch-master"))
"""Clients of Redis Sentinel take their passwords and their writes to the address in such a message."""
_PLAIN_PREFIX = re.compile(rb"[^*?\[\\]*\*")
_NOTICE = re.compile(rb"__key(space|event)@\d+__:(.*)", re.DOTALL)
_REASONS = ("command", "key", "channel")


class Denial(NamedTuple):
    """Why a command may not run: the reason is `command`, `key` or `channel`, and this is its name."""

    reason: str
    name: bytes

    def text(self, user: str) -> str:
        """The denial for people."""
        user = user.encode("latin-1").decode("utf-8", "surrogateescape")
        name = self.name[:256].decode("utf-8", "surrogateescape")
        verb = "run" if self.reason == "command" else "access"
        return f"User {user} has no permissions to {verb} the '{name}' {self.reason}"


class _Matches:
    """The keys or channels that any of several patterns matches. A user can have hundreds of rules, and one
    command can ask about thousands of subjects, so names and plain prefixes are not tried one by one."""

    def __init__(self, globs: list[Glob]) -> None:
        self._names: set[bytes] = set()
        self._others: list[Glob] = []
        prefixes = []
        for glob in globs:
            if glob.literal is not None:
                self._names.add(glob.literal)
            elif _PLAIN_PREFIX.fullmatch(glob.pattern):
                prefixes.append(glob.pattern[:-1])
            else:
                self._others.append(glob)
        self._prefixes = tuple(prefixes)

    def __contains__(self, subject: bytes) -> bool:
        if subject.startswith(self._prefixes) or subject in self._names:
            return True
        return any(glob.matches(subject) for glob in self._others)


class _Compiled:
    """A selector, prepared for many questions.

    keys       (access, pattern) of each rule for keys
    _allowed   full name of a command -> whether it is allowed, or the first arguments with which it is
    _usable    the rights that a command has needed -> the keys for which the user has them
    _channels  the channels that the user may use
    _patterns  the patterns of the rules for channels, and `_hears_all` whether one of them matches everything
    """

    def __init__(self, selector: Selector) -> None:
        self.commands = selector.commands
        self.keys = [
            (access[1:] or "RW", Glob(pattern.encode("latin-1")))
            for access, _, pattern in (rule.partition("~") for rule in selector.keys)
        ]
        channels = [Glob(rule[1:].encode("latin-1")) for rule in selector.channels]
        self._channels = _Matches(channels)
        self._patterns = {glob.pattern for glob in channels}
        self._hears_all = any(glob.everything for glob in channels)
        self.reads_all = any("R" in access and glob.everything for access, glob in self.keys)
        self.uses_all = any(access == "RW" and glob.everything for access, glob in self.keys)
        self._allowed: dict[str, bool | list[bytes]] = {}
        self._usable: dict[str, _Matches] = {}

    def allowed(self, name: str) -> bool | list[bytes]:
        """See `_allowed`."""
        found = self._allowed.get(name)
        if found is None:
            found = self._allowed[name] = self._follow_rules(name)
        return found

    def _follow_rules(self, name: str) -> bool | list[bytes]:
        fitting = _fitting(name)
        found: bool | list[bytes] = False
        for rule in self.commands:
            if rule[1:] in fitting:
                found = rule[0] == "+"
            elif found is not True and rule.startswith(f"+{name}|") and named(rule[1:]) is None:
                found = [*(found or ()), rule[len(name) + 2 :].encode("latin-1")]
        return found

    def allows_by_name(self, name: str) -> bool:
        """Whether a rule that is no category allows the command, and no later rule has taken that back."""
        fitting = _fitting(name)
        for rule in reversed(self.commands):
            if rule[1:] in fitting and not rule.startswith("+@"):
                return rule[0] == "+"
        return False

    def may_use(self, key: bytes, need: str) -> bool:
        """Whether a pattern with all rights in `need` matches the key."""
        usable = self._usable.get(need)
        if usable is None:
            globs = [glob for access, glob in self.keys if need in access]
            usable = self._usable[need] = _Matches(globs)
        return key in usable

    def may_hear(self, channel: bytes, *, is_pattern: bool) -> bool:
        """Whether the channel is allowed. A pattern must be one of the rules, letter for letter."""
        if is_pattern:
            return self._hears_all or channel in self._patterns
        return channel in self._channels

    def denial(self, name: str, spec: Spec, args: list[bytes]) -> tuple[int, Denial] | None:
        """Why this selector does not allow the command, and how many of its keys it does allow."""
        allowed = self.allowed(name)
        if isinstance(allowed, list):
            allowed = len(args) > 1 and args[1].lower() in allowed
        if name in _HISTORY and self.allowed("quoit|admin") is not True:
            allowed = False
        if not allowed or (name in _SHOW_OTHERS and not self.reads_all):
            return 0, Denial("command", name.encode())
        announces = name == "publish" and args[1] in _ANNOUNCEMENTS
        if announces and self.allowed("quoit|operate") is not True:
            return 0, Denial("channel", args[1])
        if spec.group == "pubsub" or name in ("publish", "spublish"):
            for place, channel in enumerate(_channels(name, args)):
                if not self.may_hear(channel, is_pattern=name == "psubscribe"):
                    return place, Denial("channel", channel)
        elif spec.first_key and not name.endswith("|help"):
            return self._key_denial(spec, args)
        return None

    def _key_denial(self, spec: Spec, args: list[bytes]) -> tuple[int, Denial] | None:
        keys = keys_of(spec, args)
        if not keys and "no_mandatory_keys" not in spec.flags:
            return None if self.uses_all else (0, Denial("key", b""))
        needs = _needs(spec, args)
        for place, key in enumerate(keys):
            if not self.may_use(key, needs[min(place, len(needs) - 1)]):
                return place, Denial("key", key)
        if spec.name in _SORTS and not self.reads_all:
            for option, pattern in pairwise(args[2:]):
                if option.upper() in (b"BY", b"GET") and b"*" in pattern:
                    return len(keys), Denial("key", pattern)
        return None


def _fitting(name: str) -> set[str]:
    """The rules, without their sign, that concern the command with this full name."""
    container = name.partition("|")[0]
    specs = filter(None, (named(container), named(name)))
    return {"@all", name, container, *(f"@{one}" for spec in specs for one in categories(spec))}


def _channels(name: str, args: list[bytes]) -> list[bytes]:
    """The channels for which a command needs a right."""
    if name in ("publish", "spublish"):
        return args[1:2]
    return args[1:] if name in ("subscribe", "psubscribe", "ssubscribe") else []


def _needs(spec: Spec, args: list[bytes]) -> list[str]:
    """The rights that a command needs for its keys, as in _ACCESS."""
    if spec.name == "SET" and any(word.upper() in _SET_READS for word in args[3:]):
        return ["RW"]
    if spec.name == "BITFIELD" and not any(
        word.upper() in (b"SET", b"INCRBY") for word in args[2:]
    ):
        return ["R"]
    return _ACCESS.get(spec.name) or ["RW" if spec.write else "R"]


class Rights:
    """What a user may do.

    encoded    the user's name and rules, which go to the shard's leader with a script
    reads_all  whether the user may read every key
    _prefixes  command with one key -> beginnings of keys that it may certainly use
    """

    def __init__(self, user: str, selectors: tuple[Selector, ...]) -> None:
        self.user = user
        self.encoded = msgspec.msgpack.encode((user, selectors))
        self._selectors = [_Compiled(selector) for selector in selectors]
        self.reads_all = any(selector.reads_all for selector in self._selectors)
        self._prefixes: dict[str, tuple[bytes, ...]] = {}

    def denial(self, spec: Spec, args: list[bytes]) -> Denial | None:
        """Why the command may not run, or None if it may. It must have the right number of arguments."""
        prefixes = self._prefixes.get(spec.name)
        if prefixes is None:
            prefixes = self._prefixes[spec.name] = self._find_prefixes(spec)
        if prefixes and args[1].startswith(prefixes):
            return None
        name = spec.name.lower()
        if spec.subcommands and len(args) > 1:
            part = args[1].upper().decode("latin-1")
            if part in spec.subcommands:
                name = f"{name}|{part.lower()}"
        if name in _ALWAYS:
            return None
        found = []
        for selector in self._selectors:
            one = selector.denial(name, spec, args)
            if one is None:
                return None
            found.append(one)
        # Name what has stopped the selector that got furthest.
        return max(found, key=lambda one: (_REASONS.index(one[1].reason), one[0]))[1]

    def _find_prefixes(self, spec: Spec) -> tuple[bytes, ...]:
        has_one_key = spec.first_key == spec.last_key == 1 and spec.name not in _SORTS
        if not (spec.handler and has_one_key) or spec.subcommands:
            return ()
        need = "RW" if spec.write else "R"
        return tuple(
            glob.pattern[:-1]
            for selector in self._selectors
            if selector.allowed(spec.name.lower()) is True
            for access, glob in selector.keys
            if need in access and _PLAIN_PREFIX.fullmatch(glob.pattern)
        )

    def may_run(self, name: str) -> bool:
        """Whether the user may run the command with this full name in lower case, if it needs no keys."""
        return any(selector.allowed(name) is True for selector in self._selectors)

    def may_add_contracts(self, name: str) -> bool:
        """Whether the subcommand of FUNCTION with this full name may bring contracts, which reach all keys. A
        category such as @write is not enough for that, because in Redis it leaves a user's keys limited."""
        return any(
            one.allows_by_name(name) or (one.uses_all and one.allowed(name) is True)
            for one in self._selectors
        )

    def sees(self, key: bytes) -> bool:
        """Whether the user may learn that this key exists or has changed."""
        return self.reads_all or any(selector.may_use(key, "") for selector in self._selectors)

    def sees_matches(self, pattern: bytes) -> bool:
        """Whether a rule such as `~shop:*` shows that the user sees every key which this glob can match."""
        return any(
            _PLAIN_PREFIX.fullmatch(glob.pattern) and pattern.startswith(glob.pattern[:-1])
            for selector in self._selectors
            for _, glob in selector.keys
        )

    def may_follow(self, key: bytes) -> bool:
        """Whether the user gets the changes of this key from XREAD."""
        return any(
            one.allowed("xread") is True and one.may_use(key, "R") for one in self._selectors
        )

    def is_kept_from(self, db: int) -> bool:
        """Whether the rules name SELECT, and do not allow it for this database. Every connection begins in
        database 0, so no rule keeps a user from that."""
        rules = (rule for one in self._selectors for rule in one.commands)
        if not db or not any(rule[1:].partition("|")[0] == "select" for rule in rules):
            return False
        allowed = (one.allowed("select") for one in self._selectors)
        return not any(one is True or b"%d" % db in (one or ()) for one in allowed)

    def may_hear(self, channel: bytes, *, is_pattern: bool = False) -> bool:
        """Whether the user may be subscribed to the channel or pattern."""
        return any(one.may_hear(channel, is_pattern=is_pattern) for one in self._selectors)

    def hides(self, channel: bytes, text: bytes | None = None) -> bool:
        """Whether a channel's name, or a message in it, is a keyspace notification about a key of others."""
        found = None if self.reads_all else _NOTICE.match(channel)
        if found is None:
            return False
        key = found[2] if found[1] == b"space" else text
        return key is not None and not self.sees(key)


@lru_cache(maxsize=1024)
def _compiled(user: str, selectors: tuple[Selector, ...]) -> Rights:
    return Rights(user, selectors)


def rights_of(name: str, user: User) -> Rights | None:
    """The user's rights, or None if the user may do everything. Equal rules give the same object."""
    return None if EVERYTHING in user.selectors else _compiled(name, user.selectors)


@lru_cache(maxsize=1024)
def decode_rights(encoded: bytes) -> Rights:
    """The rights whose `encoded` this is."""
    return _compiled(*msgspec.msgpack.decode(encoded, type=tuple[str, tuple[Selector, ...]]))
