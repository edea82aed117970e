"""Clients that send random pipelines to a node, stop reading and hang up, in an order that a seed decides.

The node has the real gateway and the real driver's turns. So a turn can begin in the middle of a connection's
code, and a connection's code in the middle of a turn, which the simulator leaves out.
"""

import heapq
import math
import random
import re
from collections import deque
from collections.abc import Callable
from functools import partial
from itertools import count
from types import SimpleNamespace
from typing import Any

import pytest

from quoit.gateways.resp.gateway import RespGateway, RespSettings
from quoit.gateways.resp.outlet import Outlet
from quoit.runtime.driver import Driver
from tests.unit.gateways.harness import encode
from tests.unit.node.harness import Cluster

PLAIN = (
    "RPUSH log{me} w{n};", "PUBLISH news m{me}-{n};", "RPUSH jobs j{n};", "HINCRBY done d{n}; 777{n}",
    "BLPOP jobs 0.05",
    "BLPOP jobs none 0.05", "BLPOP none 0.02", "GET a", "GET large", "INCR a", "MSET a 1 b 2", "MGET a b",
    "DBSIZE", "KEYS a*", "ECHO {large}", "PUBLISH other {large}", "PUBLISH other x", "PING", "INFO clients",
    "EVAL return(redis.call('publish','other','x')) 1 a", "XREAD BLOCK 20 STREAMS s $", "XADD s * f v",
    "CLIENT LIST", "CLIENT PAUSE 20", "CLIENT PAUSE 20 WRITE", "CLIENT UNPAUSE", "CLIENT UNBLOCK {other}",
    "CLIENT KILL ID {other}", "CLIENT TRACKING ON", "CLIENT TRACKING ON BCAST", "CLIENT TRACKING OFF",
    "CLIENT TRACKING ON REDIRECT {other}", "CLUSTER COUNTKEYSINSLOT 7", "HISTORY PASS 0", "SENTINEL MASTERS",
    "CONFIG SET notify-keyspace-events KEA", "CONFIG SET maxmemory-clients 200kb", "READONLY 100", "WAIT 1 0",
    "SELECT 0", "SCRIPT LOAD return(1)",
)  # fmt: skip
"""Commands that a transaction may have, too."""
OTHERS = (
    "SUBSCRIBE other", "PSUBSCRIBE __key*", "UNSUBSCRIBE", "PUNSUBSCRIBE", "MONITOR",
    "WATCH never", "UNWATCH", "CLIENT REPLY SKIP|INCR b", "CLIENT REPLY OFF|PUBLISH other x|CLIENT REPLY ON",
    "NONSENSE", "RESET|HELLO 3 AUTH default x", "CLIENT ONCE {me:08} {n}000 BATCH 100", "AUTH default x",
)  # fmt: skip
_DISCONNECTS = re.compile("KILL|maxmemory")


def _fail(error: Exception) -> None:
    raise error


