"""Lets a connection finish its work after its client has reset it.

A client resets its connection if it closes it without reading all replies. Its messages must still wait for
its writes, and commands that have only given way to other clients must still run. So the connection goes on
like one whose client has ended its input, and limits, rights and CLIENT KILL still apply to it.
"""

from collections.abc import Callable
from functools import partial
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from quoit.gateways.resp.connection import RespConnection

__all__ = ["Nowhere"]


class Nowhere:
    """Takes the place of a lost transport, and drops what is written.

    addresses  "peername" and "sockname" -> host:port, for CLIENT KILL and the audit log
    _client  the connection, until it closes this
    _soon    calls a function in the next pass of the event loop
    _room    how many more reply bytes the client could have left unread. No command begins after these
    """

    __slots__ = ("_client", "_room", "_soon", "addresses")

    def __init__(
        self, client: "RespConnection", soon: Callable[[Callable[[], None]], object]
    ) -> None:
        self.addresses = {which: client.address(which) for which in ("peername", "sockname")}
        self._client: RespConnection | None = client
        self._soon = soon
        self._room = client.gateway.settings.unread_bytes_max

    def write(self, data: bytes) -> None:
        self._room -= len(data)
        if self._room < 0 and self._client is not None:
            self._client.finish()

    def close(self) -> None:
        client, self._client = self._client, None
        if client is not None:
            self._soon(partial(client.connection_lost, None))

    abort = close

    def get_write_buffer_size(self) -> int:
        return 0

    def get_extra_info(self, name: str) -> None:
        """There is no socket."""
