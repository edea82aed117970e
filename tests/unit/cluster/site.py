"""A cluster of pure nodes whose clients write all the time, and an operator who gives the commands of the
how-to pages. The commands go through the handlers of the admin port."""

import asyncio
import itertools
import json
from unittest.mock import patch

import msgspec

from quoit.cli.status import sentence
from quoit.cluster.changes import Join
from quoit.cluster.state import NodeRecord
from quoit.gateways.admin import proposing
from quoit.gateways.admin.health import leaderless, losses
from quoit.gateways.admin.nodes import NodeRoutes
from quoit.gateways.admin.shards import ShardRoutes
from quoit.sim.checkers.homes import Home, check_homes
from tests.unit.node.harness import Client, Cluster

LISTS = 12
TICK_US = 80_000


class Refused(Exception):
    """The admin port refused a command. The text is its message."""


class NotYet(Refused):
    """The commands repeat a request that is refused in this way."""


class Request:
    """What the handlers read of an HTTP request."""

    content_type = "application/json"
    headers = {}
    query = {}
    remote = "127.0.0.1"

    def __init__(self, body, **match_info):
        self.body = json.dumps(body).encode()
        self.match_info = match_info

    async def read(self):
        return self.body

    def get(self, key):
        return None


class Writer:
    """Appends numbers to lists, each one once, through all nodes in turn.

    open     (client, ticket, number, list) for the writes without a reply
    written  number -> the list, for acknowledged writes
    refused  the numbers of which the reply says that nothing was changed
    """

    def __init__(self, cluster):
        self.cluster = cluster
        self.clients = {}
        self.numbers = itertools.count()
        self.open = []
        self.written = {}
        self.refused = []

    def write(self):
        number = next(self.numbers)
        nodes = sorted(self.cluster.nodes)
        node = nodes[number % len(nodes)]
        client = self.clients.get(node)
        if client is None or client not in self.cluster.clients:
            client = self.clients[node] = Client(self.cluster, node)
        name = f"list{number % LISTS}"
        self.open.append((client, client.send("RPUSH", name, str(number)), number, name))

    def collect(self):
        still = []
        for client, ticket, number, name in self.open:
            reply = client.replies.pop(ticket, None)
            if reply is None:
                still.append((client, ticket, number, name))
            elif reply.startswith(b":"):
                self.written[number] = name
            elif b"nothing was changed" in reply:
                self.refused.append(number)
        self.open = still


