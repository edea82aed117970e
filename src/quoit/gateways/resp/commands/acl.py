"""ACL: shows and changes the users of the cluster."""

import secrets
from collections.abc import Callable
from functools import partial
from typing import TYPE_CHECKING

from quoit.base import limits
from quoit.base.errors import QuoitError
from quoit.cluster.changes import ChangeUser, DeleteUsers, SetAllChannels
from quoit.cluster.record import UNKNOWN
from quoit.cluster.users import GIVEN_UP, AclChange
from quoit.data.categories import ADMIN_PORT, CATEGORIES, categories, parts
from quoit.data.commands.parse import integer
from quoit.data.errors import CommandError
from quoit.data.rights import Denial, rights_of
from quoit.data.table import COMMANDS, subcommand_error
from quoit.data.users import (
    DEFAULT,
    UNDECIDED,
    RuleError,
    Selector,
    User,
    changed,
    described,
    flags_of,
    is_undecided,
    modifiers_of,
    readable,
    with_all_channels,
    with_passwords_of,
)
from quoit.gateways.logins import AuditLog
from quoit.gateways.passwords import hashed_modifiers
from quoit.gateways.resp.own import own, plain, wrong_arity
from quoit.node.numbering import Numbering
from quoit.runtime.pulse import is_abandoned
from quoit.wire import resp

if TYPE_CHECKING:
    from quoit.gateways.resp.connection import RespConnection

__all__ = ["acl", "set_all_channels"]

_HELP = (
    "ACL <subcommand> [<arg> [value] [opt] ...]. Subcommands are:",
    "CAT [<category>]",
    "    The categories of commands, or the commands of one.",
    "DELUSER <username> [<username> ...]",
    "    Deletes users on all nodes, and disconnects their clients.",
    "DRYRUN <username> <command> [<arg> ...]",
    "    Whether the user may run the command.",
    "GENPASS [<bits>]",
    "    A random password, of 256 bits by default.",
    "GETUSER <username>",
    "    The user's rules.",
    "LIST",
    "    All users with their rules.",
    "LOAD | SAVE",
    "    Do nothing, because every change is saved on all nodes.",
    "LOG [<count> | RESET]",
    "    The latest log-ins and commands that this node has refused.",
    "SETUSER <username> [<rule> ...]",
    "    Creates or changes a user on all nodes.",
    "USERS",
    "    The names of all users.",
    "WHOAMI",
    "    The user of this connection.",
    "HELP",
    "    Prints this help.",
)
_SUBCOMMANDS = {
    "CAT": -2, "DELUSER": -3, "DRYRUN": -4, "GENPASS": -2, "GETUSER": 3, "HELP": 2, "LIST": 2, "LOAD": 2,
    "LOG": -2, "SAVE": 2, "SETUSER": -3, "USERS": 2, "WHOAMI": 2,
}  # fmt: skip
_FAILED = "ERR this node could not prepare the change, and its log says why; nothing was changed"
_DISK_HANGS = (
    "AUDIT cannot be written, because too many changes wait for this node's disk, so nothing was changed; "
    "send the change to another node"
)
_MAYBE = (
    "UNKNOWN maybe applied: the outcome of this change was not learned in time; look at ACL LIST"
)
_NOT_AGAIN = "UNKNOWN this change may have been applied, so it was not repeated; look at ACL LIST"
"""Clients would send the command once more after "UNKNOWN maybe applied"."""
_WOULD_OPEN = (
    "this directory belongs to a stopped node, which would lose its password, so nothing was changed; start "
    "the node first, or add the rule >PASSWORD or nopass"
)
_NO_RECORD = "CLUSTERDOWN this node could not get the cluster's record; nothing was changed"

_Plan = tuple[Callable[[], AclChange], bytes]
"""A function that prepares a change on another thread or raises RuleError, and the reply after success."""


def _text(word: bytes) -> str:
    return word.decode("latin-1")


def _bulk(text: str) -> bytes:
    return resp.bulk(text.encode("latin-1"))


def _error(text: str) -> bytes:
    """An error that repeats the client's words byte for byte."""
    return resp.error(plain(text.encode("latin-1", "replace"), 1024))


