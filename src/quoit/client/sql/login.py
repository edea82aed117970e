"""Adds a password to an address. Frameworks hide it in logs and error pages only if it is given apart."""

import re
from urllib.parse import quote

from quoit.client.place import parse

__all__ = ["with_login"]

_CLUSTER = re.compile(r"(rediss?://)(?:([^/?#]*)@)?(.*)", re.DOTALL)


def with_login(store: str, user: str | None, password: str | None) -> str:
    """The address with this password, and with this user unless it names one. An address that has a password,
    or is not that of a cluster, stays as it is."""
    found = _CLUSTER.fullmatch(store)
    if not password or found is None or parse(store).options.get("password"):
        return store
    name = (found[2] or "").partition(":")[0] or quote(user or "", safe="")
    return f"{found[1]}{name}:{quote(password, safe='')}@{found[3]}"
