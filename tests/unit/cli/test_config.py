"""Settings: which source wins, what is refused and what the refusal tells."""

import os
from pathlib import Path
from typing import Any

import pytest

from quoit.base.errors import BadRequest
from quoit.cli import serve
from quoit.cli.cluster import LocalCluster
from quoit.cli.config import ServeConfig, load, merged, node_options, parse_peer
from quoit.cli.shared import USAGE
from quoit.cli.worker_settings import workers_of
from quoit.cluster.changes import Found, SetSettings
from quoit.cluster.rules import change_cluster
from quoit.cluster.state import ClusterState, NodeRecord, Settings
from quoit.detector.settings import DetectorSettings

PEERS = ["1=10.0.0.1:7401/7379/7400", "2=10.0.0.2:7501/7479/7500", "3=10.0.0.3:7401"]


def _file(tmp_path: Path, text: str) -> str:
    path = tmp_path / "quoit.toml"
    path.write_text(text)
    return str(path)


def test_defaults_are_a_single_node_on_loopback() -> None:
    config = load({}, {})
    assert config == ServeConfig()
    options = node_options(config)
    assert [peer.id for peer in options.node.nodes] == [1]
    assert (options.node.replication_factor, options.host) == (3, "127.0.0.1")


def test_flags_win_over_variables_over_file_over_defaults(tmp_path: Path) -> None:
    file = _file(tmp_path, 'name = "file"\ndata_dir = "file"\ncluster_id = "file"')
    environment = {"QUOIT_NAME": "variable", "QUOIT_DATA_DIR": "variable"}
    config = load({"name": "flag"}, environment, file)
    assert (config.name, config.data_dir, config.cluster_id) == ("flag", "variable", "file")
    assert config.resp_port == 7379