class Host(Driver):
    """The driver of node 1, with the cluster's network and disk, and an event loop that `step` runs."""

    def __init__(self, cluster: Cluster) -> None:
        this: Any = self
        super().__init__(this)
        self.cluster = cluster
        self.soon: deque[Callable[[], object]] = deque()
        self.timers: list[tuple[float, int, Callable[[], object]]] = []
        self.numbers = count()
        self.member, self.node = cluster.members[1], cluster.nodes[1]
        self.commands = self.member.commands
        this.clock = cluster.clock
        this.loop = SimpleNamespace(call_soon=lambda *call: self.soon.append(partial(*call)))
        this.log_writer = SimpleNamespace(submit=partial(cluster.writes.__setitem__, 1))
        dialers = {peer: SimpleNamespace(send=partial(self._send, peer)) for peer in cluster.nodes}
        this.connections = SimpleNamespace(dialers=dialers, follow=lambda: None)
        this.upkeep = SimpleNamespace(flush=lambda token: None)
        this.stalls = SimpleNamespace(awake_us=math.inf, guard_clients=lambda *_: None)

    def _send(self, peer: int, payload: bytes, urgent: bool = False) -> None:
        self.cluster.frames.append((1, peer, payload))

    def crash(self, error: Exception) -> None:
        raise error

    def later(self, seconds: float, call: Callable[[], object]) -> object:
        heapq.heappush(
            self.timers, (self.cluster.clock.us + seconds * 1e6, next(self.numbers), call)
        )
        return call

    def run_pass(self) -> None:
        for _ in range(len(self.soon)):
            self.soon.popleft()()

    def step(self) -> None:
        """Frames arrive, and log writes end."""
        cluster = self.cluster
        for number in list(cluster.nodes)[1:]:
            cluster.turn(number)
        frames, cluster.frames = cluster.frames, []
        for frame in frames:
            cluster.deliver(*frame)
            if frame[1] == 1:
                self.kick()
        for number in list(cluster.writes):
            cluster.persist(number)
            if number == 1:
                self._turn()
        self.run_pass()

    def tick(self) -> None:
        self.cluster.clock.us += 10_000
        for node in self.cluster.nodes.values():
            node.tick()
        self.kick()
        while self.timers and self.timers[0][0] <= self.cluster.clock.us:
            heapq.heappop(self.timers)[2]()
        self.step()


class Visitor:
    """A client, and the node's transport to it, which behaves like that of the event loop.

    sent    its commands; unread: those that the node has yet to read
    got     what the node has written
    jammed  how much of that waits because the client does not read; None while it reads
    is_leaving  whether the node has ended the connection as it does when it stops
    ends    whether the end of its input follows `unread`
    """

    def __init__(self, host: Host, gateway: RespGateway, *, trusted: bool = True) -> None:
        self.host = host
        self.sent: list[str] = []
        self.unread, self.got = bytearray(), bytearray()
        self.jammed: int | None = None
        self.reading = True
        self.is_leaving = False
        self.ends = self.has_ended = self.closing = self.lost = self.eof_written = False
        self.connection = gateway.connect(host, trusted=trusted)
        self.id = self.connection.session.id
        self.connection.connection_made(self)
        self.send("HELLO 3" if trusted else "HELLO 3 AUTH default x")

    def send(self, line: str) -> None:
        self.sent.append(line[:60])
        self.unread += encode(*line.split())

    def arrive(self, size: int = 256_000) -> None:
        if not self.reading or self.closing or self.has_ended:
            return
        if self.unread:
            data, self.unread = bytes(self.unread[:size]), self.unread[size:]
            self.connection.data_received(data)
        elif self.ends or self.eof_written:
            self.has_ended = True
            if not self.connection.eof_received():
                self.close()

    def read(self) -> None:
        jammed, self.jammed = self.jammed, None
        if jammed and jammed > 65_536 and not self.closing:
            self.connection.resume_writing()

    def write(self, data: bytes) -> None:
        assert not (self.lost or self.eof_written), "the event loop would raise an exception"
        self.got += data
        if self.jammed is not None and not self.closing:
            self.jammed += len(data)
            if self.jammed - len(data) <= 65_536 < self.jammed:
                self.connection.pause_writing()

    def close(self) -> None:
        if not self.closing:
            self.closing = True
            self.host.soon.append(self._lose)

    abort = close

    def _lose(self) -> None:
        self.connection.connection_lost(None)
        self.lost = True

    def get_write_buffer_size(self) -> int:
        return self.jammed or 0

    def pause_reading(self) -> None:
        self.reading = False

    def resume_reading(self) -> None:
        self.reading = True

    def can_write_eof(self) -> bool:
        return True

    def write_eof(self) -> None:
        self.eof_written = True

    def get_extra_info(self, name: str) -> None:
        """There is no socket."""


def _marks(kind: str, data: bytes | bytearray) -> list[int]:
    """The numbers in the bulk strings of this kind."""
    return [int(one) for one in re.findall(rb"\n%b(\d+);\r" % kind.encode(), data)]


