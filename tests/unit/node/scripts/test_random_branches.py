"""Scripts that take another branch in each run use only what their transaction has locked."""

import random

import pytest

from quoit.base import limits
from quoit.node.numbering import Claim, Counted
from quoit.shard.batch import find
from tests.unit.node.harness import Client, Cluster
from tests.unit.node.held_letters import key_in
from tests.unit.node.lock_checker import LockChecker

COMMANDS = [
    "GET S", "INCR S", "INCR S", "SET S 1 PX 30", "DEL S L", "MGET S S", "INCR audited", "RPUSH L 1",
    "LPOP L", "LINDEX L 200", "LSET L 150 0", "LMOVE L L LEFT RIGHT", "RENAME L L", "PEXPIRE L 30",
    "COPY L L DB D REPLACE", "MOVE L D", "MOVE S D", "SORT L BY weight* LIMIT 0 3 GET weight*",
    "SORT L BY weight* STORE L", "INCR weight1",
]  # fmt: skip
"""S stands for a string, L for a list, and D for a database."""
ON_ALL_KEYS = [
    "KEYS *a",
    "KEYS none*",
    "KEYS none*",
    "SCAN 0 MATCH s* COUNT 99",
    "DBSIZE",
    "FLUSHDB",
]
LIBRARY = """#!lua name=audit
redis.register_contract{name='audit', keys='audited', callback=function()
  redis.call('INCR', 'weight' .. redis.call('ECHO', math.random(2)))
end}"""


class Workload:
    """Clients on all nodes that use the same few keys in three databases."""

    def __init__(self, seed):
        self.rng = random.Random(seed)
        self.cluster = cluster = Cluster(shards=3)
        home = cluster.nodes[1].commands.router.home
        self.words = {
            "D": ["0", "0", *[str(home.index(shard, 1)) for shard in (0, 1)]],
            "S": [key_in(cluster, shard, "s") for shard in range(3)],
            "L": [f"{{{key_in(cluster, shard)}}}{end}" for shard in (1, 2) for end in "ab"],
        }
        assert Client(cluster, 1).ask("FUNCTION", "LOAD", LIBRARY) == b"$5\r\naudit\r\n"

    def command(self, lines):
        words = self.rng.choice(lines).split()
        return [self.rng.choice(self.words.get(word, [word])) for word in words]

    def call(self, lines):
        return f"note(redis.pcall({', '.join(map(repr, self.command(lines)))})) "

    def script(self):
        rng = self.rng
        source = "local all = {} local function note(one) all[#all + 1] = one return one end "
        if rng.random() < 0.5:
            # The search for this key holds the lock of only one shard.
            source += self.call([f"SELECT {db}" for db in self.words["D"][2:]])
            source += self.call(["KEYS none*"]) + self.call(["GET unnamed"])
        elif rng.random() < 0.6:
            source += self.call(ON_ALL_KEYS) + self.call(["GET S"])
        for _ in range(rng.randint(1, 3)):
            source += self.call(["SELECT D"])
            coins = ["math.random(2)", "math.random(2)", "redis.call('TIME')[2] % 2"]
            condition = f"redis.call('ECHO', {rng.choice(coins)}) == '1'"
            condition = self.call(["GET S"]) if rng.random() < 0.2 else condition
            other = self.call([*COMMANDS, *ON_ALL_KEYS]) if rng.random() < 0.3 else ""
            source += f"if {condition} then {self.call(COMMANDS)} else {other} end "
        name = "EVAL_RO" if rng.random() < 0.1 else "EVAL"
        return [name, source + "return all", *self.command(["0", "1 S", "2 S L", "2 S S"])]

    def send(self):
        """Let a new client send something, and return it."""
        rng = self.rng
        client = Client(self.cluster, rng.randint(1, 3))
        session = client.session
        session.db = int(rng.choice(self.words["D"]))
        kind = rng.choice(["script", "script", "script", "multi", "watch", "plain", "fill"])
        if kind == "watch":
            client.watch(rng.choice(self.words["S"]).encode())
        if rng.random() < 0.3:
            session.numbering = Counted(Claim(b"%d" % rng.getrandbits(50), 1), client.ticket + 1)
        if kind == "script":
            client.send(*self.script())
        elif kind == "plain":
            client.send(*self.command(COMMANDS))
        elif kind == "fill":
            client.send(*self.command(["RPUSH L"]), *rng.choices("012", k=400))
        else:
            lines = [self.command(COMMANDS), self.script(), self.command(COMMANDS)]
            encoded = [[word.encode() for word in line] for line in lines]
            queue = [(session.db, find(args[0]), args) for args in encoded]
            client.ticket += 1
            assert client.node.commands.submit_transaction(session, client.ticket, queue) is None
        return client

    def round(self):
        """Let a few clients overlap while a link is slow. Returns their replies."""
        cluster, clients = self.cluster, []
        for _ in range(4):
            clients.append(self.send())
            for _ in range(self.rng.randrange(12)):
                cluster.clock.us += 1000
                cluster.step()
            cluster.release()
            cluster.slow.add(tuple(self.rng.sample([1, 2, 3], 2)))
        cluster.release()
        for _ in range(3000):
            if all(client.ticket in client.replies for client in clients):
                break
            cluster.clock.us += 1000
            cluster.step()
            for node in cluster.nodes.values():
                node.tick()
        return [client.replies[client.ticket] for client in clients]


@pytest.mark.slow
@pytest.mark.parametrize("seed", [3, 4])
def test_the_last_run_uses_only_locked_keys(monkeypatch, seed):
    monkeypatch.setattr(limits, "WHOLE_BYTES_MAX", 1024)
    checker, workload = LockChecker(monkeypatch), Workload(seed)
    for _ in range(40):
        assert b"internal error" not in b"".join(workload.round())
    assert checker.checked > 40


@pytest.mark.parametrize("parity", [0, 1])
@pytest.mark.parametrize("first", ["'KEYS', 'none*'", "'PING'"])
@pytest.mark.parametrize("then", ["'GET', 'unnamed'", "'KEYS', 'other*'"])
def test_a_script_gets_what_only_its_runs_need_and_never_its_searches(first, then, parity):
    """Within a millisecond, TIME counts up by one, so that runs and searches take turns with the branches."""
    cluster = Cluster(shards=3)
    script = f"""redis.call({first})
        if redis.call('TIME')[2] % 2 == {parity} then redis.call({then}) end
        return redis.call('INCR', KEYS[1])"""
    named = key_in(cluster, 0), key_in(cluster, 1)
    assert Client(cluster, cluster.leader()).ask("EVAL", script, "2", *named) == b":1\r\n"
