"""Early builds read their Lua files at their first script, when another release may be installed."""

import pytest

from tests.known_limits import beyond
from tests.upgrade.releases import PROJECT, released

_NEEDS_MORE = "the Lua files need newer Python code"
_PCALL = "return select(2, pcall(error, 7, 0))"
_RIGHTS = "return redis.acl_check_cmd('get', 'a') and 7"
_LOADSTRING = "return loadstring('return 7')()"


@pytest.mark.long
@pytest.mark.parametrize(
    ("commit", "source"),
    [
        ("6bffdb3", "return 7"),
        beyond(_NEEDS_MORE, "7a255f2", _PCALL),
        ("f19666d", _PCALL),
        beyond(_NEEDS_MORE, "f19666d", _RIGHTS),
        ("aa8a51ee", _RIGHTS),
        beyond(_NEEDS_MORE, "aa8a51ee", _LOADSTRING),
        ("a827ee8f", _LOADSTRING),
        ("5f16cbb7", _LOADSTRING),  # This is the last build that reads them so late.
    ],
)
def test_an_early_build_runs_scripts_with_these_lua_files(monkeypatch, commit, source):
    old, files = released(commit), PROJECT / "src/quoit/data/scripts"
    interpreter = old.part("data.scripts.interpreter")
    monkeypatch.setattr(interpreter, "get_data", lambda _, name: (files / name).read_bytes())
    with old.active():
        client = old.harness.Client(old.harness.Cluster(1), 1)
        assert client.ask("EVAL", source, "0") == b":7\r\n"
