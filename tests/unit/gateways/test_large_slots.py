"""The limits of CLUSTER GETKEYSINSLOT and COUNTKEYSINSLOT that docs/reference/limits.md states."""

from unittest.mock import Mock

import pytest

from quoit.base.slots import slot_of
from quoit.gateways.resp import slot_keys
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


def test_counting_an_empty_slot_reads_a_thousand_keys_of_later_ones(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    client, slot = Place().client(), slot_of(b"t")
    client.run("MSET", *(word for number in range(1500) for word in (f"{{t}}{number}", "x")))
    monkeypatch.setattr(slot_keys, "slot_of", examined := Mock(wraps=slot_of))
    assert client.run("CLUSTER", "COUNTKEYSINSLOT", slot - 1) == b":0\r\n"
    assert examined.call_count == 1000
