"""Checks passwords for coroutines."""

import asyncio

from quoit.data.users import DEFAULT, User
from quoit.gateways.logins import Logins
from quoit.gateways.passwords import RIGHT, WRONG

__all__ = ["await_users", "checked", "checked_setting", "checked_user", "setting_is_ignored"]

_LOOK_S, _LOOKS = 0.05, 20
"""Together, half the time that the `quoit` command waits for an answer. It must still learn that its
password is wrong if the node has no quorum."""


async def checked(logins: Logins, name: str, password: bytes, address: str) -> int:
    """A result of passwords.py."""
    _, result = await checked_user(logins, name, password, address)
    return result


async def checked_user(
    logins: Logins, name: str, password: bytes, address: str
) -> tuple[User | None, int]:
    """The user for whom a result of passwords.py holds, and that result. A check begins again if its user
    changes, so this is the user at its end."""
    found: asyncio.Future[tuple[User | None, int]] = asyncio.get_running_loop().create_future()
    logins.check(
        name, password, address, lambda result: found.set_result((logins.user(name), result))
    )
    # A caller that is cancelled must leave the future to the check.
    return await asyncio.shield(found)


async def await_users(logins: Logins) -> None:
    """Wait a little for the cluster's newest users, if the node may not have them yet."""
    for _ in range(_LOOKS):
        if not logins.expects_news():
            return
        await asyncio.sleep(_LOOK_S)


async def checked_setting(logins: Logins) -> int:
    """A result of passwords.py for the password in the node's settings. It is RIGHT if they have none."""
    return await checked(logins, DEFAULT, logins.password, "") if logins.password else RIGHT


async def setting_is_ignored(logins: Logins) -> bool:
    """Whether the node's settings are known to have a password with which `default` can no longer log in."""
    return await checked_setting(logins) == WRONG
