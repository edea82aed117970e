"""A pipeline with a registered script survives the death of a leader, but not of a directory's server."""

import os
import signal
from pathlib import Path

import pytest
import redis

import quoit
from tests.client.servers import server_of
from tests.known_limits import beyond


@pytest.mark.slow
@pytest.mark.parametrize("transaction", [False, True])
def test_the_next_leader_knows_the_scripts_of_a_pipeline(quoit_cluster, transaction):
    db = quoit_cluster.client()
    count = db.register_script("return redis.call('incr', KEYS[1])")
    db.eval(count.script, 1, "n")
    for expected in range(2, 8):
        leader = quoit_cluster.leader("n")
        pipe = db.pipeline(transaction=transaction)
        count(keys=["n"], client=pipe)
        pipe.load_scripts()
        pipe.scripts.clear()
        quoit_cluster.run(0.01)
        quoit_cluster.kill(leader)
        assert pipe.execute() == [expected]
        quoit_cluster.restart(leader)
        quoit_cluster.run(2)


def test_flushed_scripts_do_not_return_with_the_next_leader(quoit_cluster):
    db = quoit_cluster.client(quoit_cluster.leader("n"))
    name = db.script_load("return 1")
    db.script_flush()
    quoit_cluster.run(0.01)
    quoit_cluster.kill(quoit_cluster.leader("n"))
    assert quoit_cluster.client().script_exists(name) == [False]


@pytest.mark.slow
@pytest.mark.parametrize(
    "command",
    [
        "EVAL",
        beyond("servers keep scripts in memory", "EVALSHA", raises=redis.exceptions.NoScriptError),
    ],
)
def test_the_next_server_of_a_directory_runs_the_script_of_a_pipeline(
    tmp_path: Path, command: str
) -> None:
    source = "return redis.call('incr', KEYS[1])"
    with quoit.connect(f"file:{tmp_path}?idle_s=0&wait=60") as db:
        name = db.script_load(source)
        db.rpush("jobs", "one")
        pipe = db.pipeline(transaction=False).lpop("jobs")
        pipe.execute_command(command, source if command == "EVAL" else name, 1, "n")
        os.kill(server_of(tmp_path), signal.SIGKILL)
        try:
            assert pipe.execute() == [b"one", 1]
        finally:
            assert not db.exists("jobs")
