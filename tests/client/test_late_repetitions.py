"""What a client does if it has to repeat a write long after the first attempt."""

import asyncio
import inspect

import pytest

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
