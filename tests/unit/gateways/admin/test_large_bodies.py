"""Programs parse the errors of the admin port as JSON."""

import asyncio
import socket

import aiohttp
import pytest

from quoit.gateways.admin.server import serve_admin
from tests.unit.runtime.test_driver import options
from tests.unit.runtime.test_tls import running
from tests.unit.runtime.test_transport import in_loop


@pytest.mark.parametrize("path", ["/v1/settings", "/v1/session"])
@in_loop
async def test_a_body_that_is_too_large_gets_an_error_in_json(tmp_path, path):
    async with running(options(tmp_path, 1, (0,))) as (driver,), aiohttp.ClientSession() as client:
        listener = socket.create_server(("127.0.0.1", 0))
        port = listener.getsockname()[1]
        runner = await serve_admin(driver, "127.0.0.1", port, sockets=[listener])
        try:
            async with client.post(f"http://127.0.0.1:{port}{path}", json="x" * 65_536) as answer:
                assert answer.status == 413
                assert (await answer.json())["error"]["code"] == "TOO_LARGE"
        finally:
            await runner.cleanup()


@pytest.mark.slow
@pytest.mark.parametrize("path", [b"/v1/settings", b"/v1/session", b"/v1/nodes"])
@pytest.mark.parametrize("length", [b"Content-Length: 10", b"Transfer-Encoding: chunked"])
@in_loop
async def test_a_body_that_never_comes_does_not_keep_its_connection(
    tmp_path, monkeypatch, caplog, path, length
):
    monkeypatch.setattr("quoit.gateways.admin.server._BODY_S", 0.05)
    async with running(options(tmp_path, 1, (0,))) as (driver,):
        listener = socket.create_server(("127.0.0.1", 0))
        port = listener.getsockname()[1]
        runner = await serve_admin(driver, "127.0.0.1", port, sockets=[listener])
        reader, writer = await asyncio.open_connection("127.0.0.1", port)
        try:
            writer.write(
                b"POST %b HTTP/1.1\r\nHost: localhost\r\nContent-Type: application/json\r\n%b\r\n\r\n"
                % (path, length)
            )
            answer = await asyncio.wait_for(reader.read(), 20)
        finally:
            writer.close()
            await runner.cleanup()
    assert answer.startswith(b"HTTP/1.1 408 ") and b'"TOO_SLOW"' in answer
    assert not [record for record in caplog.records if record.name.startswith("aiohttp")]
