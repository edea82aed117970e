r"""Parses Redis requests, which are arrays of bulk strings or inline commands.

    *2\r\n$3\r\nGET\r\n$1\r\nk\r\n      an array of bulk strings
    GET "a \x41"\r\n                    an inline command: words, quotes, escapes

(https://redis.io/docs/latest/develop/reference/protocol-spec/, "Sending commands to a Redis server"
and "Inline commands".)

We do not use hiredis.Reader, because it parses replies. It would accept nested arrays, maps and sets from a
client, allocate memory for `*1000000000` before any element has arrived, and ignore a wrong line end after
a bulk string. With checks for only some of this, it was no faster than this parser (one GET: 0.8 us instead
of 0.55 us; SETs in a pipeline: 0.43 us instead of 0.53 us each).

There are two algorithms with the same result, which a test compares at every possible split of the input:
 - quick: Split the whole chunk at CRLF, and compare each header with the length of the next line. If they
   match, the line is the whole value, so this is exact.
 - stepwise: Parse one token after another from a buffer. This handles incomplete, long, unusual and invalid
   requests. It remembers its position, so it examines no byte twice even if the chunks are small.
"""

__all__ = ["ARGUMENT_BYTES", "ARRAY_ITEMS_MAX", "RequestParser", "split_inline"]

ARRAY_ITEMS_MAX = 1024 * 1024
_HEADER_BYTES_MAX = 32
ARGUMENT_BYTES = 48
"""What an argument takes besides its own bytes."""
_GUEST_ITEMS_MAX = 10
_GUEST_BULK_BYTES_MAX = 16 * 1024
_HEADS = [b"$%d" % size for size in range(4096)]
_ARRAYS = {b"*%d" % count: count for count in range(1, 257)}
_ESCAPES = {0x6E: 0x0A, 0x72: 0x0D, 0x74: 0x09, 0x62: 0x08, 0x61: 0x07}
_HEX = b"0123456789abcdefABCDEF"
_WORD_ENDS = b" \t\n\r"
_SPACE = _WORD_ENDS + b"\x0b\x0c"
"""As in Redis, a vertical tab or form feed is skipped between words, but does not end one."""


