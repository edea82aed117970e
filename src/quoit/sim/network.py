"""The simulated network: one directed link for each ordered pair of nodes.

A link is the connection on which `sender` writes frames to `receiver`. As with TCP, the frames of one
connection keep their order, and a lost frame delays those behind it. Frames that were on their way when a
connection broke are lost or arrive late, and the receiver refuses them once the next connection is made
(wire/fence.py). Unlike with TCP, messages of the agreement cores may also be repeated, reordered or
delayed for long, and the node must survive that. Forwarded commands may not, because their protocol
relies on the order of the connection.

A connection with much data under way is busy, as in runtime/dialer.py: the sender learns of it, and
urgent frames overtake the others. If even the sender's queue is full, the connection is cut.
"""

from collections.abc import Callable
from typing import Protocol

import msgspec

from quoit.base import limits
from quoit.node.frames import Frame, decode_frame, encode_frame
from quoit.node.services.snapshot_receiving import IncomingSnapshots
from quoit.node.services.snapshots import Snapshots
from quoit.sim.options import Options, stream
from quoit.wire.fence import Fence

__all__ = ["Link", "Network"]

_REPEATABLE = (Snapshots.number, IncomingSnapshots.number)
"""Services whose messages may arrive at any time, any number of times."""
_RETRANSMIT_US = 200_000
"""How long TCP waits before it sends a lost frame again. It waits twice as long after each further loss."""
_RETRANSMIT_MAX_US = 2_000_000
"""If TCP would have to wait longer than this, the connection breaks instead."""
_PATIENCE_US = 1_000_000
"""After all faults have ended, connections break if they need longer than this to send what is waiting."""
_TAIL = 20
"""How many times longer the slowest frames take (see Options.tail_share)."""


class Scheduler(Protocol):
    """The part of the world that the network uses."""

    @property
    def now_us(self) -> int:
        """True virtual time."""
        ...

    def after(self, delay_us: int, call: Callable[..., None], *args: object) -> None:
        """Call `call(*args)` after a delay."""
        ...

    def deliver(self, receiver: int, sender: int, payload: bytes) -> None:
        """Give a frame to the node that receives it."""
        ...

    def link_changed(self, sender: int, receiver: int, connected: bool) -> None:
        """Tell `sender` that its connection to `receiver` was made or lost."""
        ...

    def link_busy(self, sender: int, receiver: int, busy: bool) -> None:
        """Tell `sender` whether its connection to `receiver` is too busy to accept more data."""
        ...

    def link_drained(self, sender: int, receiver: int) -> None:
        """Tell `sender` that its busy connection has carried what waited for it."""
        ...

    def meet(self, sender: int, receiver: int) -> bool:
        """Let `sender` dial `receiver`. Returns whether they are connected now."""
        ...

    def is_up(self, node: int) -> bool:
        """Whether the node's process runs. It may be paused."""
        ...

    def hit(self, kind: str) -> None:
        """Count that a fault of this kind had an effect."""
        ...

    def saw(self, event: str, count: int = 1) -> None:
        """Count an event that runs should cover (see coverage.py)."""
        ...