@own(
    "ACL",
    -2,
    group="server",
    since="6.0.0",
    flags=("admin",),
    subcommands=_SUBCOMMANDS,
    summary="Shows and changes the users of the cluster, and their rights.",
)
def acl(connection: "RespConnection", args: list[bytes], ticket: int) -> bytes | None:
    """ACL subcommand."""
    name = args[1].upper()
    logins = connection.gateway.access.logins
    if name in (b"CAT", b"GENPASS", b"LOG") and len(args) > 3:
        raise CommandError(
            f"ERR unknown subcommand or wrong number of arguments for '{plain(args[1])}'. Try ACL HELP."
        )
    if name in (b"SETUSER", b"DELUSER"):
        (_set_user if name == b"SETUSER" else _delete_users)(connection, args, ticket)
        return None
    if name in _READERS:
        return _READERS[name](connection, args)
    if name == b"WHOAMI":
        return _bulk(connection.user)
    if name == b"USERS":
        return resp.array([_bulk(one) for one in logins.names()])
    if name == b"LIST":
        users = ((one, logins.user(one) or User()) for one in logins.names())
        return resp.array([_bulk(f"user {one} {described(user)}") for one, user in users])
    return resp.simple_array(_HELP) if name == b"HELP" else resp.OK


# Changes


def _set_user(connection: "RespConnection", args: list[bytes], ticket: int) -> None:
    name = _text(args[2])
    if any(byte in args[2] for byte in b" \t\r\n\v\f\0"):
        raise CommandError("ERR Usernames can't contain spaces or null characters")
    if not 0 < len(name) <= limits.USER_NAME_BYTES_MAX:
        raise CommandError(f"ERR the name of a user has 1 to {limits.USER_NAME_BYTES_MAX} bytes")
    _change(connection, ticket, lambda: _plan_user(connection, name, args[3:]))


def _plan_user(connection: "RespConnection", name: str, words: list[bytes]) -> _Plan:
    logins = connection.gateway.access.logins
    users = connection.host.member.users
    all_channels = users.all_channels
    new = changed(User(), ["&*"] * all_channels)
    known = logins.user(name) or new
    uses_settings = name == DEFAULT and is_undecided(users.all.get(name, UNDECIDED))

    def prepare() -> ChangeUser:
        """No password leaves this node, only its hash."""
        user, first = known, new
        if uses_settings:
            own_password = f">{_text(logins.password)}" if logins.password else "nopass"
            rules = hashed_modifiers(["on", own_password, "~*", "&*", "+@all"], ())
            first = changed(User(), rules)
            user = with_passwords_of(known, first)
        given = modifiers_of(map(_text, words))
        given = with_all_channels(given) if all_channels else given
        modifiers = hashed_modifiers(list(given), user.passwords)
        opens = changed(user, modifiers).nopass and "nopass" not in map(str.lower, modifiers)
        if opens and known is logins.first and logins.lacks_password:
            raise RuleError(_WOULD_OPEN)
        if opens and uses_settings:
            # Other nodes may have a password, and so may the next one that runs in this directory.
            first = with_passwords_of(first, UNDECIDED)
        return ChangeUser(name, tuple(modifiers), first)

    return prepare, resp.OK


def _delete_users(connection: "RespConnection", args: list[bytes], ticket: int) -> None:
    names = tuple(dict.fromkeys(map(_text, args[2:])))
    if DEFAULT in names:
        raise CommandError("ERR The 'default' user cannot be removed")

    def plan() -> _Plan:
        count = sum(name in connection.gateway.access.logins.stored for name in names)
        return partial(DeleteUsers, names), resp.integer(count)

    _change(connection, ticket, plan)


def set_all_channels(connection: "RespConnection", ticket: int, *, on: bool) -> None:
    """Decide for all nodes whether new users begin with all channels, and answer later."""
    _change(connection, ticket, lambda: (partial(SetAllChannels, on), resp.OK))


