"""Matching of Redis glob patterns without backtracking, so that no pattern takes exponential time.

    *  any bytes      ?  any one byte      [abc] [a-z] [^a]  one byte of a class      \\x  x itself

Most unusual patterns mean the same as in Redis: an unclosed class ends with the pattern, `[]` matches
nothing, a backslash at the end matches itself, and `[z-a]` is `[a-z]`.

The stars divide the pattern into segments. The first and the last segment must match at the ends of the
subject. Each of the others is searched for from left to right. The leftmost match is always sufficient, so
no search is repeated. `bytes.find` finds literal segments. The Shift-And algorithm (Baeza-Yates and Gonnet,
1992) finds the others, with one integer as its bit vector.
"""

from collections.abc import Callable

from quoit.base import limits
from quoit.data.errors import CommandError

__all__ = ["Glob"]

_ANY = bytes(range(256))
_STAR, _QUESTION, _OPEN, _CLOSE, _CARET, _DASH, _ESCAPE = b"*?[]^-\\"
_STEP_BYTES = 64 * 1024
"""Shift-And reads this many bytes in 10 to 50 milliseconds, depending on the length of the segment."""

_Token = int | bytes
"""A single byte, or all the bytes that a class allows. A frozenset would take far more memory."""


def _class(pattern: bytes, at: int) -> tuple[bytes, int]:
    """The bytes of the class whose `[` is directly before `at`, and the position after the class."""
    end = len(pattern)
    negated = at < end and pattern[at] == _CARET
    if negated:
        at += 1
    members: dict[int, None] = {}
    while at < end and pattern[at] != _CLOSE:
        if pattern[at] == _ESCAPE and at + 1 < end:
            members[pattern[at + 1]] = None
            at += 2
        elif at + 2 < end and pattern[at + 1] == _DASH:
            low, high = sorted((pattern[at], pattern[at + 2]))
            members.update(dict.fromkeys(range(low, high + 1)))
            at += 3
        else:
            members[pattern[at]] = None
            at += 1
    found = bytes(members)
    return (_ANY.translate(None, found) if negated else found), at + 1


def _segments(pattern: bytes) -> list[list[_Token]]:
    """The tokens between the stars. There is always at least one segment, and segments may be empty."""
    segments: list[list[_Token]] = [[]]
    at = 0
    while at < len(pattern):
        byte = pattern[at]
        at += 1
        if byte == _STAR:
            if segments[-1] or len(segments) == 1:
                segments.append([])
            continue
        token: _Token = byte
        if byte == _QUESTION:
            token = _ANY
        elif byte == _OPEN:
            token, at = _class(pattern, at)
        elif byte == _ESCAPE and at < len(pattern):
            token = pattern[at]
            at += 1
        segments[-1].append(token)
    return segments


class _Segment:
    """A sequence of tokens without a star. `literal` is set if all of them are plain bytes.

    _masks  the distinct sets of tokens that match a byte, with one bit for each token; empty until `find`
            needs them
    _kinds  byte -> its index in `_masks`. A mask for each byte would take thirty times the memory
    """

    __slots__ = ("_kinds", "_masks", "length", "literal", "tokens")

    def __init__(self, tokens: list[_Token]) -> None:
        self.tokens = tokens
        self.length = len(tokens)
        plain = [token for token in tokens if isinstance(token, int)]
        self.literal = bytes(plain) if len(plain) == len(tokens) else None
        self._masks: tuple[int, ...] = ()
        self._kinds = b""

    def at(self, subject: bytes, start: int) -> bool:
        """Whether the segment matches at `start`. The subject must be long enough."""
        if self.literal is not None:
            return subject.startswith(self.literal, start)
        for token in self.tokens:
            byte = subject[start]
            start += 1
            if byte != token if isinstance(token, int) else byte not in token:
                return False
        return True

    def find(
        self, subject: bytes, start: int, end: int, spend: Callable[[int], None] | None
    ) -> int:
        """The position after the leftmost match within [start, end), or -1 if there is none."""
        if self.literal is not None:
            found = subject.find(self.literal, start, end)
            return found if found < 0 else found + self.length
        if not self._masks:
            self._prepare()
        masks, kinds = self._masks, self._kinds
        goal = 1 << (self.length - 1)
        state = 0
        while True:
            stop = end if spend is None else min(start + _STEP_BYTES, end)
            for at in range(start, stop):
                state = (state << 1 | 1) & masks[kinds[subject[at]]]
                if state & goal:
                    if spend is not None:
                        # A pattern may have hundreds of segments that each match within one step.
                        spend((at - start) >> 6)
                    return at + 1
            if spend is None or stop == end:
                return -1
            spend(_STEP_BYTES >> 6)
            start = stop

    def _prepare(self) -> None:
        """Compute for each byte the tokens that match it."""
        masks = [0] * len(_ANY)
        questions, bit = 0, 1
        for token in self.tokens:
            if token is _ANY:
                questions |= bit
            else:
                for byte in (token,) if isinstance(token, int) else token:
                    masks[byte] |= bit
            bit <<= 1
        kinds = {mask: kind for kind, mask in enumerate(dict.fromkeys(masks))}
        self._kinds = bytes(map(kinds.__getitem__, masks))
        self._masks = tuple([mask | questions for mask in kinds])


class Glob:
    """A compiled pattern. Raises CommandError if it is longer than PATTERN_BYTES_MAX.

    everything  whether it matches every subject (`*`)
    literal     the only subject that it matches, or None if there may be several
    """

    __slots__ = (
        "_first", "_last", "_least", "_middle", "everything", "literal", "nocase", "pattern",
    )  # fmt: skip

    def __init__(self, pattern: bytes, *, nocase: bool = False) -> None:
        if len(pattern) > limits.PATTERN_BYTES_MAX:
            raise CommandError(
                f"ERR pattern is too long (at most {limits.PATTERN_BYTES_MAX} bytes)"
            )
        self.pattern = pattern
        self.nocase = nocase
        segments = [
            _Segment(tokens) for tokens in _segments(pattern.lower() if nocase else pattern)
        ]
        self._first = segments[0]
        self._last = segments[-1] if len(segments) > 1 else None
        self._middle = segments[1:-1]
        self._least = sum(segment.length for segment in segments)
        self.everything = self._last is not None and not self._least
        self.literal = self._first.literal if self._last is None else None

    def matches(self, subject: bytes, spend: Callable[[int], None] | None = None) -> bool:
        """Whether the pattern matches the whole subject. A long search reports its work to `spend`, which may
        raise Overdue."""
        if self.everything:
            return True
        length = len(subject)
        if length < self._least:
            return False
        if self.nocase:
            subject = subject.lower()
        first, last = self._first, self._last
        if last is None:
            return length == first.length and first.at(subject, 0)
        start, end = first.length, length - last.length
        if not (first.at(subject, 0) and last.at(subject, end)):
            return False
        for segment in self._middle:
            start = segment.find(subject, start, end, spend)
            if start < 0:
                return False
        return True
