"""Real admin ports in front of pure nodes, for tests of the commands.

The nodes' time passes only while somebody waits for them: while a request has no response yet, and while a
command sleeps. The commands read the nodes' clock, too. So a test does the same on every machine.
"""

import asyncio
import threading
import time
from collections.abc import Coroutine
from types import SimpleNamespace
from typing import Any

import pytest
from aiohttp import web
from aiohttp.typedefs import Handler

from quoit.cli import admin_client, cluster_client, job, join, shard, shard_work
from quoit.cli.admin_client import ask
from quoit.cli.cluster_client import entries
from quoit.cli.ports import choose
from quoit.cluster.changes import SetSettings
from quoit.cluster.member import Member
from quoit.cluster.state import Settings
from quoit.gateways.admin import proposing, server
from quoit.node.config import PeerAddress
from quoit.runtime.options import NodeOptions
from tests.unit.node.harness import Cluster

NODES = 5
PATIENCE_S = 120
"""Real time after which something is taken to hang."""


class Driver:
    """What an admin port needs of a node's owner."""

    def __init__(self, member: Member) -> None:
        self.member = member
        self.options = NodeOptions(node=member.config, secret=b"test", data_dir="unused")
        self.connections = SimpleNamespace(why_rejected=lambda name: "")


class Served:
    """Nodes 1 to 5, of which 1 to 3 keep the two shards. A thread serves their admin ports.

    lock     held while nodes work
    admins   node -> address of its admin port
    runners  node -> its admin port, while that is open
    patch    what was replaced in the commands until `stop`
    """

    def __init__(self) -> None:
        self.lock = threading.Lock()
        self.cluster = Cluster(
            NODES, shards=2, founders=(1, 2, 3), consensus="paxos", meta_shard=True
        )
        change = SetSettings(Settings(rebalance=False))
        self.cluster.pass_s(1)
        self.cluster.members[1].cluster.propose(change, lambda outcome: None)
        self.cluster.pass_ms(500, tick_ms=50)
        ports = dict(enumerate(choose(NODES, 0), 1))
        self.admins = {number: f"127.0.0.1:{found[1]}" for number, found in ports.items()}
        self.peers = [
            PeerAddress(number, f"n{number}", "127.0.0.1", peer, resp, admin)
            for number, (resp, admin, peer) in ports.items()
        ]
        for member in self.cluster.members.values():
            for peer in self.peers:
                member.peers.nodes[peer.id] = peer
        self.runners: dict[int, web.AppRunner] = {}
        self.patch = pytest.MonkeyPatch()
        self.loop = asyncio.new_event_loop()
        self.thread = threading.Thread(target=self.loop.run_forever, daemon=True)
        self.thread.start()
        try:
            self._replace_real_time()
            self._in_thread(self._open_ports())
            # Commands learn from any node where the others are, once the cluster's record says so.
            while any(len(entries(ask(one, "/v1/nodes"))) < NODES for one in self.admins.values()):
                self.sleep(0.1)
        except BaseException:
            self.stop()
            raise

    def _replace_real_time(self) -> None:
        clock = SimpleNamespace(**vars(time))
        clock.sleep, clock.monotonic = self.sleep, lambda: self.cluster.clock.us / 1e6
        for module in (cluster_client, job, join, shard, shard_work):
            self.patch.setattr(module, "time", clock)
        self.patch.setattr(proposing, "_LOOK_AGAIN_S", 0)
        self.patch.setattr(proposing, "_PATIENCE_S", PATIENCE_S)
        download = admin_client.download
        self.patch.setattr(
            admin_client,
            "download",
            lambda admin, path, body=None, timeout_s=0: download(admin, path, body, PATIENCE_S),
        )

    def _in_thread(self, work: Coroutine[Any, Any, None]) -> None:
        asyncio.run_coroutine_threadsafe(work, self.loop).result(PATIENCE_S)

    async def _open_ports(self) -> None:
        @web.middleware
        async def passing_time(request: web.Request, handler: Handler) -> web.StreamResponse:
            await request.read()
            response = asyncio.ensure_future(handler(request))
            await asyncio.sleep(0)
            while not response.done():
                self._pass_ms(50)
                await asyncio.sleep(0)
            # A change reaches all nodes before the next request does.
            if request.method == "POST":
                self._pass_ms(100)
            return response.result()

        add_routes = server.add_routes

        def add_with_time(app: web.Application, routes: Any) -> None:
            app.middlewares.append(passing_time)
            add_routes(app, routes)

        with pytest.MonkeyPatch.context() as patch:
            patch.setattr(server, "add_routes", add_with_time)
            for number, member in self.cluster.members.items():
                port = self.peers[number - 1].admin_port
                self.runners[number] = await server.serve_admin(Driver(member), "127.0.0.1", port)

    def _pass_ms(self, milliseconds: int) -> None:
        with self.lock:
            self.cluster.pass_ms(milliseconds, tick_ms=50)

    def sleep(self, seconds: float) -> None:
        """Let the nodes' time pass. A node that was removed closes its port, as its process would."""
        self._pass_ms(round(seconds * 1000))
        for number, member in self.cluster.members.items():
            if member.cluster.removed and number in self.runners:
                self._in_thread(self.runners.pop(number).cleanup())

    def stop(self) -> None:
        self.patch.undo()
        while self.runners:
            self._in_thread(self.runners.popitem()[1].cleanup())
        self.loop.call_soon_threadsafe(self.loop.stop)
        self.thread.join()
        self.loop.close()

    def leader(self, shard: int) -> int:
        with self.lock:
            return self.cluster.leader(shard)

    def voters(self, shard: int) -> set[int]:
        with self.lock:
            leader = self.cluster.members[self.cluster.leader(shard)]
            return set(leader.announcements.members_of(shard).voters)