def _change(connection: "RespConnection", ticket: int, plan: Callable[[], _Plan]) -> None:
    """Make a change, and answer later. The client's next commands wait for that. `plan` reads this node's
    copy of the record, so it is called when that has all earlier changes."""
    access = connection.gateway.access
    users, audit, by = access.users, access.logins.audit, connection.user
    address = access.origin(connection)
    is_owner = connection.trusted and by == DEFAULT
    if users is None or not users.can_change:
        raise CommandError(
            "ERR a store in memory has no users, even as a simulated cluster; "
            "use a directory or real nodes"
        )
    if ticket < 0:
        raise CommandError("ERR users cannot be changed inside a transaction")
    _refuse_repetition(connection.session.numbering, ticket)
    # Without a record, the node has let the client in by its settings. The record may overrule them.
    is_provisional = not (is_owner or users.has_record)
    began_us, held_until = connection.failed_change
    if ticket >= held_until:
        began_us = users.clock.now_us()
    is_outage = False

    def begin(outcome: str) -> None:
        if outcome:
            report(b"", _NO_RECORD if outcome == UNKNOWN else outcome)
            return
        if is_provisional and (DEFAULT in users.all or not users.has_record):
            report(b"", _NO_RECORD)
            return
        prepare, success = plan()
        access.logins.offload(partial(_or_error, prepare), partial(write_line, success))

    def write_line(success: bytes, change: AclChange | bytes | None) -> None:
        if not isinstance(change, AclChange):
            propose(success, change)
        elif access.admit_to_audit(connection, users.clock.now_us()):
            write = partial(_audited, change, audit, by, address)
            access.logins.offload_audit(partial(_or_error, write), partial(propose, success))
        else:
            propose(success, resp.error(_DISK_HANGS))

    def propose(success: bytes, change: AclChange | bytes | None) -> None:
        access.end_audit(connection)
        waited_us = users.clock.now_us() - began_us
        # Even if the change has failed, the rest of its pipeline must not run late.
        if is_abandoned(waited_us, partial(_is_gone, connection), is_local=connection.trusted):
            connection.session.given_up = True
            if not connection.session.closed:
                connection.leave()
            answer(resp.error(GIVEN_UP))
        elif change is None:
            answer(resp.error(_FAILED))
        elif isinstance(change, bytes):
            answer(change)
        else:
            done = partial(report, success)
            users.change(change, done, connection.session, partial(refusal, change))
        connection.kick()

    def refusal(change: AclChange) -> str:
        # Hashing can take long, and whoever took the right away meanwhile has not waited for it.
        denial = None if is_owner else _denial(by, access.author(connection), change)
        return f"NOPERM {denial.text(by)}" if denial else ""

    def report(success: bytes, outcome: str) -> None:
        nonlocal is_outage
        is_outage = bool(outcome)
        answer(_reply(outcome, success))

    def answer(reply: bytes) -> None:
        access.end_change(connection)
        connection.host.commands.reply(connection.session, ticket, reply)

    def go_on(reply: bytes) -> bytes:
        connection.completing = False
        # In an outage, each change of a pipeline fails after some seconds, and the later ones grow old.
        connection.failed_change = (began_us, connection.commands_received if is_outage else 0)
        return reply

    connection.completing = True
    connection.change_reply(ticket, go_on)
    access.changing.add(connection)
    users.catch_up(begin)
    connection.kick()


def _or_error(step: Callable[[], AclChange]) -> AclChange | bytes:
    """The result of `step`, or the reply that says why it has failed."""
    try:
        return step()
    except RuleError as error:
        return _error(f"ERR {error}")
    except QuoitError as error:
        return resp.error(str(error))


def _audited(change: AclChange, audit: AuditLog, by: str, address: str) -> AclChange:
    """Write the change's line, and return the change. Blocks. Raises QuoitError."""
    if isinstance(change, ChangeUser):
        words = (one[:1] if one[:1] in "#!" else readable(one) for one in change.modifiers)
        user, rules = readable(change.name), " ".join(words)
        audit.record("acl.setuser", by, address=address, user=user, rules=rules)
    elif isinstance(change, SetAllChannels):
        audit.record("acl.default", by, address=address, all_channels=change.on)
    else:
        names = " ".join(map(readable, change.names))
        audit.record("acl.deluser", by, address=address, users=names)
    return change


def _is_gone(connection: "RespConnection") -> bool:
    """Whether the client has hung up, or the node has given it up, as after a freeze."""
    connection.gateway.on_late()
    session = connection.session
    return session.closed or session.given_up or bool(connection.gateway.gone([connection]))


def _refuse_repetition(numbering: Numbering | None, ticket: int) -> None:
    """Raise CommandError if the client has sent this change before. It has no receipt, and a second run could
    undo what others have done since, such as the deletion of the user."""
    if numbering is not None and (once := numbering.once(ticket, write=True)) and once.is_again:
        numbering.stop_after(ticket)
        raise CommandError(_NOT_AGAIN)


def _denial(name: str, user: User | None, change: AclChange) -> Denial | None:
    """Why this user may not make the change. None stands for a user who was deleted."""
    rights = rights_of(name, user or User())
    args = [b"ACL", b"DELUSER" if isinstance(change, DeleteUsers) else b"SETUSER"]
    return rights.denial(COMMANDS[b"ACL"], args) if rights is not None else None


