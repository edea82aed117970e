"""The file to which the server of a directory writes its errors. A program that opens `file:.` may have a
file of the same name, so only a log that quoit has begun is ever replaced."""

import contextlib
import os
import re
from pathlib import Path
from typing import IO

from quoit.client.owner import Owner
from quoit.runtime.directory import suppress_os_errors

__all__ = ["REASON_MARK", "open_log"]

REASON_MARK = b"\x1e"
"""On the server's standard output, the reason why it cannot run follows this byte. Modules that Python
imports at its start may print there, too."""
_HEAD = b'{"event": "quoit_server_log", "level": "info"}\n'
_BYTES_MAX = 1024 * 1024
_START_BYTES = 64 * 1024
_OLD_EVENTS = b"""
audit_not_written chronicle_failed chronicle_not_written command_failed copy_used damage_again
damage_not_noted damage_note_unreadable data_lost disk_answers disk_full disk_hangs disk_has_room
engine_damaged engine_files_repaired engine_rebuilt engine_salvage engine_salvaged engine_set_aside
io_uring_failed log_damaged loss_note_unreadable no_spare_copies node_failed nodes_not_saved not_audited
not_erased not_saved not_sealed older_data_damaged recovered slow_disk was_busy was_frozen
"""
"""The events of the releases that did not write `_HEAD`. Do not add new ones. The format of a line would not
identify our logs, because many programs use structlog."""
_OLD_STARTS = (
    rb'\{(.*, )?"event": "(%b)", "level": "(warning|error)", "timestamp": "[-\dT:.]+Z"'
    % b"|".join(_OLD_EVENTS.split()),
    rb"the server stopped itself: ",
    rb'Traceback \(most recent call last\):\n(  File "<frozen runpy>".*\n)*'
    rb'  File ".*/quoit/client/__main__\.py"',
)


def open_log(path: Path, owner: Owner | None = None) -> IO[bytes]:
    """Open the log for appending. A large one is replaced, unless another program has begun it. If the
    server is to run as `owner`, a new log belongs to that user, and one of somebody else is not used."""
    with contextlib.suppress(FileNotFoundError):
        if path.stat().st_size > _BYTES_MAX and _is_ours(path):
            path.unlink()
    log = path.open("ab", buffering=0) if owner is None else _open_for(owner, path)
    with suppress_os_errors():  # The disk may be full.
        if not log.tell():
            log.write(_HEAD)
    return log


def _open_for(owner: Owner, path: Path) -> IO[bytes]:
    """The owner's log, or the null device if that is somebody else's file or a link without a target."""
    owner.create(path)
    with contextlib.suppress(FileNotFoundError):
        # Without O_CREAT, because a file that root creates behind a link would lock the owner out.
        log = os.fdopen(os.open(path, os.O_WRONLY | os.O_APPEND), "ab", buffering=0)
        if os.fstat(log.fileno()).st_uid == owner.user:
            return log
        log.close()
    return Path(os.devnull).open("ab", buffering=0)


def _is_ours(path: Path) -> bool:
    """Only the start counts, because servers also append to the logs of other programs."""
    with path.open("rb") as log:
        start = log.read(_START_BYTES)
    return start.startswith(_HEAD) or any(re.match(old, start) for old in _OLD_STARTS)