class RequestParser:
    """The parser of one connection. It buffers at most `request_bytes_max` and one chunk.

    error     the protocol error of the client in Redis' words without the code, or "". After an error the
              parser ignores all input. Answer the parsed commands, then close the connection
    silent    whether the error must not be answered, because a web page made a browser send the request

    A guest, which is a client that has not authenticated yet, may only send arrays of up to 10 items of 16
    KiB. For a guest `feed` returns only one command, because that command may lift the limits. Call
    `feed(b"")` to get the next one.
    """

    __slots__ = (
        "_args", "_buffer", "_guest", "_heads", "_length", "_missing", "_position", "_size",
        "bulk_bytes_max", "error", "inline_bytes_max", "request_bytes_max", "silent",
    )  # fmt: skip

    def __init__(
        self,
        bulk_bytes_max: int,
        inline_bytes_max: int,
        request_bytes_max: int,
        *,
        guest: bool = False,
    ) -> None:
        self.error = ""
        self.silent = False
        self.inline_bytes_max = inline_bytes_max
        self.request_bytes_max = request_bytes_max
        self._guest = guest
        self._buffer = bytearray()
        self._position = 0
        self._missing = 0
        self._length = -1
        self._size = 0
        self._args: list[bytes] = []
        self.limit(bulk_bytes_max)

    def limit(self, bulk_bytes_max: int) -> None:
        """Set the maximum length of an argument."""
        self.bulk_bytes_max = bulk_bytes_max
        self._heads = _HEADS[: bulk_bytes_max + 1] if bulk_bytes_max < 4096 else _HEADS

    def welcome(self, guest: bool = False) -> None:
        """Remove the limits for guests after the client has authenticated, or restore them with `guest`."""
        self._guest = guest

    def waiting_bytes(self) -> int:
        """About how much memory the incomplete request takes."""
        size = len(self._buffer) + ARGUMENT_BYTES * len(self._args)
        if self._missing:
            size += self._size - max(self._length, 0)
        return size

    def discard(self) -> None:
        """Forget the incomplete request, because the client is gone."""
        self._buffer = bytearray()
        self._args = []
        self._missing = 0

    def feed(self, data: bytes) -> list[list[bytes]]:
        """The commands that `data` completes. Each is a list with at least one argument."""
        if self.error:
            return []
        commands: list[list[bytes]] = []
        if self._buffer or self._missing or self._guest:
            self._buffer += data
            self._stepwise(commands)
        else:
            rest = self._quick(data, commands)
            if rest:
                self._buffer += rest
                self._stepwise(commands)
        return commands

    def _quick(self, data: bytes, commands: list[list[bytes]]) -> bytes:
        """Parse complete commands, and return the rest for `_stepwise`. `data` must begin with a command."""
        parts = data.split(b"\r\n")
        last = len(parts) - 1
        at = 0
        counts = _ARRAYS.get
        heads = self._heads
        add = commands.append
        try:
            while at < last:
                count = counts(parts[at])
                if count == 2:
                    if at + 5 > last:
                        break
                    name, key = parts[at + 2], parts[at + 4]
                    if parts[at + 1] != heads[len(name)] or parts[at + 3] != heads[len(key)]:
                        break
                    add([name, key])
                    at += 5
                elif count == 3:
                    if at + 7 > last:
                        break
                    name, key, value = parts[at + 2], parts[at + 4], parts[at + 6]
                    if (
                        parts[at + 1] != heads[len(name)]
                        or parts[at + 3] != heads[len(key)]
                        or parts[at + 5] != heads[len(value)]
                    ):
                        break
                    add([name, key, value])
                    at += 7
                elif count is None:
                    break
                else:
                    end = at + 1 + 2 * count
                    if end > last:
                        break
                    args = parts[at + 2 : end : 2]
                    if parts[at + 1 : end : 2] != [heads[len(arg)] for arg in args]:
                        break
                    add(args)
                    at = end
        except IndexError:
            pass  # An argument is longer than the table of headers.
        if at == last:
            return parts[last]
        return b"\r\n".join(parts[at:]) if at else data

    def _stepwise(self, commands: list[list[bytes]]) -> None:
        """Parse as much of the buffer as possible."""
        resumed = self._missing > 0
        while True:
            if self._missing:
                if not self._argument():
                    break
                if self._missing:
                    continue
                commands.append(self._args)
                self._args = []
                self._size = 0
            elif self._position >= len(self._buffer):
                break
            elif resumed and not self._guest:
                # After a command that was split between two chunks, there are usually many complete ones.
                # Make only one quick attempt per chunk, so that the run time stays linear.
                resumed = False
                rest = self._quick(bytes(self._buffer[self._position :]), commands)
                self._buffer = bytearray(rest)
                self._position = 0
                continue
            elif self._buffer[self._position] == 0x2A:
                if not self._array():
                    break
                continue
            elif not self._inline(commands):
                break
            if self._guest and commands:
                break
        if self.error:
            self._buffer.clear()
            self._position = 0
            self._args = []
        elif self._position:
            del self._buffer[: self._position]
            self._position = 0

    def _fail(self, text: str) -> bool:
        self.error = text
        self._missing = 0
        return False

    def _header(self, overlong: str) -> bytes | None:
        """The header line without its first byte and line end, or None if it is incomplete or too long."""
        start = self._position
        end = self._buffer.find(b"\r\n", start, start + _HEADER_BYTES_MAX)
        if end < 0:
            if len(self._buffer) - start >= _HEADER_BYTES_MAX:
                self._fail(overlong)
            return None
        self._position = end + 2
        return bytes(self._buffer[start + 1 : end])

    def _array(self) -> bool:
        line = self._header("too big mbulk count string")
        if line is None:
            return False
        count = _number(line)
        if count is None or count > ARRAY_ITEMS_MAX:
            return self._fail("invalid multibulk length")
        if self._guest and count > _GUEST_ITEMS_MAX:
            return self._fail("unauthenticated multibulk length")
        self._missing = max(count, 0)
        return True

    def _argument(self) -> bool:
        """Parse one argument of the current array. Returns False if it is incomplete or invalid."""
        buffer = self._buffer
        if self._length < 0:
            if self._position >= len(buffer):
                return False
            first = buffer[self._position]
            if first != 0x24:
                shown = chr(first) if 0x20 <= first < 0x7F else " "
                return self._fail(f"expected '$', got '{shown}'")
            line = self._header("too big bulk count string")
            if line is None:
                return False
            length = _number(line)
            if length is None or not 0 <= length <= self.bulk_bytes_max:
                if length is None or length < 0 or self._guest:
                    return self._fail("invalid bulk length")
                return self._fail(
                    f"invalid bulk length: an argument has {length} bytes, "
                    f"and the limit is {self.bulk_bytes_max}"
                )
            if self._guest and length > _GUEST_BULK_BYTES_MAX:
                return self._fail("unauthenticated bulk length")
            self._size += length
            if self._size > self.request_bytes_max:
                return self._fail(
                    f"too big request: a command may have {self.request_bytes_max} bytes in all"
                )
            self._length = length
        start = self._position
        end = start + self._length
        if len(buffer) < end + 2:
            return False
        if buffer[end] != 0x0D or buffer[end + 1] != 0x0A:
            return self._fail("expected a line end after a bulk string")
        with memoryview(buffer) as view:
            self._args.append(bytes(view[start:end]))
        self._position = end + 2
        self._length = -1
        self._missing -= 1
        return True

    def _inline(self, commands: list[list[bytes]]) -> bool:
        """Parse one inline command. Returns False if its line is incomplete or invalid."""
        buffer = self._buffer
        start = self._position
        # `_size` bytes were searched before, so a long line in small chunks is searched only once.
        end = buffer.find(b"\n", max(start, self._size))
        if end < 0:
            if len(buffer) - start > self.inline_bytes_max:
                return self._fail("too big inline request")
            # The caller removes everything before the position from the buffer.
            self._size = len(buffer) - start
            return False
        self._size = 0
        if end - start > self.inline_bytes_max:
            return self._fail("too big inline request")
        line = bytes(buffer[start:end])
        self._position = end + 1
        if line[:5].upper() == b"POST " or line[:5].upper() == b"HOST:":
            self.silent = True
            return self._fail("possible attack by a web page")
        args = split_inline(line)
        if args is None:
            return self._fail("unbalanced quotes in request")
        if args:
            commands.append(args)
        return True


