"""Routes of the admin port that list keys in pages and read values in parts.

The commands run as the request's user (data_client.py). No command tells the size of an element of a list,
set or stream, so collections are read in the smallest steps, and a part ends when enough bytes have come.
"""

import base64
import codecs
import time
from collections.abc import Awaitable, Callable

import msgspec
from aiohttp import web

from quoit.base.slots import slot_for
from quoit.base.words import excerpt
from quoit.gateways.admin.answers import Wrong, error
from quoit.gateways.admin.data_client import DATA_ERRORS, DataClient, DataClients, number
from quoit.gateways.admin.routes import Route

__all__ = ["data_routes", "key_id", "shown"]

_KEYS, _KEYS_MAX = 100, 1000
_TEXT_BYTES, _TEXT_BYTES_MAX = 16 * 1024, 256 * 1024
_ROWS, _ROWS_MAX = 100, 500
_SHOWN_BYTES = 1024
"""Longer keys and elements are cut."""
_ID_BYTES_MAX = 4096
"""A longer key does not fit into the line of a request."""
_READ_BYTES = 1024 * 1024
_SEARCH_S = 0.5
_PART_S = 2.0
"""A part ends after this time. Each step takes a round trip to the leader, and the console waits 10 s."""
_CURSOR_MAX = 2**64 - 1
_LAST_ID = f"{_CURSOR_MAX}-{_CURSOR_MAX}"
"""XRANGE refuses to look for entries after this one."""
_LENGTHS = {
    "string": "STRLEN", "list": "LLEN", "set": "SCARD", "zset": "ZCARD", "hash": "HLEN", "stream": "XLEN",
}  # fmt: skip


class KeyView(msgspec.Struct):
    """A key. What the user may not ask for is null.

    key    Text for people. Bytes that are not UTF-8 are escaped, and a long key is cut.
    id     The key in URL-safe base64 without padding; `=` for the empty key, and null above 4,096 bytes.
    ttl    The seconds until it expires, or -1.
    size   The bytes of a string.
    count  The elements of a collection.
    """

    key: str
    id: str | None
    type: str | None
    shard: int
    ttl: float | None = None
    size: int | None = None
    count: int | None = None


class KeyPage(msgspec.Struct):
    """Some keys, in no order. There may be more than were asked for, or none although more follow.

    cursor  Where the next page begins; empty after the last one.
    """

    keys: list[KeyView]
    cursor: str


class ValuePart(KeyView):
    """A key with a part of its value.

    text   A part of a string, if it is text.
    hex    A part of any other string.
    rows   A part of a collection: index and element, member and "", member and score, field and value, or
           the id of an entry and its fields. Long ones are cut.
    next   The `offset` of the next part; null after the last one.
    stale  Always false: the shard's leader answers.
    """

    slot: int = 0
    text: str | None = None
    hex: str | None = None
    rows: list[tuple[str, str]] | None = None
    next: int | str | None = None
    stale: bool = False


def data_routes(clients: DataClients) -> list[Route]:
    """The routes for keys and values."""
    db = {"db": "the database; 0 by default"}
    return [
        Route("GET", "/v1/keys", clients.handler(keys), "A page of the keys that the user may see",
              {"match": "a pattern as for SCAN", "cursor": "the cursor of the previous page",
               "count": f"about how many keys; {_KEYS} by default, at most {_KEYS_MAX}", **db},
              answer=KeyPage, errors=DATA_ERRORS),
        Route("GET", "/v1/keys/{id}", clients.handler(value), "A part of a key's value",
              {"offset": "the field `next` of the previous part",
               "size": f"bytes of a string (at most {_TEXT_BYTES_MAX}), or elements (at most {_ROWS_MAX})",
               **db},
              answer=ValuePart, errors={**DATA_ERRORS, 404: "there is no such key"}),
    ]  # fmt: skip


def shown(raw: bytes) -> str:
    """Any bytes as text of a limited length."""
    return excerpt(raw, _SHOWN_BYTES)


async def keys(request: web.Request, client: DataClient) -> KeyPage:
    cursor = number(request, "cursor", 0, _CURSOR_MAX)
    count = number(request, "count", _KEYS, _KEYS_MAX, 1)
    match = (request.query.get("match") or "*").encode("utf-8", "surrogateescape")
    found: dict[bytes, None] = {}
    until_s = time.monotonic() + _SEARCH_S
    while True:
        # The steps are small because keys can be long, and the node does nothing else during a step.
        after, page = await client.run("SCAN", cursor, "MATCH", match, "COUNT", min(count, _KEYS))
        cursor = int(after)
        found.update(dict.fromkeys(page))
        is_enough = len(found) >= count or client.received > _READ_BYTES
        if not cursor or is_enough or time.monotonic() > until_s:
            break
    views = await _described(client, sorted(found))
    return KeyPage([one for one in views if one.type != "none"], str(cursor or ""))


async def _described(client: DataClient, names: list[bytes]) -> list[KeyView]:
    types = await client.each([("TYPE", key) for key in names])
    ttls = await client.each([("PTTL", key) for key in names])
    views = [
        KeyView(shown(key), key_id(key), kind and kind.decode(), client.shard(key), _seconds(ttl))
        for key, kind, ttl in zip(names, types, ttls, strict=True)
    ]
    known = [(key, view) for key, view in zip(names, views, strict=True) if view.type in _LENGTHS]
    lengths = await client.each([(_LENGTHS[view.type or ""], key) for key, view in known])
    for (_, view), length in zip(known, lengths, strict=True):
        view.size, view.count = (length, None) if view.type == "string" else (None, length)
    return views


