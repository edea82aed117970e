"""Users and their rules, as ACL SETUSER changes them. rights.py says what the rules allow.

A user keeps the rules as text and not as a set of commands, so that nodes of different releases can share it.
Names and patterns may be any bytes, which are kept as Latin-1 text.
"""

import re
from collections.abc import Iterable, Iterator
from functools import reduce
from string import ascii_lowercase, ascii_uppercase

import msgspec
from msgspec.structs import replace

from quoit.base import limits
from quoit.data.categories import CATEGORIES, named

__all__ = [
    "DEFAULT",
    "EVERYTHING",
    "NO_SUCH_PASSWORD",
    "UNDECIDED",
    "RuleError",
    "Selector",
    "User",
    "changed",
    "described",
    "flags_of",
    "is_undecided",
    "modifier_error",
    "modifiers_of",
    "readable",
    "with_all_channels",
    "with_passwords_of",
]

DEFAULT = "default"
"""The user of a client that names none."""
NO_SUCH_PASSWORD = "The password you are trying to remove from the user does not exist"

_SYNTAX = "Syntax error"
_UNKNOWN = "Unknown command or category name in ACL"
_AFTER_ALL = (
    "Adding a pattern after the * pattern (or the 'all{0}' flag) is not valid and does not have any effect. "
    "Try 'reset{0}' to start with an empty list of {1}"
)
_ASCII_LOWER = str.maketrans(ascii_uppercase, ascii_lowercase)
_KEY_RULE = re.compile(r"(?:%(R|W|RW|WR))?~([^\s\0]*)", re.IGNORECASE | re.ASCII)
_CHANNEL_RULE = re.compile(r"&[^\s\0]*", re.ASCII)
_ALIASES = {
    "allkeys": "~*", "allchannels": "&*", "allcommands": "+@all", "nocommands": "-@all",
}  # fmt: skip


class RuleError(Exception):
    """A rule is invalid. Clients compare the text with that of Redis."""


class Selector(msgspec.Struct, frozen=True, omit_defaults=True):
    """A set of rules. A command may run if one selector allows it together with all its keys.

    commands  `+@all` or `-@all`, and then rules such as `+get` and `-@admin`; the last one that fits counts
    keys      patterns such as `~shop:*` (read and write), `%R~price:*` or `%W~log:*`
    channels  patterns such as `&news.*`
    """

    commands: tuple[str, ...] = ("-@all",)
    keys: tuple[str, ...] = ()
    channels: tuple[str, ...] = ()


EVERYTHING = Selector(("+@all",), ("~*",), ("&*",))


class User(msgspec.Struct, frozen=True, omit_defaults=True):
    """on         whether the user may log in
    nopass     whether every password is right
    passwords  argon2id hashes (gateways/passwords.py)
    selectors  at least one; rules outside parentheses change the first
    """

    on: bool = False
    nopass: bool = False
    passwords: tuple[str, ...] = ()
    selectors: tuple[Selector, ...] = (Selector(),)


UNDECIDED = User(nopass=True, passwords=(f"$argon2id$v=19$m=19456,t=2,p=1${'A' * 22}${'A' * 43}",))
"""The passwords of a stored `default` for whom nobody has chosen any, so that each node uses its own. No rule
can combine `nopass` with a hash, and no password has this one. Builds up to 6c6ca3e6 take it for `nopass`,
which they store in this case. They preserve it until a rule changes the passwords."""


def is_undecided(user: User) -> bool:
    """Whether this stored user leaves the password to the settings of each node."""
    return user.nopass and user.passwords == UNDECIDED.passwords


def with_passwords_of(user: User, other: User) -> User:
    """`user` with the passwords of `other`, or with its `nopass`."""
    return replace(user, nopass=other.nopass, passwords=other.passwords)


