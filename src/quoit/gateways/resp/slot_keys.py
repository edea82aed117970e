"""Finds the keys of one slot with a series of SCANs. A SCAN cursor contains the slot, so the first SCAN can
start at the slot, and the last one is the one whose cursor has left it. Each SCAN is linearizable, but
together they do not show a single moment."""

from collections.abc import Callable
from typing import TYPE_CHECKING

from quoit.base.slots import slot_of
from quoit.data.table import COMMANDS
from quoit.gateways.resp.splice import elements
from quoit.node.session import Session
from quoit.wire import resp

if TYPE_CHECKING:
    from quoit.gateways.resp.connection import RespConnection

__all__ = ["SlotKeys"]

_PAGE = b"1000"
_PAGES_MAX = 10_000


class SlotKeys:
    """Runs a CLUSTER COUNTKEYSINSLOT or GETKEYSINSLOT. It has a session of its own, receives the replies of
    that session, and answers the client at the end.

    _limit  the number of keys to return, or -1 to count them
    """

    __slots__ = (
        "_answer", "_client", "_count", "_keys", "_limit", "_pages", "_rights", "_session", "_slot",
    )  # fmt: skip

    def __init__(self, client: "RespConnection", slot: int, limit: int) -> None:
        self._client = client
        self._rights = client.rights
        self._slot = slot
        self._limit = limit
        self._keys: list[bytes] = []
        self._count = 0
        self._pages = 0

    def start(self, answer: Callable[[bytes], None]) -> None:
        """Send the first SCAN. See Dispatcher.submit_aside."""
        self._answer = answer
        self._session = Session(self, -self._client.session.id)
        # For slot 0 the cursor is 0, which means the start for SCAN as well.
        self._ask(b"%d" % (self._slot << 32))

    def _ask(self, cursor: bytes) -> None:
        client = self._client
        args = [b"SCAN", cursor, b"COUNT", _PAGE]
        reply = client.host.commands.submit(self._session, self._pages, COMMANDS[b"SCAN"], args)
        self._pages += 1
        if reply is not None:
            self._take(reply)

    def fill(self, ticket: int, reply: bytes) -> None:
        """Take the reply to a SCAN. The next turn runs another one, or brings the client's reply."""
        self._take(reply)
        self._client.host.kick()

    def _take(self, reply: bytes) -> None:
        """Take the keys from the reply to a SCAN, and send the next one if necessary."""
        if self._client.session.closed:
            self._finish(b"")
            return
        if reply[:1] != b"*":
            self._finish(reply)
            return
        head, body = elements(reply)
        cursor = int(head.split(b"\r\n")[1])
        for part in elements(body):
            key = part[part.index(b"\r\n") + 2 : -2]
            if slot_of(key) == self._slot and (self._rights is None or self._rights.sees(key)):
                self._count += 1
                if self._limit >= 0:
                    self._keys.append(key)
        full = 0 <= self._limit <= self._count
        if full or cursor == 0 or cursor >> 32 != self._slot:
            if self._limit >= 0:
                self._finish(resp.bulk_array(self._keys[: self._limit]))
            else:
                self._finish(resp.integer(self._count))
        elif self._pages >= _PAGES_MAX:
            self._finish(b"-ERR this slot has too many keys to walk\r\n")
        else:
            self._ask(b"%d" % cursor)

    def flush(self) -> None:
        """Do nothing, because the node flushes the client's connection."""

    def _finish(self, reply: bytes) -> None:
        self._client.host.commands.close_session(self._session)
        self._session.forget_sink()
        self._answer(reply)
