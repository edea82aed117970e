"""The documented recipes leave a master that falls silent (docs/reference/compatibility.md)."""

import re
import sys
from contextlib import closing, suppress
from pathlib import Path
from threading import Thread
from types import ModuleType

import pytest
import redis

import quoit
from tests.client.fake import SILENCE, FakeNode
from tests.known_limits import beyond
from tests.unit.gateways.harness import encode

pytestmark = [
    pytest.mark.long,
    pytest.mark.skipif(sys.platform != "linux", reason="only Linux can drop the packets"),
]

PATIENCE_S = 30
OTHER = b"$5\r\nother\r\n"


def printed(page, pattern):
    (recipe,) = re.findall(pattern, (Path(__file__).parents[2] / "docs" / page).read_text())
    return recipe


class Sentinel(FakeNode):
    """Describes `master` in the protocol that its clients have chosen."""

    def _answer(self, client, command):
        if command[0] == b"SENTINEL":
            is_map = [b"HELLO", b"3"] in self.greetings
            self.answers.append(
                b"*1\r\n" + self.master.replace(b"*10", b"%5" if is_map else b"*10")
            )
        return super()._answer(client, command)


class Nodes:
    """Two fake masters, and a sentinel that names the first one until that fails."""

    def __init__(self):
        self.first, self.second, self.sentinel = FakeNode(), FakeNode(*[OTHER] * 9), Sentinel()
        self.name(self.first)

    def name(self, master):
        facts = f"name quoit ip 127.0.0.1 port {master.port} flags master num-other-sentinels 2"
        self.sentinel.master = encode(*facts.split())

    def is_left_by(self, client, fault):
        """Whether a program that repeats a failed read reaches the second master."""
        replies = []

        def read():
            for _ in range(2):
                with suppress(redis.ConnectionError, redis.TimeoutError):
                    replies.append(client.get("a"))

        client.set("a", 1)
        if fault == "freeze":
            self.first.answers.extend([SILENCE] * 99)
        else:
            self.first.lose_power()
        self.name(self.second)
        reader = Thread(target=read, daemon=True)
        reader.start()
        reader.join(PATIENCE_S)
        return b"other" in replies

    def close(self):
        for node in self.first, self.second, self.sentinel:
            node.close()


@pytest.fixture
def nodes():
    with closing(Nodes()) as made:
        yield made


def test_the_recipe_for_sentinel_leaves_a_dead_machine(nodes):
    recipe = printed("how-to/connect-redis-clients.md", r"`Sentinel\(\[[^]]*\]([^`]*)`")
    client = eval(f"redis.Sentinel([('127.0.0.1', {nodes.sentinel.port})]{recipe}")
    assert nodes.is_left_by(client, "power cut")


def test_the_recipe_for_rq_leaves_a_dead_machine_despite_the_time_out_of_its_worker(nodes):
    url = printed("reference/compatibility.md", r'connect\("(.*)"\)\nWorker')
    url = re.sub(r"//[^/]*", f"//{nodes.first.address},{nodes.second.address}", url)
    with quoit.connect(url) as client:
        client.connection_pool.connection_kwargs["socket_timeout"] = 415
        assert nodes.is_left_by(client, "power cut")


@pytest.mark.parametrize(
    ("part", "fault"),
    [
        ("broker", "power cut"),
        ("backend", "power cut"),
        beyond("Celery stays with a frozen node", "broker", "freeze"),
    ],
)
def test_the_recipe_for_celery_leaves_a_silent_master(nodes, monkeypatch, part, fault):
    pytest.importorskip("celery")
    recipe = printed("reference/compatibility.md", r"```python\n([^`]*app = Celery[^`]*)```")
    module = ModuleType("recipe")
    monkeypatch.setitem(sys.modules, "recipe", module)
    exec(re.sub(r'"sentinel://.*"', f'"sentinel://{nodes.sentinel.address}"', recipe), vars(module))
    owner = module.app.backend if part == "backend" else module.app.connection().default_channel
    assert nodes.is_left_by(owner.client, fault)
