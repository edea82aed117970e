"""Which settings make a node secure itself, and which stay as they are."""

import os
import socket
import ssl
from types import SimpleNamespace
from unittest.mock import Mock

import pytest

from quoit.base.errors import BadRequest
from quoit.cli import process, securing, serve
from quoit.cli.banner import banner
from quoit.cli.config import settled
from quoit.cli.credentials import Credentials
from quoit.cli.main import dispatch
from quoit.cli.securing import protect
from quoit.cli.security_status import Report, lines_of
from quoit.node.config import NodeConfig, PeerAddress
from quoit.runtime.authority import Authority, fingerprint_of
from quoit.runtime.disk import RealDisk
from quoit.runtime.nodes_file import view_of, write_view
from tests.unit.cli.test_worker_settings import has_run

PEERS = ["1=10.0.0.1:7401", "2=10.0.0.2:7401"]


def started(directory, **flags):
    """(settings, options, banner) of a start with these flags."""
    protection = protect({"data_dir": str(directory), **flags}, flags)
    settings = settled(protection.values)
    protection.save()
    options = protection.options(settings)
    directory.mkdir(exist_ok=True)
    view = view_of(options.node, options.node.nodes)
    return settings, options, banner(view, settings, protection, plain=options.node.plain)


def test_a_node_beyond_loopback_makes_its_secrets_once(tmp_path):
    settings, options, text = started(tmp_path, host="db1.example.org")
    assert (settings.listen, settings.admin_host) == ("0.0.0.0", "0.0.0.0")
    assert options.tls and not options.node.plain
    for name in ("secret", "password"):
        assert (tmp_path / name).stat().st_mode & 0o777 == 0o600
        assert (tmp_path / name).read_text().strip() == getattr(settings, name)
        assert getattr(settings, name) not in text
    assert "rediss://db1.example.org:7379/0" in text and "https://db1.example.org:7400" in text
    assert "new password in" in text and "quoit node token" in text
    again, _, text = started(tmp_path, host="db1.example.org")
    assert again == settings and "new password" not in text
    assert started(tmp_path / "other", host="db1.example.org")[0].password != settings.password


def test_a_node_on_all_addresses_tells_others_its_host_name(tmp_path):
    _, options, _ = started(tmp_path, host="0.0.0.0")
    assert (options.host, options.node.own.host) == ("0.0.0.0", socket.gethostname())


def test_listening_beyond_loopback_counts_as_well(tmp_path):
    settings, options, _ = started(tmp_path, listen="10.0.0.1")
    assert settings.password and options.tls and options.host == "10.0.0.1"


def test_with_plain_a_node_gets_a_password_but_no_tls(tmp_path):
    settings, options, text = started(tmp_path, host="10.0.0.1", plain=True)
    assert settings.password and options.tls is None and options.node.plain
    assert settings.admin_host == "127.0.0.1"
    assert "no TLS: everybody on the network can read passwords and data" in text


@pytest.mark.parametrize(("secret", "has_tls"), [("", False), ("s" * 31, False), ("s" * 32, True)])
def test_complete_settings_mean_what_they_meant(tmp_path, secret, has_tls):
    settings, options, text = started(tmp_path, host="10.0.0.1", password="x", secret=secret)
    assert (options.host, settings.admin_host) == ("10.0.0.1", "127.0.0.1")
    assert options.node.plain and (options.tls is not None) == has_tls
    assert not os.listdir(tmp_path)
    assert text.count("  note ") == 2 and "redis://10.0.0.1" in text
    assert "can manage the cluster without the password" in text
    assert ("plain off" if has_tls else "32 characters") in text


def test_a_loopback_node_has_no_tls_even_with_a_secret(tmp_path):
    assert started(tmp_path, secret="s" * 32)[1].tls is None


def test_founders_need_a_common_secret_and_then_get_the_same_password(tmp_path):
    with pytest.raises(BadRequest):
        started(tmp_path / "a", host="10.0.0.1", peers=PEERS)
    assert not (tmp_path / "a").exists()
    one, two = (
        started(tmp_path / f"n{n}", host=f"10.0.0.{n}", node_id=n, peers=PEERS, secret="s" * 32)[0]
        for n in (1, 2)
    )
    assert one.password == two.password != ""


def test_a_directory_cannot_lend_a_password_that_lies_elsewhere(tmp_path):
    (tmp_path / "ca.pem").write_text(Authority(b"s" * 32, "c").certificate)
    (tmp_path / "elsewhere").write_text("word")
    (tmp_path / "password").symlink_to(tmp_path / "elsewhere")
    found = Credentials()
    assert not found.read_directory(str(tmp_path)) and not found.password
    (tmp_path / "elsewhere").replace(tmp_path / "password")
    assert found.read_directory(str(tmp_path)) and found.password == "word"


