"""The limits of sessions, and what the guard allows at a port that other machines can reach."""

import asyncio
import base64
from types import SimpleNamespace

import pytest
from aiohttp.test_utils import make_mocked_request

from quoit.data.users import EVERYTHING, User
from quoit.gateways.admin.answers import Wrong
from quoit.gateways.admin.guard import Guard
from quoit.gateways.admin.relay import Relay
from quoit.gateways.admin.sessions import LIFE_S, Sessions
from quoit.gateways.admin.trust import Trust
from quoit.gateways.logins import Logins
from quoit.gateways.passwords import at_once, hashed_modifiers


def guard_of(logins):
    host = SimpleNamespace()
    return Guard(logins, Trust(host), Relay(host), local=False)


def status(guard, method, path, **headers):
    refusal = asyncio.run(guard.refusal(make_mocked_request(method, path, headers)))
    return 200 if refusal is None else refusal.status


def test_a_session_ends_after_its_time():
    clock = SimpleNamespace(s=0)
    sessions = Sessions(Logins(b"pw", at_once), lambda: clock.s)
    token = sessions.begin("default")
    clock.s = LIFE_S - 1
    assert sessions.user(token) == "default"
    clock.s = LIFE_S
    assert sessions.user(token) is None


def test_many_log_ins_end_only_the_oldest_sessions_of_the_same_user():
    sessions = Sessions(Logins(b"pw", at_once))
    other = sessions.begin("other")
    tokens = [sessions.begin("default") for _ in range(100)]
    assert [sessions.user(one) for one in tokens] == [None] * 68 + ["default"] * 32
    assert sessions.user(other) == "other"


def test_only_the_files_of_the_page_and_the_log_in_need_no_log_in():
    guard = guard_of(Logins(b"pw", at_once))
    for method, path in (("GET", "/"), ("GET", "/console/app.js"), ("POST", "/v1/session")):
        assert status(guard, method, path) == 200
    for method, path in (("POST", "/"), ("GET", "/v1/session"), ("POST", "/v1/preview")):
        assert status(guard, method, path) == 401


def test_wrong_passwords_of_browsers_are_throttled(monkeypatch):
    monkeypatch.setattr("quoit.gateways.passwords._REFILL_S", 1e9)
    guard = guard_of(Logins(b"pw", at_once))

    def attempt(number):
        request = make_mocked_request("POST", "/v1/session")
        with pytest.raises(Wrong) as wrong:
            asyncio.run(guard.log_in(request, "shop", b"%d" % number))
        return wrong.value.answer.status

    assert [attempt(number) for number in range(21)] == [401] * 20 + [429]


def test_a_site_that_points_its_name_to_a_node_without_a_password_gets_nothing():
    logins = Logins(b"", at_once)
    logins.replace({"default": User(True, True, (), (EVERYTHING,))})
    guard = guard_of(logins)
    for host, expected in (("other.example:7400", 403), ("192.0.2.1:7400", 200)):
        page = {"Host": host, "Origin": f"http://{host}", "Quoit-Console": "1"}
        assert status(guard, "POST", "/v1/settings", **page) == expected
        assert status(guard, "GET", "/v1/keys", Host=host) == expected
        assert status(guard, "POST", "/v1/settings", Host=host) == 200


@pytest.mark.parametrize(("password", "expected"), [("new", 401), ("old", 200)])
def test_a_password_does_not_count_for_a_user_who_is_replaced_as_its_check_ends(password, expected):
    """A node that catches up can get the deletion and the new user in the same pass of its event loop."""

    def shop(password):
        (hashed,) = hashed_modifiers([f">{password}"], ())
        return {"shop": User(True, False, (hashed[1:],), (EVERYTHING,))}

    records = [{}, shop(password)]

    def offload(work, done):
        loop = asyncio.get_running_loop()
        loop.call_soon(done, work())
        while records:
            loop.call_soon(logins.replace, records.pop(0))

    logins = Logins(b"pw", offload)
    logins.replace(shop("old"))
    basic = f"Basic {base64.b64encode(b'shop:old').decode()}"
    assert status(guard_of(logins), "GET", "/v1/keys", Authorization=basic) == expected


def test_a_password_that_is_added_and_removed_during_its_check_opens_no_session():
    """The check begins again with the added password. At its end, the user is as it was at the start."""
    old, new = (one[1:] for one in hashed_modifiers([">old", ">new"], ()))
    before = {"shop": User(True, False, (old,), (EVERYTHING,))}
    between = {"shop": User(True, False, (old, new), (EVERYTHING,))}
    records = [between, before]

    def offload(work, done):
        loop, record = asyncio.get_running_loop(), records.pop(0)
        if record is between:
            logins.replace(record)
        loop.call_soon(done, work())
        loop.call_soon(logins.replace, record)

    logins = Logins(b"pw", offload)
    logins.replace(before)
    log_in = guard_of(logins).log_in(make_mocked_request("POST", "/v1/session"), "shop", b"new")
    with pytest.raises(Wrong):
        asyncio.run(log_in)
