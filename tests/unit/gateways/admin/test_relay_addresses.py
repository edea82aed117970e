"""A console request for a leader whose address the HTTP client cannot use."""

import asyncio
from types import SimpleNamespace

import pytest
from aiohttp import web
from aiohttp.test_utils import TestServer, make_mocked_request

from quoit.gateways.admin.relay import Relay


@pytest.mark.parametrize("host", ["127.1", "a..b"])
def test_a_request_that_was_never_sent_counts_as_not_run(host):
    async def main():
        request = make_mocked_request("POST", "/v1/jobs/1/cancel")
        request.read = lambda: asyncio.sleep(0, b"{}")
        async with TestServer(web.Application()) as server:
            named = {"error": {"leader": 2, "admin": f"{host}:{server.port}"}}
            relay = Relay(SimpleNamespace())
            return await relay.follow(request, web.json_response(named, status=421))

    found = asyncio.run(main())
    # Older releases of aiohttp accept the short form of an address, and reach the server.
    assert found is None or found.status == 404
