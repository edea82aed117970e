"""A silent peer delays the reply to SUBSCRIBE, and an election delays that to SENTINEL."""

import pytest

from quoit.gateways.resp.gateway import RespGateway, RespSettings
from tests.unit.gateways.crowd import Host, Visitor
from tests.unit.node.harness import Cluster


class Scene:
    """A node with a job in a list, on which both kinds of replies wait for a second."""

    def __init__(self, patch: pytest.MonkeyPatch) -> None:
        patch.setattr("quoit.gateways.resp.commands.sentinel.master_of", lambda status: None)
        cluster = Cluster()
        self.host = Host(cluster)
        self.gateway = RespGateway(RespSettings())
        self.gateway.events.later = self.gateway.room.later = self.host.later
        self.host._adopt(self.gateway)
        self.worker = Visitor(self.host, self.gateway, trusted=False)
        self.send("RPUSH urgent job", "SUBSCRIBE old")
        cluster.cut.add((1, 3 if cluster.leader() == 2 else 2))

    def send(self, *lines: str, ticks: int = 20) -> None:
        for line in lines:
            self.worker.send(line)
        for _ in range(ticks):
            self.worker.arrive()
            self.host.tick()


@pytest.mark.parametrize("first", ["SUBSCRIBE news", "SENTINEL MASTERS"])
@pytest.mark.parametrize("reason", ["lost message", "kill", "end of input"])
def test_a_client_gets_the_job_behind_a_delayed_reply_before_it_is_disconnected(
    monkeypatch, first, reason
):
    scene = Scene(monkeypatch)
    worker = scene.worker
    scene.send(first, "LPOP urgent", "BLPOP jobs 0")
    assert worker.connection.is_blocked and b"job" not in worker.got
    if reason == "lost message":
        scene.host.member.channels.drop([(next(iter(worker.connection.subscriptions.names)), b"")])
    elif reason == "kill":
        killer = Visitor(scene.host, scene.gateway)
        killer.send(f"CLIENT KILL ID {worker.id}")
        killer.arrive()
    else:
        worker.ends = True
    scene.send(ticks=120)
    assert worker.lost and worker.got.endswith(b"$3\r\njob\r\n")


@pytest.mark.parametrize(
    "line",
    ["SUBSCRIBE new{}" + (" " + "x" * 1000) * 100, "SENTINEL MASTER {}" + "x" * 100_000],
    ids=["SUBSCRIBE", "SENTINEL"],
)
def test_what_delayed_replies_hold_is_counted_and_limited(monkeypatch, line):
    scene = Scene(monkeypatch)
    worker = scene.worker
    for number in range(40):
        worker.send(line.format(number))
    worker.send("ECHO last")
    for _ in range(100):
        worker.arrive()
        scene.host.run_pass()
    assert worker.unread and not worker.reading
    assert 1_000_000 < scene.gateway.room.total < 2_000_000
    scene.send(ticks=450)
    assert worker.got.endswith(b"$4\r\nlast\r\n")
    assert scene.gateway.room.total < 100_000
