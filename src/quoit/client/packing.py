"""Packs commands for redis-py's connections."""

from typing import Any

import hiredis
import redis

__all__ = ["PackedPipeline", "Packer"]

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