class Site:
    """The cluster, its writer and its operator.

    cluster  the nodes; those in `absent` are machines that the operator may add later
    """

    def __init__(self, size=4, founders=(1, 2, 3), shards=2, **settings):
        absent = tuple(number for number in range(1, size + 1) if number not in founders)
        self.cluster = Cluster(
            size, shards=shards, absent=absent, founders=founders, meta_shard=True,
            give_back_after_us=500_000, **settings,
        )  # fmt: skip
        self.writer = Writer(self.cluster)
        self.until(lambda: self.state.nodes)

    @property
    def state(self):
        """The newest copy of the cluster's record."""
        copies = [member.cluster.state for member in self.cluster.members.values()]
        return max(copies, key=lambda state: state.version)

    # Time

    def tick(self):
        self.writer.write()
        self.cluster.clock.us += TICK_US
        for node in list(self.cluster.nodes.values()):
            node.tick()
        self.cluster.run()
        self.writer.collect()
        for number, member in list(self.cluster.members.items()):
            if member.cluster.removed:  # Its process stops by itself.
                self.cluster.stop(number)

    def wait(self, seconds):
        for _ in range(round(seconds * 1e6 / TICK_US)):
            self.tick()

    def until(self, true, seconds=120):
        for _ in range(round(seconds * 1e6 / TICK_US)):
            if true():
                return
            self.tick()
        raise AssertionError(self.unrest() or "every replica is where it belongs")

    # The operator

    def command(self, action, node, at=0, **body):
        """`quoit node ACTION NODE`, asked of the node `at`."""
        return self._ask(NodeRoutes, "change", at, Request(body, node=node, action=action))

    def insist(self, action, node, at=0):
        """The same, right after another command: repeated for as long as `quoit node` would do it."""
        for _ in range(15):
            try:
                return self.command(action, node, at)
            except NotYet:
                self.wait(1)
        raise AssertionError(f"{action} {node} is never possible")

    def settings(self, **values):
        """`quoit settings NAME VALUE`."""
        return self._ask(NodeRoutes, "set_settings", 0, Request(values))

    def reasons(self):
        """What `quoit job wait` says that the cluster waits for."""
        leader = next(one for one in self.cluster.members.values() if one.cluster.leads)
        return leader.rebalancer.why

    def may_stop(self, number):
        """`/healthz/cluster?maintenance=NODE`."""
        status = self.cluster.members[min(self.cluster.members)].status()
        return not leaderless(status) and not losses(status, number)

    def all_well(self):
        """`quoit status --check`, asked of each node."""
        seen = [msgspec.to_builtins(one.status()) for one in self.cluster.members.values()]
        return all(sentence(status)[0] for status in seen)

    def operate(self, kind, shard, node, source=0):
        """`quoit shard move SHARD SOURCE NODE` and the like, until the operation has ended."""
        wanted = {"kind": kind, "node": node, "source": source}
        while True:
            self.until(lambda: any(shard in one.serving for one in self.cluster.nodes.values()))
            leader = self.cluster.leader(shard)
            self._ask(ShardRoutes, "begin", leader, Request(wanted, shard=shard))
            operation = self.cluster.members[leader].membership.operations[shard]
            self.until(lambda operation=operation: operation.state != "running")
            if operation.state == "done":
                return
            assert operation.state in ("interrupted", "handed-over"), operation.reason
            self.wait(1)  # The new leader does the rest.
            if node in self.members_of(shard) and source not in self.members_of(shard):
                return

    def members_of(self, shard):
        """The nodes with a replica of the shard, as its leader knows them."""
        self.until(lambda: any(shard in one.serving for one in self.cluster.nodes.values()))
        return self.cluster.nodes[self.cluster.leader(shard)].replicas[shard].core.members.everyone

    def _ask(self, routes, handler, at, request):
        self.member = self.cluster.members[at or min(self.cluster.members)]

        async def answer():
            task = asyncio.ensure_future(getattr(routes(self), handler)(request))
            while not task.done():
                self.tick()
                await asyncio.sleep(0)
            return task.result()

        # The nodes' time passes only in `tick`, however much real time that takes.
        with patch.multiple(proposing, _LOOK_AGAIN_S=0, _PATIENCE_S=120):
            response = asyncio.run(answer())
        found = json.loads(response.body)
        if response.status >= 400:
            kind = NotYet if response.status == 503 else Refused
            raise kind(found["error"]["message"])
        return found

    def join(self, number):
        """`quoit serve --join`, on a new machine."""
        outcomes = []
        member = self.cluster.members[min(self.cluster.members)]
        member.cluster.propose(
            Join(NodeRecord(id=number, name=f"n{number}", peer_port=number)), outcomes.append
        )
        self.until(lambda: outcomes)
        assert outcomes == [""]
        self.cluster.start(number)

    # The end

    def unrest(self):
        """What is still wrong with the shards, or ""."""
        homes = {}
        for number, member in self.cluster.members.items():
            node = member.node
            homes[number] = Home(
                leads={shard: one.core.members.everyone for shard, one in node.serving.items()},
                keeps=list(node.replicas),
                dead=member.liveness.dead(),
                ranges=node.commands.router.ranges(),
                why=list(member.rebalancer.why) if member.cluster.leads else [],
            )
        return check_homes(self.state, homes)

    def check_whole(self):
        """Wait until every shard is whole and the cluster has nothing left to do. Then read everything
        through every node: each acknowledged write is there once, and no refused one."""
        self.until(lambda: not self.unrest())
        self.wait(6)
        self.until(lambda: not self.unrest())
        writer = self.writer
        assert len(writer.written) > 50
        for node in self.cluster.nodes:
            client = Client(self.cluster, node)
            found = {}
            for name in range(LISTS):
                reply = client.ask("LRANGE", f"list{name}", "0", "-1")
                assert reply.startswith(b"*"), (node, reply)
                for number in reply.split(b"\r\n")[2::2]:
                    assert int(number) not in found, f"{number} is there twice"
                    found[int(number)] = f"list{name}"
            assert writer.written.items() <= found.items()
            assert not found.keys() & set(writer.refused)
