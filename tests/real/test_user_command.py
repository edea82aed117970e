"""What `quoit user` does with misplaced options, which password it keeps, and what the audit log shows."""

import json
from pathlib import Path

import pytest

from quoit.cli.main import dispatch
from quoit.cli.shared import NOT_FOUND, USAGE
from tests.known_limits import beyond
from tests.real.nodes import Cluster, client_at, port_of

pytestmark = [pytest.mark.real, pytest.mark.slow, pytest.mark.usefixtures("patience")]


@pytest.fixture(scope="module")
def node(tmp_path_factory):
    with Cluster(tmp_path_factory.mktemp("users")).started(1) as cluster:
        yield cluster.nodes[0]


@pytest.mark.parametrize(
    "words", ["-- -keys --url={}", "-- -keys --url {}", "+get --ulr={}", "+get {}", "+get url={}"]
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


@pytest.mark.parametrize(
    "rules",
    [">a >b <a >a", beyond("a password that the user has already keeps its age", ">a >b >a")],
)
def test_drop_old_keeps_the_password_that_was_set_last(node, rules):
    with client_at(port_of(node)) as db:
        for rule in ("reset", "on", *rules.split()):
            db.execute_command("ACL", "SETUSER", "bank", rule)
        url = f"redis://{node['resp']}"
        assert dispatch(["user", "password", "bank", "--drop-old", "--url", url]) == 0
        # This adds a hash only if the user has lost the password.
        db.execute_command("ACL", "SETUSER", "bank", ">a")
        assert len(db.acl_getuser("bank")["passwords"]) == 1


@pytest.mark.parametrize("name", ["ada", beyond("the line is written before the look-up", "bob")])
def test_the_audit_log_shows_a_removal_only_if_the_user_existed(node, name):
    with client_at(port_of(node)) as db:
        db.execute_command("ACL", "SETUSER", "ada")
    code = dispatch(["user", "rm", name, "--url", f"redis://{node['resp']}"])
    files = Path(node["data"], "audit").glob("audit-*.log")
    lines = [json.loads(line) for file in files for line in file.read_bytes().splitlines()]
    removed = [line["users"] for line in lines if line["what"] == "acl.deluser"]
    assert (code, name in removed) in [(0, True), (NOT_FOUND, False)]
