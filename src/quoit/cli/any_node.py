"""A client for commands that every node of a cluster can answer, and that may run twice."""

from typing import Any
from urllib.parse import parse_qsl, urlencode, urlsplit

import redis
from redis.exceptions import TryAgainError

from quoit.cli.clients import call, connect_url
from quoit.client.place import parse

__all__ = ["AnyNode"]


class AnyNode:
    """Asks the nodes of `redis://HOST[,HOST...]` in turn, with the TLS and the login of clients.py.

    _urls     an address for each node, the preferred one first
    _clients  address -> client, for the nodes that have answered
    """

    def __init__(self, url: str) -> None:
        scheme, _, rest = url.partition("://")
        # urlsplit refuses a list of IPv6 addresses.
        authority = rest.partition("/")[0].partition("?")[0]
        login = "".join(authority.rpartition("@")[:2])
        options = parse_qsl(urlsplit(rest.removeprefix(authority)).query)
        query = urlencode([pair for pair in options if pair[0] != "wait"])
        self._urls = [
            f"{scheme}://{login}{f'[{host}]' if ':' in host else host}:{port}?{query}"
            for host, port in parse(url).hosts
        ]
        self._clients: dict[str, redis.Redis] = {}

    def execute_command(self, *words: Any) -> Any:
        """The reply of the first node that answers. Raises redis.RedisError or PermissionError."""
        for _ in self._urls[1:]:
            try:
                return self._ask(words)
            except redis.AuthenticationError:
                raise
            except (redis.ConnectionError, redis.TimeoutError):
                continue
        return self._ask(words)

    def close(self) -> None:
        """Close all connections."""
        while self._clients:
            self._clients.popitem()[1].close()

    def _ask(self, words: tuple[Any, ...]) -> Any:
        url = self._urls[0]
        if url not in self._clients:
            self._clients[url] = connect_url(url)
        try:
            return call(self._clients[url], *words)
        except redis.RedisError as error:
            is_lost = isinstance(error, redis.ConnectionError | redis.TimeoutError)
            if is_lost:
                # A node that is down could not say whether it needs TLS.
                self._clients.pop(url).close()
            if is_lost or isinstance(error, TryAgainError) or str(error).startswith("TRYAGAIN"):
                self._urls.append(self._urls.pop(0))
            raise
