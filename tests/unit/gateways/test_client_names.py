"""`maxmemory-clients` does not count what a client says about itself, so that must be short."""

import pytest

from tests.unit.gateways.harness import Place


@pytest.mark.parametrize("line", ["CLIENT SETNAME", "CLIENT SETINFO LIB-NAME", "HELLO 2 SETNAME"])
def test_the_name_of_a_client_has_at_most_one_kib(line):
    client = Place().client()
    assert not client.run(*line.split(), "n" * 1024).startswith(b"-")
    assert client.run(*line.split(), "n" * 1025).startswith(b"-ERR")