def test_a_tilde_means_the_home_directory(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """A shell leaves it alone in `--data-dir=~/data`, and nobody expands variables and files."""
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("HOME", str(tmp_path / "home"))
    (tmp_path / "home").mkdir()
    (tmp_path / "home/secret").write_text("secret")
    (tmp_path / "home/password").write_text("password")
    (tmp_path / "home/quoit.toml").write_text('ready_file = "~/ready"\nsecret_file = "~/secret"')
    config = load({"password_file": "~/password"}, {"QUOIT_DATA_DIR": "~/data"}, "~/quoit.toml")
    assert config.data_dir == f"{tmp_path}/home/data"
    assert config.ready_file == f"{tmp_path}/home/ready"
    assert (config.secret, config.password) == ("secret", "password")
    assert LocalCluster(Path("~/local")).directory == tmp_path / "home/local"
    # An earlier release has made this directory.
    Path("~/data").mkdir(parents=True)
    assert load({"data_dir": "~/data"}, {}).data_dir == "~/data"


def test_variables_are_converted() -> None:
    config = load({}, {"QUOIT_SHARDS": "8", "QUOIT_LEASE": "false", "QUOIT_PEERS": "1=a:1, 2=b:2"})
    assert (config.shards, config.lease, config.peers) == (8, False, ["1=a:1", "2=b:2"])


def test_variables_of_other_commands_and_programs_are_left_alone() -> None:
    environment = {"QUOIT_URL": "x", "QUOIT_ADMIN": "x", "QUOIT_CONFIG": "x", "HOME": "/"}
    assert load({}, environment) == ServeConfig()


@pytest.mark.parametrize("name", ["replication_factor", "dead_after_s"])
def test_a_cluster_is_created_only_with_settings_that_can_be_set_later(name: str) -> None:
    """`quoit settings` sends all settings, so one that is out of bounds would keep it from changing any."""
    state = change_cluster(ClusterState(), Found((NodeRecord(id=1, name="n1"),), (), Settings()), 0)
    for value in (0, 1, *range(2, 20), 1_000_000):
        try:
            config = load({name: value}, {})
        except BadRequest:
            continue
        wanted = Settings(**{name: getattr(config, name)})
        assert change_cluster(state, SetSettings(wanted), 0).settings == wanted


def _variables_of_service(name: str, port: int) -> dict[str, str]:
    """What Kubernetes tells every pod about a service (`makeLinkVariables` in pkg/kubelet/envvars)."""
    prefix = name.upper().replace("-", "_")
    link, url = f"{prefix}_PORT_{port}_TCP", f"tcp://10.96.0.7:{port}"
    return {
        f"{prefix}_SERVICE_HOST": "10.96.0.7", f"{prefix}_SERVICE_PORT": f"{port}",
        f"{prefix}_SERVICE_PORT_REDIS": f"{port}", f"{prefix}_PORT": url, link: url,
        f"{link}_PROTO": "tcp", f"{link}_PORT": f"{port}", f"{link}_ADDR": "10.96.0.7",
    }  # fmt: skip


def test_the_variables_of_kubernetes_services_are_not_settings() -> None:
    environment: dict[str, str] = {}
    for field in ("", *ServeConfig.__struct_fields__):
        # A service can also be named as the beginning of a setting: quoit-admin sets QUOIT_ADMIN_PORT.
        for name in (field, field.removesuffix("_port")):
            environment |= _variables_of_service(f"quoit-{name}".rstrip("-"), 6379)
    assert load({}, environment) == ServeConfig()


def test_no_setting_is_taken_for_the_variable_of_a_service() -> None:
    values = {"QUOIT_RESP_PORT": "7001", "QUOIT_ADMIN_PORT": "7002", "QUOIT_PEER_PORT": "7003"}
    config = load({}, _variables_of_service("quoit", 7379) | values)
    assert (config.resp_port, config.admin_port, config.peer_port) == (7001, 7002, 7003)
    for field in ServeConfig.__struct_fields__:
        with pytest.raises(BadRequest, match="there is no setting"):
            load({}, {f"QUOIT_{field.upper()}X": "1"})
        assert merged({}, {f"QUOIT_{field.upper()}": "1"}), field
    with pytest.raises(BadRequest, match="there is no setting QUOIT_PORT"):
        load({}, {"QUOIT_PORT": "7379"})


@pytest.mark.parametrize("value", ["4", "", "true"])
def test_a_misspelled_number_of_workers_does_not_make_a_node_a_worker(value: str) -> None:
    """It would ignore its key and the password in its directory, and end with its standard input."""
    with pytest.raises(BadRequest, match=r"no setting QUOIT_WORKER\. Did you mean 'QUOIT_WORKERS'"):
        load({}, {"QUOIT_WORKER": value})


@pytest.mark.parametrize("value", ["1", "joiner"])
def test_a_worker_accepts_the_variable_of_its_supervisor(value: str) -> None:
    assert merged({}, {"QUOIT_WORKER": value}) == {}


@pytest.fixture
def marked_as_worker(monkeypatch: pytest.MonkeyPatch) -> None:
    """`quoit serve` finds QUOIT_WORKER=1, and returns 0 where it would run the node."""
    monkeypatch.setattr(serve, "open_ports", lambda settings, values: (settings, {}))
    monkeypatch.setattr("quoit.cli.process.run_node", lambda *_: 0)
    monkeypatch.setenv("QUOIT_IF_EMPTY", "create")
    monkeypatch.setenv("QUOIT_WORKER", "1")


@pytest.mark.usefixtures("marked_as_worker")
@pytest.mark.parametrize("name", ["data", "worker-1"])
def test_a_node_without_a_supervisor_does_not_start_as_a_worker(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], name: str
) -> None:
    assert serve.main(["--data-dir", str(tmp_path / name)]) == USAGE
    assert "no setting QUOIT_WORKER. Did you mean 'QUOIT_WORKERS'?" in capsys.readouterr().err
    assert not (tmp_path / name).exists()


@pytest.mark.usefixtures("marked_as_worker")
def test_a_worker_starts_with_the_arguments_of_its_supervisor(tmp_path: Path) -> None:
    flags = {"data_dir": str(tmp_path / "data"), "workers": 2}
    for worker in workers_of(flags, flags, lambda text: None):
        assert serve.main(list(worker.words)) == 0


