"""A program may end without closing its connections."""

import subprocess
import sys

import pytest

_PROGRAM = """
import apsw, quoit.sql, redis
con = quoit.sql.connect("memory:", "shop")
con.execute("create table t(x)")
# Through this function's globals, the connection lives until Python has cleared its modules.
redis.Redis.extension = lambda self: None
"""


@pytest.mark.slow
def test_a_connection_that_outlives_the_modules_does_not_crash_python() -> None:
    ended = subprocess.run([sys.executable, "-c", _PROGRAM], capture_output=True, check=False)
    assert (ended.returncode, ended.stderr) == (0, b"")
