"""Measures how much processor time a node needs per command. Three nodes run in one process, without sockets.

    PYTHONPATH=src python benchmarks/bench_node.py [--profile] ["SET depth 1" zadd ...]

Commands enter through RespConnection, as in production. Nodes pass each other encoded frames, and write their
logs to a directory in memory, so syncs cost nothing. The output is the processor time per command of the
leader and of a follower. The commands of load_commands.py run only if you name them.
"""

import argparse
import cProfile
import pstats
import random
import shutil
import tempfile
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any

from load_commands import COMMANDS, collection_commands, prepare
from quoit.cluster.member import Member
from quoit.gateways.resp.connection import RespConnection
from quoit.gateways.resp.gateway import RespGateway, RespSettings
from quoit.node.config import NodeConfig, PeerAddress
from quoit.runtime.disk import RealDisk
from quoit.runtime.seams import RealClock
from quoit.storage.buffered import BufferedEngine
from quoit.storage.engine import RocksEngine
from quoit.storage.log import Log
from quoit.wire.handshake import PROTOCOL

CLIENTS = 64
KEYS = 100_000
now = time.thread_time


class Transport:
    """The transport of a connection. It counts the bytes of replies and discards them."""

    def __init__(self) -> None:
        self.bytes = 0

    def write(self, data: bytes) -> None:
        self.bytes += len(data)

    def get_write_buffer_size(self) -> int:
        return 0

    def get_extra_info(self, name: str) -> None:
        return None


class Host:
    """The part of a driver that connections use."""

    def __init__(self, member: Member) -> None:
        self.member = member
        self.commands = member.commands

    def kick(self) -> None:
        """Do nothing, because `Cluster.settle` runs the turns."""

    def crash(self, error: Exception) -> None:
        raise error


class Cluster:
    """Three nodes. `spent` has the processor time of each in seconds, and `kicked` those that need a turn."""

    def __init__(self, place: Path, consensus: str = "raft") -> None:
        peers = tuple(PeerAddress(number, f"n{number}") for number in (1, 2, 3))
        self.members: dict[int, Member] = {}
        self.spent = dict.fromkeys((1, 2, 3), 0.0)
        self.kicked = {1, 2, 3}
        for number in (1, 2, 3):
            log, recovery = Log.open(RealDisk(str(place / f"{number}/log")))
            engine = BufferedEngine(RocksEngine(str(place / f"{number}/data")), 128 << 20, 64 << 20)
            config = NodeConfig(
                node_id=number, cluster_id="bench", nodes=peers, shards=1, disk_hang_us=1 << 40,
                election_timeout_us=3_000_000, heartbeat_us=600_000, give_back_after_us=1 << 40,
                pending_commands_min=1 << 30, sealed=PROTOCOL, consensus=consensus,
            )  # fmt: skip
            self.members[number] = Member(
                config, RealClock(), random.Random(number), engine, log, recovery, _quiet
            )
        self.nodes = {number: member.node for number, member in self.members.items()}
        for number, node in self.nodes.items():
            for other in self.nodes:
                if other != number:
                    node.on_peer(other, True)
        while not self._is_ready():
            time.sleep(0.01)
            for node in self.nodes.values():
                node.tick()
            self.kicked = {1, 2, 3}
            self.settle()
        self.leader = next(number for number, node in self.nodes.items() if 0 in node.serving)

    def _is_ready(self) -> bool:
        """Whether there is a leader, and the level at which nodes do all that they do in production."""
        has_level = all(member.commands.level == PROTOCOL for member in self.members.values())
        return has_level and any(0 in node.serving for node in self.nodes.values())

    def turn(self, number: int) -> Any:
        begun = now()
        effects = self.nodes[number].end_turn()
        touched = {}
        for session, ticket, reply in effects.replies:
            session.sink.fill(ticket, reply)
            touched[session.id] = session.sink
        for sink in touched.values():
            sink.flush()
        self.spent[number] += now() - begun
        return effects

    def settle(self) -> None:
        """Run the turns that a driver would run, until no node has anything left to do."""
        while self.kicked:
            # The order of `pop` depends on the set's past, and another order can take one more turn.
            number = min(self.kicked)
            self.kicked.remove(number)
            node = self.nodes[number]
            effects = self.turn(number)
            if effects.more:
                self.kicked.add(number)
            for peer, payload in effects.urgent + effects.frames:
                begun = now()
                self.nodes[peer].on_frame(number, payload)
                self.spent[peer] += now() - begun
                self.kicked.add(peer)
            if effects.write is not None:
                node.disk.log.commit(effects.write)
                node.disk.log.note(effects.write)
                begun = now()
                node.on_persisted(effects.write)
                self.spent[number] += now() - begun
                self.kicked.add(number)


