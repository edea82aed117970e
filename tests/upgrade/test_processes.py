"""Real nodes are upgraded from a released commit one after the other, while a client counts. No count may be
lost or doubled."""

import os
import shutil
import subprocess
import threading
from pathlib import Path

import pytest
import redis

from quoit.wire.handshake import PROTOCOL
from tests.real.nodes import Cluster, client_at, log_of, port_of, sure, until
from tests.upgrade.releases import PROJECT, RELEASED

pytestmark = [
    pytest.mark.real,
    pytest.mark.usefixtures("unused_ports", "patience"),
]


class Mixed(Cluster):
    """old       the `src` folder of the release from which the cluster is upgraded
    releases  the name of a node -> the `src` folder of the release that it runs from its next start
    """

    def __init__(self, directory, release):
        super().__init__(directory)
        self.old = release
        self.releases = dict.fromkeys(["n1", "n2", "n3"], release)

    def command(self, node):
        """The older release does not know the port for clients of Redis Cluster."""
        is_old = self.releases[node["name"]] == self.old
        return super().command(
            {key: node[key] for key in node if key != "cluster"} if is_old else node
        )

    def _wait_for_level(self, deadline):
        """The cluster begins with the older release, which never reaches this level."""

    def _spawn(self, node):
        data = Path(node["data"])
        data.mkdir(parents=True, exist_ok=True)
        environment = {
            name: text for name, text in os.environ.items() if not name.startswith("QUOIT_")
        }
        environment |= {
            "QUOIT_SECRET_FILE": str(self.directory / "secret"),
            "PYTHONPATH": str(self.releases[node["name"]]),
        }
        with open(data / "log.txt", "ab") as log:
            return subprocess.Popen(
                self.command(node), stdin=subprocess.DEVNULL, stdout=log, stderr=log,
                env=environment, start_new_session=True,
            )  # fmt: skip

    def replace(self, name, release):
        """Restart the node with another release, and wait until it serves clients and its peers know it."""
        self.releases[name] = release
        node = self.node(name)
        self.stop(node)
        self.launch(node)
        self.wait_ready()
        self.wait_connected(node)

    def levels(self):
        """By node; None for 6bffdb3."""
        return [status and status.get("level") for status in self.statuses().values()]


class Counter(threading.Thread):
    """Increments a key through all nodes in turn, and counts the replies."""

    def __init__(self, cluster):
        super().__init__()
        self.ports = [port_of(node) for node in cluster.nodes]
        self.counted = self.unknown = 0
        self.ended = threading.Event()

    def run(self):
        turn, client = 0, None
        while not self.ended.wait(0.01):
            try:
                if client is None:
                    port = self.ports[turn % len(self.ports)]
                    client = client_at(port)
                client.incr("count")
                self.counted += 1
            except redis.RedisError as error:
                # A refusal has changed nothing. Everything else may have.
                refused = type(error) is redis.ResponseError and "maybe" not in str(error)
                self.unknown += not refused
                client, turn = None, turn + 1

    def check(self):
        """Count on for a while, stop, and compare the count with the replies."""
        wanted = self.counted + 50
        try:
            until(lambda: self.counted >= wanted, "replies")
        finally:
            self.ended.set()
            self.join()
        value = int(sure(lambda: client_at(self.ports[0]).get("count")))
        assert self.counted <= value <= self.counted + self.unknown


def copied(source, place, name, before, after):
    """A copy of this release in which one text is another."""
    # The compiled modules save each node a second. Another process may be writing one under a longer name.
    shutil.copytree(source, place, ignore=shutil.ignore_patterns("*.pyc.*"))
    text = (place / name).read_text()
    assert text.count(before) == 1
    (place / name).write_text(text.replace(before, after))
    return place


@pytest.fixture(scope="module")
def patient(tmp_path_factory, new):
    """This code as the next release, as in conftest.py."""
    return copied(
        PROJECT / "src", tmp_path_factory.mktemp("patient") / "src", "quoit/wire/handshake.py",
        f"\nPROTOCOL = {PROTOCOL}\n", f"\nPROTOCOL = {new.protocol}\n",
    )  # fmt: skip


@pytest.fixture(scope="module")
def impatient(tmp_path_factory, patient):
    """The same, but the level rises a second after the last upgrade."""
    return copied(
        patient, tmp_path_factory.mktemp("impatient") / "src", "quoit/node/config.py",
        "24 * 3600 * 1_000_000", "1_000_000",
    )  # fmt: skip


@pytest.fixture
def cluster(tmp_path, old_root):
    with Mixed(tmp_path, old_root / "src").started() as found:
        yield found


def check_that_no_node_can_go_back(cluster, old_root, protocol):
    """The older release says clearly that it cannot open a node's directory, and the newer one continues."""
    newer, cluster.releases["n3"] = cluster.releases["n3"], old_root / "src"
    node = cluster.node("n3")
    cluster.stop(node)
    cluster.launch(node)
    until(lambda: not cluster.running(node))
    said = log_of(node)
    assert f"this data directory has format {protocol}" in said
    cluster.replace("n3", newer)


@pytest.mark.slow
@pytest.mark.parametrize(
    "old_commit", [RELEASED[0], pytest.param(RELEASED[-1], marks=pytest.mark.long)], indirect=True
)
def test_an_upgrade_under_writes(cluster, old_root, new, impatient):
    counter = Counter(cluster)
    counter.start()
    try:
        for name in list(cluster.releases):
            cluster.replace(name, impatient)
        until(lambda: cluster.levels() == [new.protocol] * 3)
    finally:
        counter.check()
    check_that_no_node_can_go_back(cluster, old_root, new.protocol)


@pytest.mark.long
def test_an_upgrade_and_the_way_back_under_writes(cluster, old_root, new, patient, impatient):
    counter = Counter(cluster)
    counter.start()
    try:
        for release in (patient, old_root / "src", patient, old_root / "src", impatient):
            for name in list(cluster.releases):
                cluster.replace(name, release)
        until(lambda: cluster.levels() == [new.protocol] * 3)
    finally:
        counter.check()
    check_that_no_node_can_go_back(cluster, old_root, new.protocol)