class Link(msgspec.Struct):
    """The link from `sender` to `receiver`, with its present connection and its faults.

    number           the number of the present connection; frames of older ones are dropped
    connected        whether `sender` believes that it has a connection
    dialing          whether the next attempt to connect is already scheduled
    cuts             the kinds of the faults that cut this link; it works if there are none
    held             the frames that wait until the link is mended, as in TCP's send buffer
    leftovers        number of a broken connection -> how much later than planned its frames still arrive
    under_way        how many bytes were sent on this connection and have not arrived
    busy             whether the sender was told to wait because too many bytes are under way
    ahead            how many bytes of a busy link must arrive until it has turned over;
                     0 until the next frame arrives, as in runtime/dialer.py
    last_arrival_us  when the last frame arrives; later ones must not overtake it
    free_us          when a slow link has finished sending what it was given
    loss             the share of the frames that are lost and sent again
    repeat           the share of the frames whose agreement messages arrive twice
    reorder          the share of the frames whose agreement messages are overtaken by later ones
    bytes_per_s      the speed of a slow link; 0: unlimited
    bytes_max        a longer frame breaks the connection; 0: unlimited
    """

    sender: int
    receiver: int
    number: int = 0
    connected: bool = False
    dialing: bool = False
    cuts: list[str] = []
    held: list[bytes] = []
    leftovers: dict[int, int] = {}
    under_way: int = 0
    busy: bool = False
    ahead: int = 0
    last_arrival_us: int = 0
    free_us: int = 0
    loss: float = 0.0
    repeat: float = 0.0
    reorder: float = 0.0
    hold: float = 0.0
    """The share of the frames whose agreement messages arrive seconds late."""
    delay_us: int = 0
    """The mean of an additional, exponentially distributed delay."""
    leftover: float = 0.0
    """The share of the broken connections whose frames still arrive."""
    leftover_us: int = 400_000
    """How late they arrive at most."""
    straggles: int = 0
    """The agreement messages of this frame, counted from the next one, arrive after the next election; 0: of
    none."""
    bytes_per_s: int = 0
    bytes_max: int = 0


