"""The interface of a source of changed keys, and the thread that collects them from a connection."""

import socket
import threading
import time
from abc import ABC, abstractmethod
from collections.abc import Callable, Iterator
from typing import Any, Protocol

import hiredis

from quoit.base.errors import QuoitError
from quoit.base.limits import COPY_CHANGED_KEYS_MAX
from quoit.copying.errors import Refused, Unreachable
from quoit.copying.store import Store

__all__ = ["Changes", "Line", "Listener", "Wants"]

Wants = Callable[[int, bytes], bool]
"""Whether a key of a database belongs to the copy."""

_POLL_S = 0.1
_BEAT_S = 1.0
_SILENCE_S = 90.0


class Changes(Protocol):
    """Says which keys of the source have changed since it was opened. It may name too many."""

    def take(self) -> dict[int, list[bytes]] | None:
        """The keys of each database that have changed since the last call. None means that any key may
        have changed, so that only a pass over all keys helps."""

    def backlog(self) -> int:
        """How many keys `take` would return."""

    def writes(self) -> int:
        """A number that grows when a client writes a key. Deletions do not count, because expiry looks
        the same."""

    def catch_up(self) -> None:
        """Wait until `take` knows the changes that were made before this call."""

    def close(self) -> None:
        """Stop, and leave the source as it was found."""


class Line:
    """A socket on which a server sends without being asked.

    received  how many bytes have arrived
    """

    def __init__(self, connection: socket.socket, stop: threading.Event) -> None:
        self._socket, self._stop = connection, stop
        self._heard_s = time.monotonic()
        self._buffer = b""
        self.received = 0

    def send(self, *words: bytes) -> None:
        self._socket.settimeout(_SILENCE_S)
        self._socket.sendall(hiredis.pack_command(words))  # type: ignore[arg-type]

    def read_line(self) -> bytes:
        """The next line that is not empty. Redis sends empty ones while it prepares a replica's data."""
        while True:
            while b"\n" not in self._buffer:
                self._buffer += self._receive()
            line, _, self._buffer = self._buffer.partition(b"\n")
            if line := line.strip():
                return line

    def skip(self, length: int) -> None:
        while length > len(self._buffer):
            length -= len(self._buffer)
            self._buffer = self._receive()
        self._buffer = self._buffer[length:]

    def skip_past(self, mark: bytes) -> None:
        while mark not in self._buffer:
            self._buffer = self._buffer[-len(mark) :] + self._receive()
        self._buffer = self._buffer.partition(mark)[2]

    def messages(self, *beat: bytes) -> Iterator[Any]:
        """All further messages, and None after each silence. Sends the command `beat` every second."""
        reader = hiredis.Reader()
        reader.feed(self._buffer)
        beat_s = 0.0
        while True:
            while (message := reader.gets()) is not False:
                if isinstance(message, hiredis.ReplyError):
                    raise Refused(str(message))
                yield message
            if time.monotonic() >= beat_s:
                self.send(*beat)
                beat_s = time.monotonic() + _BEAT_S
            if data := self._receive():
                reader.feed(data)
            else:
                yield None

    def _receive(self) -> bytes:
        """Some bytes, or none after a short wait. Raises OSError when the line has ended."""
        if self._stop.is_set():
            raise ConnectionError("the copy has ended")
        self._socket.settimeout(_POLL_S)
        try:
            data = self._socket.recv(1 << 16)
        except TimeoutError:
            if time.monotonic() - self._heard_s > _SILENCE_S:
                raise
            return b""
        if not data:
            raise ConnectionError("the server has closed the connection")
        self._heard_s = time.monotonic()
        self.received += len(data)
        return data


class Listener(ABC):
    """Changes that a thread collects, so that the source need not keep them while keys are copied. After a
    break the thread connects again, and `take` then asks for a pass over all keys.

    _changed  (database, key) since the last `take`, at most COPY_CHANGED_KEYS_MAX
    _writes   how many changes surely came from clients
    _is_lost  whether `_changed` is incomplete
    _is_open  whether changes are arriving now
    _error    why they are not
    """

    def __init__(self, source: Store, wants: Wants) -> None:
        self._source, self._wants = source, wants
        self._lock = threading.Lock()
        self._changed: dict[tuple[int, bytes], None] = {}
        self._writes = 0
        self._is_lost = self._is_open = False
        self._error: QuoitError | None = None
        self._stop = threading.Event()
        self._thread = threading.Thread(target=self._run, name="changes", daemon=True)

    def open(self) -> None:
        """Wait until changes arrive. Raises Refused or Denied if the source does not give them."""
        self._thread.start()
        self._wait(lambda: self._is_open)
        self.take()

    def take(self) -> dict[int, list[bytes]] | None:
        self._wait(lambda: self._is_open)
        with self._lock:
            changed, is_lost = self._changed, self._is_lost
            self._changed, self._is_lost = {}, False
        found: dict[int, list[bytes]] = {}
        for db, key in changed:
            found.setdefault(db, []).append(key)
        return None if is_lost else found

    def backlog(self) -> int:
        return len(self._changed)

    def writes(self) -> int:
        return self._writes

    def close(self) -> None:
        self._stop.set()
        if self._thread.is_alive():
            self._thread.join(_BEAT_S)

    @abstractmethod
    def _listen(self, line: Line) -> None:
        """Ask for changes, call `_opened`, and then `_add` for each of them until the line raises."""

    def _wait(self, condition: Callable[[], bool]) -> None:
        """Wait for a condition. Raises if the thread has no line and has met an error."""
        while not condition():
            if error := self._error:
                raise error
            if not self._thread.is_alive():
                raise Refused(self._source.says("its changes cannot be understood"))
            time.sleep(0.01)

    def _opened(self) -> None:
        self._lose()
        self._error, self._is_open = None, True

    def _add(self, db: int, key: bytes, *, is_write: bool = True) -> None:
        if len(self._changed) >= COPY_CHANGED_KEYS_MAX:
            self._lose()
        if self._wants(db, key):
            with self._lock:
                self._writes += is_write
                self._changed[db, key] = None

    def _lose(self) -> None:
        with self._lock:
            self._changed, self._is_lost = {}, True

    def _run(self) -> None:
        while not self._stop.is_set():
            try:
                with self._source.line() as connection:
                    self._listen(Line(connection, self._stop))
            except QuoitError as error:
                # What ends a line that has worked says little about the next attempt.
                self._error = Unreachable(str(error)) if self._is_open else error
            self._is_open = False
            self._stop.wait(0.5)
