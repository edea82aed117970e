"""Applies the users' rights to the clients of a node: at the log-in, to each command and its reply, and when
the rights change. A connection whose user may do everything has no `rights`, and passes none of this."""

import re
from collections.abc import Callable
from functools import partial
from typing import TYPE_CHECKING

from quoit.base import limits
from quoit.base.seams import Clock
from quoit.data.commands.streams.reading import FEED_NAME
from quoit.data.rights import LISTS_KEYS, Denial, Rights, rights_of
from quoit.data.table import COMMANDS, Spec, keys_of, subcommand_error
from quoit.data.users import DEFAULT, User
from quoit.gateways.logins import Logins
from quoit.gateways.passwords import FAILED, RIGHT, TOO_MANY
from quoit.gateways.resp.commands.client import describe
from quoit.gateways.resp.own import full_name
from quoit.gateways.resp.splice import elements
from quoit.node.services.channels import PATTERN
from quoit.node.services.feed import reads_changes
from quoit.node.session import Session
from quoit.runtime.pulse import FROZEN_US
from quoit.wire import resp

if TYPE_CHECKING:
    from quoit.cluster.users import Users
    from quoit.gateways.resp.connection import RespConnection

__all__ = ["Access"]

_WRONGPASS = b"-WRONGPASS invalid username-password pair or user is disabled.\r\n"
_TOO_MANY = (
    b"-WRONGPASS too many wrong passwords came from this address, so this one was not checked; try again in "
    b"3 seconds\r\n"
)
_EXEC_DENIED = "EXECABORT Transaction discarded because of: "
_IN_SCRIPT = re.compile(
    rb"-ERR ACL failure in script: User \S* has no permissions to \w+ the '(.*)' (command|key|channel)\b"
)
_DRAIN_MS = 4000
"""A client whose earlier commands take longer after a change of its rights is disconnected."""
_LOOK_S, _LOOKS = 0.1, 20
"""A node that has just started waits so long for the cluster's users before it refuses a log-in. Clients take
a refusal as final, but go on to another node if they get no answer."""


