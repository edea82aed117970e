"""Simulated connections behave as TCP does."""

from collections.abc import Callable

import pytest

from quoit.base import limits
from quoit.node.frames import Frame, encode_frame
from quoit.sim.network import Link, Network
from quoit.sim.options import Options


class Scheduler:
    """Two nodes, and what happens to them."""

    def __init__(self) -> None:
        self.now_us = 0
        self.calls: list[tuple[int, int, Callable[..., None], tuple[object, ...]]] = []
        self.arrived: list[bytes] = []
        self.told: list[object] = []
        self.network = Network(self, Options(seed=1, nodes=2))
        self.link: Link = self.network.links[1, 2]
        self.connect()

    def connect(self) -> None:
        self.network.connect_all(2)
        self.pass_us(200_000)
        assert self.link.connected

    def after(self, delay_us: int, call: Callable[..., None], *args: object) -> None:
        self.calls.append((self.now_us + delay_us, len(self.calls), call, args))

    def pass_us(self, time_us: int) -> None:
        end = self.now_us + time_us
        while due := sorted(one for one in self.calls if one[0] <= end):
            self.calls.remove(due[0])
            self.now_us = due[0][0]
            due[0][2](*due[0][3])
        self.now_us = end

    def send(self, number: int) -> bytes:
        payload = encode_frame(Frame(replies=[(number, b"reply")]))
        self.network.send(1, 2, payload, urgent=False)
        return payload

    def deliver(self, receiver: int, sender: int, payload: bytes) -> None:
        self.arrived.append(payload)

    def link_changed(self, sender: int, receiver: int, connected: bool) -> None:
        if sender == 1:
            self.told.append("connected" if connected else "lost")

    def link_drained(self, sender: int, receiver: int) -> None:
        pass

    def link_busy(self, sender: int, receiver: int, busy: bool) -> None:
        self.told.append("busy" if busy else "free")

    def meet(self, sender: int, receiver: int) -> bool:
        return True

    def is_up(self, node: int) -> bool:
        return True

    def hit(self, kind: str) -> None:
        self.told.append(kind)

    def saw(self, event: str, count: int = 1) -> None:
        pass


def test_a_lost_frame_delays_those_behind_it() -> None:
    world = Scheduler()
    world.link.loss = 0.5
    sent = [world.send(number) for number in range(8)]
    world.pass_us(5_000_000)
    assert "loss" in world.told
    assert world.arrived == sent[: len(world.arrived)]


def test_nothing_overtakes_a_frame_that_is_lost_until_its_connection_breaks() -> None:
    world = Scheduler()
    world.link.loss = 1.0
    world.send(1)
    world.link.loss = 0.0
    world.send(2)
    world.pass_us(60_000_000)
    assert "lost" in world.told
    assert not world.arrived


@pytest.mark.parametrize("late_us", [0, 300_000])
def test_what_a_broken_connection_had_under_way_arrives_only_before_the_next_one(
    late_us: int,
) -> None:
    world = Scheduler()
    world.link.leftover = 1.0
    older = [world.send(1), world.send(2)]
    world.network.reset(world.link)
    world.link.leftovers = dict.fromkeys(world.link.leftovers, late_us)
    while not world.link.connected:
        world.pass_us(1_000)
    newer = world.send(3)
    world.pass_us(400_000)
    assert world.told.count("leftover") == 2
    assert world.arrived == ([newer] if late_us else [*older, newer])


def test_a_busy_connection_says_so_and_later_takes_more(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "FRAME_BYTES_SOFT", 100)
    world = Scheduler()
    world.told = []
    for number in range(10):
        world.send(number)
    assert world.told == ["busy"]
    world.pass_us(100_000)
    assert world.told == ["busy", "free"]


def test_a_full_queue_cuts_the_connection(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "PEER_QUEUE_BYTES_MAX", 100)
    world = Scheduler()
    for number in range(10):
        world.send(number)
    world.pass_us(1)
    assert "lost" in world.told
