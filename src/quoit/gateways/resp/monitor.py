"""MONITOR: shows one client what all clients of this node send."""

from typing import TYPE_CHECKING

from quoit.data.table import Spec

if TYPE_CHECKING:
    from quoit.gateways.resp.connection import RespConnection

__all__ = ["Monitors"]

_HIDDEN = frozenset(("ACL", "AUTH", "HELLO", "MIGRATE", "MONITOR", "QUIT"))
"""Commands with passwords, and those that Redis does not show either."""
_SECRET_SETTINGS = frozenset(
    (
        b"auth-pass", b"masterauth", b"requirepass", b"sentinel-pass", b"tls-client-key-file-pass",
        b"tls-key-file-pass",
    )
)  # fmt: skip
"""The passwords in CONFIG and SENTINEL. Tools for Redis also send those that quoit lacks."""
_BYTES_MAX = 16 * 1024
"""Longer arguments are cut off."""
_ALL_BYTES_MAX = 64 * 1024
"""So are the arguments after so many bytes. Binary values take the node a millisecond for 20 KB."""
_SHOWN = {byte: chr(byte) if 32 <= byte < 127 else f"\\x{byte:02x}" for byte in range(256)} | {
    ord("\\"): "\\\\", ord('"'): '\\"', 10: "\\n", 13: "\\r", 9: "\\t", 7: "\\a", 8: "\\b",
}  # fmt: skip


class Monitors:
    """clients  connection id -> a client that watches the others"""

    def __init__(self) -> None:
        self.clients: dict[int, RespConnection] = {}

    def begin(self, client: "RespConnection") -> None:
        """Show the commands to this client from now on."""
        if client.session.id not in self.clients:
            self.clients[client.session.id] = client
            client.gateway.refresh()

    def end(self, client: "RespConnection") -> None:
        """Show no more commands to this client."""
        if self.clients.pop(client.session.id, None) is not None:
            client.gateway.refresh()

    def show(self, source: "RespConnection", spec: Spec, args: list[bytes]) -> None:
        """The client `source` has sent this command."""
        if spec.name in _HIDDEN or (spec.name == "CLIENT" and args[1].upper() == b"ONCE"):
            return
        if spec.name in ("CONFIG", "SENTINEL") and any(
            word.lower() in _SECRET_SETTINGS for word in args[2:]
        ):
            return
        now_ms = source.host.commands.wall_ms
        words = " ".join(_quoted(args))
        line = (
            f"+{now_ms // 1000}.{now_ms % 1000:03}000 "
            f"[{source.session.db} {source.address('peername')}] {words}\r\n"
        ).encode("latin-1")
        for client in list(self.clients.values()):
            client.push(line)


def _quoted(args: list[bytes]) -> list[str]:
    found = []
    left = _ALL_BYTES_MAX
    for word in args:
        size = min(_BYTES_MAX, left)
        text = word[:size].decode("latin-1").translate(_SHOWN)
        found.append(f'"{text}"' if len(word) <= size else f'"{text}"...')
        left -= min(size, len(word))
    return found
