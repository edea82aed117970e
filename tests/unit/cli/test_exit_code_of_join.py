"""What the exit code of `quoit serve --join` tells a script or a service manager."""

import asyncio
import io
from unittest.mock import AsyncMock, Mock

import pytest

from quoit.cli import join, securing, serve, workers
from quoit.cli.admin_client import AdminError
from quoit.cli.config import ServeConfig
from quoit.cli.credentials import known
from quoit.cli.shared import CONNECT, USAGE
from quoit.cli.worker_settings import Worker
from quoit.runtime.output import Output


@pytest.fixture
def start(tmp_path, monkeypatch):
    """`quoit serve` with these flags and without ports; returns its exit code."""
    for name in list(vars(known)):
        monkeypatch.setattr(known, name, "")
    monkeypatch.setattr(serve, "open_ports", lambda settings, values: (settings, {}))
    return lambda *flags: serve.main(["--data-dir", str(tmp_path), *flags])


with_and_without_a_token = pytest.mark.parametrize("token", [(), ("--token", "text.fingerprint")])


@pytest.mark.slow
@with_and_without_a_token
@pytest.mark.parametrize(
    ("failure", "code"),
    [
        (ConnectionRefusedError(), CONNECT),
        (AdminError(503, {}), CONNECT),
        (AdminError(504, {}), CONNECT),
        (AdminError(409, {}), USAGE),
        (PermissionError(), USAGE),
    ],
)
def test_a_node_that_may_join_later_does_not_blame_its_settings(
    failure, code, token, start, monkeypatch
):
    monkeypatch.setattr(join, "ask", Mock(side_effect=failure))
    monkeypatch.setattr(securing, "fetch_authorities", Mock(side_effect=failure))
    assert start("--join", "127.0.0.1:1", *token) == code


@pytest.mark.slow
@with_and_without_a_token
@pytest.mark.parametrize("address", ["127.0.0.1", "127.0.0.1:70000", "me:secret@127.0.0.1:1"])
def test_a_malformed_address_is_a_wrong_setting(address, token, start):
    assert start("--join", address, *token) == USAGE


@pytest.mark.parametrize("code", [CONNECT, USAGE])
def test_a_new_machine_ends_with_the_code_of_the_worker_that_cannot_join(
    code, tmp_path, monkeypatch
):
    monkeypatch.setattr(workers._Process, "run", AsyncMock(return_value=code))
    config = ServeConfig(data_dir=str(tmp_path), join="there")
    machine = [Worker(config=config, words=[])]
    supervisor = workers._Supervisor(machine, config, Output(io.StringIO()))
    asyncio.run(supervisor._keep(supervisor.processes[0]))
    assert supervisor.code == code
