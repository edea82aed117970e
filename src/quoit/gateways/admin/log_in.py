"""Checks passwords for coroutines."""

import asyncio

from quoit.data.users import DEFAULT
from quoit.gateways.logins import Logins
from quoit.gateways.passwords import RIGHT

__all__ = ["await_users", "checked", "setting_is_ignored"]

_LOOK_S, _LOOKS = 0.05, 20
"""Together, half the time that the `quoit` command waits for an answer. It must still learn that its
password is wrong if the node has no quorum."""


async def checked(logins: Logins, name: str, password: bytes, address: str) -> int:
    """A result of passwords.py."""
    result: asyncio.Future[int] = asyncio.get_running_loop().create_future()
    logins.check(name, password, address, result.set_result)
    # A caller that is cancelled must leave the future to the check.
    return await asyncio.shield(result)


async def await_users(logins: Logins) -> None:
    """Wait a little for the cluster's newest users, if the node may not have them yet."""
    for _ in range(_LOOKS):
        if not logins.expects_news():
            return
        await asyncio.sleep(_LOOK_S)


async def setting_is_ignored(logins: Logins) -> bool:
    """Whether the node's settings have a password with which `default` can no longer log in."""
    return bool(logins.password) and await checked(logins, DEFAULT, logins.password, "") != RIGHT
