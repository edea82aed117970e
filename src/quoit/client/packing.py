"""Packs commands for redis-py's connections."""

import contextlib
from typing import Any

import hiredis
import redis

__all__ = ["PackedPipeline", "Packer", "as_pipeline"]

_PACKED_AS_THEY_ARE = frozenset((str, bytes))


class PackedPipeline(list[bytes]):
    """The chunks of a pipeline, and what its connection has to know when it sends them.

    Packing must not change the connection. Since 8.2, redis-py packs long pipelines for asyncio in a thread.
    If their task is cancelled, the thread goes on while the connection serves other commands.

    commands  the words of each command
    names     the first word of each
    """

    def __init__(self, chunks: list[bytes], commands: list[Any]) -> None:
        super().__init__(chunks)
        self.commands = commands
        self.names = [next(iter(command)) for command in commands]


def as_pipeline(packed: Any) -> PackedPipeline:
    """The chunks in `packed`, together with their commands. A library may have packed these by itself, or
    have copied or joined the result of `pack_commands`. They are then read back from the bytes, because the
    connection must count as the node does. What is not RESP counts as one write."""
    if isinstance(packed, PackedPipeline):
        return packed
    if isinstance(packed, str):
        packed = packed.encode()
    chunks = [packed] if isinstance(packed, bytes) else list(packed)
    reader, commands = hiredis.Reader(), []
    with contextlib.suppress(hiredis.ProtocolError):
        for chunk in chunks:
            reader.feed(chunk)
            while isinstance(words := reader.gets(), list) and words:
                commands.append(words)
    return PackedPipeline(chunks, commands or [("",)])


class Packer:
    """Packs commands with hiredis, as redis-py does, but converts numbers first.

    hiredis converts a number by a function of Python that also runs signal handlers. If one of them raises an
    exception, as that of Ctrl-C does, hiredis ends the process with a segmentation fault.
    """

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


def _plain(word: Any) -> Any:
    # hiredis accepts subclasses of float, but not those of int, such as bool.
    if type(word) is int or isinstance(word, float):
        return repr(word).encode()
    return bytes(word) if isinstance(word, (bytearray, memoryview)) else word
