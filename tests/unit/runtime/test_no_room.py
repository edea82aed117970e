"""A write can find no room although `df` shows plenty. The message must name the limit."""

import errno
import os

import pytest

from quoit.base.errors import DiskFull
from quoit.runtime.disk import fault


@pytest.mark.parametrize(
    ("code", "words"),
    [(errno.ENOSPC, "the disk is full"), (errno.EDQUOT, "quota"), (errno.EFBIG, "ulimit -f")],
)
def test_the_error_names_the_limit(code, words):
    error = fault("writing the log", OSError(code, os.strerror(code)))
    assert isinstance(error, DiskFull)
    assert words in str(error)
