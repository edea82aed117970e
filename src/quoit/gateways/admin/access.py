"""Which names and addresses mean this machine."""

import ipaddress

__all__ = ["host_is_local", "is_loopback"]


def is_loopback(host: str) -> bool:
    """Whether `host`, a name or an address without a port, can only mean this machine."""
    if host == "localhost":
        return True
    try:
        return ipaddress.ip_address(host.strip("[]")).is_loopback
    except ValueError:
        return False


def host_is_local(header: str) -> bool:
    """Whether the Host header (`name[:port]`) means this machine."""
    name = header
    if header.startswith("["):
        name = header.partition("]")[0] + "]"
    else:
        name = header.partition(":")[0]
    return is_loopback(name.lower())
