"""A plugin that empties `tmp_path` after each test that did not fail. Each node takes 64 MB for its log when
it starts, and pytest keeps the directories of three runs, which can fill a disk.

pytest's own `tmp_path_retention_policy` would give the same path to a later test, while the server of a
`file:` store may still be running for it."""

import contextlib
import shutil

import pytest

_FAILED = pytest.StashKey[bool]()


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport(item):
    report = yield
    if report.failed:
        item.stash[_FAILED] = True
    place = getattr(item, "funcargs", {}).get("tmp_path")
    # By now the fixtures have stopped their nodes and undone their patches.
    if report.when == "teardown" and place and _FAILED not in item.stash:
        shutil.rmtree(place, ignore_errors=True)
        with contextlib.suppress(FileExistsError):
            place.mkdir()
    return report