def modifiers_of(words: Iterable[str]) -> Iterator[str]:
    """The modifiers among the arguments of ACL SETUSER, of which several may make up one selector. Raises
    RuleError."""
    selector: list[str] = []
    for word in words:
        if not selector and word[:1] != "(":
            yield word
            continue
        selector.append(word)
        if word[-1:] == ")":
            yield " ".join(selector)
            selector = []
    if selector:
        raise RuleError(
            f"Unmatched parenthesis in acl selector starting at '{_shown(selector[0])}'."
        )


def with_all_channels(modifiers: Iterable[str]) -> Iterator[str]:
    """The same modifiers, except that `reset` and new selectors begin with all channels."""
    for modifier in modifiers:
        yield f"(&* {modifier[1:]}" if modifier[:1] == "(" else modifier
        if modifier.lower() == "reset":
            yield "&*"


def modifier_error(modifier: str, problem: object) -> RuleError:
    """The error for a modifier. It does not repeat passwords."""
    return RuleError(f"Error in ACL SETUSER modifier '{_shown(modifier)}': {problem}")


def _shown(modifier: str) -> str:
    """The part of a modifier that an error may repeat. Rules that were quoted together, or put into a
    selector, can have a password in the middle."""
    password = re.search(r"(?:^|[\s(])[<>#!]", modifier)
    return modifier[: password.end() if password else None][:128]


def changed(user: User, modifiers: Iterable[str]) -> User:
    """The user after ACL SETUSER. Passwords must have been replaced by their hashes: `#hash` adds one, and
    `!hash` removes it. Raises RuleError."""
    for modifier in modifiers:
        try:
            user = _changed(user, modifier)
            _check_size(user)
        except RuleError as error:
            raise modifier_error(modifier, error) from None
    return user


def _changed(user: User, modifier: str) -> User:
    low, rest = modifier.lower(), modifier[1:]
    if low in ("on", "off"):
        return replace(user, on=low == "on")
    if low in ("", "sanitize-payload", "skip-sanitize-payload"):
        return user  # RESTORE always checks its payload.
    if low in ("nopass", "resetpass"):
        return replace(user, nopass=low == "nopass", passwords=())
    if low == "reset":
        return User()
    if low == "clearselectors":
        return replace(user, selectors=user.selectors[:1])
    if low[0] == "#":
        return replace(user, nopass=False, passwords=tuple(dict.fromkeys((*user.passwords, rest))))
    if low[0] == "!":
        if rest not in user.passwords:
            raise RuleError(NO_SUCH_PASSWORD)
        return replace(user, passwords=tuple(one for one in user.passwords if one != rest))
    if low[0] == "(" and low[-1] == ")":
        rules = [rule for rule in rest[:-1].split(" ") if rule]
        added = reduce(_with_rule, rules, Selector())
        # A client sends ACL SETUSER again if its node fails, and that must not add a second copy.
        is_known = added in user.selectors[1:]
        return user if is_known else replace(user, selectors=(*user.selectors, added))
    return replace(user, selectors=(_with_rule(user.selectors[0], modifier), *user.selectors[1:]))


def _check_size(user: User) -> None:
    if len(user.passwords) > limits.USER_PASSWORDS_MAX:
        raise RuleError(f"a user can have at most {limits.USER_PASSWORDS_MAX} passwords")
    if len(user.selectors) > limits.USER_SELECTORS_MAX:
        raise RuleError(f"a user can have at most {limits.USER_SELECTORS_MAX} selectors")


def _with_rule(selector: Selector, rule: str) -> Selector:
    if len(rule) > limits.PATTERN_BYTES_MAX:
        raise RuleError(f"a rule can have at most {limits.PATTERN_BYTES_MAX} bytes")
    new = _applied(selector, rule)
    # Check the result, so that a full selector accepts rules such as `resetkeys`. Every selector begins with
    # `+@all` or `-@all`, which does not count.
    if len(new.commands) - 1 + len(new.keys) + len(new.channels) > limits.USER_RULES_MAX:
        raise RuleError(f"a selector can have at most {limits.USER_RULES_MAX} rules")
    return new


