"""Lets the Linux kernel write to files by itself, through io_uring.

No thread of this process takes part. No library for io_uring is well kept, but two system calls are enough.
Kernels before 5.6 do not have what is needed, and many containers forbid it.
"""

import mmap
import os
import struct
import sys
from contextlib import suppress
from threading import Lock
from typing import Any, NamedTuple, Self

__all__ = ["FIRST", "SECOND", "FileWrite", "Ring"]

_syscall: Any = None
with suppress(ImportError):  # A Python that was built without libffi has no ctypes.
    import ctypes

    # PyDLL keeps the interpreter's lock, because these calls do not wait for anything.
    _syscall = ctypes.PyDLL(None, use_errno=True).syscall
    _syscall.restype = ctypes.c_long

_SETUP, _ENTER = 425, 426
"""The numbers of the system calls, which are the same on x86-64 and ARM."""
_ENTRIES = 8
_PARAMS_BYTES = 120
_SINGLE_MMAP, _CAN_WRITE = 1 << 0, 1 << 3
"""Features. The second one came with the operation for plain writes."""
_SQES_AT = 0x10000000
_OP_WRITE = 23
_LINK = 1 << 2
"""The next operation begins only when this one has succeeded."""
_ASYNC = 1 << 4
"""A worker of the kernel carries out the operation. Otherwise XFS and Btrfs may write in the caller's thread,
and let it wait for the sync."""
_DSYNC = 2
_sqe = struct.Struct("@BBHiQQIIQQQQ")
_CQE_WORDS = 4
_WORD = 0xFFFFFFFF

FIRST, SECOND = 0, 1
"""The two writes of a pair."""

_abandoned: list[Any] = []
"""Data of writes that had not ended when their ring was closed. The kernel may still read them."""


class FileWrite(NamedTuple):
    """Write `data` at `offset`."""

    descriptor: int
    offset: int
    data: bytes


class Ring:
    """Carries out one pair of writes after another.

    descriptor  is readable when `results` has something to tell
    """

    def __init__(self, descriptor: int, params: Any) -> None:
        self.descriptor = descriptor
        words = memoryview(params).cast("B").cast("I")
        entries, cq_entries = words[0], words[1]
        sq_tail, sq_mask, sq_array = words[11], words[12], words[16]
        cq_head, cq_tail, cq_mask, cqes = words[20], words[21], words[22], words[25]
        size = max(sq_array + entries * 4, cqes + cq_entries * _CQE_WORDS * 4)
        flags = mmap.MAP_SHARED | mmap.MAP_POPULATE
        self._sqes = mmap.mmap(descriptor, entries * _sqe.size, flags, offset=_SQES_AT)
        # Each of these words is written as a whole, as the kernel expects it.
        self._words = ring = memoryview(mmap.mmap(descriptor, size, flags)).cast("I")
        self._sq_tail, self._sq_mask = sq_tail // 4, ring[sq_mask // 4]
        self._cq_head, self._cq_tail = cq_head // 4, cq_tail // 4
        self._cq_mask, self._cqes = ring[cq_mask // 4], cqes // 4
        for number in range(entries):
            ring[sq_array // 4 + number] = number
        self._submit_two = tuple(map(ctypes.c_long, (_ENTER, descriptor, 2, 0, 0, 0, 0)))
        self._under_way: dict[int, bytes] = {}
        self._lock = Lock()
        self._lock.acquire()

    @classmethod
    def open(cls) -> Self | None:
        """A new ring, or None if Python or the kernel does not offer or allow one."""
        if _syscall is None or sys.platform != "linux" or struct.calcsize("P") != 8:
            return None
        params = ctypes.create_string_buffer(_PARAMS_BYTES)
        descriptor = _call(ctypes.c_long(_SETUP), ctypes.c_long(_ENTRIES), params)
        if descriptor < 0:
            return None
        features = struct.unpack_from("@I", params, 20)[0]
        if not (features & _SINGLE_MMAP and features & _CAN_WRITE):
            os.close(descriptor)
            return None
        try:
            return cls(descriptor, params)
        except OSError:
            os.close(descriptor)
            return None

    @property
    def idle(self) -> bool:
        """Whether `results` has told how all writes ended."""
        return not self._under_way

    def write(self, first: FileWrite, second: FileWrite) -> None:
        """Begin to write and sync `first`. Once that has succeeded, write `second`, too, without a sync.
        Raises OSError if the kernel takes no work; then nothing is written."""
        ring = self._words
        tail = ring[self._sq_tail]
        self._put(tail, first, _LINK | _ASYNC, _DSYNC, FIRST)
        self._put(tail + 1, second, 0, 0, SECOND)
        ring[self._sq_tail] = tail + 2 & _WORD
        self._under_way[FIRST] = first.data
        self._under_way[SECOND] = second.data
        taken = _call(*self._submit_two)
        if taken == 2:
            return
        # The kernel is out of memory. Take back what it has not taken, or it would do that later.
        ring[self._sq_tail] = tail + max(taken, 0) & _WORD
        del self._under_way[SECOND]
        if taken < 1:
            del self._under_way[FIRST]
            raise OSError(ctypes.get_errno(), "io_uring takes no work")

    def _put(self, number: int, one: FileWrite, flags: int, sync: int, name: int) -> None:
        place = (number & self._sq_mask) * _sqe.size
        address = ctypes.cast(ctypes.c_char_p(one.data), ctypes.c_void_p).value
        _sqe.pack_into(
            self._sqes, place, _OP_WRITE, flags, 0, one.descriptor, one.offset, address, len(one.data),
            sync, name, 0, 0, 0,
        )  # fmt: skip

    def results(self) -> list[tuple[int, int]]:
        """The writes that have ended since the last call: FIRST or SECOND, and the number of bytes that were
        written or, below 0, an error."""
        ring = self._words
        found = []
        head = ring[self._cq_head]
        while head != ring[self._cq_tail]:
            self._fence()
            at = self._cqes + (head & self._cq_mask) * _CQE_WORDS
            name, result = ring[at], ring[at + 2]
            found.append((name, result if result < 1 << 31 else result - (1 << 32)))
            self._under_way.pop(name, None)
            head = head + 1 & _WORD
        ring[self._cq_head] = head
        return found

    def _fence(self) -> None:
        """Keep the processor from reading a result before it has read that there is one.

        ARM may reorder reads. A release followed by an acquire prevents that, and this is how Python reaches
        both. `write` needs no fence, because the kernel reads the operations in a call of the same thread."""
        self._lock.release()
        self._lock.acquire()

    def close(self) -> None:
        """Stop using the ring. Writes under way may still be carried out, so their descriptors must stay
        open."""
        if self.descriptor >= 0:
            if self._under_way:
                _abandoned.append(self._under_way)
            os.close(self.descriptor)
            self.descriptor = -1


def _call(*numbers: Any) -> int:
    return int(_syscall(*numbers))
