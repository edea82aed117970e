"""Hides the passwords of addresses that appear in messages."""

import re

__all__ = ["without_password"]

_SCHEME = re.compile(r"[^:@?]*:/+|file:|memory:|")
_OPTION = re.compile(r"(?is)(?<=password=).*")
_COLONS = re.compile(
    r"""(?x)
      \[ [0-9a-fA-F:.]+ (?:%[\w.-]+)? \]                    # an IPv6 address
    | ,\s* \w+ ://                                          # the scheme of a further URL
    | (?<=[\w.\]]) : (?P<port>[0-9]{1,5}) (?= / | [\s'"]* (?:,|\Z) )
    | (?P<other>:) (?!\Z)
    """
)
_PORT_MAX = 65535


def without_password(address: str) -> str:
    """An address without the parts that may contain a password: the login, the query, and all that follows
    `password=` or a colon without a port. The address may be invalid, and its password need not be
    escaped."""
    shown = _OPTION.sub("...", address)
    scheme = _SCHEME.findall(shown)[0]
    if shown.count("@") < address.count("@"):
        # An @ follows `password=`, so the password may be on either side of it.
        return f"{scheme}..."
    _, at, place = shown.removeprefix(scheme).rpartition("@")
    place = place.partition("?")[0]
    is_local = scheme.startswith(("file:", "memory:"))
    if not is_local or scheme == "file://":
        place = _without_false_port(place)
    # The rest of a path would pass for another directory.
    return f"{scheme}...@{place}" if at and is_local else scheme + place


def _without_false_port(hosts: str) -> str:
    """If the @ is missing or escaped, the password is in the place of a port."""
    for found in _COLONS.finditer(hosts):
        if found["other"] or int(found["port"] or 0) > _PORT_MAX:
            return f"{hosts[: found.start()]}:..."
    return hosts