def _number(line: bytes) -> int | None:
    """The number in a header, or None if `string2ll` of Redis would refuse it because of a plus sign,
    spaces or leading zeros."""
    digits = line[1:] if line[:1] == b"-" else line
    if not digits.isdigit() or len(digits) > 19 or (digits[0] == 0x30 and len(line) > 1):
        return None
    return int(line)


def split_inline(line: bytes) -> list[bytes] | None:
    """The words of an inline command, or None if the quotes are not balanced.

    Double quotes support the escapes \\n \\r \\t \\b \\a \\xHH, and \\ before any other byte. Single quotes
    support only \\'. A closing quote must be followed by a space or the end of the line.
    """
    words: list[bytes] = []
    at, end = 0, len(line)
    while True:
        while at < end and line[at] in _SPACE:
            at += 1
        if at >= end:
            return words
        word = bytearray()
        while at < end and line[at] not in _WORD_ENDS:
            byte = line[at]
            at += 1
            if byte == 0x22 or byte == 0x27:
                closed = _quoted(line, at, byte, word)
                if closed < 0 or (closed < end and line[closed] not in _SPACE):
                    return None
                at = closed
                break
            word.append(byte)
        words.append(bytes(word))


def _quoted(line: bytes, at: int, quote: int, word: bytearray) -> int:
    """Append the quoted text at `at` to `word`. Returns the position after it, or -1 if the quote is open."""
    end = len(line)
    while at < end:
        byte = line[at]
        at += 1
        if byte == quote:
            return at
        if byte == 0x5C and at < end:
            after = line[at]
            if quote == 0x27:
                if after == 0x27:
                    byte = after
                    at += 1
            elif after == 0x78 and at + 2 < end and line[at + 1] in _HEX and line[at + 2] in _HEX:
                byte = int(line[at + 1 : at + 3], 16)
                at += 3
            else:
                byte = _ESCAPES.get(after, after)
                at += 1
        word.append(byte)
    return -1
