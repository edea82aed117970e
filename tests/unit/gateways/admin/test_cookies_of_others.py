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
