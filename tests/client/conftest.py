"""`connect` stands for quoit.connect and quoit.connect_async: each test runs with both."""

import _imp
import inspect
from collections.abc import Callable, Iterator
from contextlib import suppress
from typing import Any

import pytest

from quoit.cli import testing
from quoit.client import nodes
from tests.client.plain import KINDS, opened
from tests.real.nodes import PATIENCE_S, patience, unused_ports

__all__ = ["patience", "unused_ports"]

quoit_clusters = pytest.fixture(scope="package")(inspect.unwrap(testing.quoit_clusters))
"""The plugin's fixture, but its nodes stop after this folder. Idle nodes use processor time, too."""


@pytest.fixture(params=KINDS)
def connect(request: pytest.FixtureRequest) -> Iterator[Callable[..., Any]]:
    yield from opened(request.param)


@pytest.fixture(autouse=True)
def independent_of_luck(unused_ports: None, patience: None) -> None:
    """All tests in this folder need these fixtures."""


@pytest.fixture
def one_time_out(monkeypatch: pytest.MonkeyPatch) -> None:
    """A short `socket_timeout` lasts only until a node has failed. On a busy machine, the next node might not
    answer within that time either."""
    avoid = nodes._Node.avoid

    def avoid_and_relax(connection: Any, **facts: bool) -> None:
        connection.socket_timeout = PATIENCE_S
        avoid(connection, **facts)

    monkeypatch.setattr(nodes._Node, "avoid", avoid_and_relax)


@pytest.fixture(autouse=True)
def others_can_import() -> Iterator[None]:
    """If a signal handler raises an exception in the middle of an import, Python may keep the lock of all
    imports for ever. No other thread could then import or fork."""
    yield
    with suppress(RuntimeError):  # Another thread imports something now.
        while _imp.lock_held():
            _imp.release_lock()
