"""CLIENT TRACKING, CACHING, TRACKINGINFO and GETREDIR: client-side caching (node/services/tracking.py)."""

from itertools import chain, combinations, product
from typing import TYPE_CHECKING

from quoit.data.commands.parse import integer_or_none
from quoit.gateways.resp.caching import Caching, Options
from quoit.gateways.resp.own import plain
from quoit.wire import resp

if TYPE_CHECKING:
    from quoit.gateways.resp.connection import RespConnection

__all__ = ["HANDLERS"]

_SYNTAX = b"-ERR syntax error\r\n"
_PREFIXES_MAX = 100


def _tracking(connection: "RespConnection", args: list[bytes]) -> bytes:
    """CLIENT TRACKING ON|OFF [REDIRECT id] [PREFIX prefix ...] [BCAST] [OPTIN] [OPTOUT] [NOLOOP]."""
    choice = args[2].upper()
    if choice not in (b"ON", b"OFF"):
        return _SYNTAX
    words = iter(args[3:])
    redirect = 0
    flags: set[bytes] = set()
    prefixes: list[bytes] = []
    for word in words:
        option = word.upper()
        if option == b"REDIRECT":
            number = integer_or_none(next(words, b""))
            if number is None:
                return _SYNTAX
            if number not in connection.gateway.clients:
                return b"-ERR The client ID you want redirect to does not exist\r\n"
            redirect = number
        elif option == b"PREFIX":
            prefix = next(words, None)
            if prefix is None or len(prefixes) == _PREFIXES_MAX:
                return _SYNTAX
            prefixes.append(prefix)
        elif option in (b"BCAST", b"OPTIN", b"OPTOUT", b"NOLOOP"):
            flags.add(option)
        else:
            return _SYNTAX
    if choice == b"OFF":
        connection.cache(None)
        return resp.OK
    problem = _problem(connection, flags, prefixes)
    if problem:
        return resp.error(f"ERR {problem}")
    before = connection.caching
    if b"BCAST" in flags and before is not None and before.options.prefixes is not None:
        # Without a prefix, the client has asked for all keys.
        known = before.options.prefixes
        prefixes = [*known, *prefixes] if known and prefixes else []
    opt = "in" if b"OPTIN" in flags else "out" if b"OPTOUT" in flags else ""
    kept = tuple(dict.fromkeys(prefixes)) if b"BCAST" in flags else None
    options = Options(redirect, kept, opt, b"NOLOOP" in flags)
    if before is None:
        connection.cache(Caching(connection, options))
    else:
        before.change(options)
    return resp.OK


def _problem(connection: "RespConnection", flags: set[bytes], prefixes: list[bytes]) -> str:
    """Why the options of CLIENT TRACKING ON do not fit together, in the words of Redis, or ""."""
    if flags >= {b"OPTIN", b"OPTOUT"}:
        return "You can't specify both OPTIN mode and OPTOUT mode"
    if b"BCAST" in flags and flags & {b"OPTIN", b"OPTOUT"}:
        return "OPTIN and OPTOUT are not compatible with BCAST"
    if prefixes and b"BCAST" not in flags:
        return "PREFIX option requires BCAST mode to be enabled"
    before = connection.caching
    known: tuple[bytes, ...] = ()
    if before is not None:
        if (before.options.prefixes is not None) != (b"BCAST" in flags):
            return (
                "You can't switch BCAST mode on/off before disabling tracking for this client, and then "
                "re-enabling it with a different mode."
            )
        opt = {"in": b"OPTOUT", "out": b"OPTIN"}.get(before.options.opt)
        if opt in flags:
            return (
                "You can't switch OPTIN/OPTOUT mode before disabling tracking for this client, and then "
                "re-enabling it with a different mode."
            )
        known = before.options.prefixes or ()
    for one, other in chain(product(known, prefixes), combinations(prefixes, 2)):
        if one != other and (one.startswith(other) or other.startswith(one)):
            return (
                f"Prefix '{plain(other)}' overlaps with an existing prefix '{plain(one)}'. Prefixes for a "
                "single client must not overlap."
            )
    return ""


def _caching(connection: "RespConnection", args: list[bytes]) -> bytes:
    """CLIENT CACHING YES|NO: whether the client keeps what the next command reads."""
    choice = args[2].upper()
    if choice not in (b"YES", b"NO"):
        return _SYNTAX
    caching = connection.caching
    if caching is None or not caching.options.opt:
        return (
            b"-ERR CLIENT CACHING can be called only when the client is in tracking mode with OPTIN or "
            b"OPTOUT mode enabled\r\n"
        )
    if choice == b"YES" and caching.options.opt != "in":
        return b"-ERR CLIENT CACHING YES is only valid when tracking is enabled in OPTIN mode.\r\n"
    if choice == b"NO" and caching.options.opt != "out":
        return b"-ERR CLIENT CACHING NO is only valid when tracking is enabled in OPTOUT mode.\r\n"
    caching.next = choice == b"YES"
    return resp.OK


def redirection(connection: "RespConnection") -> int:
    """The client that gets the names of changed keys; 0 for the client itself, -1 without tracking."""
    return -1 if connection.caching is None else connection.caching.options.redirect


def _info(connection: "RespConnection", args: list[bytes]) -> bytes:
    """CLIENT TRACKINGINFO."""
    caching, proto = connection.caching, connection.session.proto
    flags = [b"off"]
    prefixes: tuple[bytes, ...] = ()
    if caching is not None:
        options = caching.options
        flags = [b"on"]
        if options.prefixes is not None:
            flags.append(b"bcast")
            prefixes = options.prefixes or (b"",)
        if options.opt:
            flags.append(b"opt" + options.opt.encode())
            if caching.next is not None:
                flags.append(b"caching-yes" if caching.next else b"caching-no")
        if options.noloop:
            flags.append(b"noloop")
        if caching.broken:
            flags.append(b"broken_redirect")
    return resp.mapping(
        [
            (resp.bulk(b"flags"), resp.set_([resp.bulk(flag) for flag in flags], proto)),
            (resp.bulk(b"redirect"), resp.integer(redirection(connection))),
            (resp.bulk(b"prefixes"), resp.bulk_array(prefixes)),
        ],
        proto,
    )


def _redirection(connection: "RespConnection", args: list[bytes]) -> bytes:
    """CLIENT GETREDIR."""
    return resp.integer(redirection(connection))


HANDLERS = {
    b"TRACKING": _tracking,
    b"CACHING": _caching,
    b"TRACKINGINFO": _info,
    b"GETREDIR": _redirection,
}
"""Subcommand of CLIENT -> handler."""
