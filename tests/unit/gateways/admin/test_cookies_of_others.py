"""Browsers send the cookies of all web servers on a host to the admin port, too."""

import pytest

from tests.known_limits import beyond
from tests.unit.gateways.admin.test_overview import run


@pytest.mark.parametrize("count", [2, beyond("a header can have only 8,190 bytes", 3)])
def test_the_console_opens_beside_large_cookies_of_other_servers(count):
    cookies = "; ".join(f"other{number}={'x' * 4000}" for number in range(count))

    async def test(session, host):
        assert (await session.get("/", headers={"Cookie": cookies})).status == 200

    run(test)


@pytest.mark.parametrize("name", ["Cookie", "Authorization"])
def test_the_refusal_of_a_long_header_does_not_quote_it(name):
    """A script in the page could set such cookies, and so read the token that the browser hides from it."""

    async def test(session, host):
        response = await session.get("/", headers={name: "token=secret; other=" + "x" * 9000})
        text = await response.text()
        assert response.status == 400
        assert "secret" not in text
        assert "cookies" in text

    run(test)
