"""The limit of CLUSTER GETKEYSINSLOT that docs/reference/limits.md states."""

import pytest

from quoit.base.slots import slot_of
from quoit.gateways.resp.commands import cluster
from tests.unit.gateways.harness import Place


def test_the_keys_of_a_large_slot_are_all_counted_but_not_all_listed(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    assert cluster._GETKEYS_MAX == 100_000
    monkeypatch.setattr(cluster, "_GETKEYS_MAX", 3)
    client, slot = Place().client(), slot_of(b"t")
    for number in range(5):
        client.run("SET", f"{{t}}{number}", "x")
    assert client.run("CLUSTER", "COUNTKEYSINSLOT", slot) == b":5\r\n"
    assert client.run("CLUSTER", "GETKEYSINSLOT", slot, 5).startswith(b"*3\r\n")