class Crowd:
    """One run. Each uses only a few of the commands, so that these meet often.

    is_gentle  whether no connection breaks, so that each command that runs must be answered
    """

    def __init__(self, seed: int, patch: pytest.MonkeyPatch) -> None:
        self.rng = rng = random.Random(seed)
        self.cluster = Cluster(rng.choice((1, 1, 2)), 2, pending_commands_min=rng.choice((4, 1000)))
        self.cluster.pass_ms(50)
        self.host = host = Host(self.cluster)
        most = rng.choice((100_000, 1 << 25))
        self.gateway = gateway = RespGateway(
            RespSettings(
                password=rng.choice((b"", b"x")), held_bytes_max=most, unread_bytes_max=most
            )
        )
        gateway.events.later = gateway.room.later = host.later
        host._adopt(gateway)
        patch.setattr(
            "quoit.gateways.resp.intake.monotonic", count(1, rng.choice((0, 0.004, 0.015))).__next__
        )
        clock = SimpleNamespace(monotonic=lambda: self.cluster.clock.us / 1e6)
        patch.setattr("quoit.gateways.resp.pause.time", clock)
        patch.setattr("quoit.base.limits.REPLIES_TURN_CLIENTS_MAX", rng.choice((1, 100)))
        patch.setattr(Outlet, "give_up", staticmethod(_fail))
        self.plain = [*PLAIN[: rng.choice((4, 5))], *rng.sample(PLAIN, rng.randint(1, 8))]
        self.is_gentle = rng.random() < 0.5
        if self.is_gentle:
            self.plain = [line for line in self.plain if not _DISCONNECTS.search(line)]
        self.others = rng.sample(OTHERS, rng.randint(0, 5))
        self.numbers = count(1)
        self.witness = Visitor(host, gateway)
        self.visitors: list[Visitor] = []
        patch.setattr(self.witness, "write", self._hear)
        self.ask("CLIENT NO-EVICT ON", "SET large " + "x" * 70_000, "SUBSCRIBE news")

    def _hear(self, data: bytes) -> None:
        """The witness gets a message only after the earlier writes of its client were applied."""
        self.witness.got += data
        for one in self.visitors:
            last = max(_marks(f"m{one.id}-", data), default=0)
            if last and not self._may_overtake(one):
                engines = self.cluster.engines.values()
                stored = b"".join(
                    raw for engine in engines for _, raw in engine.scan(b"", b"\xff" * 9)
                )
                for number in map(int, re.findall(r" w(\d+);", " ".join(one.sent))):
                    assert number > last or b"w%d;" % number in stored, f"message {last} is early"

    def _may_overtake(self, one: Visitor) -> bool:
        """Whether the manual lets this client's messages arrive without its writes."""
        is_special = any(line.startswith(("CLIENT ONCE", "WATCH")) for line in one.sent)
        return one.closing and (is_special or any(map(_DISCONNECTS.search, self.plain)))

    def ask(self, *lines: str) -> bytes:
        """What the witness gets for these commands."""
        begin = len(self.witness.got)
        for line in lines:
            self.witness.send(line)
        self.settle()
        return bytes(self.witness.got[begin:])

    def settle(self) -> None:
        """Run until every command has its reply."""
        everybody = [self.witness, *self.visitors]
        for _ in range(2000):
            for one in everybody:
                one.read()
                one.arrive()
            for _ in range(3):
                self.host.step()
            self.host.tick()
            busy = [
                one.id
                for one in everybody
                if one.connection.busy or (one.unread and not one.closing)
            ]
            if not (busy or self.host.node.pending or self.host.soon):
                return
        raise AssertionError(f"the node never finishes; clients that wait: {busy}")

    def run(self, events: int = 400) -> None:
        rng, host = self.rng, self.host
        for _ in range(events):
            while len(present := [one for one in self.visitors if not one.closing]) < 3:
                self.visitors.append(Visitor(host, self.gateway, trusted=rng.random() < 0.3))
            one, dice = rng.choice(present), rng.randrange(100)
            if dice < 15 and not one.ends:
                self._pipeline(one, rng.choice(present))
            elif dice < 17:
                self.settle()  # An idle node takes its next turn at once.
            elif dice < 55:
                one.arrive(rng.choice((40, 3000, 256_000, 256_000)))
            elif dice < 90:
                rng.choice((host.step, host.step, host.run_pass, host.tick))()
            elif dice < 93:
                one.jammed = one.jammed or 0
            elif dice < 96:
                one.read()
            elif dice < 98 and not self.is_gentle:
                one.arrive()
                one.close()
            elif dice < 98:
                if not one.connection.is_ending and not one.is_leaving:
                    one.is_leaving = one.ends = True
                    one.connection.leave()
            elif not one.ends:
                one.ends = True
                if dice == 99:
                    one.send("QUIT")
        self.settle()
        self._check_clients()
        self._check_that_nothing_stays()

    def _pipeline(self, one: Visitor, other: Visitor) -> None:
        rng, lines = self.rng, []
        for _ in range(rng.choice((1, 3, 8))):
            if rng.random() < 0.2:
                lines += ["MULTI", *rng.choices(self.plain, k=rng.randint(1, 3)), "EXEC"]
            else:
                lines += rng.choice([*self.plain, *self.others, "ECHO e{n};"]).split("|")
        for line in lines:
            one.send(
                line.format(me=one.id, other=other.id, n=next(self.numbers), large="x" * 70_000)
            )

    def _check_clients(self) -> None:
        logs = [f"LRANGE log{one.id} 0 -1" for one in self.visitors]
        stored = self.ask("LRANGE jobs 0 -1", "HKEYS done", *logs)
        jobs = _marks("j", b"".join([stored, *(one.got for one in self.visitors)]))
        assert len(jobs) == len(set(jobs)), "a job was doubled"
        for one in self.visitors:
            sent = b"".join(encode(*line.split()) for line in one.sent)
            # A WATCH may let a transaction fail once its client has gone.
            if not (one.closing and "WATCH never" in one.sent):
                self._check_order(one, sent, stored, jobs)
            if self.is_gentle:
                done = {*_marks("d", sent)} & {*_marks("d", stored)}
                silent = [number for number in done if b":777%d\r" % number not in one.got]
                assert not silent, f"client {one.id}: the writes {silent} ran without a reply"

    def _check_order(self, one: Visitor, sent: bytes, stored: bytes, jobs: list[int]) -> None:
        """Replies, writes and messages keep their order. A client that has left may miss the last ones."""
        news = f"m{one.id}-"
        for kind, place in (("e", one.got), ("w", stored), (news, self.witness.got)):
            wanted = _marks(kind, sent)
            found = [number for number in _marks(kind, place) if number in wanted]
            if one.closing:
                wanted = wanted[: len(found)]
            assert found == wanted, f"client {one.id}, {kind}: {found} instead of {wanted}"
        last = 0 if self._may_overtake(one) else max(_marks(news, self.witness.got), default=0)
        lost = {number for number in _marks("j", sent) if number < last} - {*jobs}
        assert not (lost and self.is_gentle), f"client {one.id}: the jobs {lost} were lost"

    def _check_that_nothing_stays(self) -> None:
        for one in (self.witness, *self.visitors):
            one.close()
        self.settle()
        gateway, member = self.gateway, self.host.member
        left = {
            "clients": gateway.clients, "memory": gateway.room.total, "unread": gateway.unread_bytes,
            "monitors": gateway.monitors.clients, "waits": member.waiting.of, "gone": member.waiting._gone,
            "sessions": [one.id for one in self.visitors if not one.connection.session.closed],
            "caches": [one.id for one in self.visitors if one.connection.caching],
            "subscribers": [one.id for one in self.visitors if one.connection.subscriptions],
        }  # fmt: skip
        assert not any(left.values()), f"something stays: {left}"
