"""Commands on positions on the earth, which are members of sorted sets with geohashes as scores."""

from collections.abc import Callable, Iterator
from itertools import islice

import msgspec

from quoit.data.collections import SortedSet
from quoit.data.collections.sorted_set import pack_score
from quoit.data.commands.parse import double, integer
from quoit.data.commands.sorted_sets.members import add_members
from quoit.data.commands.sorted_sets.scored import store
from quoit.data.errors import SYNTAX, CommandError
from quoit.data.geohash import (
    LATITUDES,
    LONGITUDES,
    Area,
    decode,
    distance,
    encode,
    geohash_text,
)
from quoit.data.table import Context, Handler, command
from quoit.data.view import View
from quoit.wire import resp

__all__ = ["geoadd"]

_METRES = {b"m": 1.0, b"km": 1000.0, b"ft": 0.3048, b"mi": 1609.34}
_SEARCH = "O(N + log M) with N the number of places near the area and M the number of members"
_OPTION_ARGUMENTS_MAX = 3
"""No option has more arguments than BYBOX."""

Place = tuple[float, float]
"""Longitude and latitude in degrees."""


def _place(longitude: bytes, latitude: bytes) -> Place:
    place = double(longitude), double(latitude)
    if not (
        LONGITUDES[0] <= place[0] <= LONGITUDES[1] and LATITUDES[0] <= place[1] <= LATITUDES[1]
    ):
        raise CommandError(f"ERR invalid longitude,latitude pair {place[0]:f},{place[1]:f}")
    return place


def _unit(name: bytes) -> float:
    """The length of a unit in metres."""
    metres = _METRES.get(name.lower())
    if metres is None:
        raise CommandError("ERR unsupported unit provided. please use M, KM, FT, MI")
    return metres


def _length(metres: float) -> bytes:
    """A distance with four decimal places, as in Redis."""
    return b"%d.%04d" % divmod(round(metres * 10_000), 10_000)


def _coordinates(place: Place, proto: int) -> bytes:
    texts = [f"{degrees:.17f}".rstrip("0").rstrip(".").encode() for degrees in place]
    return resp.array([b",%b\r\n" % text if proto == 3 else resp.bulk(text) for text in texts])


@command(
    "GEOADD",
    -5,
    write=True,
    group="geo",
    since="3.2.0",
    flags=("denyoom",),
    complexity="O(log N) for each member, with N the number of members",
    summary="Adds members with their coordinates to a sorted set, or moves them.",
)
def geoadd(view: View, args: list[bytes], context: Context) -> bytes:
    """GEOADD key [NX | XX] [CH] longitude latitude member [...]: like ZADD."""
    at = 2
    options: dict[bytes, None] = {}
    while at < len(args) and args[at].upper() in (b"NX", b"XX", b"CH"):
        options[args[at].upper()] = None
        at += 1
    if (len(args) - at) % 3 or (b"NX" in options and b"XX" in options):
        raise CommandError(SYNTAX)
    pairs: list[bytes] = []
    for first in range(at, len(args), 3):
        view.spend(1)
        place = _place(args[first], args[first + 1])
        pairs += [b"%d" % encode(*place), args[first + 2]]
    return add_members(view, args[1], pairs, options, context)


def _places(view: View, db: int, key: bytes, names: list[bytes]) -> Iterator[Place | None]:
    """The position of each member, or None if it does not exist."""
    members = SortedSet(view, db, key)
    for name in names:
        view.spend(1)
        score = members.get(name)
        yield None if score is None else decode(score)


@command(
    "GEOPOS",
    -2,
    group="geo",
    since="3.2.0",
    complexity="O(N) with N the number of members in the command",
    summary="Returns the longitudes and latitudes of members.",
)
def geopos(view: View, args: list[bytes], context: Context) -> bytes:
    """GEOPOS key [member ...]: null for each member that does not exist."""
    places = _places(view, context.db, args[1], args[2:])
    null = resp.null_array(context.proto)
    return resp.array(
        [null if place is None else _coordinates(place, context.proto) for place in places]
    )


@command(
    "GEOHASH",
    -2,
    group="geo",
    since="3.2.0",
    complexity="O(N) with N the number of members in the command",
    summary="Returns the geohashes of members.",
)
def geohash(view: View, args: list[bytes], context: Context) -> bytes:
    """GEOHASH key [member ...]: null for each member that does not exist."""
    places = _places(view, context.db, args[1], args[2:])
    null = resp.null(context.proto)
    return resp.array(
        [null if place is None else resp.bulk(geohash_text(*place)) for place in places]
    )


@command(
    "GEODIST", -4, group="geo", since="3.2.0", summary="Returns the distance between two members."
)
def geodist(view: View, args: list[bytes], context: Context) -> bytes:
    """GEODIST key member member [M | KM | FT | MI]: null if a member does not exist."""
    unit = _unit(args[4]) if len(args) == 5 else 1.0
    if len(args) > 5:
        raise CommandError(SYNTAX)
    members = SortedSet(view, context.db, args[1])
    one, other = members.get(args[2]), members.get(args[3])
    if one is None or other is None:
        return resp.null(context.proto)
    return resp.bulk(_length(distance(decode(one), decode(other)) / unit))