@pytest.mark.usefixtures("marked_as_worker")
@pytest.mark.parametrize(("given", "ports"), [({}, [0, 0]), ({"cluster_port": 7402}, [7402, 7412])])
def test_a_restarted_worker_takes_no_cluster_port_from_a_changed_file(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, given: dict[str, int], ports: list[int]
) -> None:
    """All workers would take the same one."""
    monkeypatch.setattr("quoit.cli.process.run_node", lambda _, own, *rest: own.cluster_port)
    file = tmp_path / "quoit.toml"
    file.write_text("cluster_port = 7502\n")
    flags = {"data_dir": str(tmp_path / "data"), "workers": 2}
    workers = workers_of({**flags, "config": str(file)}, {**flags, **given})
    assert [serve.main(list(worker.words)) for worker in workers] == ports


@pytest.mark.usefixtures("marked_as_worker")
@pytest.mark.parametrize("text", ["", "cluster_port = 7502\n"])
def test_a_worker_without_a_cluster_port_shows_that_as_the_default(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, text: str
) -> None:
    shown: list[Any] = []
    monkeypatch.setattr(
        "quoit.cli.process.run_node", lambda options, *rest: shown.extend(options.shown())
    )
    file = tmp_path / "quoit.toml"
    file.write_text(text)
    flags = {"data_dir": str(tmp_path / "data"), "workers": 2}
    serve.main(list(workers_of({**flags, "config": str(file)}, flags)[1].words))
    (port,) = (one for one in shown if one.name == "cluster_port")
    assert (port.value, port.source) == (0, "default")


@pytest.mark.parametrize(
    ("environment", "words"),
    [
        ({"QUOIT_SHARD": "8"}, ["QUOIT_SHARD", "QUOIT_SHARDS"]),
        ({"QUOIT_SHARDS": "many"}, ["shards"]),
        ({"QUOIT_LOG_LEVEL": "loud"}, ["log_level"]),
        ({"QUOIT_PASSWORD_FILE": "/nowhere"}, ["/nowhere"]),
        ({"QUOIT_RESP_PORT": "70000"}, ["resp_port", "65535"]),
        ({"QUOIT_RESP_PORT": "7400"}, ["ports must differ"]),
        ({"QUOIT_CONSENSUS": "zab"}, ["raft or paxos", "zab"]),
        ({"QUOIT_QUORUM": "all"}, ["--consensus paxos"]),
        ({"QUOIT_QUORUM": "some"}, ["majority or all"]),
        ({"QUOIT_HEARTBEAT_MS": "200"}, ["three times"]),
        ({"QUOIT_HEARTBEAT_MS": "0"}, ["heartbeat"]),
        ({"QUOIT_DRIFT_PPM": "500000"}, ["drift_ppm", "499999"]),
        ({"QUOIT_NODE_ID": "-1"}, ["node_id"]),
        ({"QUOIT_PEERS": "one"}, ["'one'", "ID=HOST"]),
    ],
)
def test_what_does_not_fit_is_refused_by_name(
    environment: dict[str, str], words: list[str]
) -> None:
    with pytest.raises(BadRequest) as caught:
        load({}, environment)
    for word in words:
        assert word in str(caught.value)


def test_an_unknown_key_in_the_file_is_an_error_with_the_nearest_name(tmp_path: Path) -> None:
    with pytest.raises(BadRequest, match="Did you mean 'password'"):
        load({}, {}, _file(tmp_path, 'pasword = "x"'))


def test_a_file_that_cannot_be_used_is_an_error(tmp_path: Path) -> None:
    with pytest.raises(BadRequest, match="TOML"):
        load({}, {}, _file(tmp_path, "= 3"))
    with pytest.raises(BadRequest, match="cannot be read"):
        load({}, {}, str(tmp_path / "absent"))


def test_secrets_come_from_files(tmp_path: Path) -> None:
    (tmp_path / "p").write_text("word\n")
    (tmp_path / "s").write_text("s" * 32 + "\n")
    file = _file(tmp_path, f'secret_file = "{tmp_path}/s"\npassword_file = "{tmp_path}/p"')
    config = load({}, {}, file)
    assert (config.password, config.secret) == ("word", "s" * 32)


