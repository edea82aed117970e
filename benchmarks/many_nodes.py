"""Measures large clusters in one process: the test cluster of tests/unit/node, with a node's real settings.

    PYTHONPATH=src:. python benchmarks/many_nodes.py idle [--nodes 100] [--shards 2000] [--profile]
    PYTHONPATH=src:. python benchmarks/many_nodes.py grow [--nodes 30]
    PYTHONPATH=src:. python benchmarks/many_nodes.py set [--shards 256] [--profile]

idle  the share of a core that each node needs
grow  three nodes with one shard become more, all at once: what is copied, and the least that would do
set   the processor time of three nodes for a SET of one client, while their clock stands still

Only the processor time of the nodes' own code counts, without sockets, disks and the garbage collector. All
nodes have one clock, and the frames that reach a node together share a turn.
"""

import argparse
import cProfile
import gc
import pstats
import statistics
import time
from collections import Counter
from collections.abc import Callable
from typing import Any

from tests.unit.node import harness

from quoit.base.slots import META_SHARD
from quoit.cluster.state import ClusterState
from quoit.data.tally import keys_of_databases
from quoit.node.config import NodeConfig

DEFAULTS = NodeConfig(node_id=1, cluster_id="", nodes=())
SETTLE_MS = 7_000
"""Leaders repeat their announcements for five seconds after a change."""
KEYS = 3_000
CALM_MS = 40_000
"""Leaderships go to their preferred nodes some time after the last copy."""
GROW_MS_MAX = 300_000


class Measured(harness.Cluster):
    """Runs only the turns that a driver would run, and checks no invariants.

    spent   node -> its processor time in seconds
    sent    how many frames all nodes have sent
    kicked  the nodes that need a turn
    """

    def __init__(self, size: int, shards: int, **settings: Any) -> None:
        self.spent: Counter[int] = Counter()
        self.sent = 0
        self.kicked: dict[int, None] = {}
        super().__init__(
            size, shards, meta_shard=True, idle_tick_us=DEFAULTS.idle_tick_us,
            give_back_after_us=DEFAULTS.give_back_after_us, **settings,
        )  # fmt: skip

    def timed(self, number: int, step: Callable[..., Any], *args: Any) -> Any:
        """Run a step of a node, and count its processor time."""
        began = time.thread_time()
        result = step(*args)
        self.spent[number] += time.thread_time() - began
        return result

    def turn(self, number: int) -> None:
        effects = self.timed(number, self.nodes[number].end_turn)
        for session, ticket, reply in effects.replies:
            session.sink.fill(ticket, reply)
        for peer, payload in effects.urgent + effects.frames:
            self.frames.append((number, peer, payload))
        if effects.write is not None:
            self.writes[number] = effects.write
            self.persist(number)
        if effects.flush_engine:
            self.flushes[number] = (effects.flush_engine, self.engines[number].begin_flush())
            self.flush(number)
        if effects.more or effects.write or effects.flush_engine:
            self.kicked[number] = None

    def run(self) -> None:
        while self.kicked:
            kicked, self.kicked = self.kicked, {}
            for number in kicked:
                self.turn(number)
            frames, self.frames = self.frames, []
            self.sent += len(frames)
            for source, target, payload in frames:
                self.timed(target, self.nodes[target].on_frame, source, payload)
                self.kicked[target] = None

    def pass_ms(self, milliseconds: int, tick_ms: int = 10) -> None:
        for _ in range(0, milliseconds, tick_ms):
            self.clock.us += tick_ms * 1000
            for number, node in self.nodes.items():
                if self.clock.us >= node.next_tick_us:
                    self.timed(number, node.tick)
                    self.kicked[number] = None
            self.run()

    def write(self, keys: int) -> None:
        """Let a client set so many keys, one after the other, through the first three nodes in turn."""
        clients = [harness.Client(self, number) for number in (1, 2, 3)]
        for key in range(keys):
            client = clients[key % 3]
            ticket = self.timed(client.number, client.send, "SET", f"key:{key}", "x" * 128)
            self.kicked[client.number] = None
            self.run()
            if (reply := client.replies.pop(ticket, None)) != b"+OK\r\n":
                raise ConnectionError(f"a SET got {reply!r}")

    def record(self) -> ClusterState:
        """The newest copy of the cluster's record."""
        copies = (member.cluster.state for member in self.members.values())
        return max(copies, key=lambda state: state.version)


