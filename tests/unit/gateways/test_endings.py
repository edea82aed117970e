"""Every way in which a node ends a connection (ending.py), wherever the reply to a pop is at that moment.

A new way belongs in `_ENDINGS`, and a new place in `_PLACES`. `_may_lose` has the exceptions of the manual.
"""

import heapq
import socket
from collections.abc import Callable
from contextlib import closing
from itertools import product
from typing import NamedTuple

import pytest

from quoit.gateways.resp.gateway import RespGateway, RespSettings
from quoit.gateways.resp.outlet import Outlet
from quoit.wire.handshake import PROTOCOL
from tests.unit.gateways.crowd import Host, Visitor
from tests.unit.gateways.harness import encode
from tests.unit.node.harness import Cluster

_JOB = "j" * 20_000
"""Large enough to count as the client's memory, and below the transport's high-water mark."""
_HIGH_WATER = 65_536
_LAST_WORDS = ("QUIT", "protocol error")
"""After these, the connection stays for as long as an earlier command blocks."""
_KILLS = ("kill", "two kills", "missed message")
_DELETIONS = ("deleted user", "deleted subscriber")
_ENDINGS = (*_LAST_WORDS, "half-close", "stop", *_KILLS, *_DELETIONS)
_PLACES = (
    "node", "driver", "slot", "behind delayed", "behind ordered", "full transport", "transport", "kernel",
)  # fmt: skip


class Case(NamedTuple):
    """blocks  whether a BLPOP and a PUBLISH follow the pop
    sends_more  whether the client keeps sending commands until it reads
    reads  whether it reads at all, and closes its socket at the end of the replies
    """

    ending: str
    place: str
    is_tcp: bool
    blocks: bool
    sends_more: bool
    reads: bool


def _may_lose(case: Case) -> bool:
    """See "the node disconnects the client before the reply has left" in what-acknowledged-means.md."""
    if case.ending in _KILLS:
        return case.place in ("behind ordered", "full transport")
    if case.ending == "deleted user":
        return case.place == "full transport"
    return case.ending == "deleted subscriber"


class Worker(Visitor):
    """A client that reads only when it is told to, with a model of the transport and the kernel.

    buffer  what the transport holds
    kernel  what the kernel holds. It takes more from the transport only if it `has_room`
    """

    def __init__(self, host: Host, gateway: RespGateway, *, is_tcp: bool) -> None:
        self.is_tcp = is_tcp
        self.buffer, self.kernel = bytearray(), bytearray()
        self.has_room, self.is_full = True, False
        # These carry no commands. They show who has shut down which side.
        self.near, self.far = socket.socketpair()
        super().__init__(host, gateway, trusted=not is_tcp)

    # The client

    def send_raw(self, data: bytes) -> None:
        try:
            self.far.send(b"x")
        except BrokenPipeError:
            self.ends = True
            return
        self.unread += data
        if self.lost:
            self._reset()

    def end_input(self) -> None:
        self.ends = True
        self.far.shutdown(socket.SHUT_WR)

    def make_room(self) -> None:
        self.has_room = True
        self._drain()

    def read(self) -> None:
        self.make_room()
        self.got += self.kernel
        self.kernel.clear()

    def arrive(self, size: int = 256_000) -> None:
        if not self.reading or self.closing or self.has_ended:
            return
        self.send_raw(b"")  # This notices whether the node has shut down its input.
        if self.unread:
            super().arrive(size)
        elif self.ends:
            self.has_ended = True
            if not self.connection.eof_received():
                self.close()

    # The kernel

    def unsent(self) -> int:
        """A directory's socket has no unsent bytes, because they go straight to the client's side."""
        return len(self.kernel) if self.is_tcp else 0

    def _reset(self) -> None:
        if self.is_tcp:
            self.kernel.clear()

    # The transport

    def write(self, data: bytes) -> None:
        assert not (self.lost or self.eof_written), "the event loop would raise an exception"
        if not self.closing:
            self.buffer += data
            self._drain()
        if len(self.buffer) > _HIGH_WATER and not self.is_full:
            self.is_full = True
            self.connection.pause_writing()

    def _drain(self) -> None:
        if self.has_room and self.buffer:
            self.kernel += self.buffer
            self.buffer.clear()
            if self.closing:
                self.host.soon.append(self._lose)
            if self.is_full:
                self.is_full = False
                self.connection.resume_writing()

    def close(self) -> None:
        self.closing = True
        if not self.buffer:
            self.host.soon.append(self._lose)

    def abort(self) -> None:
        self.buffer.clear()
        self.close()

    def _lose(self) -> None:
        if not self.lost:
            super()._lose()
            if self.unread:
                self._reset()

    def get_write_buffer_size(self) -> int:
        return len(self.buffer)

    def get_extra_info(self, name: str) -> socket.socket | None:  # type: ignore[override]
        return self.near if name == "socket" else None