def test_a_password_of_a_stronger_source_wins_over_a_weaker_file(tmp_path: Path) -> None:
    (tmp_path / "p").write_text("weak")
    file = _file(tmp_path, f'password_file = "{tmp_path}/p"')
    assert load({"password": "strong"}, {}, file).password == "strong"
    assert load({}, {"QUOIT_PASSWORD": "strong"}, file).password == "strong"
    (tmp_path / "q").write_text("stronger")
    assert load({"password_file": str(tmp_path / "q")}, {"QUOIT_PASSWORD": "x"}).password == (
        "stronger"
    )


@pytest.mark.parametrize("host", ["0.0.0.0", "10.0.0.1", "::", "127.evil.example", "localhost.a"])
@pytest.mark.parametrize("name", ["host", "admin_host"])
def test_an_open_door_without_password_is_refused_with_the_ways_out(name: str, host: str) -> None:
    with pytest.raises(BadRequest) as caught:
        load({name: host}, {})
    fixes = [line for line in str(caught.value).splitlines() if line.startswith("  ")]
    assert len(fixes) == 3
    assert all("quoit serve" in line for line in fixes)
    assert getattr(load({name: host, "password": "x"}, {}), name) == host


@pytest.mark.parametrize("host", ["127.0.0.1", "127.8.8.8", "::1", "localhost"])
def test_loopback_needs_no_password(host: str) -> None:
    assert load({"host": host}, {}).host == host


def test_peers_beyond_loopback_need_a_secret() -> None:
    flags = {"host": "10.0.0.1", "password": "x", "peers": PEERS}
    with pytest.raises(BadRequest, match="secret"):
        load(flags, {})
    with pytest.raises(BadRequest, match="16 characters"):
        load({**flags, "secret": "short"}, {})
    assert load({**flags, "secret": "s" * 16}, {}).secret == "s" * 16


def test_peers_are_parsed_with_default_ports() -> None:
    one, two, three = (parse_peer(text) for text in PEERS)
    assert (one.peer_port, one.resp_port, one.admin_port) == (7401, 7379, 7400)
    assert (two.id, two.name, two.host, two.peer_port) == (2, "n2", "10.0.0.2", 7501)
    assert (three.resp_port, three.admin_port) == (7379, 7400)
    assert parse_peer("4=[fe80::1]:7401").host == "fe80::1"


@pytest.mark.parametrize(
    "text", ["", "1", "1=", "1=:7401", "=h:1", "0=h:1", "x=h:1", "1=h:p", "1=h:1/a", "1=h:1/2/3/4"]
)
def test_what_is_no_peer_is_refused(text: str) -> None:
    with pytest.raises(BadRequest):
        parse_peer(text)


def test_ports_come_from_the_own_entry_unless_they_are_given() -> None:
    flags = {"peers": PEERS, "node_id": 2}
    config = load(flags, {})
    assert (config.peer_port, config.resp_port, config.admin_port) == (7501, 7479, 7500)
    assert load({**flags, "resp_port": 9000}, {}).resp_port == 9000


def test_others_reach_this_node_at_its_entry_not_at_what_it_listens_on() -> None:
    flags = {"peers": PEERS, "host": "0.0.0.0", "password": "x", "secret": "s" * 16, "name": "a"}
    options = node_options(load(flags, {}))
    assert options.host == "0.0.0.0"
    own = options.node.own
    assert (own.id, own.host, own.name) == (1, "10.0.0.1", "a")


def test_the_own_node_must_be_listed_and_none_twice() -> None:
    with pytest.raises(BadRequest, match="not among"):
        node_options(load({"peers": PEERS, "node_id": 4}, {}))
    with pytest.raises(BadRequest, match="twice"):
        node_options(load({"peers": [*PEERS, PEERS[0]]}, {}))


def test_more_copies_than_nodes_are_wanted_for_when_there_are_more() -> None:
    assert node_options(load({"peers": PEERS[:2]}, {})).node.replication_factor == 3
    assert node_options(load({"replication_factor": 2}, {})).node.replication_factor == 2


