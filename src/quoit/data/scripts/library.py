"""Storage for libraries of functions (FUNCTION LOAD).

Every shard stores all libraries, so that FCALL finds its function where its keys are. Libraries are pages
that belong to no collection. They have generation 0 of the shard's first slot in database 0:

    prefix "l" name  -> msgpack [digest, source, [[function, [flag, ...], description or nil], ...]]
    prefix "f" name in lower case  -> msgpack [library, digest, [flag, ...]]
    prefix "c"  -> msgpack [[name, pattern, library, digest], ...]

The last page has the contracts of all libraries, in the order in which they run. It exists once there has
been a contract, which requires level 8.
"""

from itertools import groupby

import msgspec

from quoit.data.deadline import Overdue
from quoit.data.errors import BatchFull, CommandError
from quoit.data.keys import generation_prefix
from quoit.data.scripts.interpreter import Function, interpreter
from quoit.data.table import Context
from quoit.data.view import View

__all__ = [
    "Contract",
    "FunctionEntry",
    "Library",
    "body",
    "contracts",
    "delete",
    "function",
    "libraries",
    "libraries_prefix",
    "libraries_range",
    "library",
    "loaded",
    "put",
    "with_own_contracts",
]


class Library(msgspec.Struct, array_like=True, frozen=True):
    """A library. `source` is the argument of FUNCTION LOAD, including the first line."""

    digest: bytes
    source: bytes
    functions: list[Function]


class FunctionEntry(msgspec.Struct, array_like=True, frozen=True):
    """The library and the flags of a function."""

    library: bytes
    digest: bytes
    flags: list[bytes]


class Contract(msgspec.Struct, array_like=True, frozen=True):
    """A contract (contracts.py), with the pattern of its keys and its library."""

    name: bytes
    keys: bytes
    library: bytes
    digest: bytes


_encode = msgspec.msgpack.Encoder().encode
_library = msgspec.msgpack.Decoder(Library).decode
_function = msgspec.msgpack.Decoder(FunctionEntry).decode
_contracts = msgspec.msgpack.Decoder(list[Contract]).decode


def libraries_prefix(view: View) -> bytes:
    """The common prefix of the addresses of the shard's libraries and functions."""
    return generation_prefix(b"m\0" + view.slot_low.to_bytes(2, "big"), 0)


def libraries_range(slot_low: int) -> tuple[bytes, bytes]:
    """The engine's range [low, high) of the libraries in a shard that begins with this slot. `low` is the
    common prefix of the addresses."""
    head = b"m\0" + slot_low.to_bytes(2, "big")
    return generation_prefix(head, 0), generation_prefix(head, 1)


def library(view: View, name: bytes) -> Library | None:
    """The library `name`, or None if it does not exist."""
    page = view.page(libraries_prefix(view) + b"l" + name)
    return None if page is None else _library(page)


def function(view: View, name: bytes) -> FunctionEntry | None:
    """The function `name` of any library, or None if it does not exist."""
    page = view.page(libraries_prefix(view) + b"f" + name.lower())
    return None if page is None else _function(page)


def libraries(view: View) -> list[tuple[bytes, Library]]:
    """(name, library) of all libraries, ordered by name."""
    prefix = libraries_prefix(view) + b"l"
    return [(address[len(prefix) :], _library(page)) for address, page in view.pages(prefix)]


def contracts(view: View) -> list[Contract]:
    """The contracts of all libraries, in the order in which they run. There are none if their page was in a
    damaged part of the disk. That can seem so although it has never existed, and must not stop all writes."""
    page = _page_or_none(view, libraries_prefix(view) + b"c")
    return [] if page is None else _contracts(page)


def _page_or_none(view: View, address: bytes) -> bytes | None:
    """A page, or None if it does not exist or was in a damaged part of the disk."""
    try:
        return view.page(address)
    except Overdue:
        raise
    except CommandError:
        return None


def _put_contracts(view: View, name: bytes, new: list[Contract]) -> None:
    """Replace the contracts of the library `name`."""
    old = contracts(view)
    every = sorted([one for one in old if one.library != name] + new, key=lambda one: one.library)
    # The other shards get only the pages that are written here, and may have lost this one to damage.
    if new or every != old:
        # Each contract repeats the name of its library, so the encoded page could take gigabytes.
        if len(name) * len(new) > view.bytes_max:
            raise BatchFull
        view.put_page(libraries_prefix(view) + b"c", _encode(every))


def body(source: bytes) -> bytes:
    """The source of a library without the text of its first line."""
    return source[source.index(b"\n") :] if b"\n" in source else b""


def loaded(view: View, name: bytes, digest: bytes, context: Context) -> bytes:
    """Load a stored library into the node's interpreter unless it is there, and return its name there. Raises
    CommandError if that fails."""
    lua = interpreter(context.scripts)
    known = digest + context.scripts.token
    if not lua.has(known):
        kept = library(view, name)
        if kept is None or kept.digest != digest:
            raise CommandError("ERR Function not found")
        lua.load(known, body(kept.source), view, context)
        lua.keep_only(name, known)
    return known


def delete(view: View, name: bytes, old: Library) -> None:
    """Delete a library with its functions and contracts."""
    prefix = libraries_prefix(view)
    view.generation()  # every write must increment the write counter
    view.put_page(prefix + b"l" + name, None)
    for function_name, _, _ in old.functions:
        view.put_page(prefix + b"f" + function_name.lower(), None)
    _put_contracts(view, name, [])


def put(view: View, name: bytes, new: Library, own: list[Contract]) -> None:
    """Add a library with its functions, and with the contracts `own`."""
    prefix = libraries_prefix(view)
    view.generation()
    view.put_page(prefix + b"l" + name, _encode(new))
    for function_name, flags, _ in new.functions:
        entry = FunctionEntry(name, new.digest, flags)
        view.put_page(prefix + b"f" + function_name.lower(), _encode(entry))
    _put_contracts(view, name, own)


def with_own_contracts(view: View, items: dict[bytes, bytes | None]) -> dict[bytes, bytes | None]:
    """What this shard writes in place of the `items` that a transaction has computed from the libraries of
    its home. The two differ only if either shard has lost data.

    The items have the home's whole list of contracts, or none. But the shard keeps its own contracts of the
    libraries that do not change, and takes the home's only for versions of libraries that it has."""
    prefix = libraries_prefix(view)
    sources, address = prefix + b"l", prefix + b"c"
    changed = {one[len(sources) :]: page for one, page in items.items() if one.startswith(sources)}
    if not changed:
        return items
    own, sent = contracts(view), items.get(address)
    every = [one for one in own if one.library not in changed]
    kept = {one.library for one in every}
    offered = [one for one in (_contracts(sent) if sent else own) if one.library not in kept]
    for name, group in groupby(offered, key=lambda one: one.library):
        page = changed[name] if name in changed else _page_or_none(view, sources + name)
        digest = page and _library(page).digest
        every += [one for one in group if one.digest == digest]
    every.sort(key=lambda one: one.library)
    return {**items, address: _encode(every)} if sent or every != own else items