def _seconds(ttl_ms: int | None) -> float | None:
    return None if ttl_ms is None else -1 if ttl_ms < 0 else ttl_ms / 1000


def key_id(key: bytes) -> str | None:
    """The name of a key in the path `/v1/keys/ID`, or None if it is too long for that."""
    if len(key) > _ID_BYTES_MAX:
        return None
    return base64.urlsafe_b64encode(key).decode().rstrip("=") or "="


def _key(text: str) -> bytes:
    text = text.rstrip("=")
    try:
        return base64.b64decode(text + "=" * (-len(text) % 4), b"-_", validate=True)
    except ValueError:
        raise Wrong(error(400, "BAD_REQUEST", "a key's id is its URL-safe base64")) from None


async def value(request: web.Request, client: DataClient) -> ValuePart:
    key = _key(request.match_info["id"])
    kind = (await client.run("TYPE", key)).decode()
    if kind == "none":
        raise Wrong(error(404, "NO_SUCH_KEY", "there is no such key; it may have expired"))
    (view,) = await _described(client, [key])
    part = ValuePart(**msgspec.structs.asdict(view), slot=slot_for(client.db, key))
    part.type = kind
    if kind == "string":
        offset = number(request, "offset", 0, 2**62)
        size = min(number(request, "size", _TEXT_BYTES, 2**62, 1), _TEXT_BYTES_MAX)
        # One more byte shows whether another part follows.
        _fill_text(part, await client.run("GETRANGE", key, offset, offset + size), offset, size)
        return part
    size = min(number(request, "size", _ROWS, 2**62, 1), _ROWS_MAX)
    place: _Place = request.query.get("offset") or "0"
    if kind != "stream":
        place = number(request, "offset", 0, _CURSOR_MAX)
    part.rows, part.next = [], place
    until_s = time.monotonic() + _PART_S
    for _ in range(_ROWS_MAX):
        rows, part.next = await _STEPS[kind](client, key, part.next)
        part.rows += rows
        is_enough = len(part.rows) >= size or client.received > _READ_BYTES
        if part.next is None or is_enough or time.monotonic() > until_s:
            break
    if kind in ("list", "zset") and part.next == part.count:
        part.next = None
    return part


def _fill_text(part: ValuePart, raw: bytes, offset: int, size: int) -> None:
    """A part that is text ends before a character that does not fit, so that the next part is text, too."""
    has_more, raw = len(raw) > size, raw[:size]
    try:
        text, used = codecs.utf_8_decode(raw, "strict", not has_more)
    except UnicodeDecodeError:
        text, used = "", 0
    if raw and (not used or "\0" in text):
        part.hex, used = raw.hex(), len(raw)
    else:
        part.text = text
    part.next = offset + used if has_more else None


_Place = int | str
"""An index, or a cursor or the id of an entry. Cursors are text, because JavaScript rounds large numbers."""
_Step = tuple[list[tuple[str, str]], _Place | None]
"""The next rows of a collection, and the place after them."""


async def _list_step(client: DataClient, key: bytes, place: _Place) -> _Step:
    found = await client.run("LRANGE", key, place, place)
    return ([(str(place), shown(found[0]))], int(place) + 1) if found else ([], None)


async def _zset_step(client: DataClient, key: bytes, place: _Place) -> _Step:
    found = await client.run("ZRANGE", key, place, place, "WITHSCORES")
    return ([(shown(found[0]), shown(found[1]))], int(place) + 1) if found else ([], None)


async def _set_step(client: DataClient, key: bytes, place: _Place) -> _Step:
    cursor, members = await client.run("SSCAN", key, place, "COUNT", 1)
    return [(shown(one), "") for one in members], cursor.decode() if int(cursor) else None


async def _hash_step(client: DataClient, key: bytes, place: _Place) -> _Step:
    cursor, fields = await client.run("HSCAN", key, place, "COUNT", 1, "NOVALUES")
    sizes = await client.each([("HSTRLEN", key, field) for field in fields])
    short = [
        field
        for field, size in zip(fields, sizes, strict=True)
        if size is not None and size <= _SHOWN_BYTES
    ]
    values = await client.each([("HGET", key, field) for field in short])
    known = dict(zip(short, values, strict=True))
    rows = []
    for field, size in zip(fields, sizes, strict=True):
        if (found := known.get(field)) is not None:
            rows.append((shown(field), shown(found)))
        elif size is not None and size > _TEXT_BYTES_MAX:
            rows.append((shown(field), f"… ({size:,} bytes)"))
        elif (found := await client.run("HGET", key, field)) is not None:
            rows.append((shown(field), shown(found)))
    return rows, cursor.decode() if int(cursor) else None


async def _stream_step(client: DataClient, key: bytes, place: _Place) -> _Step:
    found = place != _LAST_ID and await client.run("XRANGE", key, f"({place}", "+", "COUNT", 1)
    if not found:
        return [], None
    entry, words = found[0]
    pairs = (b"%b=%b" % pair for pair in zip(words[::2], words[1::2], strict=True))
    return [(entry.decode(), shown(b" ".join(pairs)))], entry.decode()


_STEPS: dict[str, Callable[[DataClient, bytes, _Place], Awaitable[_Step]]] = {
    "list": _list_step, "zset": _zset_step, "set": _set_step, "hash": _hash_step, "stream": _stream_step,
}  # fmt: skip
