"""The password of a node's settings, while the node cannot compare it with the stored hashes."""

import asyncio
import hashlib
from unittest.mock import Mock

import msgspec
import pytest
from aiohttp.test_utils import make_mocked_request

from quoit.data.users import DEFAULT, EVERYTHING, User
from quoit.gateways.admin.log_in import setting_is_ignored
from quoit.gateways.admin.trust import TOKEN_HEADER, Trust
from quoit.gateways.logins import Logins
from quoit.gateways.passwords import at_once, hashed_modifiers

TOKEN = "token.fingerprint"


def failing(stored):
    """The log-ins of a node with the password `first`, whose thread has no memory for a check."""
    logins = Logins(b"first", lambda work, done: done(None))
    (modifier,) = hashed_modifiers([f">{stored}"], ())
    logins.replace({DEFAULT: User(True, False, (modifier[1:],), (EVERYTHING,))})
    return logins


def secrets(logins):
    host = Mock()
    host.options.secret = b"secret"
    host.member.clock.wall_ms.return_value = 0
    host.member.cluster.state.tokens = {hashlib.sha256(TOKEN.encode()).hexdigest(): 1}
    host.member.cluster.state.used_tokens = {}
    request = make_mocked_request("POST", "/v1/secrets", {TOKEN_HEADER: TOKEN}, sslcontext=Mock())
    response = asyncio.run(Trust(host, logins=logins).secrets(request))
    return msgspec.json.decode(response.body)


@pytest.mark.parametrize(("stored", "given"), [("first", "first"), ("second", "")])
def test_a_joining_node_has_to_ask_again(stored, given):
    logins = failing(stored)
    assert secrets(logins).get("error", {}).get("code") == "NOT_YET"
    logins._passwords.offload = at_once
    assert secrets(logins) == {"secret": "secret", "password": given}


def test_the_node_does_not_claim_that_the_password_was_changed():
    assert not asyncio.run(setting_is_ignored(failing("first")))
