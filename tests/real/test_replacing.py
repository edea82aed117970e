"""Real nodes: a new node replaces a dead one while a client writes faster than the data are copied."""

from pathlib import Path
from typing import Any

import pytest
from benchmarks.replace_node import PatientCluster, measure

pytestmark = pytest.mark.real


class ShortLogs(PatientCluster):
    """Nodes that keep little log for followers that get no snapshot."""

    def command(self, node: dict[str, Any]) -> list[str]:
        """See short_log.py."""
        # Without -P, Python finds these tests in the working directory.
        words = [word for word in super().command(node) if word != "-P"]
        words[words.index("quoit")] = "tests.real.short_log"
        return words


@pytest.mark.long
def test_a_new_node_gets_all_data_while_a_client_writes_faster(tmp_path: Path) -> None:
    cluster = ShortLogs(tmp_path)
    cluster.create(3)
    try:
        cluster.start()
        _, wrong = measure(cluster, mb=8, value_bytes=4096, depth=64, mb_per_s=1)
        assert wrong == 0
    finally:
        cluster.stop_all()
