"""For all tests of a run that includes unit tests."""

import gc


def pytest_collection_finish() -> None:
    """Modules and collected tests live until the end. Each full collection would otherwise visit millions of
    their objects, which takes processor time and stops all threads for a good part of a second."""
    gc.freeze()