def _applied(selector: Selector, rule: str) -> Selector:
    rule = _ALIASES.get(rule.lower(), rule)
    # The other characters stand for bytes, which are usually parts of UTF-8.
    low = rule.translate(_ASCII_LOWER)
    if low == "resetkeys":
        return replace(selector, keys=())
    if low == "resetchannels":
        return replace(selector, channels=())
    if rule[0] in "~%":
        return replace(selector, keys=_with_keys(selector.keys, rule))
    if rule[0] == "&":
        return replace(selector, channels=_with_channels(selector.channels, rule))
    if rule[0] in "+-":
        return replace(selector, commands=_with_commands(selector.commands, low))
    raise RuleError(_SYNTAX)


def _with_keys(have: tuple[str, ...], rule: str) -> tuple[str, ...]:
    if rule == "~*":
        return (rule,)
    if "~*" in have:
        raise RuleError(_AFTER_ALL.format("keys", "patterns"))
    # Redis takes `%R` for `%R~`, which matches only the empty key.
    found = _KEY_RULE.fullmatch(rule if "~" in rule else f"{rule}~")
    if found is None:
        raise RuleError(_SYNTAX)
    access, pattern = (found[1] or "RW").upper(), found[2]
    both = f"~{pattern}"
    new = f"%{access}{both}" if len(access) == 1 else both
    for old in (both, f"%R{both}", f"%W{both}"):
        if old in have:
            at = have.index(old)
            return (*have[:at], new if new == old else both, *have[at + 1 :])
    return (*have, new)


def _with_channels(have: tuple[str, ...], rule: str) -> tuple[str, ...]:
    if rule == "&*":
        return (rule,)
    if "&*" in have:
        raise RuleError(_AFTER_ALL.format("channels", "channels"))
    if not _CHANNEL_RULE.fullmatch(rule):
        raise RuleError(_SYNTAX)
    return tuple(dict.fromkeys((*have, rule)))


def _with_commands(have: tuple[str, ...], rule: str) -> tuple[str, ...]:
    name = rule[1:]
    if name == "@all":
        return (rule,)
    if name[:1] == "@":
        if name[1:] not in CATEGORIES:
            raise RuleError(_UNKNOWN)
    elif named(name) is None:
        _check_first_argument(rule)
    kept = [old for old in have[1:] if old[1:] != name and not old.startswith(f"{name}|", 1)]
    return (have[0], *kept, rule)


def _check_first_argument(rule: str) -> None:
    """Raise RuleError unless the rule allows a command with a certain first argument, as `+select|0` does, or
    names a subcommand that only Redis supports. Rules that were written for Redis contain those."""
    container, _, argument = rule[1:].rpartition("|")
    spec = named(container)
    if spec is not None and spec.subcommands and argument.upper() in spec.refused:
        return
    if spec is None or rule[0] == "-" or spec.subcommands:
        raise RuleError(_UNKNOWN)
    if "|" in container:
        raise RuleError("Allowing first-arg of a subcommand is not supported")
    if not argument or " " in argument:
        raise RuleError(_SYNTAX)


def readable(text: str) -> str:
    """A name or a rule as people have typed it. One that is not UTF-8 stays as it is."""
    try:
        return text.encode("latin-1").decode()
    except UnicodeError:
        return text


def flags_of(user: User) -> list[str]:
    """The flags in ACL LIST and ACL GETUSER."""
    return ["on" if user.on else "off", *["nopass"] * user.nopass, "sanitize-payload"]


def described(user: User) -> str:
    """The rules as ACL LIST shows them, which ACL SETUSER accepts again."""
    first, *others = map(_selector_text, user.selectors)
    words = [*flags_of(user), *(f"#{password}" for password in user.passwords)]
    return " ".join([*words, first, *(f"({text})" for text in others)])


def _selector_text(selector: Selector) -> str:
    reset = () if selector.channels == ("&*",) else ("resetchannels",)
    # `%R~* ~a %W~*` leaves a pattern after `~*`, which has no effect and which ACL SETUSER would refuse.
    keys = ("~*",) if "~*" in selector.keys else selector.keys
    return " ".join((*keys, *reset, *selector.channels, *selector.commands))
