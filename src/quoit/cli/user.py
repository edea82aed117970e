"""`quoit user` adds, changes and removes the users of a cluster. It sends ACL commands to the client port."""

import re
import secrets
from typing import Annotated, Any, NoReturn

import typer

from quoit.cli.credentials import known
from quoit.cli.password import HOW_TO_GIVE
from quoit.cli.server import DEFAULT_URL, AsJson, Server, Url
from quoit.cli.shared import CONFLICT, NOT_FOUND, USAGE, fail, new_app, print_json, run_app

__all__ = ["main"]

app = new_app(
    "Manage users and their rights. Example: quoit user add shop --keys 'shop:*'", group=True
)

Name = Annotated[str, typer.Argument(help="The user's name.")]
DataDir = Annotated[
    str, typer.Option(help="Use the socket in this data directory, which needs no password.")
]

_FOR_PROGRAMS = (
    "+@all", "-@admin", "-flushall", "-flushdb", "-script|flush", "-function|load", "-function|delete",
    "-function|flush", "-function|restore",
)  # fmt: skip
"""Libraries of functions are shared, and run with the rights of whoever calls them."""


def _facts(server: Server, name: str) -> dict[str, Any] | None:
    """What ACL GETUSER says after the node has caught up, or None if there is no such user."""
    # ACL GETUSER reads the node's own copy, which may be old. ACL SETUSER updates that copy before it reads
    # its rules, and with an invalid one it changes nothing and writes no line to the audit log.
    server.call("ACL", "SETUSER", "nobody", "!", expected_error="Error in ACL SETUSER modifier")
    found = server.call("ACL", "GETUSER", name)
    if found is None:
        return None
    pairs = found.items() if isinstance(found, dict) else zip(found[::2], found[1::2], strict=True)
    return {key.decode(): value for key, value in pairs}


def _existing(server: Server, name: str) -> dict[str, Any]:
    facts = _facts(server, name)
    if facts is None:
        _no_such_user(server, name)
    return facts


def _no_such_user(server: Server, name: str) -> NoReturn:
    fail(NOT_FOUND, "NO_SUCH_USER", f"there is no user {name!r}", "quoit user ls",
         as_json=server.as_json)  # fmt: skip


def _users(server: Server) -> dict[str, str]:
    """Name -> rules, with the number of passwords in place of their hashes."""
    users = {}
    for line in server.call("ACL", "LIST"):
        _, name, *rules = line.decode("utf-8", "backslashreplace").split(" ")
        count = sum(rule.startswith("#") for rule in rules)
        shown = [rule for rule in rules if rule[:1] != "#" and rule != "sanitize-payload"]
        shown[1:1] = [f"({count} password{'s' * (count > 1)})"] if count else []
        users[name] = " ".join(shown)
    return users


@app.command(name="ls")
def list_(url: Url = DEFAULT_URL, data_dir: DataDir = "", json: AsJson = False) -> None:
    """List the users with their rules."""
    server = Server(url, json, data_dir)
    server.warn_if_new()
    users = _users(server)
    if json:
        print_json("Users", [{"name": name, "rules": rules} for name, rules in users.items()])
        return
    width = max(map(len, users))
    for name, rules in users.items():
        print(f"{name:<{width}}  {rules}")


@app.command()
def add(
    name: Name,
    keys: Annotated[
        list[str] | None,
        typer.Option(help="A pattern of the keys that it may use; repeatable. [default: *]"),
    ] = None,
    channels: Annotated[
        list[str] | None,
        typer.Option(help="A pattern of its channels; repeatable. [default: as --keys]"),
    ] = None,
    read_only: Annotated[bool, typer.Option("--read-only", help="It may change no key.")] = False,
    admin: Annotated[bool, typer.Option("--admin", help="It may do everything.")] = False,
    url: Url = DEFAULT_URL,
    data_dir: DataDir = "",
    json: AsJson = False,
) -> None:
    """Add a user with a new password."""
    if admin and (keys or channels or read_only):
        fail(USAGE, "USAGE", "an administrator can give itself every right, so --admin goes alone",
             as_json=json)  # fmt: skip
    server = Server(url, json, data_dir)
    if _facts(server, name) is not None:
        fail(CONFLICT, "CONFLICT", f"there is a user {name!r} already; nothing was changed",
             f"quoit user set {name} RULE...", as_json=json)  # fmt: skip
    keys = keys or ["*"]
    rules = [f"{'%R' * read_only}~{pattern}" for pattern in keys]
    rules += [f"&{pattern}" for pattern in channels or keys]
    rules += ["+@all"] if admin else _FOR_PROGRAMS
    rules += ["-@write"] * read_only
    password = secrets.token_hex(16)
    server.write("ACL", "SETUSER", name, "on", f">{password}", "resetchannels", *rules)
    if json:
        print_json("User", {"name": name, "password": password, "rules": rules})
        return
    commands = "read" if read_only else "run all commands except administrative ones"
    print(f"{name} may {'do everything' if admin else f'{commands}, with {_described(keys)}'}")
    print(f"password  {password}    (shown only now)")


