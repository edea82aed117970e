"""Random pipelines of several clients, with the real gateway and the driver's turns (crowd.py)."""

import pytest

from tests.unit.gateways.crowd import Crowd


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(30))
def test_clients_that_come_and_go_keep_their_order_and_leave_nothing_behind(
    monkeypatch: pytest.MonkeyPatch, seed: int
) -> None:
    Crowd(seed, monkeypatch).run()
