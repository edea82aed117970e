"""The alerts and the dashboard in deploy/ use only what a real node exports."""

import json
import re
from pathlib import Path

import pytest
from prometheus_client.parser import text_string_to_metric_families

from quoit.cli.admin_client import download
from tests.real.nodes import PATIENCE_S, Cluster

pytestmark = pytest.mark.real

DEPLOY = Path(__file__).resolve().parents[2] / "deploy"
METRIC = re.compile(r"\b((?:quoit|process)_\w+)(?:\{([^}]*)\})?")


class WithTls(Cluster):
    """Only a node with TLS has a metric for its certificate."""

    def command(self, node):
        return [*super().command(node), "--listen", "0.0.0.0", "--password", "root"]


def test_alerts_and_panels_name_only_metrics_and_labels_that_exist(tmp_path):
    with WithTls(tmp_path).started(1) as cluster:
        text = download(cluster.nodes[0]["admin"], "/metrics", timeout_s=PATIENCE_S).decode()
    samples = [one for family in text_string_to_metric_families(text) for one in family.samples]
    alerts = (DEPLOY / "alerts.yaml").read_text().split("- alert: ")[1:]
    panels = json.loads((DEPLOY / "dashboard.json").read_text())["panels"]
    queries = [
        f"{one['expr']} {one['legendFormat']}" for panel in panels for one in panel["targets"]
    ]
    assert alerts
    assert queries
    for query in alerts + queries:
        assert METRIC.search(query) or "up{" in query, query
        labels = {"job", "instance"}
        for name, selector in METRIC.findall(query):
            wanted = dict(re.findall(r'(\w+)="([^"$]*)"', selector)).items()
            found = [one for one in samples if one.name == name and wanted <= one.labels.items()]
            assert found, f"no node has {name}{{{selector}}}"
            labels |= found[0].labels.keys()
        used = re.findall(r"by \(([^)]*)\)|\$labels\.(\w+)|\{\{(\w+)\}\}", query)
        assert {name for one in used for name in "".join(one).split(", ")} <= labels, query
