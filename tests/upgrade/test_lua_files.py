"""Early builds read their Lua files at their first script, when another release may be installed."""

import pytest

from tests.known_limits import beyond
from tests.upgrade.releases import PROJECT, released


@pytest.mark.long
@pytest.mark.parametrize("commit", ["6bffdb3", "f19666d"])
@pytest.mark.parametrize(
    "source",
    ["return 7", beyond("loadstring needs newer Python code", "return loadstring('return 7')()")],
)
def test_an_early_build_runs_scripts_with_these_lua_files(monkeypatch, commit, source):
    old, files = released(commit), PROJECT / "src/quoit/data/scripts"
    interpreter = old.part("data.scripts.interpreter")
    monkeypatch.setattr(interpreter, "get_data", lambda _, name: (files / name).read_bytes())
    with old.active():
        client = old.harness.Client(old.harness.Cluster(1), 1)
        assert client.ask("EVAL", source, "0") == b":7\r\n"
