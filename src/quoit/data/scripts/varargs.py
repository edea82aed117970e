"""Rewrites functions with `...` that would corrupt the memory of the process (CVE-2014-5461).

Lua 5.1 makes room on its stack for such a function before it adds nil for each missing argument. The stack
has spare room for only three of these. Redis has repaired its copy of Lua, but lupa has not. So a function
with more named parameters takes them from its `...` instead:

    function(a, b, c, d, ...) return ... end
    function(...) local a, b, c, d = ...; return select(5, ...) end

All lines keep their numbers. Functions that never use their `...` are safe, and stay as they are.
"""

import re
from collections.abc import Iterator

__all__ = ["rewritten"]

_NAMED_MAX = 3
_SELECT = b'("")["..."](%d, ...)'
"""A call of `select`, whose name a script may use for something else. sandbox.lua defines this way to it."""
_LAST_PARAMETER = re.compile(rb"\.\.\.\s*+[)-]")
"""Every source that has to change contains this. A comment may come before the parenthesis."""
_TOKEN = re.compile(
    rb"""(?:--)?\[(=*)\[.*?(?:\]\1\]|\Z) | --[^\r\n]* | "(?:[^"\\]|\\.)*+"? | '(?:[^'\\]|\\.)*+'?
    | [\w\x80-\xff]+ | \.\.\. | \S""",
    re.DOTALL | re.VERBOSE,
)


def rewritten(source: bytes) -> bytes:
    """A source that means the same, and is safe to run."""
    if not _LAST_PARAMETER.search(source):
        return source
    found = _replacements([one[0] for one in _tokens(source)])
    if not found:
        return source
    parts, done = [], 0
    for place, token in enumerate(_tokens(source)):
        if place in found:
            parts += [source[done : token.start()], found[place]]
            done = token.end()
    return b"".join([*parts, source[done:]])


def _tokens(source: bytes) -> Iterator[re.Match[bytes]]:
    """The tokens without comments. A list of them could take 150 times as much memory as the source."""
    return (one for one in _TOKEN.finditer(source) if one[0][:2] != b"--")


def _replacements(words: list[bytes]) -> dict[int, bytes]:
    """The position of a token -> its new text."""
    found: dict[int, bytes] = {}
    # For each open block: where the parentheses around its function's parameters are, if these are too many.
    blocks: list[tuple[int, int] | None] = [None]
    opening = None
    is_header = False
    for place, word in enumerate(words):
        if is_header:
            if word == b"(":
                opening = place
            elif word == b")" and opening is not None:
                has_self = words[opening - 2] == b":"
                named = (place - opening) // 2 - 1 + has_self
                blocks.append((opening, place) if named > _NAMED_MAX else None)
                is_header = False
        elif word == b"function":
            is_header, opening = True, None
        elif word in (b"do", b"if"):
            blocks.append(blocks[-1])
        elif word == b"end" and len(blocks) > 1:
            blocks.pop()
        elif word == b"..." and blocks[-1] is not None:
            first, last = blocks[-1]
            if words[last - 1] == b"...":
                found[first], found[last - 2], found[last] = b"(...) local ", b"=", b";"
                # A parenthesis after `...` begins the next statement, but after a call it would continue it.
                ending = b";" if words[place + 1 : place + 2] == [b"("] else b""
                found[place] = _SELECT % ((last - first) // 2) + ending
    return found
