"""HTTP cannot carry every password as a bearer token."""

import asyncio
import socket
from unittest.mock import MagicMock

import pytest

from quoit.cli import admin_client
from quoit.cli.credentials import Credentials
from quoit.gateways.admin.server import serve_admin
from tests.unit.runtime.test_transport import in_loop


@pytest.mark.parametrize("password", ["word ", "word\t", " ", "wo\x7frd", " two words", "word\n"])
@in_loop
async def test_the_command_logs_in_with_any_password(monkeypatch, password):
    monkeypatch.setattr(admin_client, "known", Credentials())
    monkeypatch.setenv("QUOIT_PASSWORD", password)
    with socket.create_server(("127.0.0.1", 0)) as listener:
        port = listener.getsockname()[1]
        runner = await serve_admin(MagicMock(), "127.0.0.1", port, password, [listener])
        try:
            asked = (f"127.0.0.1:{port}", "/v1/session", None, 30.0)
            assert (await asyncio.to_thread(admin_client.ask, *asked))["user"] == "default"
        finally:
            await runner.cleanup()