class Network:
    """All links of a cluster.

    links   (sender, receiver) -> link
    fences  receiver -> the fence that decides from which connections it still accepts frames
    frames  the number of frames that were sent
    stragglers  agreement messages that wait for the next election, with their links
    """

    def __init__(self, world: Scheduler, options: Options) -> None:
        self.world = world
        self.rng = stream(options.seed, "network")
        self.latency_us = options.latency_us
        self.jitter_us = options.jitter_us
        self.tail_share = options.tail_share
        self.frames = 0
        self.stragglers: list[tuple[Link, bytes]] = []
        ids = range(1, options.nodes + 1)
        self.links = {(a, b): Link(a, b) for a in ids for b in ids if a != b}
        self.fences = {node: Fence() for node in ids}

    # Frames

    def send(self, sender: int, receiver: int, payload: bytes, *, urgent: bool) -> None:
        """Send a frame, if the nodes are connected. An urgent frame overtakes others on a busy connection."""
        self.frames += 1
        link = self.links[sender, receiver]
        if not link.connected:
            return
        link.under_way += len(payload)
        if link.under_way > limits.PEER_QUEUE_BYTES_MAX:
            self.world.saw("queue_full")
            self.world.after(0, self._break, link, link.number)
            return
        if not link.busy and link.under_way > limits.FRAME_BYTES_SOFT:
            link.busy = True
            self.world.saw("link_busy")
            self.world.link_busy(sender, receiver, True)
        if link.bytes_max and len(payload) > link.bytes_max:
            self.world.hit("small_frames")
            self.world.after(0, self._break, link, link.number)
            return
        if link.cuts:
            for kind in dict.fromkeys(link.cuts):
                self.world.hit(kind)
            link.held.append(payload)
            return
        self._transmit(link, payload, urgent)

    def _transmit(self, link: Link, payload: bytes, urgent: bool) -> None:
        rng = self.rng
        now = self.world.now_us
        size = len(payload)
        delay = self.latency_us + self._random_delay_us(self.jitter_us)
        if self.tail_share and rng.random() < self.tail_share:
            delay *= _TAIL
        if link.delay_us:
            delay += self._random_delay_us(link.delay_us)
            self.world.hit("jitter")
        wait = _RETRANSMIT_US
        while link.loss and rng.random() < link.loss:
            self.world.hit("loss")
            delay += wait
            wait *= 2
            if wait > _RETRANSMIT_MAX_US:
                self.world.after(delay, self._break, link, link.number)
                link.last_arrival_us = max(link.last_arrival_us, now + delay)
                return
        if link.bytes_per_s:
            self.world.hit("slow_link")
            link.free_us = max(link.free_us, now) + len(payload) * 1_000_000 // link.bytes_per_s
            delay += link.free_us - now
        arrival = now + delay
        if link.repeat and rng.random() < link.repeat:
            self._repeat(link, payload, delay)
        if link.straggles:
            link.straggles -= 1
            late = None if link.straggles else _agreement_only(payload)
            if late is not None:
                self.stragglers.append((link, late))
                payload = _without_agreement(payload)
        if link.reorder and rng.random() < link.reorder:
            payload = self._delay_agreement(
                "reorder", link, payload, delay + self._random_delay_us(100_000)
            )
        if link.hold and rng.random() < link.hold:
            after_us = delay + rng.randrange(1_000_000, 6_000_000)
            payload = self._delay_agreement("hold", link, payload, after_us)
        if not (urgent and link.busy):
            arrival = max(arrival, link.last_arrival_us + 1)
            link.last_arrival_us = arrival
        self.world.after(arrival - now, self._arrive, link, link.number, payload, size)

    def elected(self) -> None:
        """A leader was elected. Let the stragglers arrive soon, some of them before the leader is known."""
        stragglers, self.stragglers = self.stragglers, []
        for link, payload in stragglers:
            self.world.hit("straggler")
            self.world.after(self._random_delay_us(50_000), self._arrive, link, -1, payload)

    def tail_us(self) -> int:
        """The mean delay of the slowest frames (Options.tail_share); 0 if there are none."""
        return _TAIL * (self.latency_us + self.jitter_us) if self.tail_share else 0

    def _random_delay_us(self, mean_us: int) -> int:
        return int(self.rng.expovariate(1.0) * mean_us)

    def _delay_agreement(self, kind: str, link: Link, payload: bytes, delay: int) -> bytes:
        """Delay the agreement messages of a frame. They arrive even if the connection breaks.

        Returns the frame without them, because the other parts must keep their place in the connection."""
        late = _agreement_only(payload)
        if late is None:
            return payload
        self.world.hit(kind)
        self.world.after(delay, self._arrive, link, -1, late)
        return _without_agreement(payload)

    def _repeat(self, link: Link, payload: bytes, delay: int) -> None:
        """Deliver the agreement messages of a frame a second time, perhaps seconds later."""
        again = _agreement_only(payload)
        if again is not None:
            self.world.hit("duplicate")
            later = self._random_delay_us(self.rng.choice((2_000, 200_000, 3_000_000)))
            self.world.after(delay + later, self._arrive, link, -1, again)

    def _arrive(self, link: Link, number: int, payload: bytes, size: int = 0) -> None:
        """Deliver a frame, unless its connection is broken.

        `size` is its share of `under_way`. It is 0 for messages that arrive independently of any
        connection."""
        if size and number != link.number:
            if number in link.leftovers:
                self.world.after(link.leftovers[number], self._arrive_late, link, number, payload)
            return
        self.world.deliver(link.receiver, link.sender, payload)
        link.under_way -= size
        if link.busy and link.under_way <= limits.FRAME_BYTES_SOFT // 4:
            link.busy, link.ahead = False, 0
            self.world.link_busy(link.sender, link.receiver, False)
        elif link.busy and size:
            link.ahead = max(0, link.ahead - size) if link.ahead else link.under_way
            if not link.ahead:
                self.world.saw("link_drained")
                self.world.link_drained(link.sender, link.receiver)

    def _arrive_late(self, link: Link, number: int, payload: bytes) -> None:
        """Deliver a frame of a broken connection, unless the receiver has restarted or refuses the frame."""
        if number not in link.leftovers:
            return
        self.world.hit("leftover")
        if self.fences[link.receiver].admits(link.sender, number):
            self.world.saw("late_frames")
            self.world.deliver(link.receiver, link.sender, payload)
        else:
            self.world.saw("late_frames_refused")

    # Connections

    def connect_all(self, node: int) -> None:
        """Let a node that has started and its peers dial one another."""
        for link in self.links.values():
            if link.receiver == node and link.connected:
                # The peer has not noticed that the old process ended. The new one resets the connection.
                self._break(link, link.number)
            elif node in (link.sender, link.receiver):
                self._dial_later(link)
            if link.receiver == node:
                # What was under way went to the old process.
                link.leftovers = {}

    def disconnect_all(self, node: int, *, resets_connections: bool) -> None:
        """Break the connections of a node whose process has ended.

        If its machine still runs and resets the connections, the peers notice at once, otherwise later."""
        for link in self.links.values():
            if link.sender == node:
                self._forget(link)
            elif link.receiver == node:
                link.leftovers = {}
                if resets_connections:
                    self.world.after(200, self._break, link, link.number)
                else:
                    wait = self.rng.randrange(300_000, 1_500_000)
                    self.world.after(wait, self._break, link, link.number)

    def reset(self, link: Link) -> None:
        """Break the connection as the fault `reset`. Frames under way are lost, and the sender notices at
        once."""
        if link.connected:
            self.world.hit("reset")
            self._break(link, link.number)

    def drop(self, link: Link) -> None:
        """Break the connection without counting the fault `reset`."""
        self._break(link, link.number)

    def _forget(self, link: Link) -> None:
        if link.connected and link.leftover and self.rng.random() < link.leftover:
            link.leftovers = {link.number: self.rng.randrange(1, link.leftover_us)}
        link.connected = link.busy = False
        link.number += 1
        link.under_way = link.ahead = 0
        link.held = []

    def _break(self, link: Link, number: int) -> None:
        if link.number != number or not link.connected:
            return
        self._forget(link)
        if self.world.is_up(link.sender):
            self.world.link_changed(link.sender, link.receiver, False)
            self._dial_later(link)

    def _dial_later(self, link: Link) -> None:
        if link.dialing:
            return
        link.dialing = True
        self.world.after(self.rng.randrange(1_000, 100_000), self._dial, link)

    def _dial(self, link: Link) -> None:
        link.dialing = False
        if link.connected or not self.world.is_up(link.sender):
            return
        if link.cuts or not self.world.meet(link.sender, link.receiver):
            self._dial_later(link)
            return
        link.connected = True
        link.number += 1
        self.fences[link.receiver].proven(link.sender, link.number)
        link.last_arrival_us = self.world.now_us
        self.world.link_changed(link.sender, link.receiver, True)

    # Cuts

    def cut(self, sender: int, receiver: int, kind: str = "cut") -> None:
        """Cut the link in this direction. The sender's connection times out if the cut lasts long enough."""
        link = self.links[sender, receiver]
        link.cuts.append(kind)
        if len(link.cuts) == 1:
            wait = self.rng.randrange(400_000, 3_000_000)
            self.world.after(wait, self._time_out, link, link.number)

    def _time_out(self, link: Link, number: int) -> None:
        if link.cuts:
            self._break(link, number)

    def mend(self, sender: int, receiver: int, kind: str = "cut") -> None:
        """End one cut of that kind. If it was the last one, the frames that TCP has held back are sent
        now."""
        link = self.links[sender, receiver]
        if kind not in link.cuts:
            return
        link.cuts.remove(kind)
        if not link.cuts:
            held, link.held = link.held, []
            for payload in held:
                self._transmit(link, payload, False)

    def heal(self) -> None:
        """End all faults of the network."""
        for link in self.links.values():
            link.loss = link.repeat = link.reorder = link.hold = link.leftover = 0.0
            link.delay_us = link.bytes_per_s = link.bytes_max = link.straggles = 0
            while link.cuts:
                self.mend(link.sender, link.receiver, link.cuts[0])
            if link.free_us > self.world.now_us + _PATIENCE_US:
                # Too much is waiting for the slow link, so TCP gives the connection up.
                link.free_us = 0
                self.drop(link)


def _agreement_only(payload: bytes) -> bytes | None:
    """A frame with only those messages that may arrive at any time and any number of times; None if there are
    none."""
    frame = decode_frame(payload)
    services = [envelope for envelope in frame.services if envelope[0] in _REPEATABLE]
    if not frame.core and not services:
        return None
    return encode_frame(Frame(frame.core, services=services, moment=frame.moment))


def _without_agreement(payload: bytes) -> bytes:
    """The frame without the messages that `_agreement_only` returns."""
    frame = decode_frame(payload)
    frame.core = []
    frame.services = [envelope for envelope in frame.services if envelope[0] not in _REPEATABLE]
    return encode_frame(frame)
