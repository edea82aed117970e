"""The releases that the tests of upgrades use. Most tests run with the oldest and the newest released commit,
and with those in between, which speak the newest one's protocol, only in `make test-long`."""

import pytest

from tests.real.nodes import patience, unused_ports
from tests.upgrade.releases import RELEASED, next_release, released, unpack

__all__ = ["patience", "unused_ports"]


@pytest.fixture(
    scope="session",
    params=[
        pytest.param(commit, marks=[pytest.mark.long] if commit in RELEASED[1:-1] else [])
        for commit in RELEASED
    ],
)
def old_commit(request):
    """The name of a released commit."""
    return request.param


@pytest.fixture(scope="session")
def old_root(old_commit):
    """The folder with its files."""
    return unpack(old_commit)


@pytest.fixture(scope="session")
def old(old_commit):
    """A release from which clusters are upgraded."""
    return released(old_commit)


@pytest.fixture(scope="session")
def new(old):
    """This code as the next release."""
    return next_release(old.protocol)
