"""Announces through a file and to systemd that the node is ready for clients."""

import contextlib
import os
import socket
import stat
from pathlib import Path

import structlog

__all__ = ["NOTIFY", "remove_ready_file", "say_ready", "say_stopping"]

NOTIFY = "NOTIFY_SOCKET"

logger = structlog.get_logger("quoit")


def say_ready(file: str) -> None:
    """Announce that clients can connect, and write the process id to `file` unless that is empty. On a full
    disk, the file may remain empty."""
    if file and _is_special(file):
        logger.warning("ready_file_not_written", reason=f"{file} is not an ordinary file")
    elif file:
        path = Path(file)
        partial = path.with_name(path.name + ".new")
        # Whoever waits for the announcement would stop the node if there was none.
        try:
            partial.write_text(f"{os.getpid()}\n")
        except OSError as error:
            logger.warning("ready_file_not_written", reason=str(error))
        with contextlib.suppress(OSError):
            partial.replace(path)
    _notify("READY=1")


def say_stopping(file: str) -> None:
    """Announce that the node is stopping, and remove the file. systemd then kills the process unless it ends
    in time."""
    _notify("STOPPING=1")
    remove_ready_file(file)


def remove_ready_file(file: str) -> None:
    """Take back what `say_ready` has written, in this process or in an earlier one."""
    if file and not _is_special(file):
        with contextlib.suppress(OSError):
            Path(file).unlink()


def _is_special(file: str) -> bool:
    """Whether `file` is a device, a pipe or the like. Other programs use it, so it must not be replaced."""
    with contextlib.suppress(OSError):
        if not stat.S_ISREG(os.stat(file).st_mode):
            return True
    with contextlib.suppress(OSError):
        # /dev/stdout is such a link. It may lead to an ordinary file, or nowhere if /proc is not mounted.
        return os.readlink(file).startswith("/proc/self/fd/")
    return False


def _notify(message: str) -> None:
    """Send one datagram to systemd, as sd_notify(3) describes. Do nothing if systemd does not listen."""
    address = os.environ.get(NOTIFY, "")
    if not address:
        return
    if address.startswith("@"):
        address = "\0" + address[1:]
    with contextlib.suppress(OSError), socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as out:
        out.sendto(message.encode(), address)
