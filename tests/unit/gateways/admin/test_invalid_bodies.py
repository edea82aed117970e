"""The garbage collector of a node hardly ever runs, so a refused request must be free without it."""

import asyncio
import gc
import weakref
from typing import Any

import pytest

from quoit.gateways.admin.answers import Wrong, asked
from quoit.gateways.admin.session_routes import LogIn


class Request:
    """A request of a program, with a body of JSON."""

    def __init__(self, body: bytes) -> None:
        self.content_type = "application/json"
        self.headers: dict[str, str] = {}
        self._body = body

    async def read(self) -> bytes:
        return self._body


@pytest.mark.parametrize("body", [b"{", b'{"user": 1}', b'{"user": "\xff"}'])
def test_a_request_with_an_invalid_body_is_free_at_once(body: bytes) -> None:
    async def refuse() -> weakref.ref[Request]:
        request: Any = Request(body)
        try:
            await asked(request, LogIn)
        except Wrong:
            return weakref.ref(request)
        pytest.fail("the body was accepted")

    gc.disable()
    try:
        assert asyncio.run(refuse())() is None
    finally:
        gc.enable()
