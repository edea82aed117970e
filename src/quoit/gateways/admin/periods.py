"""Refuses an action of the console that was sent before a freeze ended.

A node closes its connections after a freeze, so that old requests cannot undo newer changes. A browser then
sends its request again, and no page can prevent that. So each response names its period, the time between two
freezes, and each request of the page names the last period that it has heard of.

    Quoit-Period: PROCESS.FREEZES
"""

import secrets
from collections.abc import Awaitable, Callable

from aiohttp import web

from quoit.gateways.admin.answers import error
from quoit.gateways.admin.guard import SESSION

__all__ = ["Periods"]

_HEADER = "Quoit-Period"
_HARMLESS = (SESSION, "/v1/preview")
_NOT_AGAIN = (
    "this node was frozen, so the change may or may not have been made; check before you repeat it"
)


class Periods:
    """The periods of this process. Those of other processes, as behind a load balancer, say nothing here."""

    def __init__(self) -> None:
        self._prefix = f"{secrets.token_hex(8)}."
        self._freezes = 0

    @property
    def _current(self) -> str:
        return f"{self._prefix}{self._freezes}"

    def begin_next(self) -> None:
        """Note that the node was frozen."""
        self._freezes += 1

    def refuses(self, request: web.BaseRequest) -> bool:
        """Whether this is a change from an earlier period. Its first attempt may have run."""
        named = request.headers.get(_HEADER, "")
        is_change = request.method not in ("GET", "HEAD") and request.path not in _HARMLESS
        return is_change and named.startswith(self._prefix) and named != self._current

    async def unless_ended(
        self,
        handle: Callable[[web.BaseRequest], Awaitable[web.StreamResponse]],
        request: web.BaseRequest,
    ) -> web.StreamResponse:
        """Handle or refuse the request, and name the current period in the response."""
        if self.refuses(request):
            response: web.StreamResponse = error(504, "MAYBE_APPLIED", _NOT_AGAIN)
        else:
            response = await handle(request)
        response.headers[_HEADER] = self._current
        return response