class Scene:
    """One case, with a new gateway on a node that forwards its commands."""

    def __init__(self, host: Host, case: Case) -> None:
        self.host, self.case = host, case
        self.gateway = gateway = RespGateway(RespSettings())
        gateway.events.later = gateway.room.later = host.later
        host._adopt(gateway)
        self.operator = Visitor(host, gateway)
        self.worker = Worker(host, gateway, is_tcp=case.is_tcp)
        self.connection = self.worker.connection
        self.is_stopping = False

    def close(self) -> None:
        self.gateway.abort()
        self.host.timers.clear()
        self.until(lambda: not (self.gateway.clients or self.host.node.pending), "the end")
        self.worker.near.close()
        self.worker.far.close()

    def step(self) -> None:
        self.worker.arrive()
        self.operator.arrive()
        self.host.step()
        if self.is_stopping and self.gateway.is_quiet() and not self.host.node.pending:
            self.gateway.abort()  # The process ends.

    def until(self, is_done: Callable[[], object], what: str) -> None:
        for number in range(200):
            if is_done():
                return
            self.step()
            if number % 10 == 9:
                self.host.tick()
        raise AssertionError(f"waited in vain for {what}")

    def pass_s(self, seconds: float) -> None:
        """Only the gateway's timers see this time, because ticks of the nodes would take too long."""
        host = self.host
        host.timers = [(us - seconds * 1e6, order, call) for us, order, call in host.timers]
        while host.timers and host.timers[0][0] <= host.cluster.clock.us:
            heapq.heappop(host.timers)[2]()
        for _ in range(3):
            self.step()

    def ask(self, who: Visitor, *lines: str) -> None:
        for line in lines:
            who.send(line)
        self.until(lambda: not (who.unread or who.connection.busy), lines[-1][:20])

    def run(self) -> None:
        case = self.case
        end = self._prepare_ending()
        self._pop()
        has_waited = self.host.member.waiting.has_waited(self.connection.session)
        end()
        if case.ending in _DELETIONS:
            for _ in range(3):  # The gateway looks at the user's clients with each tick.
                self.step()
                self.host.tick()
        for seconds in (0, 0.1, 0.1, 2):
            self._send_more()
            self.pass_s(seconds)
        if case.reads:
            self._read_to_the_end()
        else:
            self._never_read()
        self._check_that_nothing_stays()
        if has_waited and case.ending in ("half-close", "stop", *_KILLS):
            assert b"overtaken" not in self.operator.got, "a message has overtaken the BLPOP"

    def _send_more(self) -> None:
        if self.case.sends_more and not self.worker.ends:
            self.worker.send_raw(encode("PING"))

    def _prepare_ending(self) -> Callable[[], object]:
        ending, worker = self.case.ending, self.worker
        self.ask(self.operator, "SUBSCRIBE late", "DEL jobs", f"RPUSH jobs {_JOB}")
        if ending == "missed message":
            self.ask(worker, "SUBSCRIBE news")
            assert self.connection.subscriptions is not None
            return self.connection.subscriptions.miss
        if ending in _DELETIONS:
            self.ask(self.operator, "ACL SETUSER worker on nopass +@all ~* &*")
            self.ask(worker, "AUTH worker x")
            assert self.connection.user == "worker"
            if ending == "deleted subscriber":
                self.ask(worker, "SUBSCRIBE news")
            # The gateway hears of the deletion only when the reply is in its place.
            record = self.host.member.cluster
            tell, record.users_changed = record.users_changed, lambda _: None
            self.ask(self.operator, "ACL DELUSER worker")
            return lambda: tell(False)
        self.ask(worker, "PING")
        return self._end

    def _end(self) -> None:
        ending, worker = self.case.ending, self.worker
        if ending == "stop":
            self.is_stopping = True
            self.gateway.leave()
        elif ending == "half-close":
            worker.send_raw(encode("PING") * self.case.sends_more)
            worker.arrive()
            worker.end_input()
        elif ending in _KILLS:
            for _ in range(2 if ending == "two kills" else 1):
                self.operator.send(f"CLIENT KILL ID {worker.id}")
                self.operator.arrive()
        else:
            worker.send_raw(encode("QUIT") if ending == "QUIT" else b"*x\r\n")
        worker.arrive()

    def _pop(self) -> None:
        """Run the pop until its reply is in the place of the case."""
        host, worker, place = self.host, self.worker, self.case.place
        before = {
            "behind delayed": ["SENTINEL MASTERS"],
            "behind ordered": ["SET a 1", "PUBLISH other x"],
            "full transport": ["ECHO " + "x" * _HIGH_WATER],
        }
        worker.read()
        worker.has_room = "transport" not in place
        seconds = 0.02 if self.case.ending in _LAST_WORDS else 0
        last = [f"BLPOP none {seconds}", "PUBLISH late overtaken"]
        for line in (*before.get(place, ()), "LPOP jobs", *last * self.case.blocks):
            worker.send(line)
        job = _JOB.encode()
        with pytest.MonkeyPatch.context() as patch:
            if place == "node":
                patch.setattr(host, "kick", lambda: None)
                self._turn_until(lambda: any(job in one[2] for one in host.commands.replies))
            elif place in ("driver", "slot", "behind ordered"):
                patch.setattr("quoit.base.limits.REPLIES_TURN_CLIENTS_MAX", 0)
                patch.setattr(host, "kick", lambda: None)
                session = self.connection.session
                self._turn_until(
                    lambda: any(job in one[2] for one in host._replies.get(session, ()))
                )
                if self.case.blocks:
                    self._turn_until(lambda: host.member.waiting.has_waited(session))
            elif place == "behind delayed":
                self.until(
                    lambda: any(job in (one or b"") for one in self.connection._slots), place
                )
            else:
                self.until(
                    lambda: job in (worker.kernel if worker.has_room else worker.buffer), place
                )
        if self.case.blocks and place in (
            "behind delayed",
            "full transport",
            "transport",
            "kernel",
        ):
            self.until(lambda: host.member.waiting.has_waited(self.connection.session), "the wait")
        assert place != "behind delayed" or job not in worker.kernel
        if place == "slot":
            # The driver fills the slots of all clients before it lets any of them send.
            self.gateway.fill_ready([self.connection])
            host.soon.append(self.connection.flush)
        host.soon.append(host.kick)

    def _turn_until(self, is_done: Callable[[], object]) -> None:
        for _ in range(50):
            self.step()
            if is_done():
                return
            self.host._turn()
            if is_done():
                return
        raise AssertionError("the reply never got to its place")

    def _read_to_the_end(self) -> None:
        worker = self.worker

        def has_read_all() -> bool:
            worker.read()
            self._send_more()
            return (worker.lost or worker.eof_written) and not worker.buffer

        worker.make_room()
        self.host.run_pass()
        self._send_more()  # The transport is empty now, and the kernel is not.
        self.until(has_read_all, "the end of the replies")
        count = worker.got.count(_JOB.encode())
        assert count == 1 or (not count and _may_lose(self.case)), "the job is lost"
        assert not self.connection.busy, "a stop would wait for a client that has all its replies"
        worker.ends = True
        self.until(lambda: worker.lost, "the node to close")

    def _never_read(self) -> None:
        """The node waits 20 seconds at most. But see limits.md: these begin when the transport is empty."""
        case, worker = self.case, self.worker
        if case.ending in (*_LAST_WORDS, "deleted user"):
            self.until(lambda: worker.lost or not self.connection.is_waiting, "the last reply")
            self.host.tick()
        is_killed = case.ending in (*_KILLS, *_DELETIONS)
        for _ in range(1 if is_killed else 2):
            self.pass_s(10)
        assert worker.lost or (worker.buffer and not is_killed), "the connection stays"
        worker.abort()

    def _check_that_nothing_stays(self) -> None:
        gateway, waiting = self.gateway, self.host.member.waiting
        self.until(
            lambda: self.connection.session.closed and not self.host.node.pending,
            "the session's end",
        )
        left = {
            "client": self.worker.id in gateway.clients, "memory": gateway.room.total,
            "unread": gateway.unread_bytes, "waits": waiting.of, "gone": waiting._gone,
            "replies": self.host._replies, "subscriptions": self.connection.subscriptions,
        }  # fmt: skip
        assert not any(left.values()), f"something stays: {left}"