def _described(keys: list[str]) -> str:
    if "*" in keys:
        return "all keys"
    prefixes = [pattern[:-1] for pattern in keys if pattern.endswith("*")]
    if len(prefixes) == len(keys) and not any(sign in "".join(prefixes) for sign in "*?[\\"):
        return f"keys that begin with {' or '.join(prefixes)}"
    return f"keys that match {' or '.join(keys)}"


@app.command(name="set", context_settings={"ignore_unknown_options": True})
def set_(
    name: Name,
    rules: Annotated[
        list[str], typer.Argument(help="Rules of ACL SETUSER, such as +get or -@write.")
    ],
    url: Url = DEFAULT_URL,
    data_dir: DataDir = "",
    json: AsJson = False,
) -> None:
    """Change a user's rules. Example: quoit user set shop -- '%R~prices:*' -keys"""
    # The command would go to the wrong node, whose error would repeat the password of an address.
    if any(re.match(r"--|(-?\w+=)?\w+://", rule) for rule in rules):
        fail(USAGE, "USAGE", "one of the rules is an option or an address; nothing was changed",
             "check the spelling of options such as --url, and put them before --", as_json=json)  # fmt: skip
    server = Server(url, json, data_dir)
    _existing(server, name)
    server.write("ACL", "SETUSER", name, *rules)
    if json:
        print_json("User", {"name": name})
    else:
        print(f"the new rules of {name} hold on all nodes that can be reached")


@app.command()
def password(
    name: Name,
    drop_old: Annotated[
        bool, typer.Option("--drop-old", help="Add none, but remove all except the newest.")
    ] = False,
    url: Url = DEFAULT_URL,
    data_dir: DataDir = "",
    json: AsJson = False,
) -> None:
    """Give a user a new password. The old ones work until --drop-old removes them."""
    server = Server(url, json, data_dir)
    facts = _existing(server, name)
    hashes = facts["passwords"]
    is_off = b"off" in facts["flags"]
    how_to_switch_on = f"{name} is switched off, and cannot log in until: quoit user set {name} on"
    if drop_old:
        if old := [b"!" + one for one in hashes[:-1]]:
            server.write("ACL", "SETUSER", name, *old)
        if json:
            print_json("Passwords", {"name": name, "removed": len(old)})
        elif len(hashes) == 1:
            # An older node gives up waiting for the newest users after a second, so its copy may be old.
            print(f"this node knows only one password of {name}, so none was removed")
        elif old and is_off:
            print(f"only the newest password is left; {how_to_switch_on}")
        else:
            print(
                f"only the newest password of {name} works" if hashes else f"{name} has no password"
            )
        return
    new = secrets.token_hex(16)
    server.write("ACL", "SETUSER", name, f">{new}")
    if json:
        print_json("User", {"name": name, "password": new})
        return
    print(f"new password {new}    (shown only now)")
    if hashes:
        verb = "stays" if is_off else "works"
        print(
            f"the old one {verb}, too. Once no program uses it: quoit user password {name} --drop-old"
        )
    elif name == "default" or b"nopass" in facts["flags"]:
        print(f"no other password of {name} works from now on")
    if is_off:
        print(how_to_switch_on)
    elif name == "default":
        where = "on other machines" if known.owner_key else "from now on"
        print(f"the `quoit` command needs it {where}, too: {HOW_TO_GIVE}")


@app.command(name="rm")
def remove(
    name: Name, url: Url = DEFAULT_URL, data_dir: DataDir = "", json: AsJson = False
) -> None:
    """Remove a user, and disconnect its clients."""
    server = Server(url, json, data_dir)
    if not server.write("ACL", "DELUSER", name):
        _no_such_user(server, name)
    if json:
        print_json("User", {"name": name})
    else:
        print(f"{name} is removed")


def main(argv: list[str]) -> int:
    """Run the command and return its exit code."""
    return run_app(app, argv, "user")
