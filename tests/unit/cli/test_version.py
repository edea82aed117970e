"""`quoit version` names the commit of a build that was installed from a repository."""

import json
import sys

import pytest

from quoit.base.version import VERSION
from quoit.cli.main import dispatch

COMMIT = "0123456789abcdef0123456789abcdef01234567"


@pytest.fixture
def origin(tmp_path, monkeypatch):
    """The file in which an installer records where quoit came from."""
    folder = tmp_path / f"quoit-{VERSION}.dist-info"
    folder.mkdir()
    (folder / "METADATA").write_text(f"Name: quoit\nVersion: {VERSION}\n")
    monkeypatch.syspath_prepend(tmp_path)
    return folder / "direct_url.json"


def test_json_and_a_terminal_get_the_commit_and_scripts_the_plain_line(origin, capsys, monkeypatch):
    origin.write_text(json.dumps({"vcs_info": {"vcs": "git", "commit_id": COMMIT}}))
    assert dispatch(["version", "--json"]) == 0
    assert json.loads(capsys.readouterr().out) == {"version": VERSION, "commit": COMMIT}
    dispatch(["--version"])
    assert capsys.readouterr().out == f"quoit {VERSION}\n"
    monkeypatch.setattr(sys.stdout, "isatty", lambda: True)
    dispatch(["--version"])
    assert capsys.readouterr().out == f"quoit {VERSION}, commit 01234567\n"


@pytest.mark.parametrize("text", [None, "", "{", "[]", '{"dir_info": {}}', '{"vcs_info": 1}'])
def test_other_installations_have_no_commit(origin, capsys, text):
    if text is not None:
        origin.write_text(text)
    assert dispatch(["version", "--json"]) == 0
    assert capsys.readouterr().out == f'{{"version": "{VERSION}"}}\n'
