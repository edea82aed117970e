"""Parses the addresses of stores.

    memory:            the default store of this process
    memory:NAME        another store of this process
    file:DIRECTORY     a directory on this machine; file:///absolute/path and file:~/path work as well
    redis://[USER:PASSWORD@]HOST[:PORT][,HOST[:PORT]...][/DB][?OPTION=VALUE...]
                       one or more nodes of a cluster; rediss:// for TLS

The options are those of redis-py's URLs, `wait=SECONDS`: every command has ended after this time, and
`max_age=SECONDS`: reads may return data of this age (max_age.py). A directory also accepts `idle_s` (see
directory.py).
"""

import os
import re
import urllib.parse
from typing import Any

import msgspec
from redis.connection import parse_url

from quoit.base.addresses import without_password
from quoit.runtime.paths import expanded

__all__ = ["DIRECTORY", "MEMORY", "NODES", "PORT", "Place", "absolute", "parse"]

MEMORY = "memory"
DIRECTORY = "file"
NODES = "redis"
PORT = 7379
"""The default port of a node."""
_PASSWORD_AS_HOST = "the address has a password among its hosts; write redis://:PASSWORD@host"
_REFUSED_BY_URLLIB = re.compile(r"[\[\]]|[^\x00-\x7f]")
"""Characters that urllib may refuse in a password, with an error that quotes it."""
_SEVERAL_URLS = re.compile(r",\s*rediss?://|^\w+://[^/?#]*/[^?#@]*,")
"""A second scheme, or a comma after the database. All but the first host would be lost."""


class Place(msgspec.Struct, frozen=True):
    """A parsed address.

    kind     MEMORY, DIRECTORY or NODES
    name     the name of a store in memory, or the path of a directory
    hosts    (host, port) of each node
    tls      connect to the nodes with TLS
    options  arguments for redis-py's connections, from the address
    """

    kind: str
    name: str = ""
    hosts: tuple[tuple[str, int], ...] = ()
    tls: bool = False
    options: dict[str, Any] = {}


def parse(url: str) -> Place:
    """Parse `url`. Raises ValueError if it is not the address of a store."""
    # None usually comes from a variable of the environment that is not set.
    scheme, colon, rest = (url or "").partition(":")
    if colon and scheme in (MEMORY, DIRECTORY):
        name, _, query = rest.partition("?")
        options = parse_url(f"unix://?{query}") if query else {}
        options.pop("connection_class", None)
        if scheme == MEMORY:
            options.pop("wait", None)  # Nothing is waited for.
            return Place(MEMORY, name.strip("/"), options=options)
        name = urllib.parse.unquote(name)
        # file:///srv/data is the usual way to write an absolute path.
        name = name[2:] if name.startswith("///") else name
        name = expanded(name)
        if not name or name.startswith("//") or "path" in options:
            shown = without_password(url)
            raise ValueError(
                f"{shown} does not name a directory on this machine; write file:./data or file:/srv/data"
            )
        if ".." in name.split("/"):
            # Connections do not follow a symbolic link before `..`, so nobody else may look there.
            name = os.path.normpath(name)
        return Place(DIRECTORY, name, options=options)
    if colon and scheme in ("redis", "rediss") and rest.startswith("//"):
        return _nodes(url, scheme)
    # SQLite's name for a database in memory looks like a password.
    shown = url if not url or url == ":memory:" else without_password(url)
    raise ValueError(
        f"{shown!r} is not the address of a store; write memory:, file:DIRECTORY or redis://HOST[,HOST...]"
    )


def absolute(url: str) -> str:
    """An address of the same store that does not depend on the working directory. Raises ValueError."""
    if not url.startswith(f"{DIRECTORY}:"):
        return url
    path = os.path.abspath(parse(url).name).replace("%", "%25").replace("?", "%3F")
    _, mark, query = url.partition("?")
    return f"{DIRECTORY}:{path}{mark}{query}"


def _nodes(url: str, scheme: str) -> Place:
    authority, rest = re.fullmatch("[^/]*//([^/?#]*)(.*)", url, re.DOTALL).groups()  # type: ignore[union-attr]
    if _SEVERAL_URLS.search(url):
        raise ValueError(
            "the address looks like several URLs; write the scheme, the user and the database only once, "
            "as in redis://host1:7379,host2:7379/0"
        )
    user, at, hosts = authority.rpartition("@")
    try:
        found = [_host(host.strip()) for host in hosts.split(",") if host.strip()]
    except ValueError:
        raise ValueError(_about_wrong_host(f"{scheme}://{authority}", rest)) from None
    if not found:
        raise ValueError("the address does not name a host; write redis://host1,host2,host3")
    # As a host's name, a password would reach the log and the name server. The other hosts may work.
    found = [(host, port) for host, port in found if "password=" not in host.lower()]
    if not found:
        raise ValueError(_PASSWORD_AS_HOST)
    user = _REFUSED_BY_URLLIB.sub(lambda match: urllib.parse.quote(match[0]), user)
    # redis-py reads the rest of the URL, but knows only one host.
    options = parse_url(f"{scheme}://{user}{at}localhost{rest}")
    for name in ("host", "port", "connection_class"):
        options.pop(name, None)
    return Place(NODES, hosts=tuple(found), tls=scheme == "rediss", options=options)


def _host(text: str) -> tuple[str, int]:
    """Raises a ValueError that may quote a password."""
    parts = urllib.parse.urlsplit(f"//{text}")
    if not parts.hostname:
        raise ValueError("no host")
    return parts.hostname, parts.port or PORT


def _about_wrong_host(start: str, rest: str) -> str:
    """The message for a URL with an invalid host. `start` ends with the last host."""
    if "@" in rest:
        # What looks like a host is probably the beginning of the password.
        return "the address does not name a valid host; in a password, write / ? # as %2F %3F %23"
    if "password=" in start.lower():
        return _PASSWORD_AS_HOST
    shown = without_password(start)
    return f"{shown!r} has an invalid host or port; write host, host:7379 or [::1]:7379"