# Searching


class _Query(msgspec.Struct):
    """The parameters of a search."""

    center: Place | None = None
    radius: float | None = None
    box: tuple[float, float] | None = None
    """Width and height. Like the radius, they are in metres."""
    unit: float = 1.0
    """Length in metres of the unit for distances in the reply."""
    count: int = 0
    """0 for no limit."""
    any: bool = False
    """Whether to stop after the first `count` members instead of finding the nearest."""
    order: bytes = b""
    shown: dict[bytes, None] = {}
    """WITHDIST, WITHHASH, WITHCOORD."""
    target: bytes | None = None
    """The key that stores the result."""
    store_distance: bool = False


class _Found(msgspec.Struct):
    member: bytes
    score: float
    place: Place
    metres: float


def _radius(query: _Query, radius: bytes, unit: bytes) -> None:
    length = double(radius, "ERR need numeric radius")
    if length < 0:
        raise CommandError("ERR radius cannot be negative")
    query.unit = _unit(unit)
    query.radius = length * query.unit


def _box(query: _Query, width: bytes, height: bytes, unit: bytes) -> None:
    sides = double(width, "ERR need numeric width"), double(height, "ERR need numeric height")
    if min(sides) < 0:
        raise CommandError("ERR height or width cannot be negative")
    query.unit = _unit(unit)
    query.box = sides[0] * query.unit, sides[1] * query.unit


def _member_place(members: SortedSet, member: bytes) -> Place:
    """The position of a member. Raises CommandError if it does not exist, except in an empty set, where the
    search finds nothing anyway."""
    score = members.get(member)
    if score is None and len(members):
        raise CommandError("ERR could not decode requested zset member")
    return decode(score or 0.0)


def _options(
    query: _Query, args: list[bytes], special: Callable[[bytes, list[bytes]], int]
) -> None:
    """Parse the options in `args`.

    special  parses an option that not all commands have, from its name and the arguments after it. Returns
             how many of these belong to the option, or -1 if the command does not have the option.
    """
    at = 0
    while at < len(args):
        option = args[at].upper()
        at += 1
        if option in (b"WITHDIST", b"WITHHASH", b"WITHCOORD"):
            query.shown[option] = None
        elif option == b"ANY":
            query.any = True
        elif option in (b"ASC", b"DESC"):
            query.order = option
        elif option == b"COUNT" and at < len(args):
            query.count = integer(args[at])
            if query.count <= 0:
                raise CommandError("ERR COUNT must be > 0")
            at += 1
        else:
            used = special(option, args[at : at + _OPTION_ARGUMENTS_MAX])
            if used < 0:
                raise CommandError(SYNTAX)
            at += used


def _find(members: SortedSet, query: _Query) -> list[_Found]:
    """The members that match the query, in the requested order."""
    width, height = query.box or (0.0, 0.0)
    area = Area(query.center or (0.0, 0.0), query.radius, width, height)
    enough = query.count if query.any else 0
    found: list[_Found] = []
    for first, end in area.ranges():
        for member, score in members.walk(members.count_below(pack_score(first))):
            if score >= end or (enough and len(found) == enough):
                break
            place = decode(score)
            metres = area.distance(place)
            if metres is not None:
                found.append(_Found(member, score, place, metres))
    if query.order or (query.count and not query.any):
        found.sort(key=lambda one: one.metres, reverse=query.order == b"DESC")
    return found[: query.count] if query.count else found


def _search_reply(view: View, members: SortedSet, query: _Query, context: Context) -> bytes:
    if query.any and not query.count:
        raise CommandError("ERR the ANY argument requires COUNT argument")
    found = _find(members, query) if len(members) else []
    if query.target is not None:
        scores = {
            one.member: one.metres / query.unit if query.store_distance else one.score
            for one in found
        }
        return store(view, context.db, query.target, scores)
    if not query.shown:
        return resp.bulk_array([one.member for one in found])
    return resp.array([_shown(view, one, query, context.proto) for one in found])


def _shown(view: View, one: _Found, query: _Query, proto: int) -> bytes:
    view.spend(1)
    parts = [resp.bulk(one.member)]
    if b"WITHDIST" in query.shown:
        parts.append(resp.bulk(_length(one.metres / query.unit)))
    if b"WITHHASH" in query.shown:
        parts.append(resp.integer(int(one.score)))
    if b"WITHCOORD" in query.shown:
        parts.append(_coordinates(one.place, proto))
    return resp.array(parts)


