"""The files in deploy/ agree with the code. `make kubernetes-test` runs the manifest."""

import re
from pathlib import Path

import pytest

from quoit.base.version import VERSION
from quoit.cli.config import ServeConfig, merged, typed
from quoit.cli.process import GRACE_S

DEPLOY = Path(__file__).resolve().parents[2] / "deploy"


@pytest.mark.parametrize("name", ["kubernetes.yaml", "quoit.service", "Containerfile"])
def test_each_variable_is_a_setting(name: str) -> None:
    variables = re.findall(r"QUOIT_\w+", (DEPLOY / name).read_text())
    assert variables
    assert merged({}, dict.fromkeys(variables, "1"))


@pytest.mark.parametrize(
    ("name", "limit"),
    [("kubernetes.yaml", "terminationGracePeriodSeconds: "), ("quoit.service", "TimeoutStopSec=")],
)
def test_a_node_is_not_killed_while_it_waits_to_stop(name: str, limit: str) -> None:
    text = (DEPLOY / name).read_text()
    (wait_s,) = re.findall(r'QUOIT_STOP_WAIT_S(?:=|, value: ")(\d+)', text)
    (limit_s,) = re.findall(rf"{limit}(\d+)", text)
    assert 0 < typed({"stop_wait_s": wait_s}).stop_wait_s < int(limit_s) - GRACE_S


def test_the_manifest_has_the_default_ports_and_this_version() -> None:
    text, default = (DEPLOY / "kubernetes.yaml").read_text(), ServeConfig()
    ports = {int(port) for port in re.findall(r"[pP]ort: (\d+)", text)}
    assert ports == {default.resp_port, default.admin_port, default.peer_port}
    assert f"image: quoit:{VERSION}\n" in text


def test_commands_in_a_pod_have_a_place_for_temporary_files() -> None:
    text = (DEPLOY / "kubernetes.yaml").read_text()
    (place,) = re.findall(r"name: TMPDIR, value: (\S+)}", text)
    assert f"mountPath: {place}}}" in text


def test_the_image_has_the_tested_version_of_the_package_for_the_sql_shell() -> None:
    (pin,) = re.findall(r"^apsw==\S+", (DEPLOY.parent / "requirements-dev.txt").read_text(), re.M)
    assert pin in (DEPLOY / "Containerfile").read_text().split()


def test_the_image_keeps_the_state_of_a_copy_on_its_volume() -> None:
    text = (DEPLOY / "Containerfile").read_text()
    (place,) = re.findall(r"XDG_STATE_HOME=(\S+)", text)
    assert f"VOLUME {Path(place).parent}\n" in text


def test_the_image_is_built_from_files_that_exist() -> None:
    lines = re.findall(r"^COPY (?!--from)(.*) \S+$", (DEPLOY / "Containerfile").read_text(), re.M)
    assert lines
    assert [name for name in " ".join(lines).split() if not (DEPLOY.parent / name).exists()] == []


def test_an_alert_wakes_somebody_if_no_node_reports_metrics() -> None:
    alerts = (DEPLOY / "alerts.yaml").read_text().split("- alert: ")
    assert any("severity: page" in one and "up{" in one and "quoit_" not in one for one in alerts)


@pytest.mark.parametrize("host", ["quoit", "quoit-nodes", "$(POD).quoit-nodes"])
def test_the_certificate_has_each_name_that_leads_to_a_pod(host: str) -> None:
    text = (DEPLOY / "kubernetes.yaml").read_text()
    (domain,) = re.findall(r"name: DOMAIN, value: (\S+)}", text)
    text = text.replace("$(DOMAIN)", domain)
    (own,) = re.findall(r"name: QUOIT_HOST, value: (\S+)}", text)
    (names,) = re.findall(r"name: QUOIT_TLS_NAMES\s+value: (?:>-)?(.*?)\n +- ", text, re.S)
    ends = ("", ".$(NAMESPACE)", ".$(NAMESPACE).svc", ".$(NAMESPACE).svc.cluster.local")
    certified = {own, *merged({}, {"QUOIT_TLS_NAMES": names})["tls_names"]}
    assert {host + end for end in ends} <= certified
