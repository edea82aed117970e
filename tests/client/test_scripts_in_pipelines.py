"""A pipeline with a registered script goes through the death of the leader."""

import pytest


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