class Access:
    """See the module's docstring.

    users      the node's service, once a client has connected
    changing   the clients whose latest command changes users, and so waits for all others
    _ousted    those of them whose user was deleted since, and whose name another one has now
    _draining  client -> its first ticket after each change of its rules -> when to disconnect it unless the
               earlier commands have ended. A later change must not give these more time
    _gone      session of a disconnected client, while its commands still run -> the users who sent them
    _awaited   such a session, if the rights of one of these users have changed -> when to give it up
    _auditing  client -> since when its change of users waits for the audit log, oldest first
    _has_record  whether the node knew the users when the clients logged in
    """

    def __init__(self, logins: Logins, clients: "dict[int, RespConnection]") -> None:
        self.logins = logins
        self.users: Users | None = None
        self.changing: set[RespConnection] = set()
        self._ousted: set[RespConnection] = set()
        self._clients = clients
        self._auditing: dict[RespConnection, int] = {}
        self._draining: dict[RespConnection, dict[int, int]] = {}
        self._gone: dict[Session, set[str]] = {}
        self._awaited: dict[Session, int] = {}
        self._has_record = False

    def follow(self, users: "Users") -> None:
        """Use the users of this service from now on."""
        if self.users is not users:
            self.users = users
            self.logins.expects_news = lambda: users.expects_news
            users.follow(self._users_changed, self._is_drained)
            self._users_changed(False)

    def admit_to_audit(self, client: "RespConnection", now_us: int) -> bool:
        """Whether the client's change may wait for the audit log, until `end_audit`. While the disk hangs,
        clients that give up and try again would otherwise fill `maxclients`."""
        since_us = next(iter(self._auditing.values()), now_us)
        if len(self._auditing) >= limits.DISK_WAITS_MAX and now_us - since_us > FROZEN_US:
            return False
        self._auditing[client] = now_us
        return True

    def end_audit(self, client: "RespConnection") -> None:
        """Note that the client's change does not wait for the audit log."""
        self._auditing.pop(client, None)

    def author(self, client: "RespConnection") -> User | None:
        """The user who has sent the client's change, with its present rights. None if it was deleted."""
        return None if client in self._ousted else self.logins.user(client.user)

    def end_change(self, client: "RespConnection") -> None:
        """Note that the client's change has its reply."""
        self.changing.discard(client)
        self._ousted.discard(client)

    # Logging in

    def greet(self, connection: "RespConnection", certified: str | None = None) -> None:
        """Give a client its user, at first and after RESET. `certified` is the name in its certificate."""
        name = certified.encode("utf-8", "surrogateescape").decode("latin-1") if certified else ""
        user = self.logins.user(name) if name else None
        if user is not None and user.on:
            self._become(connection, name)
        elif connection.trusted:
            connection.welcome(DEFAULT, None)
        elif self.logins.is_open:
            self._become(connection, DEFAULT)
        else:
            # Commands from before a RESET may still wait, and must not get the rights of `default`.
            connection.welcome(DEFAULT, connection.rights, guest=True)
            if name and self._awaits_users(
                connection, partial(self._greet_again, connection, name)
            ):
                connection.completing = True
                connection.go_on()  # This pauses reading, so that no input piles up.

    def _greet_again(self, connection: "RespConnection", name: str) -> None:
        if (self.logins.user(name) or User()).on:
            self._become(connection, name)
        connection.completing = False
        connection.go_on()
        connection.flush()

    def _awaits_users(
        self, connection: "RespConnection", then: Callable[[], None], looks: int = _LOOKS
    ) -> bool:
        """Whether this node still expects the cluster's users. If so, `then` is called when they have come,
        or when it gives up."""

        def look() -> None:
            if not self._awaits_users(connection, then, looks - 1):
                then()

        if not looks or not self.logins.expects_news():
            return False
        return connection.gateway.events.later(_LOOK_S, look) is not None

    def vouch(self, connection: "RespConnection", name: str) -> None:
        """Give a new client the user that has logged in at the admin port."""
        self._become(connection, name)

    def _become(self, connection: "RespConnection", name: str) -> None:
        is_owner = connection.trusted and name == DEFAULT
        rights = None if is_owner else rights_of(name, self.logins.user(name) or User())
        connection.welcome(name, rights)

    def log_in(
        self,
        connection: "RespConnection",
        command: bytes,
        credentials: tuple[bytes, bytes],
        ticket: int,
        reply: Callable[[], bytes],
    ) -> bytes | None:
        """Log the client in with a name and a password, and answer its `command` with `reply()` if that
        works. Returns None if the answer comes later. The client's next commands wait for it."""
        name = credentials[0].decode("latin-1")
        answers: list[bytes] = []
        check = partial(self.logins.check, name, credentials[1], _host(connection))

        def first_checked(result: int) -> None:
            if result == RIGHT or not self._awaits_users(connection, partial(check, checked)):
                checked(result)

        def checked(result: int) -> None:
            if result == FAILED:
                connection.drop()  # Clients take an error as final. Now they try another node.
                return
            if result == RIGHT:
                self._become(connection, name)
                answers.append(reply())
                if not _may_listen(connection):
                    connection.finish()
            else:
                self.note(connection, Denial("auth", command), user=name)
                answers.append(_TOO_MANY if result == TOO_MANY else _WRONGPASS)
            if connection.completing:
                connection.complete(ticket, answers[0])

        check(first_checked)
        if answers:
            return answers[0]
        connection.completing = True
        return None

    # Commands

    @staticmethod
    def denial(rights: Rights | None, db: int, spec: Spec, args: list[bytes]) -> Denial | None:
        """What these rights have against the command of a client that has selected `db`."""
        if rights is None:
            return None
        if spec.name == "XREAD" and _avoids_select(rights, db, args):
            return Denial("command", b"select")
        return rights.denial(spec, args)

    def refusal(self, connection: "RespConnection", spec: Spec, args: list[bytes]) -> bytes | None:
        """The error if the client may not run this command."""
        denial = self.denial(connection.rights, connection.session.db, spec, args)
        if denial is None:
            return None
        is_direct = spec.name == "XREAD" and connection.multi is None
        if is_direct and denial.reason == "key" and reads_changes(args):
            return None  # The feed checks each key. In a transaction, the name is an ordinary key.
        if problem := subcommand_error(spec, args):
            return resp.error(problem)  # Clients probe for subcommands, which is no denial.
        connection.client.last = full_name(spec, args)
        self.note(connection, denial, "toplevel" if connection.multi is None else "multi")
        if spec.name == "EXEC":
            connection.multi = None
            connection.session.unwatch()
            return resp.error(f"{_EXEC_DENIED}NOPERM {denial.text(connection.user)}")
        if denial.reason == "command":
            return resp.error(f"NOPERM {denial.text(connection.user)}")
        if spec.name in ("SORT", "SORT_RO") and denial.name not in (b"", *keys_of(spec, args)):
            option = args[args.index(denial.name, 2) - 1].upper()
            return b"-ERR %b option of SORT denied due to insufficient ACL permissions.\r\n" % (
                b"BY" if option == b"BY" else b"GET"
            )
        return resp.error(f"NOPERM No permissions to access a {denial.reason}")

    @staticmethod
    def origin(connection: "RespConnection") -> str:
        """The client's address and port for the audit log, or a word if it has none."""
        address = connection.address("peername")
        if address != ":0":
            return address
        return "directory" if connection.trusted else "unknown"

    def note(
        self,
        connection: "RespConnection",
        denial: Denial,
        context: str = "toplevel",
        user: str | None = None,
    ) -> None:
        """Add a denial to the node's list."""
        now_ms = connection.host.commands.wall_ms
        client = (_host(connection), describe(connection))
        name = connection.user if user is None else user
        self.logins.refused(denial, context, name, client, now_ms)

    def note_flush(self, session: Session, command: str) -> None:
        """Write to the audit log that a client has sent FLUSHALL or FLUSHDB."""
        client = self._clients.get(session.id)
        if client is not None:
            self.logins.audit.count(command.lower(), client.user, address=_host(client))

    def submit(
        self,
        connection: "RespConnection",
        rights: Rights,
        spec: Spec,
        args: list[bytes],
        ticket: int,
    ) -> bytes | None:
        """Pass an allowed data command to the node. Returns as `Commands.submit` does."""
        commands, session = connection.host.commands, connection.session
        if spec.group == "scripting" and spec.first_key:
            reply = commands.submit_script(session, ticket, spec, args)
            change = partial(self.note_script, connection)
        elif spec.name == "FUNCTION":
            reply = commands.submit(session, ticket, spec, args)
            change = partial(self.note_function, connection, args[1], "toplevel")
        else:
            reply = commands.submit(session, ticket, spec, args)
            if spec.name not in LISTS_KEYS or rights.reads_all:
                return reply
            change = partial(_shown, rights, spec, session.proto)
        if reply is not None:
            return change(reply)
        connection.change_reply(ticket, change)
        return None

    def note_script(self, connection: "RespConnection", reply: bytes) -> bytes:
        """Note what a script was denied, according to its reply. Returns the reply."""
        if found := _IN_SCRIPT.match(reply):
            self.note(connection, Denial(found[2].decode(), found[1]), "lua")
        return reply

    def note_function(
        self, connection: "RespConnection", subcommand: bytes, context: str, reply: bytes
    ) -> bytes:
        """Note a denial if the reply to FUNCTION says that its contracts were refused. Returns the reply."""
        if reply.startswith(b"-NOPERM"):
            self.note(connection, Denial("command", b"function|" + subcommand.lower()), context)
        return reply

    # Changes

    def note_gone(self, client: "RespConnection") -> None:
        """The client has disconnected. Its commands still run, so a change of rights has to wait for them."""
        if self.users is None or not self.users.can_change or not _has_commands(client.session):
            return
        ends = {**client.former, client.user: client.next_ticket}
        names = {name for name, ticket in ends.items() if client.unanswered(ticket)}
        self._gone[client.session] = names - {DEFAULT} if client.trusted else names
        if client in self._draining:
            self._awaited[client.session] = _deadline_us(client, self._draining[client])

    def _users_changed(self, skipped: bool) -> None:
        if self.users is None:
            return
        had_record, self._has_record = self._has_record, self.users.has_record
        before = self.logins.replace(self.users.all)
        replaced = _maybe_replaced(before, self.logins.stored) if skipped else set()
        # Any client of a user who has just been added is left over from a deleted one with that name.
        replaced |= self.logins.stored.keys() - before.keys() - {DEFAULT}
        self._ousted |= {client for client in self.changing if client.user in replaced}
        # The first record also ends the commands of clients that have hung up or logged out.
        overruled = set() if had_record else {DEFAULT} & self.logins.stored.keys()
        ended = replaced | overruled
        for session, names in self._gone.items():
            if names & overruled:
                session.given_up = True
            if any(self._has_changed(name, before, ended) for name in names):
                self._awaited.setdefault(session, _drain_end_us(self.users.clock))
        for client in list(self._clients.values()):
            if client.user in replaced and self._only_changes(client):
                client.finish()  # It still gets the reply to its own change.
            elif client.user in replaced or self._has_left_something(client, before, ended):
                self._drop(client)
                continue
            if client.guest and self.logins.is_open:
                self._become(client, DEFAULT)
                continue
            name = client.user
            if client.guest or before.get(name) == self.logins.stored.get(name):
                continue
            if client.trusted and name == DEFAULT:
                continue
            if not had_record:
                self._drop(client)  # It came in by the node's settings, which the record overrules.
                continue
            rights = client.rights
            self._become(client, name)
            if name not in self.logins.stored:
                client.finish()
            elif client.rights is rights or client.rights is None:
                continue
            self._restrict(client)

    def _only_changes(self, client: "RespConnection") -> bool:
        """Whether the client waits for nothing but its change of users. An earlier command, such as a
        blocking one, would go on with the rights of whoever has the user's name now."""
        return client in self.changing and not client.unanswered(client.next_ticket - 1)

    def _has_left_something(
        self, client: "RespConnection", before: dict[str, User], replaced: set[str]
    ) -> bool:
        """Whether commands are under way that the client sent as another user, whose rights have changed."""
        return any(
            self._has_changed(name, before, replaced) and client.unanswered(ticket)
            for name, ticket in client.former.items()
        )

    def _has_changed(self, name: str, before: dict[str, User], replaced: set[str]) -> bool:
        """Whether this user is gone, or has other rights than `before`."""
        old, new = before.get(name, self.logins.first), self.logins.user(name)
        return new is None or name in replaced or new.selectors != old.selectors

    def _restrict(self, client: "RespConnection") -> None:
        """End what the client may no longer do, and wait for its earlier commands."""
        if not _may_listen(client):
            if client not in self.changing:
                self._drop(client)
                return
            # It still gets the reply to its own change, but no more messages.
            client.unsubscribe()
            client.gateway.monitors.end(client)
            client.finish()
        deadlines = self._draining[client] = _unmet(client, self._draining.get(client, {}))
        ticket = client.next_ticket - (client in self.changing)
        deadlines.setdefault(ticket, _drain_end_us(client.host.commands.clock))

    def _drop(self, client: "RespConnection") -> None:
        """Disconnect the client, and wait for those of its commands that have begun. Its blocking command
        ends now, and not only when the connection has closed."""
        self.note_gone(client)
        if client.session in self._gone:
            self._awaited.setdefault(client.session, _drain_end_us(client.host.commands.clock))
        client.drop()
        client.host.member.waiting.end(client.session)

    def _is_drained(self) -> bool:
        if self._draining:
            self._draining = {
                client: deadlines
                for client, deadlines in self._draining.items()
                if self._waits(client, deadlines)
            }
        if self._gone and self.users is not None:
            self._look_at_gone(self.users.clock.now_us())
        return not (self._draining or self._awaited) and self.logins.is_drained

    def _look_at_gone(self, now_us: int) -> None:
        """Forget the disconnected clients whose commands have ended, and give up those that take too long."""
        for session in list(self._gone):
            is_late = session in self._awaited and now_us >= self._awaited[session]
            if is_late:
                session.given_up = True
            if is_late or not _has_commands(session):
                del self._gone[session]
                self._awaited.pop(session, None)

    def _waits(self, client: "RespConnection", deadlines: dict[int, int]) -> bool:
        """Whether a command from before the latest change may still do what the client's rights forbid."""
        unanswered = client.unanswered(max(deadlines))
        waiting = client.host.member.waiting
        wait = waiting.of.get(client.session)
        if wait is not None:
            refusal = self.refusal(client, wait.spec, wait.args)
            if refusal is not None:
                if not wait.over:
                    client.gateway.count_rejected(wait.spec.name)
                waiting.end(client.session, refusal)
            elif unanswered == [wait.item.ticket]:
                return False
        if unanswered and client.host.commands.clock.now_us() < _deadline_us(client, deadlines):
            return True
        if unanswered:
            client.drop()
        elif self.logins.user(client.user) is None and client not in self.changing:
            client.kill()
        return False


