"""Faults of the network: links that are cut, and links that delay, lose, repeat or reorder frames."""

import random

from quoit.sim.faults.context import Context
from quoit.sim.machine import Machine
from quoit.sim.network import Link

__all__ = [
    "bridge", "chase", "doze", "duplicate", "hold", "jitter", "late_replies", "leftover", "loss", "oneway",
    "pair", "reorder", "reset", "slow_link", "small_frames", "split", "straggler", "swizzle",
]  # fmt: skip


# Links that are cut


def split(context: Context, rng: random.Random) -> None:
    """The nodes are split into two sides."""
    nodes = context.nodes()
    if len(nodes) < 2:
        return
    rng.shuffle(nodes)
    at = rng.randrange(1, len(nodes))
    if rng.random() < 0.5:
        alone = context.pick(rng).id
        nodes.remove(alone)
        nodes.insert(0, alone)
        at = 1
    _cut(context, "split", _between(nodes[:at], nodes[at:]), context.length_us(rng))


def oneway(context: Context, rng: random.Random) -> None:
    """One direction is cut, between a node and one or all of the others."""
    nodes = context.nodes()
    if len(nodes) < 2:
        return
    one = context.pick(rng).id
    others = [node for node in nodes if node != one]
    if rng.random() < 0.5:
        others = [rng.choice(others)]
    if rng.random() < 0.5:
        links = [(one, other) for other in others]
    else:
        links = [(other, one) for other in others]
    _cut(context, "oneway", links, context.length_us(rng))


def pair(context: Context, rng: random.Random) -> None:
    """Two nodes cannot talk to each other, but to all others."""
    nodes = context.nodes()
    if len(nodes) >= 2:
        left, right = rng.sample(nodes, 2)
        _cut(context, "pair", _between([left], [right]), context.length_us(rng))


def bridge(context: Context, rng: random.Random) -> None:
    """One node connects two halves that cannot talk to each other, or the nodes form a chain."""
    nodes = context.nodes()
    if len(nodes) < 3:
        return
    rng.shuffle(nodes)
    middle = len(nodes) // 2
    if rng.random() < 0.5:
        links = _between(nodes[:middle], nodes[middle + 1 :])
    else:
        links = [
            (nodes[a], nodes[b])
            for a in range(len(nodes))
            for b in range(len(nodes))
            if abs(a - b) > 1
        ]
    _cut(context, "bridge", links, context.length_us(rng))