def test_times_reach_the_runtime_in_microseconds() -> None:
    config = node_options(load({"election_timeout_ms": 900, "heartbeat_ms": 100}, {})).node
    assert (config.election_timeout_us, config.heartbeat_us) == (900_000, 100_000)
    detector = node_options(load({"dead_after_s": 45}, {})).node.detector
    assert detector.dead_after_us == 45_000_000


def test_the_failure_detector_has_its_own_defaults() -> None:
    assert node_options(load({}, {})).node.detector == DetectorSettings()
    changed = node_options(load({}, {"QUOIT_SUSPECT_PHI": "6.5"})).node.detector
    assert changed.phi_threshold == 6.5
    with pytest.raises(BadRequest, match="suspect_phi"):
        load({"suspect_phi": 0.2}, {})


def test_settings_from_a_pipe_are_not_forgotten_when_it_is_read_again() -> None:
    """`--password-file <(command)`, when a node starts again by itself after damage."""
    reading, writing = os.pipe()
    pipe = f"/dev/fd/{reading}"
    os.write(writing, b"word\n")
    os.close(writing)
    assert load({"password_file": pipe}, {}).password == "word"
    for again in (lambda: load({"password_file": pipe}, {}), lambda: load({}, {}, pipe)):
        with pytest.raises(BadRequest, match="is an empty pipe"):
            again()
    os.close(reading)
    assert load({"password_file": os.devnull}, {}).password == ""


@pytest.mark.parametrize(
    ("setting", "variable"),
    [
        ("password_file", "QUOIT_PASSWORD"), ("password_file", "QUOIT_PASSWORD_FILE"),
        ("password", "QUOIT_PASSWORD"), ("secret_file", "QUOIT_SECRET"),
        ("key_file", "QUOIT_KEY_FILE"), ("data_dir", "QUOIT_DATA_DIR"),
    ],
)  # fmt: skip
def test_an_empty_variable_cancels_the_protection_or_the_directory_only_with_a_warning(
    setting: str, variable: str, tmp_path: Path
) -> None:
    """Templates make such variables of values that are missing."""
    file = _file(tmp_path, f'{setting} = "x"')
    warnings: list[str] = []
    assert merged({setting: "flag"}, {variable: ""}, file, warnings.append)[setting] == "flag"
    assert not any(merged({}, {variable: ""}, None, warnings.append).values())
    assert not warnings
    assert not any(merged({}, {variable: ""}, file, warnings.append).values())
    assert [text.partition(",")[0] for text in warnings] == [f"{variable} is empty"]


def test_a_variable_overrules_the_directory_of_the_file_only_with_a_warning(tmp_path: Path) -> None:
    """The systemd unit and the container image set this variable, which their users may not know."""
    file = _file(tmp_path, 'data_dir = "/mnt/ssd"')
    unit = {"QUOIT_DATA_DIR": "/var/lib/quoit"}
    warnings: list[str] = []
    merged({"data_dir": "flag"}, unit, file, warnings.append)
    merged({}, {"QUOIT_DATA_DIR": "/mnt/ssd/"}, file, warnings.append)
    merged({}, unit, None, warnings.append)
    merged({}, {}, file, warnings.append)
    assert not warnings
    assert merged({}, unit, file, warnings.append)["data_dir"] == "/var/lib/quoit"
    (warning,) = warnings
    assert "/var/lib/quoit" in warning and "/mnt/ssd" in warning


def test_an_empty_variable_may_make_room_for_another_source(tmp_path: Path) -> None:
    file = _file(tmp_path, 'key_file = "x"\npassword = "word"')
    environment = {"QUOIT_KEY_FILE": "", "QUOIT_KEY_COMMAND": "y", "QUOIT_PASSWORD_FILE": ""}
    config = load({}, environment, file)
    assert (config.key_file, config.key_command, config.password) == ("", "y", "word")