def _geosearch(
    view: View, args: list[bytes], context: Context, source: int, target: bytes | None
) -> bytes:
    """GEOSEARCH and GEOSEARCHSTORE. `args[source]` is the key to search."""
    members = SortedSet(view, context.db, args[source])
    query = _Query(target=target)
    name = args[0].decode()
    origin = b""

    def special(option: bytes, rest: list[bytes]) -> int:
        nonlocal origin
        if option == b"FROMMEMBER" and rest and origin != b"FROMLONLAT":
            query.center = _member_place(members, rest[0])
            origin = option
            return 1
        if option == b"FROMLONLAT" and len(rest) > 1 and origin != b"FROMMEMBER":
            query.center = _place(rest[0], rest[1])
            origin = option
            return 2
        if option == b"BYRADIUS" and len(rest) > 1 and query.box is None:
            _radius(query, rest[0], rest[1])
            return 2
        if option == b"BYBOX" and len(rest) > 2 and query.radius is None:
            _box(query, rest[0], rest[1], rest[2])
            return 3
        if option == b"STOREDIST" and target is not None:
            query.store_distance = True
            return 0
        return -1

    _options(query, args[source + 1 :], special)
    if target is not None and query.shown:
        raise CommandError(
            "ERR GEOSEARCHSTORE is not compatible with WITHDIST, WITHHASH and WITHCOORD options"
        )
    if query.center is None:
        raise CommandError(
            f"ERR exactly one of FROMMEMBER or FROMLONLAT can be specified for {name}"
        )
    if query.radius is None and query.box is None:
        raise CommandError(f"ERR exactly one of BYRADIUS and BYBOX can be specified for {name}")
    return _search_reply(view, members, query, context)


@command(
    "GEOSEARCH",
    -7,
    group="geo",
    since="6.2.0",
    complexity=_SEARCH,
    summary="Returns the members in a circle or a box.",
)
def geosearch(view: View, args: list[bytes], context: Context) -> bytes:
    """GEOSEARCH key FROMMEMBER member | FROMLONLAT longitude latitude
    BYRADIUS radius unit | BYBOX width height unit [ASC | DESC] [COUNT count [ANY]]
    [WITHCOORD] [WITHDIST] [WITHHASH]."""
    return _geosearch(view, args, context, 1, None)


@command(
    "GEOSEARCHSTORE",
    -8,
    write=True,
    last_key=2,
    group="geo",
    since="6.2.0",
    flags=("denyoom",),
    complexity=_SEARCH,
    summary="Stores the members in a circle or a box under another key.",
)
def geosearchstore(view: View, args: list[bytes], context: Context) -> bytes:
    """GEOSEARCHSTORE destination source [STOREDIST], with the options of GEOSEARCH except WITH..."""
    return _geosearch(view, args, context, 2, args[1])


def _radius_keys(args: list[bytes]) -> list[bytes]:
    """The keys of GEORADIUS: the one to search, and the one that stores the result."""
    target: list[bytes] = []
    options = iter(args[5:])
    for option in options:
        # The key itself may be called "store", so it must not be read as an option.
        if option.upper() in (b"STORE", b"STOREDIST"):
            target = list(islice(options, 1)) or target
    return args[1:2] + target


def _georadius(by_member: bool, may_store: bool) -> Handler:
    def search(view: View, args: list[bytes], context: Context) -> bytes:
        """GEORADIUS key longitude latitude radius unit [option ...], or GEORADIUSBYMEMBER key member radius
        unit [option ...]: the members in a circle."""
        members = SortedSet(view, context.db, args[1])
        query = _Query()
        at = 5 if by_member else 6
        # Like Redis, GEORADIUSBYMEMBER ignores the radius if the key does not exist.
        if not by_member or len(members):
            query.center = (
                _member_place(members, args[2]) if by_member else _place(args[2], args[3])
            )
            _radius(query, args[at - 2], args[at - 1])

        def special(option: bytes, rest: list[bytes]) -> int:
            if option not in (b"STORE", b"STOREDIST") or not rest or not may_store:
                return -1
            query.target = rest[0]
            query.store_distance = option == b"STOREDIST"
            return 1

        _options(query, args[at:], special)
        if query.target is not None and query.shown:
            raise CommandError(
                "ERR STORE option in GEORADIUS is not compatible with WITHDIST, WITHHASH and "
                "WITHCOORD options"
            )
        return _search_reply(view, members, query, context)

    return search


for _name, _by_member, _since in (
    ("GEORADIUS", False, "3.2.0"),
    ("GEORADIUSBYMEMBER", True, "3.2.0"),
    ("GEORADIUS_RO", False, "3.2.10"),
    ("GEORADIUSBYMEMBER_RO", True, "3.2.10"),
):
    _stores = not _name.endswith("_RO")
    command(
        _name,
        -5 if _by_member else -6,
        write=_stores,
        last_key=-1 if _stores else 1,
        find_keys=_radius_keys if _stores else None,
        group="geo",
        since=_since,
        flags=("denyoom",) if _stores else (),
        complexity=_SEARCH,
        summary="Superseded by GEOSEARCH.",
    )(_georadius(_by_member, _stores))
