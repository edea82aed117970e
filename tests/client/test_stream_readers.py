"""An XREAD that waits while its connection breaks, as docs/how-to/errors.md describes it."""

import pytest

from quoit.client.simulated import SimulatedCluster
from quoit.client.simulated_lines import _Channel


@pytest.mark.parametrize(("start", "gets_entry"), [("$", False), ("1-0", True)])
def test_only_a_reader_that_names_an_id_gets_what_was_added_while_it_reconnected(
    quoit_cluster: SimulatedCluster, monkeypatch: pytest.MonkeyPatch, start: str, gets_entry: bool
) -> None:
    reader, writer = quoit_cluster.client(1), quoit_cluster.client(2)
    reader.xadd("events", {"when": "before"}, id="1-0")
    wait = _Channel.wait

    def restart_node(channel: _Channel, seconds: float | None) -> bytes:
        monkeypatch.setattr(_Channel, "wait", wait)
        quoit_cluster.run(0.1)
        quoit_cluster.kill(1)
        writer.xadd("events", {"when": "meanwhile"})
        quoit_cluster.restart(1)
        return wait(channel, seconds)

    monkeypatch.setattr(_Channel, "wait", restart_node)
    reply = reader.xread({"events": start}, block=3000)
    assert ("meanwhile" in str(reply)) == gets_entry
    assert reader.xlen("events") == 2
