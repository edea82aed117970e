"""Joins the small writes to a client that does not read, and keeps the large ones in pieces.

uvloop needs about 800 bytes for each write that waits. So the small messages for a subscriber would take
twenty times the memory that the limits count.

A transport frees a write only when all of it is sent, or in the pass after `abort`. Until then, the clients
that were disconnected for a large reply would all keep their copies of it.
"""

from collections import deque
from typing import Any

__all__ = ["PIECE_BYTES", "Gathering"]

PIECE_BYTES = 256 * 1024
"""Larger replies may go to a socket's transport in pieces of this size."""
_WRITE_BYTES = 16 * 1024


class Gathering:
    """Takes the place of a transport while that is above its high-water mark. The owner must call `feed`
    when the transport has drained, and `flush` before it drops this object or the transport closes by itself.

    is_full    whether the transport is above its high-water mark. The owner sets it
    _pieces    what the transport gets when it has drained; _pieces_bytes: their size
    _gathered  what follows these; Invariant: less than _WRITE_BYTES
    """

    __slots__ = ("_gathered", "_pieces", "_pieces_bytes", "is_full", "transport")

    def __init__(self, transport: Any) -> None:
        self.transport = transport
        self.is_full = True
        self._pieces: deque[bytes] = deque()
        self._pieces_bytes = 0
        self._gathered = bytearray()

    def __getattr__(self, name: str) -> Any:
        return getattr(self.transport, name)

    def write(self, data: bytes) -> None:
        if len(self._gathered) + len(data) < _WRITE_BYTES:
            self._gathered += data
        elif self._pieces:
            self.keep(data)
        else:
            self.flush()
            self.transport.write(data)

    def keep(self, data: bytes, start: int = 0) -> None:
        """Write `data[start:]` piece by piece, whenever the transport has drained."""
        self._pieces_bytes += len(self._gathered) + len(data) - start
        if self._gathered:
            self._pieces.append(bytes(self._gathered))
            self._gathered.clear()
        self._pieces += (data[at : at + PIECE_BYTES] for at in range(start, len(data), PIECE_BYTES))

    def feed(self) -> bool:
        """Give the drained transport the next pieces. Returns whether it is full again."""
        self.is_full = False
        while self._pieces and not self.is_full:
            self._write_piece()
        return self.is_full

    def _write_piece(self) -> None:
        piece = self._pieces.popleft()
        self._pieces_bytes -= len(piece)
        self.transport.write(piece)

    def flush(self) -> None:
        """Give the transport everything."""
        while self._pieces:
            self._write_piece()
        if self._gathered:
            data = bytes(self._gathered)
            self._gathered.clear()
            self.transport.write(data)

    def get_write_buffer_size(self) -> int:
        size: int = self.transport.get_write_buffer_size()
        return size + self._pieces_bytes + len(self._gathered)

    def write_eof(self) -> None:
        self.flush()
        self.transport.write_eof()

    def close(self) -> None:
        self.flush()
        self.transport.close()

    def discard(self) -> None:
        """Drop what the transport has not got yet."""
        self._pieces.clear()
        self._pieces_bytes = 0
        self._gathered.clear()

    def abort(self) -> None:
        self.discard()
        self.transport.abort()
