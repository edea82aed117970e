"""Marks for tests that show a limit of the product."""

import pytest


def limit(reason):
    """The mark for a test whose assertion fails because of this limit."""
    return pytest.mark.xfail(strict=True, raises=AssertionError, reason=reason)


def beyond(reason, *values):
    """Parameters with which a test meets this limit. Its other parameters prove that it can pass."""
    return pytest.param(*values, marks=limit(reason))
