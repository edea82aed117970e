"""What `quoit user` does with misplaced options, and which password it keeps."""

import pytest

from quoit.cli.main import dispatch
from quoit.cli.shared import USAGE
from tests.real.nodes import Cluster, client_at, port_of

pytestmark = [pytest.mark.real, pytest.mark.slow, pytest.mark.usefixtures("patience")]


@pytest.fixture(scope="module")
def node(tmp_path_factory):
    with Cluster(tmp_path_factory.mktemp("users")).started(1) as cluster:
        yield cluster.nodes[0]


@pytest.mark.parametrize(
    "words", ["-- -keys --url={}", "-- -keys --url {}", "+get --ulr={}", "+get {}"]
)
def test_an_option_or_an_address_is_not_sent_as_a_rule(node, capsys, words):
    with client_at(port_of(node)) as db:
        db.execute_command("ACL", "SETUSER", "shop")
    words = words.format(f"redis://:hunter2@{node['resp']}").split()
    code = dispatch(["user", "set", "shop", "--url", f"redis://{node['resp']}", *words])
    said = capsys.readouterr().err
    assert "hunter2" not in said
    assert code == USAGE
    assert "before --" in said