def test_the_status_sets_a_condition_for_plain_off_only_while_it_may_be_unmet():
    tls = {
        "enabled": True, "missing": "", "plain": True, "plain_addresses": {}, "plain_peers": [],
        "certificate_file": "c.pem", "expires_s": 31 * 86_400, "problem": "",
    }  # fmt: skip
    status = {"node_name": "n1", "tls": tls, "record_version": 5, "users_checksum": 77}
    reports = {"n1": Report(status, {"encryption": ""})}
    assert lines_of(reports, 0)[0] == (
        "connections without TLS: none now. To refuse them: quoit settings plain off"
    )
    assert "When there are none" in lines_of({**reports, "n2": None}, 0)[0]


def test_the_status_sums_up_what_all_nodes_report():
    def report(name, version=5, users=77, encryption="", **changes):
        tls = {
            "enabled": True, "missing": "", "plain": True, "plain_addresses": {"10.0.0.7": 1},
            "plain_peers": ["n3"], "certificate_file": "c.pem", "expires_s": 31 * 86_400,
            "problem": "", **changes,
        }  # fmt: skip
        status = {"node_name": name, "tls": tls, "record_version": version, "users_checksum": users}
        return Report(status, {"encryption": encryption})

    reports = {
        "n1": report("n1", version=4, users=66, encryption="fscrypt"),
        "n2": report("n2", expires_s=29 * 86_400),
        "n3": None,
    }
    assert lines_of(reports, 0) == [
        "n2: c.pem expires on 1970-01-30, in 29 days",
        "connections without TLS: 10.0.0.7 (2 clients), node n3; unknown at n3 (run quoit status there). "
        "When there are none: quoit settings plain off",
        "data at rest: n1 encrypted (fscrypt), n2 not, n3 unknown",
        "old users and rights, until the cluster's record arrives: n1",
    ]
    well = {"n1": report("n1", plain=False), "n2": report("n2", version=4, plain=False)}
    assert lines_of(well, 0) == ["data at rest: n1 and n2 not encrypted by quoit"]


@pytest.mark.parametrize("worker", [1, 2])
def test_a_machine_needs_no_token_while_any_of_its_workers_is_a_member(
    worker, tmp_path, monkeypatch
):
    """Its command line still has the token, which has expired."""

    def refuse(join):
        raise ConnectionRefusedError

    monkeypatch.setattr(securing, "fetch_authorities", refuse)
    monkeypatch.setattr(securing, "known", Credentials())
    has_run(tmp_path, worker, PeerAddress(5, "n5"), (1,))
    for name in ("secret", "password"):
        (tmp_path / name).write_text(name * 8)
    values = {"data_dir": str(tmp_path), "workers": 2, "join": "a.test:7400", "join_token": "a.b"}
    assert protect(values, {}).values["secret"] == "secret" * 8


@pytest.mark.parametrize("worker", [1, 2])
def test_a_machine_makes_no_secret_of_its_own_while_any_of_its_workers_has_peers(worker, tmp_path):
    nodes = tuple(PeerAddress(number, f"n{number}") for number in (1, 2, 3))
    node = NodeConfig(node_id=worker, cluster_id="c", nodes=nodes)
    write_view(RealDisk(str(tmp_path / f"worker-{worker}")), view_of(node, nodes))
    values = {"data_dir": str(tmp_path), "workers": 2, "host": "10.0.0.1", "password": "x"}
    assert not protect(values, {}).new


@pytest.fixture
def joining(tmp_path, monkeypatch):
    """The settings of a node that joins with a token. The cluster answers with `joining.secrets`."""
    authority = Authority(b"s" * 32, "c").certificate
    token = "t." + fingerprint_of(ssl.PEM_cert_to_DER_cert(authority))
    found = SimpleNamespace(
        secrets={"secret": "s" * 32, "password": "of the cluster"},
        own={"data_dir": str(tmp_path), "host": "10.0.0.2"},
        join={"join": "a.test:7400", "join_token": token},
    )
    monkeypatch.setattr(securing, "known", Credentials())
    monkeypatch.setattr(securing, "fetch_authorities", lambda join: {"pem": authority})
    monkeypatch.setattr(securing, "_ask_for_secrets", lambda join: found.secrets)
    return found


@pytest.mark.parametrize("sent", ["of the cluster", ""])
def test_a_node_that_joins_with_a_password_starts_again_without_it(joining, tmp_path, sent):
    joining.secrets["password"] = sent
    first = protect({**joining.own, **joining.join, "password": "exported"}, {})
    assert first.values["password"] == "exported" and not first.password_ignored
    first.save()
    nodes = (PeerAddress(1, "n1"), PeerAddress(2, "n2"))
    config = NodeConfig(node_id=2, cluster_id="c", nodes=nodes)
    write_view(RealDisk(str(tmp_path)), view_of(config, nodes))
    password = settled(protect(joining.own, {}).values).password
    assert password == sent if sent else len(password) == 32