def settled(nodes: int, shards: int, **settings: Any) -> Measured:
    """A cluster whose start is over."""
    cluster = Measured(nodes, shards, **settings)
    cluster.pass_ms(SETTLE_MS)
    cluster.spent.clear()
    cluster.sent = 0
    return cluster


def profile(work: Callable[[], None]) -> None:
    """Print the functions in which `work` spends the most time."""
    with cProfile.Profile() as profiler:
        work()
    pstats.Stats(profiler).sort_stats("cumtime").print_stats(60)


def idle(args: argparse.Namespace) -> None:
    """Print what an idle cluster costs."""
    cluster = settled(args.nodes or 100, args.shards or 2_000)
    cluster.pass_ms(args.seconds * 1000)
    shares = [spent / args.seconds * 100 for spent in cluster.spent.values()]
    print(
        f"median {statistics.median(shares):.2f} % of a core, at most {max(shares):.2f} %, "
        f"{cluster.sent / len(shares) / args.seconds:.0f} frames per second and node"
    )
    if args.profile:
        profile(lambda: cluster.pass_ms(args.seconds * 1000))


def write(args: argparse.Namespace) -> None:
    """Print what a SET costs with one shard and with many. The clusters take turns."""
    clusters = {shards: settled(3, shards) for shards in (1, args.shards or 256)}
    costs: dict[int, list[float]] = {shards: [] for shards in clusters}
    for _ in range(7):
        for shards, cluster in clusters.items():
            cluster.spent.clear()
            cluster.write(600)
            costs[shards].append(cluster.spent.total() / 600)
    for shards, cluster in clusters.items():
        print(f"{shards} shards: {statistics.median(costs[shards]) * 1e6:.0f} us for each SET")
        if args.profile:
            profile(lambda: cluster.write(600))  # noqa: B023


def grow(args: argparse.Namespace) -> None:
    """Print what is copied when a cluster grows."""
    first, new = (1, 2, 3), tuple(range(4, (args.nodes or 30) + 1))
    cluster = settled(len(first + new), args.shards or 1, founders=first, absent=new)
    cluster.write(KEYS)
    copies: list[int] = []

    def count(event: str, /, **facts: Any) -> None:
        if event == "replica_begins" and facts["shard"] != META_SHARD:
            copies.append(keys_in(cluster, facts["shard"]))

    for number in new:
        cluster.start(number)
    for node in cluster.nodes.values():
        node.shards.trace = count
    passed_ms = calm_ms = 0
    while calm_ms < CALM_MS and passed_ms < GROW_MS_MAX:
        cluster.pass_ms(100)
        passed_ms += 100
        record = cluster.record()
        is_calm = len(record.nodes) == cluster.size and not (record.running() or record.splits)
        calm_ms = calm_ms + 100 if is_calm else 0
    held = [shard for number in new for shard in cluster.nodes[number].replicas]
    least = [keys_in(cluster, shard) for shard in held if shard != META_SHARD]
    leaders = sum(any(s != META_SHARD for s in node.serving) for node in cluster.nodes.values())
    print(
        f"{(passed_ms - calm_ms) / 1000:.1f} s{'' if calm_ms else ', not finished'}: "
        f"{len(record.shards)} shards, {leaders} of {cluster.size} nodes lead; "
        f"{len(copies)} copies (least {len(least)}) with {sum(copies):,} keys (least {sum(least):,})"
    )


def keys_in(cluster: Measured, shard: int) -> int:
    """The number of keys in a shard, according to its newest replica."""
    states = [
        node.replicas[shard].state for node in cluster.nodes.values() if shard in node.replicas
    ]
    newest = max(states, key=lambda state: state.applied_index)
    return sum(keys_of_databases(newest.counts).values())


def main() -> None:
    """Run the measurement that was named."""
    measurements = {"idle": idle, "grow": grow, "set": write}
    parser = argparse.ArgumentParser(description="Measure large clusters in one process.")
    parser.add_argument("measurement", choices=measurements)
    parser.add_argument("--nodes", type=int)
    parser.add_argument("--shards", type=int)
    parser.add_argument("--seconds", type=int, default=4, help="of the nodes' clock, for `idle`")
    parser.add_argument("--profile", action="store_true")
    args = parser.parse_args()
    gc.disable()
    measurements[args.measurement](args)


if __name__ == "__main__":
    main()
