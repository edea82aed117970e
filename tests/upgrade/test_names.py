"""Older builds forget a node's name. docs/how-to/upgrade.md states this limit."""

import pytest

from tests.real.nodes import until
from tests.upgrade.releases import PROJECT, unpack
from tests.upgrade.test_processes import Mixed

pytestmark = [
    pytest.mark.real,
    pytest.mark.long,
    pytest.mark.usefixtures("unused_ports", "patience"),
]


class Named(Mixed):
    """A cluster of one node, which starts with `given` as its name."""

    given = "db"

    def command(self, node):
        return [*super().command(node), "--name", self.given, "--hold-level"]


def test_a_name_that_an_older_build_has_forgotten_must_be_given_once_more(tmp_path):
    old, new = unpack("0b317f5d") / "src", PROJECT / "src"
    starts = [(new, "", "db"), (old, "", "n1"), (new, "", "n1"), (new, "db", "db"), (new, "", "db")]
    with Named(tmp_path, old).started(nodes=1) as cluster:
        for release, given, shown in starts:
            cluster.given = given
            cluster.replace("n1", release)
            assert until(lambda: cluster.status(cluster.node("n1")))["node_name"] == shown
