"""Joins the small writes to a client that does not read.

uvloop needs about 800 bytes for each write that waits. So the small messages for a subscriber would take
twenty times the memory that the limits count.
"""

from typing import Any

__all__ = ["Gathering"]

_WRITE_BYTES = 16 * 1024


class Gathering:
    """Takes the place of a transport while that is above its high-water mark. The owner must call `flush`
    when the transport has drained, or is about to close by itself.

    _gathered  what the transport has not got yet; Invariant: less than _WRITE_BYTES
    """

    __slots__ = ("_gathered", "transport")

    def __init__(self, transport: Any) -> None:
        self.transport = transport
        self._gathered = bytearray()

    def __getattr__(self, name: str) -> Any:
        return getattr(self.transport, name)

    def write(self, data: bytes) -> None:
        if len(self._gathered) + len(data) < _WRITE_BYTES:
            self._gathered += data
        else:
            self.flush()
            self.transport.write(data)

    def flush(self) -> None:
        """Give the transport what was gathered."""
        if self._gathered:
            data = bytes(self._gathered)
            self._gathered.clear()
            self.transport.write(data)

    def get_write_buffer_size(self) -> int:
        size: int = self.transport.get_write_buffer_size()
        return size + len(self._gathered)

    def write_eof(self) -> None:
        self.flush()
        self.transport.write_eof()

    def close(self) -> None:
        self.flush()
        self.transport.close()
