"""These tests are about no protocol: they run once, not once for each."""

from pathlib import Path
from zlib import crc32

import pytest


@pytest.fixture(autouse=True)
def consensus():
    """In place of the fixture of the directory above."""


@pytest.hookimpl(tryfirst=True)  # before pytest chooses tests by their marks
def pytest_collection_modifyitems(items):
    """A test whose fixture has both protocols runs on one of them, and on the other one only in
    `make test-long`. Its name determines which, so that each protocol still serves half of the tests."""
    for item in items:
        if item.path.parent == Path(__file__).parent and hasattr(item, "callspec"):
            other = ("paxos", "raft")[crc32(item.originalname.encode()) % 2]
            if other in item.callspec.params.values():
                item.add_marker(pytest.mark.long)
