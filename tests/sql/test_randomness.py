"""SQLite has one generator of random numbers for the whole process, and a fork copies its state."""

import os
from contextlib import closing
from pathlib import Path

import pytest

import quoit
import quoit.sql
from tests.sql.conftest import column


@pytest.mark.real
@pytest.mark.slow
@pytest.mark.parametrize("inherits", [False, True])
def test_forked_children_get_random_values_of_their_own(tmp_path: Path, inherits: bool) -> None:
    with (
        quoit.connect(f"file:{tmp_path}/data?idle_s=1") as client,
        closing(quoit.sql.connect(client, "shop", 120, isolation_level=None)) as con,
    ):
        con.execute("create table t(x default (randomblob(16)))")
        for _ in range(2):
            if (child := os.fork()) == 0:
                code = 1
                try:
                    own = con if inherits else quoit.sql.connect(client, "shop", 120)
                    with own:
                        own.execute("insert into t default values")
                    code = 0
                finally:
                    os._exit(code)
            assert os.waitpid(child, 0)[1] == 0
        con.execute("insert into t default values")
        assert len(set(column(con))) == 3
