"""The alerts and the dashboard in deploy/ use only what a real node exports."""

import json
import os
import re
from pathlib import Path

import pytest
from prometheus_client.parser import text_string_to_metric_families

import quoit
from quoit.cli.admin_client import download
from tests.real.nodes import PATIENCE_S, Cluster

pytestmark = pytest.mark.real

DEPLOY = Path(__file__).resolve().parents[2] / "deploy"
METRIC = re.compile(r"\b((?:quoit|process)_\w+)(?:\{([^}]*)\})?")
ONLY_WITH_TLS = "quoit_certificate_expires_seconds"
"""For this one, the reference counts, which is made from the code."""


@pytest.mark.slow
def test_alerts_and_panels_name_only_metrics_and_labels_that_exist(tmp_path):
    with Cluster(tmp_path).started(1) as cluster:
        text = download(cluster.nodes[0]["admin"], "/metrics", timeout_s=PATIENCE_S).decode()
    assert f"`{ONLY_WITH_TLS}`" in (DEPLOY.parent / "docs/reference/metrics.md").read_text()
    text += f"{ONLY_WITH_TLS} 1\n"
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


def test_a_panel_that_counts_shards_leaves_out_the_record_or_says_that_it_counts():
    panels = json.loads((DEPLOY / "dashboard.json").read_text())["panels"]
    counting = [panel for panel in panels if panel["title"].startswith("Shards")]
    assert counting
    for panel in counting:
        is_said = "record" in panel.get("description", "")
        assert is_said or 'shard!="record"' in panel["targets"][0]["expr"], panel["title"]


@pytest.mark.slow
def test_a_gauge_shows_the_log_entries_in_memory(tmp_path):
    def gauge():
        text = download(node["admin"], "/metrics", timeout_s=PATIENCE_S).decode()
        return float(re.search(r"^quoit_log_cache_bytes (\S+)", text, re.MULTILINE)[1])

    megabyte = 1024 * 1024
    with Cluster(tmp_path).started(1) as cluster:
        (node,) = cluster.nodes
        with quoit.connect(f"redis://{node['resp']}") as db:
            db.set("large", os.urandom(megabyte))
            assert megabyte < gauge() < 2 * megabyte
            for _ in range(10):
                db.set("large", os.urandom(megabyte))
            assert gauge() <= 5 * megabyte


@pytest.mark.slow
def test_a_gauge_shows_the_large_replies_that_are_kept_for_repetitions(tmp_path):
    def gauge():
        text = download(node["admin"], "/metrics", timeout_s=PATIENCE_S).decode()
        return float(re.search(r"^quoit_kept_reply_bytes (\S+)", text, re.MULTILINE)[1])

    with Cluster(tmp_path).started(1) as cluster:
        (node,) = cluster.nodes
        with quoit.connect(f"redis://{node['resp']}") as db:
            db.set("large", os.urandom(50_000))
            assert gauge() == 0
            db.getdel("large")
            assert 50_000 < gauge() < 51_000
            db.incr("other")
            assert gauge() == 0
