"""Commands that wait for a leader say so."""

import itertools
import time
from types import SimpleNamespace
from unittest.mock import Mock

import pytest
import redis

from quoit.backup import source
from quoit.cli import backup
from quoit.cli.main import dispatch
from quoit.copying import copier
from quoit.copying.errors import Unreachable
from quoit.copying.store import Store

NO_LEADER = "shard 0 has no leader"


@pytest.mark.parametrize("as_json", [False, True])
@pytest.mark.parametrize("command", ["backup", "copy"])
def test_a_long_wait_is_announced_once(command, as_json, tmp_path, monkeypatch, capsys):
    clock = SimpleNamespace(**vars(time))
    clock.monotonic, clock.sleep = itertools.count(1).__next__, lambda seconds: None
    if command == "backup":
        client = Mock()
        client.execute_command.side_effect = redis.exceptions.TryAgainError(NO_LEADER)
        monkeypatch.setattr(source, "time", clock)
        monkeypatch.setattr(backup, "_connect", lambda url, as_json: client)
        words = ["backup", "create", str(tmp_path)]
    else:
        monkeypatch.setattr(copier, "time", clock)
        monkeypatch.setattr(Store, "info", Mock())
        monkeypatch.setattr(Store, "greet", Mock(side_effect=Unreachable(NO_LEADER)))
        words = ["copy", "redis://a.test:1", "redis://b.test:1"]
    assert dispatch(words + ["--json"] * as_json) in (3, 8)
    notices = [line for line in capsys.readouterr().err.splitlines() if "waiting" in line]
    assert notices == [f"still waiting, for at most 60 s: {NO_LEADER}"] * (not as_json)