@pytest.mark.parametrize("own", [{}, {"secret": "s" * 32, "password": "of the cluster"}])
def test_a_token_with_a_dot_is_sent_with_tls_even_if_the_address_has_http(
    joining, monkeypatch, own
):
    ask = Mock(return_value=joining.secrets)
    monkeypatch.setattr(securing, "_ask_for_secrets", ask)
    found = protect({**joining.own, **joining.join, **own, "join": "http://a.test:7400"}, {})
    # With a known token, an address without a scheme means TLS.
    assert found.values["join"] == "a.test:7400" and securing.known.token
    assert [call.args for call in ask.call_args_list] == ([] if own else [("a.test:7400",)])


@pytest.mark.parametrize("has_tried", [False, True])
def test_a_node_whose_join_was_refused_warns_before_it_begins_a_cluster(
    joining, tmp_path, monkeypatch, capsys, has_tried
):
    protect({**joining.own, **(joining.join if has_tried else {})}, {}).save()
    monkeypatch.setattr(serve, "open_ports", lambda settings, values: (settings, {}))
    monkeypatch.setattr(process, "run_node", lambda *_: 0)
    assert dispatch(["serve", "--data-dir", str(tmp_path), "--if-empty", "create"]) == 0
    assert ("begins a new cluster with" in capsys.readouterr().err) == has_tried


def test_a_node_that_joins_does_not_overwrite_its_password_file(joining, tmp_path):
    (file := tmp_path / "password").write_text("mine")
    protect({**joining.own, **joining.join, "password_file": str(file)}, {}).save()
    assert file.read_text() == "mine"


@pytest.mark.parametrize("sent", ["exported", "of the cluster", ""])
def test_the_banner_names_the_stored_password_only_if_the_node_uses_it(joining, tmp_path, sent):
    joining.secrets["password"] = sent
    text = started(tmp_path, host="10.0.0.2", password="exported", **joining.join)[2]
    assert ("password in" in text) == (sent == "exported")


@pytest.mark.parametrize("rest", ["a" * 32, "b" * 32])
def test_only_the_first_word_of_a_secret_makes_the_password(tmp_path, rest):
    """Nodes of all releases must make the same one."""
    settings, _, _ = started(tmp_path, host="db1.example.org", secret=f"prod {rest}")
    assert settings.password == "492ebbae714f60557f7b2e56a2a70403"
    assert securing.has_weak_password(settings)


@pytest.mark.parametrize(
    "flags",
    [
        {},
        {"password": "own"},
        {"secret": "a" * 32 + "\n" + "b" * 32},
        {"secret": "prod " + "a" * 32, "password": "own"},
    ],
)
def test_other_passwords_do_not_count_as_weak(tmp_path, flags):
    assert not securing.has_weak_password(started(tmp_path, host="db1.example.org", **flags)[0])


def test_a_node_that_may_replace_a_lost_disk_does_not_call_the_password_new(tmp_path):
    flags = {"host": "10.0.0.1", "node_id": 1, "secret": "s" * 64, "auto_join": True}
    flags["peers"] = [*PEERS, "3=10.0.0.3:7401"]
    before, _, _ = started(tmp_path / "lost", **flags)
    after, _, text = started(tmp_path / "empty", **flags)
    assert after.password == before.password
    assert "password in" in text and "new password" not in text


def test_the_placeholder_of_the_printed_command_is_refused_as_a_host(tmp_path):
    flags = {"data_dir": str(tmp_path), "join": "127.0.0.1:1", "host": "THIS-MACHINE"}
    with pytest.raises(BadRequest, match="replace THIS-MACHINE"):
        protect(flags, flags)
    assert not list(tmp_path.iterdir())


def test_a_member_may_keep_the_placeholder_as_its_host_but_not_change_to_it(tmp_path):
    def restart(host_before):
        nodes = (PeerAddress(1, "n1"), PeerAddress(2, "n2", host_before))
        config = NodeConfig(node_id=2, cluster_id="c", nodes=nodes)
        write_view(RealDisk(str(tmp_path)), view_of(config, nodes))
        protect({"data_dir": str(tmp_path), "join": "127.0.0.1:1", "host": "THIS-MACHINE"}, {})

    restart("THIS-MACHINE")
    with pytest.raises(BadRequest, match=r"replace THIS-MACHINE.*nothing was changed$"):
        restart("10.0.0.2")