def _reply(outcome: str, success: bytes) -> bytes:
    if not outcome:
        return success
    if outcome == UNKNOWN:
        return resp.error(_MAYBE)
    return resp.error(outcome if outcome.split()[0].isupper() else f"ERR {outcome}")


# Questions


def _get_user(connection: "RespConnection", args: list[bytes]) -> bytes:
    user = connection.gateway.access.logins.user(_text(args[2]))
    proto = connection.session.proto
    if user is None:
        return resp.null(proto)
    first, *others = map(_selector_facts, user.selectors)
    facts = [
        (_bulk("flags"), resp.set_([_bulk(flag) for flag in flags_of(user)], proto)),
        (_bulk("passwords"), resp.array([_bulk(one) for one in user.passwords])),
        *first,
        (_bulk("selectors"), resp.array([resp.mapping(one, proto) for one in others])),
    ]
    return resp.mapping(facts, proto)


def _selector_facts(selector: Selector) -> list[tuple[bytes, bytes]]:
    rules = {"commands": selector.commands, "keys": selector.keys, "channels": selector.channels}
    return [(_bulk(name), _bulk(" ".join(some))) for name, some in rules.items()]


def _dry_run(connection: "RespConnection", args: list[bytes]) -> bytes:
    name, words = _text(args[2]), args[3:]
    user = connection.gateway.access.logins.user(name)
    if user is None:
        raise CommandError(f"ERR User '{plain(args[2])}' not found")
    spec = COMMANDS.get(words[0].upper())
    if spec is None:
        raise CommandError(f"ERR Command '{plain(words[0])}' not found")
    rights = rights_of(name, user)
    right = _text(b"|".join(words)).lower()
    if right in ADMIN_PORT:
        spec, words = ADMIN_PORT[right], words[:1]
    elif len(words) != spec.arity if spec.arity > 0 else len(words) < -spec.arity:
        return wrong_arity(spec)
    elif problem := subcommand_error(spec, words):
        return resp.error(problem)
    denial = connection.gateway.access.denial(rights, 0, spec, words)
    if denial is None:
        return resp.OK
    return resp.bulk(denial.text(name).encode("utf-8", "surrogateescape"))


def _categories(connection: "RespConnection", args: list[bytes]) -> bytes:
    if len(args) == 2:
        return resp.array([_bulk(one) for one in CATEGORIES])
    wanted = _text(args[2]).lower()
    if wanted not in CATEGORIES:
        raise CommandError(f"ERR Unknown category '{plain(args[2])}'")
    specs = [one for spec in COMMANDS.values() for one in (spec, *parts(spec))]
    specs += ADMIN_PORT.values()
    return resp.array([_bulk(spec.name.lower()) for spec in specs if wanted in categories(spec)])


def _new_password(connection: "RespConnection", args: list[bytes]) -> bytes:
    bits = integer(args[2]) if len(args) > 2 else 256
    if not 0 < bits <= 4096:
        raise CommandError(
            "ERR ACL GENPASS argument must be the number of bits for the output password, a positive number "
            "up to 4096"
        )
    digits = -(-bits // 4)
    return _bulk(secrets.token_hex(digits)[:digits])


def _log(connection: "RespConnection", args: list[bytes]) -> bytes:
    latest = connection.gateway.access.logins.denials.latest
    if len(args) > 2 and args[2].upper() == b"RESET":
        latest.clear()
        return resp.OK
    count = max(0, integer(args[2])) if len(args) > 2 else 10
    proto, now_ms = connection.session.proto, connection.host.commands.wall_ms
    entries = [
        {
            "count": resp.integer(one.count),
            "reason": _bulk(one.denial.reason),
            "context": _bulk(one.context),
            "object": resp.bulk(one.denial.name),
            "username": _bulk(one.user),
            "age-seconds": resp.double(max(0, now_ms - one.last_ms) / 1000, proto),
            "client-info": resp.bulk(one.client.encode("utf-8", "surrogateescape")),
            "entry-id": resp.integer(one.number),
            "timestamp-created": resp.integer(one.first_ms),
            "timestamp-last-updated": resp.integer(one.last_ms),
        }
        for one in list(latest)[:count]
    ]
    return resp.array(
        [
            resp.mapping([(_bulk(key), value) for key, value in one.items()], proto)
            for one in entries
        ]
    )


_READERS = {
    b"CAT": _categories, b"DRYRUN": _dry_run, b"GENPASS": _new_password, b"GETUSER": _get_user, b"LOG": _log,
}  # fmt: skip
