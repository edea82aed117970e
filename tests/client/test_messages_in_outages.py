"""Documented limits: the PUBLISH of a pipeline runs at each attempt, whatever becomes of the writes."""

from contextlib import suppress

import pytest

import quoit
from quoit.client.simulated import SimulatedCluster
from tests.known_limits import beyond

_REASON = "a PUBLISH runs although the write before it was refused or has an unknown outcome"


@pytest.mark.slow
@pytest.mark.parametrize("cut", ["never", beyond(_REASON, "before"), beyond(_REASON, "meanwhile")])
def test_a_pipeline_publishes_as_often_as_it_writes(cut: str) -> None:
    cluster = SimulatedCluster()
    follower = cluster.leader("n") % 3 + 1
    db = cluster.client(follower)
    with cluster.client(follower).pubsub() as subscriber:
        subscriber.subscribe("news")
        subscriber.get_message(timeout=1)
        db.set("n", 0)
        if cut == "before":
            cluster.partition(follower)
            cluster.run(2)
        elif cut == "meanwhile":
            cluster.after(0.00001, cluster.partition, follower)
        pipeline = db.pipeline(transaction=False).incr("n").publish("news", "changed")
        with suppress(quoit.OutcomeUnknown):
            pipeline.execute(raise_on_error=False)
        messages = list(iter(lambda: subscriber.get_message(timeout=0.2), None))
    cluster.heal()
    cluster.run(2)
    assert len(messages) == int(db.get("n"))