def _drain_end_us(clock: Clock) -> int:
    return clock.now_us() + 1000 * _DRAIN_MS


def _unmet(client: "RespConnection", deadlines: dict[int, int]) -> dict[int, int]:
    """Those of a client's deadlines (see `_draining`) whose commands have not all ended."""
    return {ticket: until_us for ticket, until_us in deadlines.items() if client.unanswered(ticket)}


def _deadline_us(client: "RespConnection", deadlines: dict[int, int]) -> int:
    """When the time of the client's oldest unanswered command is over."""
    return min(_unmet(client, deadlines).values(), default=max(deadlines.values()))


def _maybe_replaced(before: dict[str, User], after: dict[str, User]) -> set[str]:
    """The users that may have been deleted and added again between two records, so that their clients could
    not log in any more. Each hash has its own salt, so a user who still has one of them is the same."""
    found = set()
    for name, old in before.items():
        new = after.get(name)
        if name == DEFAULT or new is None or new == old or set(old.passwords) & set(new.passwords):
            continue
        only_certificates = not (old.nopass or old.passwords or new.passwords)
        if not (new.on and (new.nopass or only_certificates)):
            found.add(name)
    return found


def _avoids_select(rights: Rights, selected: int, args: list[bytes]) -> bool:
    """Whether this XREAD asks for the changes of another database, from which its user is kept."""
    found = FEED_NAME.fullmatch(args[-2])
    if found is None or not reads_changes(args):
        return False
    db = int(found[1])
    return db != selected and rights.is_kept_from(db)


