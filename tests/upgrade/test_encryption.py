"""Nodes of two releases talk to each other with TLS, and programs keep the certificates that they have."""

import os
import subprocess
import sys

import pytest

from tests.real.nodes import PATIENCE_S, client_at, port_of, sure, until
from tests.upgrade.releases import PROJECT, RELEASED
from tests.upgrade.test_processes import Mixed

pytestmark = [
    pytest.mark.real,
    pytest.mark.usefixtures("unused_ports", "patience"),
]

FIRST_WITH_TLS = "aa8a51ee"


class Encrypted(Mixed):
    """A cluster whose nodes have TLS, although they listen on a loopback address."""

    def command(self, node):
        return [*super().command(node), "--tls-names", "localhost"]

    def run_older(self, *words):
        """The output of the older release's `quoit` command."""
        environment = {"PATH": os.environ["PATH"], "PYTHONPATH": str(self.old)}
        command = [sys.executable, "-m", "quoit", *words, "--admin", self.node("n1")["admin"]]
        done = subprocess.run(
            command, env=environment, capture_output=True, text=True, timeout=PATIENCE_S
        )
        assert done.returncode == 0, done.stderr
        return done.stdout


def wait_for(cluster, node, field, value):
    """Wait until the node's status of TLS has this value."""
    until(lambda: (found := cluster.status(node)) and found["tls"][field] == value, field)


@pytest.mark.long
@pytest.mark.parametrize("old_commit", [FIRST_WITH_TLS, RELEASED[-1]], indirect=True)
def test_a_cluster_that_needs_tls_is_upgraded_and_goes_back(tmp_path, old_root):
    with Encrypted(tmp_path, old_root / "src").started(consensus="paxos") as cluster:
        secret = str(tmp_path / "secret")
        (tmp_path / "ca.pem").write_text(cluster.run_older("cert", "ca"))
        own = cluster.run_older("cert", "client", "default", "--secret-file", secret)
        (tmp_path / "own.pem").write_text(own)
        sure(lambda: cluster.run_older("settings", "plain", "off"), (AssertionError,))
        tls = {"ssl_ca_certs": str(tmp_path / "ca.pem"), "ssl_certfile": str(tmp_path / "own.pem")}
        for release in (PROJECT / "src", old_root / "src"):
            for name in list(cluster.releases):
                cluster.replace(name, release)
                for node in cluster.nodes:
                    with client_at(port_of(node), ssl=True, ssl_check_hostname=True, **tls) as db:
                        sure(lambda db=db, node=node: db.set("last", node["name"]))
                        assert sure(lambda db=db: db.get("last")) == node["name"].encode()
                    wait_for(cluster, node, "plain", False)


class Encrypting(Mixed):
    """A cluster whose older release has no TLS."""

    def command(self, node):
        is_old = self.releases[node["name"]] == self.old
        return super().command(node) + ([] if is_old else ["--tls-names", "localhost"])


@pytest.mark.long
@pytest.mark.parametrize("old_commit", [RELEASED[0]], indirect=True)
def test_nodes_begin_to_use_tls_with_each_other_during_an_upgrade(tmp_path, old_root):
    with Encrypting(tmp_path, old_root / "src").started() as cluster:
        for name, plain_peers in (("n1", ["n2", "n3"]), ("n2", ["n3"]), ("n3", [])):
            cluster.replace(name, PROJECT / "src")
            wait_for(cluster, cluster.node(name), "plain_peers", plain_peers)
        cluster.replace("n1", old_root / "src")
        with client_at(port_of(cluster.node("n1"))) as db:
            assert sure(lambda: db.set("back", 1))