def swizzle(context: Context, rng: random.Random) -> None:
    """Links are cut one by one, and come back in another order."""
    links = list(context.world.network.links)
    rng.shuffle(links)

    def cut(link: tuple[int, int], length_us: int) -> None:
        if not context.stopped:
            _cut(context, "swizzle", [link], length_us)

    for link in links[: len(links) * 2 // 3]:
        begin = context.delay_us(rng, context.options.fault_length_us // 2)
        context.world.after(begin, cut, link, context.length_us(rng))


def chase(context: Context, rng: random.Random) -> None:
    """The newest leader is cut off, and then the one that follows it, several times."""
    _chase(context, rng, rng.randrange(2, 5), [])


def _chase(context: Context, rng: random.Random, times: int, cut: list[tuple[int, int]]) -> None:
    """Cut off the newest leader and mend the links that were cut for the one before it."""
    network = context.world.network
    if context.stopped:
        return
    leader = context.newest_leader()
    links = []
    if times and leader:
        links = _between([leader], [node for node in context.nodes() if node != leader])
        for sender, receiver in links:
            network.cut(sender, receiver, "chase")
    for sender, receiver in cut:
        network.mend(sender, receiver, "chase")
    if links:
        delay = rng.randrange(400_000, 1_200_000)
        context.world.after(delay, _chase, context, rng, times - 1, links)


def doze(context: Context, rng: random.Random) -> None:
    """A leader stands still with writes in flight, and goes on before it hears of its successor.

    After a mere pause, it would learn of the election in the same turn in which it gets its clients'
    commands. So it is deaf from a moment before the pause until a moment after it."""
    machine = _data_leader(context, rng)
    if machine is None:
        return
    timeout_us = context.options.election_timeout_us
    before_us, after_us = rng.randrange(timeout_us // 2), rng.randrange(timeout_us // 2)
    pause_us = rng.randrange(2 * timeout_us, 3 * timeout_us)
    links = [(node, machine.id) for node in context.nodes() if node != machine.id]
    _cut(context, "doze", links, before_us + pause_us + after_us)

    def pause() -> None:
        if not context.stopped and not machine.paused:
            machine.pause("doze")
            context.end_after(pause_us, machine.resume)

    context.world.after(before_us, pause)


def late_replies(context: Context, rng: random.Random) -> None:
    """A leader hands over while its frames to one node are held up. That node hears of the next leader before
    it gets the last replies of the old one."""
    machine = _data_leader(context, rng)
    if machine is None or len(context.nodes()) < 2:
        return
    other = rng.choice([node for node in context.nodes() if node != machine.id])
    timeout_us = context.options.election_timeout_us
    _cut(context, "late_replies", [(machine.id, other)], rng.randrange(timeout_us, 2 * timeout_us))
    context.end_after(rng.randrange(timeout_us), lambda: machine.post(machine.hand_over))


def _data_leader(context: Context, rng: random.Random) -> Machine | None:
    """A random machine that is not paused and leads a shard with clients' data, if there is one."""
    shards = context.world.shards()
    leaders = [
        machine
        for machine in context.world.machines.values()
        if machine.node is not None and not machine.paused
        if any(shard in machine.node.serving for shard in shards)
    ]
    return rng.choice(leaders) if leaders else None


def _between(left: list[int], right: list[int]) -> list[tuple[int, int]]:
    """All links between the two sides, in both directions."""
    return [(a, b) for a in left for b in right] + [(b, a) for a in left for b in right]


def _cut(context: Context, kind: str, links: list[tuple[int, int]], length_us: int) -> None:
    network = context.world.network
    shown = ",".join(f"{sender}>{receiver}" for sender, receiver in links)
    context.world.note(0, "cut", links=shown, seconds=length_us / 1e6)
    for sender, receiver in links:
        network.cut(sender, receiver, kind)

    def end() -> None:
        for sender, receiver in links:
            network.mend(sender, receiver, kind)

    context.end_after(length_us, end)


# How links treat frames


def loss(context: Context, rng: random.Random) -> None:
    """Frames are lost and sent again, while all behind them wait."""
    _set_links(context, rng, "loss", rng.choice((0.01, 0.05, 0.2, 0.5)))


def jitter(context: Context, rng: random.Random) -> None:
    """Frames take long, and not equally long."""
    # Some delays are close to the election time-out, so that time-outs and answers race.
    _set_links(context, rng, "delay_us", rng.choice((5_000, 50_000, 200_000, 400_000)))


def reorder(context: Context, rng: random.Random) -> None:
    """Messages overtake one another."""
    _set_links(context, rng, "reorder", rng.choice((0.1, 0.4)))


def hold(context: Context, rng: random.Random) -> None:
    """Messages arrive seconds late."""
    _set_links(context, rng, "hold", rng.choice((0.02, 0.1)))


def duplicate(context: Context, rng: random.Random) -> None:
    """Messages arrive twice, some of them much later."""
    _set_links(context, rng, "repeat", rng.choice((0.05, 0.3)))


def slow_link(context: Context, rng: random.Random) -> None:
    """Links carry few bytes per second."""
    _set_links(context, rng, "bytes_per_s", rng.choice((5_000, 20_000, 100_000)))


def small_frames(context: Context, rng: random.Random) -> None:
    """Large frames break their connections."""
    _set_links(context, rng, "bytes_max", rng.choice((60, 150, 400)))


def reset(context: Context, rng: random.Random) -> None:
    """Connections break."""
    for link in _some_links(context, rng):
        context.world.network.reset(link)


def leftover(context: Context, rng: random.Random) -> None:
    """Connections break, and the frames that were under way arrive late."""
    links = _some_links(context, rng)
    for link in links:
        link.leftover, link.delay_us = 0.8, 20_000

    def end() -> None:
        for link in links:
            link.leftover, link.delay_us = 0.0, 0

    def reset_all() -> None:
        for link in links:
            if link.leftover:
                context.world.network.reset(link)

    for _ in range(rng.randrange(2, 6)):
        context.world.after(context.delay_us(rng, 300_000), reset_all)
    context.end_after(1_000_000, end)


def straggler(context: Context, rng: random.Random) -> None:
    """Single messages arrive after the next election.

    Either agreement messages are held back, or a connection breaks and its last frames arrive long before the
    next connection is made."""
    if rng.random() < 0.5:
        for link in _some_links(context, rng):
            link.straggles = rng.randrange(1, 20)
        return
    others = [node for node in context.nodes() if node != context.newest_leader()]
    if not context.newest_leader() or not others:
        return
    link = context.world.network.links[context.newest_leader(), rng.choice(others)]
    link.leftover, link.delay_us = 1.0, 20_000
    link.leftover_us = 4 * context.options.election_timeout_us

    def cut() -> None:
        context.world.network.drop(link)
        link.leftover = link.delay_us = 0
        _cut(context, "straggler", [(link.sender, link.receiver)], 2 * link.leftover_us)

    context.world.after(20_000, cut)


def _some_links(context: Context, rng: random.Random) -> list[Link]:
    links = list(context.world.network.links.values())
    if not links or rng.random() < 0.5:
        return links
    return rng.sample(links, rng.randrange(1, len(links) + 1))


def _set_links(context: Context, rng: random.Random, field: str, value: float | int) -> None:
    """Set a field of some links for a while."""
    links = _some_links(context, rng)
    shown = ",".join(f"{link.sender}>{link.receiver}" for link in links)
    context.world.note(0, "links", **{field: value}, links=shown)
    for link in links:
        setattr(link, field, value)

    def end() -> None:
        for link in links:
            setattr(link, field, 0)

    context.end_after(context.length_us(rng), end)
