"""Finds the background server of a `file:` store."""

import socket
import struct
from pathlib import Path

from quoit.runtime.directory import connected_socket


def server_of(directory: Path) -> int:
    """The process that serves `directory`. Raises OSError if there is none."""
    with connected_socket(directory) as connection:
        peer = connection.getsockopt(socket.SOL_SOCKET, socket.SO_PEERCRED, 12)
    return int(struct.unpack("3i", peer)[0])
