"""Marks for tests that show a limit of the product."""

import pytest


def limit(reason, raises=AssertionError):
    """The mark for a test that fails because of this limit."""
    return pytest.mark.xfail(strict=True, raises=raises, reason=reason)


def beyond(reason, *values, raises=AssertionError):
    """Parameters with which a test meets this limit. Its other parameters prove that it can pass."""
    return pytest.param(*values, marks=limit(reason, raises))