def _has_commands(session: Session) -> bool:
    return bool(session.under_way or session.waiting)


def _may_listen(client: "RespConnection") -> bool:
    """Whether the client's rights allow its subscriptions, and MONITOR if it uses that."""
    rights = client.rights
    if rights is None:
        return True
    is_monitor = client.session.id in client.gateway.monitors.clients
    if is_monitor and rights.denial(COMMANDS[b"MONITOR"], [b"MONITOR"]):
        return False
    names = client.subscriptions.names if client.subscriptions is not None else ()
    return all(rights.may_hear(name[1:], is_pattern=name[:1] == PATTERN) for name in names)


def _shown(rights: Rights, spec: Spec, proto: int, reply: bytes) -> bytes:
    """The reply to KEYS, SCAN or RANDOMKEY without the keys of others."""
    if reply[:1] == b"-" or reply in (resp.NULL2, resp.NULL3):
        return reply
    if spec.name == "RANDOMKEY":
        return reply if _seen(rights, reply) else resp.null(proto)
    *cursor, page = elements(reply) if spec.name == "SCAN" else [reply]
    page = resp.array([key for key in elements(page) if _seen(rights, key)])
    return resp.array([*cursor, page]) if cursor else page


def _seen(rights: Rights, encoded: bytes) -> bool:
    """Whether the user may see the key in this bulk string."""
    return rights.sees(encoded[encoded.index(b"\r\n") + 2 : -2])


def _host(connection: "RespConnection") -> str:
    """The client's origin without its port. An IPv6 address has no brackets, as at the admin port, so that
    both ports count its wrong passwords together."""
    return Access.origin(connection).rsplit(":", 1)[0].strip("[]")
