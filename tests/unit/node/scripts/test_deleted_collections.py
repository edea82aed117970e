"""A batch counts the pages of a collection that its script has deleted again (docs/reference/limits.md)."""

import pytest

from quoit.base import limits
from tests.known_limits import beyond
from tests.unit.node.harness import Client, Cluster

SCRIPT = """
for round = 1, ARGV[1] do
  for number = 1, 100 do redis.call('RPUSH', KEYS[1], string.rep('x', 1000)) end
  redis.call('DEL', KEYS[1])
end
return 1
"""


@pytest.mark.parametrize("rounds", [1, beyond("the deleted pages still count", 20)])
def test_a_script_can_use_a_temporary_list_again_and_again(monkeypatch, rounds):
    monkeypatch.setattr(limits, "ENTRY_BYTES_MAX", 1 << 20)
    assert Client(Cluster(1), 1).ask("EVAL", SCRIPT, "1", "list", str(rounds)) == b":1\r\n"
