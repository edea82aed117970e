"""Which names and addresses mean this machine."""

import ipaddress

__all__ = ["host_is_address", "host_is_local", "is_loopback"]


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
    return is_loopback(_name(header))


def host_is_address(header: str) -> bool:
    """Whether the Host header has no name that a stranger could point to this machine."""
    try:
        ipaddress.ip_address(_name(header).strip("[]"))
    except ValueError:
        return host_is_local(header)
    return True


def _name(header: str) -> str:
    if header.startswith("["):
        return header.partition("]")[0].lower() + "]"
    return header.partition(":")[0].lower()