def _fail(_: object, error: Exception) -> None:
    raise error


def _host() -> Host:
    cluster = Cluster(meta_shard=True, sealed=PROTOCOL)
    while cluster.members[1].cluster.state.level < PROTOCOL:
        cluster.pass_s(1)
    if cluster.leader() == 1:
        cluster.nodes[1].replicas[0].core.transfer(2, cluster.clock.us)
        cluster.pass_ms(100)
    return Host(cluster)


@pytest.mark.parametrize("ending", _ENDINGS)
def test_an_ending_delivers_the_popped_job_and_leaves_nothing_behind(ending, monkeypatch):
    monkeypatch.setattr("quoit.gateways.resp.commands.sentinel.master_of", lambda status: None)
    monkeypatch.setattr("quoit.gateways.resp.commands.sentinel._PAUSES_MAX", 2)
    monkeypatch.setattr("quoit.gateways.resp.intake.monotonic", lambda: 1.0)
    monkeypatch.setattr(Outlet, "give_up", _fail)
    monkeypatch.setattr(
        Outlet, "_left_in_kernel", lambda one: getattr(one._transport, "unsent", int)()
    )
    host, failures = _host(), []
    for place, *flags in product(_PLACES, *[(False, True)] * 4):
        case = Case(ending, place, *flags)
        if not (case.reads or case.sends_more):
            continue  # A client that never reads is harder to get rid of if it sends.
        with closing(Scene(host, case)) as scene:
            try:
                scene.run()
            except AssertionError as error:
                failures.append(f"{case}: {str(error).splitlines()[0]}")
    assert not failures, "\n".join(failures)