def _quiet(event: str, /, **facts: object) -> None:
    """Discard a trace event."""


class Load:
    """Clients that are connected to the leader."""

    def __init__(self, cluster: Cluster) -> None:
        self.cluster = cluster
        self.rng = random.Random(5)
        gateway = RespGateway(RespSettings())
        host: Any = Host(cluster.members[cluster.leader])
        self.connections = [RespConnection(gateway, host, n + 1) for n in range(CLIENTS)]
        for connection in self.connections:
            connection.connection_made(Transport())

    def set(self) -> bytes:
        key = b"k%015d" % self.rng.randrange(KEYS)
        return b"*3\r\n$3\r\nSET\r\n$16\r\n%b\r\n$128\r\n%b%b\r\n" % (key, key, b"x" * 112)

    def get(self) -> bytes:
        return b"*2\r\n$3\r\nGET\r\n$16\r\nk%015d\r\n" % self.rng.randrange(KEYS)

    def fill_collections(self) -> None:
        """Create the collections of load_commands.py."""
        for commands in collection_commands():
            # These commands take long. A turn after each one keeps the leader in contact with its followers.
            for command in commands:
                self.connections[0].data_received(command)
                self.cluster.kicked.add(self.cluster.leader)
                self.cluster.settle()

    def run(
        self, make: Callable[[], bytes], depth: int, cycles: int, clients: int = CLIENTS
    ) -> tuple[float, float]:
        """Return the microseconds per command, in the leader and in one follower."""
        cluster = self.cluster
        spent = cluster.spent
        for number in spent:
            spent[number] = 0.0
        for _ in range(cycles):
            chunks = [b"".join(make() for _ in range(depth)) for _ in range(clients)]
            begun = now()
            for connection, chunk in zip(self.connections, chunks, strict=False):
                connection.data_received(chunk)
            spent[cluster.leader] += now() - begun
            cluster.kicked.add(cluster.leader)
            cluster.settle()
        commands = cycles * depth * clients
        led = spent[cluster.leader]
        return led / commands * 1e6, (sum(spent.values()) - led) / 2 / commands * 1e6


def main() -> None:
    """Run all rows, or those that were named."""
    parser = argparse.ArgumentParser(description="Measure a node's processor time per command.")
    parser.add_argument("rows", nargs="*", help='rows to run, such as "SET depth 16"')
    parser.add_argument(
        "--profile", action="store_true", help="print the functions that take the most time"
    )
    options = parser.parse_args()
    place = Path(tempfile.mkdtemp(dir="/dev/shm" if Path("/dev/shm").is_dir() else None))
    try:
        load = Load(Cluster(place))
        load.run(load.set, 40, 40)
        rows = {
            "SET depth 1": (load.set, 1, 200),
            "SET depth 16": (load.set, 16, 30),
            "SET alone": (load.set, 1, 3000, 1),
            "GET depth 1": (load.get, 1, 800),
            "GET depth 16": (load.get, 16, 60),
        }
        if named := [name for name in options.rows if name in COMMANDS]:
            load.fill_collections()
            rows |= {name: (iter(prepare(name, 200_000)).__next__, 1, 100) for name in named}
        for name in options.rows or rows:
            if options.profile:
                with cProfile.Profile() as profile:
                    load.run(*rows[name])
                pstats.Stats(profile).sort_stats("tottime").print_stats(28)
            leader, follower = min(load.run(*rows[name]) for _ in range(5))
            print(f"{name:14} leader {leader:6.2f} us   follower {follower:6.2f} us")
    finally:
        shutil.rmtree(place)


if __name__ == "__main__":
    main()
