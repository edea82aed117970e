"""What a client does if it has to repeat a write long after the first attempt."""

import asyncio
import inspect

import pytest
import redis

import quoit
from quoit.client import numbers, retries
from quoit.client.simulated import SimulatedCluster


class _Scene:
    """A cluster, and a client whose clock moves only at faults and between attempts."""

    def __init__(self, *, is_async):
        self.cluster = cluster = SimulatedCluster()
        self.now_s = 0.0
        if is_async:
            self.db = cluster.async_client(retry=retries.async_retry(), socket_timeout=1)
        else:
            self.db = cluster.client(retry=retries.sync_retry(), socket_timeout=1)

    def pause(self, failures):
        self.now_s += 0.5
        return 0

    def disconnect(self, at_s):
        self.now_s = at_s
        for served in self.cluster.served.values():
            for pipe in list(served.pipes.values()):
                pipe.close()

    def freeze(self, node, until_s):
        self.now_s = until_s
        self.cluster.pause(node)

    def pop_in_pipeline(self, seconds):
        return _result(self.db.pipeline(False).incr("rounds").blpop("jobs", seconds).execute())


def _result(reply):
    return asyncio.run(reply) if inspect.isawaitable(reply) else reply


@pytest.fixture(params=["threads", "asyncio"])
def scene(request, monkeypatch):
    # The fixture `patience` has raised this for busy machines.
    monkeypatch.setattr(retries, "_PATIENCE_S", 3.0)
    scene = _Scene(is_async=request.param == "asyncio")
    for module, clock in ((numbers, "real_s"), (numbers, "_wall_s"), (retries, "real_s")):
        monkeypatch.setattr(module, clock, lambda: scene.now_s)
    monkeypatch.setattr(retries._Backoff, "compute", scene.pause)
    return scene


def test_nodes_that_refuse_an_old_write_are_not_taken_for_dead(scene, caplog):
    scene.cluster.after(0.3, scene.disconnect, 70)
    with pytest.raises(quoit.OutcomeUnknown, match="too long ago") as caught:
        scene.pop_in_pipeline(0)
    assert "none of the nodes answers" not in str(caught.value)
    assert sum(scene.db.connection_pool.connection_kwargs["hosts"].failures.values()) == 1
    assert caplog.text.count("does not answer") <= 1
    assert scene.now_s < 71


@pytest.mark.slow
def test_a_pipeline_that_has_waited_again_survives_a_second_break(scene):
    scene.cluster.after(0.3, scene.disconnect, 2)
    scene.cluster.after(0.6, scene.disconnect, 6)
    assert scene.pop_in_pipeline(4) == [1, None]


def test_such_a_pipeline_still_ends_after_a_minute(scene):
    for count in (1, 2, 3):
        scene.cluster.after(0.3 * count, scene.disconnect, 25 * count)
    with pytest.raises(quoit.OutcomeUnknown, match="too long ago"):
        scene.pop_in_pipeline(30)


def test_a_pipeline_gets_no_more_time_if_it_was_only_slow(scene):
    scene.cluster.after(0.3, scene.disconnect, 2)
    scene.cluster.after(0.6, scene.disconnect, 6)
    with pytest.raises(quoit.OutcomeUnknown):
        scene.pop_in_pipeline(1)


def test_a_pipeline_that_only_reads_gets_no_more_time(scene):
    scene.cluster.after(0.3, scene.disconnect, 2)
    scene.cluster.after(0.6, scene.disconnect, 6)
    with pytest.raises(redis.ConnectionError):
        _result(scene.db.pipeline(False).xread({"events": 0}, block=4000).execute())


def test_a_pop_gets_no_more_time_if_its_second_node_freezes(scene):
    scene.cluster.after(0.3, scene.disconnect, 2)
    scene.cluster.after(0.6, scene.freeze, 2, 6)
    with pytest.raises(quoit.OutcomeUnknown):
        _result(scene.db.blpop("jobs", 4))


def test_the_age_of_a_pop_includes_its_wait_at_a_frozen_node(scene):
    scene.cluster.after(0.3, scene.freeze, 1, 65)
    with pytest.raises(quoit.OutcomeUnknown, match="too long ago"):
        _result(scene.db.blpop("jobs", 1))
