"""Both kinds of clients behind one interface, so that each test is written once."""

import asyncio
import inspect
from collections.abc import Callable, Iterator
from typing import Any

import redis.asyncio.client

import quoit

__all__ = ["KINDS", "Plain", "opened"]

KINDS = ("sync", "async")


class Plain:
    """An asyncio client, pipeline, lock or script that is used like a synchronous one."""

    def __init__(self, target: Any, run: Callable[[Any], Any]) -> None:
        self._target = target
        self._run = run

    def _plain(self, result: Any) -> Any:
        if inspect.isawaitable(result) and not isinstance(result, redis.asyncio.client.Pipeline):
            result = self._run(result)
        if inspect.isasyncgen(result):
            return self._run(_all(result))
        is_client = isinstance(result, redis.asyncio.Redis)
        if is_client or type(result).__module__.startswith(("redis.asyncio", "redis.commands")):
            return Plain(result, self._run)
        return result

    def __getattr__(self, name: str) -> Any:
        found = getattr(self._target, name)
        if not callable(found):
            return found
        return lambda *args, **options: self._plain(found(*_bare(args), **_bare(options)))

    def __call__(self, *args: Any, **options: Any) -> Any:
        return self._plain(self._target(*_bare(args), **_bare(options)))

    def __enter__(self) -> "Plain":
        self._run(self._target.__aenter__())
        return self

    def __exit__(self, *error: object) -> None:
        self._run(self._target.__aexit__(*error))


def _bare(given: Any) -> Any:
    """Without the wrapping of this module."""
    if isinstance(given, dict):
        return {key: one._target if isinstance(one, Plain) else one for key, one in given.items()}
    return [one._target if isinstance(one, Plain) else one for one in given]


async def _all(found: Any) -> list[Any]:
    return [one async for one in found]


def opened(kind: str) -> Iterator[Callable[..., Any]]:
    """For fixtures: `connect` for one kind of client. All clients are closed at the end."""
    if kind == "sync":
        clients: list[Any] = []

        def connect(url: str, **options: Any) -> Any:
            clients.append(quoit.connect(url, **options))
            return clients[-1]

        yield connect
        for client in clients:
            client.close()
        return

    with asyncio.Runner() as runner:
        plain: list[Plain] = []

        async def wait(awaitable: Any) -> Any:
            return await awaitable

        def connect_async(url: str, **options: Any) -> Any:
            plain.append(
                Plain(quoit.connect_async(url, **options), lambda one: runner.run(wait(one)))
            )
            return plain[-1]

        yield connect_async
        for client in plain:
            client.aclose()
