"""The admin port of a node that has just started, and may have missed new users."""

import asyncio
from types import SimpleNamespace

import pytest
from aiohttp.test_utils import make_mocked_request

from quoit.gateways.admin.answers import Wrong
from tests.unit.gateways.admin.test_sessions import guard_of, status
from tests.users.test_log_ins import start_alone

SHOP = "Basic c2hvcDpzZXNhbWU="


@pytest.fixture
def port(cluster, monkeypatch):
    """The guard of node 3, the pauses that it has made, and whether the node meets the others in one."""
    start_alone(cluster)
    cluster.line(3)  # A simulated gateway follows the users from its first client on.
    guard = guard_of(cluster.served[3].gateway.access.logins)
    found = SimpleNamespace(guard=guard, pauses=[], heals=False)

    async def sleep(seconds):
        found.pauses.append(seconds)
        if found.heals:
            cluster.heal()
            cluster.run(3)

    monkeypatch.setattr(asyncio, "sleep", sleep)
    return found


def log_in(port, password):
    request = make_mocked_request("POST", "/v1/session")
    return asyncio.run(port.guard.log_in(request, "shop", password))


@pytest.mark.slow
def test_a_request_of_a_new_user_waits_for_the_cluster(port):
    port.heals = True
    assert status(port.guard, "GET", "/v1/status", Authorization=SHOP) == 200
    port.pauses.clear()
    assert status(port.guard, "GET", "/v1/status", Authorization="Bearer wrong") == 401
    assert not port.pauses


@pytest.mark.slow
def test_a_new_user_gets_a_session(port):
    port.heals = True
    assert port.guard.sessions.user(log_in(port, b"sesame")) == "shop"


@pytest.mark.slow
def test_a_wrong_password_is_refused_after_the_wait(port):
    port.heals = True
    with pytest.raises(Wrong) as wrong:
        log_in(port, b"wrong")
    assert wrong.value.answer.status == 401


@pytest.mark.slow
def test_a_node_that_hears_nothing_refuses_before_a_command_gives_up(port):
    assert status(port.guard, "GET", "/v1/status", Authorization="Bearer first") == 200
    assert status(port.guard, "GET", "/v1/status") == 401
    assert not port.pauses
    assert status(port.guard, "GET", "/v1/status", Authorization=SHOP) == 401
    assert sum(port.pauses) == pytest.approx(1)


@pytest.mark.slow
@pytest.mark.parametrize("path", ["/v1/certificates", "/v1/tokens"])
def test_a_retired_password_gets_no_credentials(cluster, port, path):
    admin = cluster.line()
    assert admin("AUTH first") == admin("ACL SETUSER default resetpass >second") == b"OK"
    assert status(port.guard, "POST", path, Authorization="Bearer first") == 503
    # Only after this answer does the `quoit` command show the key of the secret's owner.
    assert status(port.guard, "POST", path) == 401
    port.heals = True
    assert status(port.guard, "POST", path, Authorization="Bearer first") == 401
    assert status(port.guard, "POST", path, Authorization="Bearer second") == 200