@pytest.mark.slow
def test_an_empty_password_file_opens_the_node_only_with_a_warning(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    """`command > FILE` leaves one if the command fails."""
    monkeypatch.setattr(serve, "open_ports", lambda settings, values: (settings, {}))
    monkeypatch.setattr("quoit.cli.process.run_node", lambda *_: 0)
    monkeypatch.setenv("QUOIT_IF_EMPTY", "create")
    file = _file(tmp_path, "\n")
    assert serve.main(["--data-dir", str(tmp_path / "data"), "--password-file", file]) == 0
    assert f"warning: {file} is empty" in capsys.readouterr().err


@pytest.mark.parametrize("encoding", ["utf-8-sig", "utf-16"])
def test_settings_may_begin_with_a_byte_order_mark(encoding: str, tmp_path: Path) -> None:
    path = tmp_path / "quoit.toml"
    path.write_bytes('data_dir = "Größe"\r\nshards = 2\r'.encode(encoding))
    config = load({}, {}, str(path))
    assert (config.data_dir, config.shards) == ("Größe", 2)


@pytest.mark.parametrize("value", ["3", '"1=127.0.0.1:7401"'])
def test_peers_that_are_no_list_are_an_invalid_setting(value: str, tmp_path: Path) -> None:
    (tmp_path / "quoit.toml").write_text(f"peers = {value}")
    with pytest.raises(BadRequest, match=r"a setting is invalid: .*peers"):
        load({}, {}, str(tmp_path / "quoit.toml"))


@pytest.mark.parametrize(
    ("name", "choices"),
    [
        ("if_empty", "check, create or refuse"),
        ("log_level", "debug, info, warning or error"),
        ("log_format", "auto, text or json"),
        ("consensus", "raft or paxos"),
        ("quorum", "majority or all"),
    ],
)
def test_a_wrong_choice_is_told_the_right_ones(name: str, choices: str, tmp_path: Path) -> None:
    for source in (
        ({name: "no"}, {}),
        ({}, {f"QUOIT_{name.upper()}": "no"}),
        ({}, {}, _file(tmp_path, f"{name} = 'no'")),
    ):
        with pytest.raises(BadRequest, match=f"^{name} must be {choices}, not 'no'$"):
            load(*source)


@pytest.mark.parametrize(
    ("line", "words"),
    [
        ("if_empty = false", "if_empty must be check, create or refuse, not False"),
        ("lease = 'on'", "lease must be true or false, not 'on'"),
    ],
)
def test_so_is_a_value_of_another_type(line: str, words: str, tmp_path: Path) -> None:
    with pytest.raises(BadRequest, match=words):
        load({}, {}, _file(tmp_path, line))


@pytest.mark.parametrize("name", ["QUOIT_SOURCE_PASSWORD", "QUOIT_TARGET_PASSWORD"])
def test_a_node_starts_in_the_shell_of_a_copy(name: str) -> None:
    assert load({}, {name: "secret"}) == load({}, {})


@pytest.mark.slow
@pytest.mark.parametrize(
    ("variables", "flags", "warns"),
    [
        ({"QUOIT_KEY": ""}, [], True), ({}, ["--key-file", ""], True), ({}, ["--key-command", ""], True),
        ({}, [], False), ({"QUOIT_KEY": "k" * 32}, ["--key-file", ""], False),
    ],
)  # fmt: skip
def test_an_empty_key_leaves_the_data_unencrypted_only_with_a_warning(
    variables, flags, warns, tmp_path, capsys, monkeypatch
):
    """`QUOIT_KEY=$(command)` is empty if the command fails."""
    monkeypatch.setattr(serve, "open_ports", lambda settings, values: (settings, {}))
    monkeypatch.setattr("quoit.cli.process.run_node", lambda *_: 0)
    monkeypatch.setattr("quoit.runtime.sealed_directory.unseal", lambda path, key: path)
    monkeypatch.setenv("QUOIT_IF_EMPTY", "create")
    for name, value in variables.items():
        monkeypatch.setenv(name, value)
    assert serve.main(["--data-dir", str(tmp_path / "data"), *flags]) == 0
    assert ("does not encrypt" in capsys.readouterr().err) == warns
