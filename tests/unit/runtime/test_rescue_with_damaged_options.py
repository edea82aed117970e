"""`quoit rescue` meets a changed bit in the file in which RocksDB notes its options."""

import subprocess
import sys

import pytest

from tests.unit.runtime.test_damage_alone import fill, short
from tests.unit.runtime.test_driver import run


@pytest.mark.slow
def test_a_rescue_does_not_need_the_options(tmp_path):
    """RocksDB crashes at an unknown kind of table, so the command runs in a process of its own."""
    run(fill, short(tmp_path))
    for path in tmp_path.glob("n1/data/OPTIONS-*"):
        path.write_text(path.read_text().replace("/BlockBasedTable", "/Block@asedTable"))
    words = ["rescue", str(tmp_path / "n1"), "--into", str(tmp_path / "new")]
    ended = subprocess.run([sys.executable, "-m", "quoit", *words], capture_output=True, text=True)
    assert ended.returncode == 0, ended.stderr
