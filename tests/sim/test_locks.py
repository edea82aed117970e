"""Transactions use only what they have locked, also during faults."""

import pytest

from quoit.sim.options import changed, draw
from quoit.sim.run import run
from tests.unit.node.lock_checker import LockChecker


@pytest.mark.slow
@pytest.mark.long
def test_simulated_transactions_use_only_locked_keys(monkeypatch: pytest.MonkeyPatch) -> None:
    checker = LockChecker(monkeypatch)
    assert run(changed(draw(1, nodes=3), {"shards": 3, "transactors": 5})).failure is None
    assert checker.checked
