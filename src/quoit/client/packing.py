"""Packs commands for redis-py's connections."""

import contextlib
from typing import Any

import hiredis
import redis

from quoit.client.kinds import effective_name

__all__ = ["PackedPipeline", "Packer", "as_pipeline"]

_PACKED_AS_THEY_ARE = frozenset((str, bytes))
_END = b"+END\r\n"
"""hiredis does not tell whether it is in the middle of a command. Only if it is not, it returns this word."""
_FEED_BYTES = 16 * 1024
"""hiredis moves everything that it has not parsed yet after each command, so it gets small pieces."""


class PackedPipeline(list[bytes]):
    """The chunks of a pipeline, and what its connection has to know when it sends them.

    Packing must not change the connection. Since 8.2, redis-py packs long pipelines for asyncio in a thread.
    If their task is cancelled, the thread goes on while the connection serves other commands.

    commands    the words of each command
    names       the `effective_name` of each
    is_counted  whether the chunks are known to be exactly these commands
    original    the chunks as they were packed. A library may have changed the list since
    """

    is_counted = True

    def __init__(self, chunks: list[bytes], commands: list[Any]) -> None:
        super().__init__(chunks)
        self.original, self.commands = chunks, commands
        self.names = [effective_name(command) for command in commands]


def as_pipeline(packed: Any) -> PackedPipeline:
    """The chunks in `packed`, together with their commands. A library may have packed these by itself, or
    have copied or joined the result of `pack_commands`. They are then read back from the bytes, because the
    connection must count as the node does. Anything but whole commands in RESP is taken for one write."""
    if isinstance(packed, PackedPipeline) and packed == packed.original:
        return packed
    if isinstance(packed, str):
        packed = packed.encode()
    if isinstance(packed, bytes):
        packed = [packed]
    # A generator may use the same buffer for its next chunk.
    chunks = [chunk if isinstance(chunk, bytes) else bytes(memoryview(chunk)) for chunk in packed]
    commands = _read_back(chunks)
    pipeline = PackedPipeline(chunks, commands or [("",)])
    pipeline.is_counted = bool(commands)
    return pipeline


def _read_back(chunks: list[bytes]) -> list[Any]:
    """The words of each command, or [] if the chunks contain anything else, such as a part of a command."""
    reader = hiredis.Reader()
    commands: list[Any] = []
    # The rest of a value may look like a map whose key is a list.
    with contextlib.suppress(hiredis.ProtocolError, TypeError):
        for chunk in (*chunks, _END):
            for start in range(0, len(chunk), _FEED_BYTES):
                reader.feed(chunk[start : start + _FEED_BYTES])
                while (words := reader.gets()) is not False:
                    if not (isinstance(words, list) and words and isinstance(words[0], bytes)):
                        return commands if chunk is _END and words == b"END" else []
                    commands.append(words)
    return []


class Packer:
    """Packs commands with hiredis, as redis-py does, but converts numbers first.

    hiredis converts a number by a function of Python that also runs signal handlers. If one of them raises an
    exception, as that of Ctrl-C does, hiredis ends the process with a segmentation fault.
    """

    def __init__(self, encoding_errors: str | None = None) -> None:
        self._encoding_errors = encoding_errors or "strict"

    def pack(self, *words: Any) -> list[bytes]:
        """The command in RESP. Raises redis.DataError if a word has an unsuitable type."""
        name = words[0]
        # redis-py passes "CLIENT INFO" as one word.
        names = name.encode().split() if isinstance(name, str) else name.split()
        rest = [word if type(word) in _PACKED_AS_THEY_ARE else _plain(word) for word in words[1:]]
        try:
            return [hiredis.pack_command((*names, *rest))]
        except TypeError as error:
            raise redis.DataError(error) from error
        except UnicodeEncodeError:
            errors = self._encoding_errors
        # hiredis encodes strictly, so it refuses text with surrogates.
        rest = [word.encode(errors=errors) if isinstance(word, str) else word for word in rest]
        return self.pack(name, *rest)


def _plain(word: Any) -> Any:
    kind: Any = type(word)
    # hiredis refuses the other subclasses of int, such as bool and IntEnum, whose repr is no number.
    if kind.__repr__ is int.__repr__ or isinstance(word, float):
        return repr(word).encode()
    return bytes(word) if isinstance(word, (bytearray, memoryview)) else word
