"""A node without data does not create a store at an address where a cluster expects a member."""

import errno
import fcntl
import socket
import ssl
from contextlib import ExitStack, suppress

import msgspec
import pytest

import quoit
from quoit.backup.archive import Archive
from quoit.backup.place import open_place
from quoit.backup.restore import restore
from quoit.cli import empty_directory, serve
from quoit.cli.config import ServeConfig
from quoit.cli.listening import Unusable
from quoit.cluster.state import ClusterState
from quoit.node.config import NodeConfig, PeerAddress
from quoit.runtime.disk import RealDisk
from quoit.runtime.nodes_file import read_view, view_of, write_view
from quoit.runtime.record_file import write_record
from quoit.wire import handshake
from quoit.wire.frames import frame
from tests.unit.node.backups.test_history import back_up
from tests.unit.node.harness import Client, Cluster

HELLO = frame(
    msgspec.msgpack.encode(handshake.Hello(9, "shop", 2, 3, bytes(16), "raft", "", (1, 1, 1), 6))
)


def tls_hello():
    sent = ssl.MemoryBIO()
    tls = ssl.create_default_context().wrap_bio(ssl.MemoryBIO(), sent, server_hostname="db1")
    with suppress(ssl.SSLWantReadError):
        tls.do_handshake()
    return sent.read()


@pytest.fixture
def check(tmp_path, monkeypatch):
    """Runs the check with one waiting connection for each of `calls`, which has sent those bytes."""

    def run(*calls, patient=True, **settings):
        monkeypatch.setattr(empty_directory, "BACKOFF_MAX_S", 20 if patient else 0)
        with ExitStack() as stack:
            port = stack.enter_context(socket.create_server(("127.0.0.1", 0), backlog=128))
            for data in calls:
                stack.enter_context(socket.create_connection(port.getsockname())).sendall(data)
            number = port.getsockname()[1]
            config = ServeConfig(data_dir=str(tmp_path), peer_port=number, **settings)
            empty_directory.check_empty([config], config.data_dir, {number: [port]})

    return run


@pytest.mark.parametrize("settings", [{}, {"peers": ["1=127.0.0.1:7401"]}])
def test_a_member_that_calls_prevents_a_new_store(check, settings):
    with pytest.raises(Unusable, match=r"(?s)node 2 on 127\.0\.0\.1 expects .* --if-empty create"):
        check(HELLO, **settings)


def test_so_does_one_that_uses_tls(check):
    with pytest.raises(Unusable, match=r"a node on 127\.0\.0\.1 expects"):
        check(tls_hello())


def test_silent_connections_do_not_hide_a_member(check):
    with pytest.raises(Unusable):
        check(*[b""] * 100, HELLO[:9], HELLO)


@pytest.mark.slow
def test_probes_and_other_programs_do_not_prevent_it(check):
    check(b"", b"GET / HTTP/1.1\r\n\r\n", b"PING\r\n", frame(b"\x01"), HELLO[:9], patient=False)


@pytest.mark.parametrize(
    "settings",
    [
        {"if_empty": "create"},
        {"join": "127.0.0.1:7400", "if_empty": "refuse"},
        {"peers": ["1=127.0.0.1:7401", "2=127.0.0.1:7411"]},
    ],
)
def test_the_check_is_only_for_a_node_that_would_begin_alone(check, settings):
    check(HELLO, **settings)


@pytest.mark.parametrize("name", ["node.json", "nodes.json"])
def test_a_node_with_data_starts(check, tmp_path, name):
    (tmp_path / name).touch()
    check(HELLO)
    check(if_empty="refuse")


def check_beside_an_empty_worker(directory, founders):
    """Checks a machine whose first worker has started before, while the second one has no directory."""
    nodes = tuple(PeerAddress(k, f"n{k}", "127.0.0.1", k, k, k, "a") for k in (1, 2))
    node = NodeConfig(node_id=1, cluster_id="local", nodes=nodes, founders=founders)
    write_view(RealDisk(str(directory)), view_of(node, nodes))
    places = (directory, directory / "absent")
    machine = [ServeConfig(data_dir=str(place), if_empty="refuse") for place in places]
    empty_directory.check_empty(machine, "data", {})


def test_a_founder_that_has_only_waited_is_no_proof_that_its_machine_has_data(tmp_path):
    """It would create a store together with the empty worker."""
    with pytest.raises(Unusable, match="if_empty is refuse"):
        check_beside_an_empty_worker(tmp_path, founders=(1, 2))
    write_record(RealDisk(str(tmp_path)), ClusterState())
    check_beside_an_empty_worker(tmp_path, founders=(1, 2))


def test_a_worker_that_has_joined_is_such_a_proof(tmp_path):
    check_beside_an_empty_worker(tmp_path, founders=(2,))


@pytest.mark.slow
def test_so_is_a_founder_that_has_lost_only_its_copy_of_the_record(file_store):
    for file in file_store.glob("record.json*"):
        file.unlink()
    check_beside_an_empty_worker(file_store, founders=(1, 2))


@pytest.fixture
def file_store(tmp_path):
    with quoit.connect(f"file:{tmp_path}?idle_s=0") as client:
        client.set("key", "value")
    return tmp_path


@pytest.mark.slow
@pytest.mark.parametrize(
    "settings",
    [
        {},
        {"if_empty": "refuse"},
        {"peers": ["1=127.0.0.1:7401", "2=127.0.0.1:7411"]},
        {"peers": ["1=127.0.0.1:7401", "2=127.0.0.1:7411"], "join": "127.0.0.1:7410"},
    ],
)
def test_a_node_that_members_call_does_not_serve_the_store_of_a_file_client(
    check, file_store, settings
):
    with pytest.raises(Unusable, match=r"a file: client has created, but node 2 on"):
        check(HELLO, **settings)
    check(patient=False, **settings)
    check(HELLO, **settings | {"if_empty": "create"})


@pytest.mark.slow
def test_nor_does_it_serve_one_that_the_client_is_still_creating(check, file_store):
    """The client's server writes node.json, then nodes.json, and then the log."""
    for file in file_store.glob("nodes.json*"):
        file.unlink()
    check(HELLO)  # A member that has lost only this file must not be told to move its data away.
    for file in file_store.glob("log/*"):
        file.unlink()
    with pytest.raises(Unusable, match=r"a file: client has created, but node 2 on"):
        check(HELLO)


@pytest.mark.slow
def test_a_store_that_has_had_ports_starts_whoever_calls(check, file_store):
    disk = RealDisk(str(file_store))
    view = read_view(disk)
    write_view(
        disk,
        msgspec.structs.replace(
            view, nodes=(msgspec.structs.replace(view.nodes[0], peer_port=7401),)
        ),
    )
    check(HELLO)


@pytest.mark.slow
def test_a_restored_store_starts_whoever_calls(check, tmp_path, tmp_path_factory):
    """The operator may have looked into it with `file:`."""
    cluster, archive = Cluster(1), Archive(open_place(str(tmp_path_factory.mktemp("backups"))))
    Client(cluster, 1).ask("SET", "key", "value")
    back_up(cluster, archive)
    restore(archive, tmp_path)
    with quoit.connect(f"file:{tmp_path}?idle_s=0") as client:
        assert client.get("key") == b"value"
    check(HELLO)


def test_refuse_needs_no_caller(check):
    with pytest.raises(Unusable, match="if_empty is refuse"):
        check(if_empty="refuse")


def test_the_advice_switches_rebalancing_off_before_the_join(check):
    """Otherwise the new node counts as a fourth one, and the cluster splits its data."""
    with pytest.raises(Unusable, match=r"(?s)rebalance off.*--join.*decommission.*rebalance on"):
        check(if_empty="refuse")


def test_with_auto_join_refuse_does_not_advise_the_join_that_a_founder_ignores(check):
    with pytest.raises(Unusable, match="start the node once with --if-empty check") as refusal:
        check(if_empty="refuse", auto_join=True)
    assert "--join" not in str(refusal.value)


@pytest.fixture
def start(tmp_path, monkeypatch):
    """Runs `quoit serve` with a key in `tmp_path`, up to the start of its node or workers. The file system
    only pretends to encrypt."""
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("QUOIT_KEY", "k" * 32)
    monkeypatch.setattr(fcntl, "ioctl", lambda *args: 0)
    monkeypatch.setattr(serve, "open_ports", lambda settings, values: (settings, {}))
    monkeypatch.setattr(serve, "check_free", lambda machine: None)
    monkeypatch.setattr("quoit.cli.process.run_node", lambda *_: 0)
    monkeypatch.setattr("quoit.cli.workers.run_workers", lambda *_: 0)
    return lambda *flags: serve.main(["--data-dir", "data", *flags])


@pytest.mark.parametrize("workers", ["1", "2"])
def test_a_key_creates_nothing_until_the_check_has_passed(start, tmp_path, capsys, workers):
    assert start("--workers", workers, "--if-empty", "refuse") == 1
    assert "data has no data, and if_empty is refuse" in capsys.readouterr().err
    assert not list(tmp_path.iterdir())
    assert start("--workers", workers, "--if-empty", "create") == 0
    assert (tmp_path / "data" / "key.json").exists()


def test_a_file_system_that_cannot_encrypt_may_be_the_wrong_one(start, monkeypatch, capsys):
    def refuse(*args):
        raise OSError(errno.EOPNOTSUPP, "not supported")

    monkeypatch.setattr(fcntl, "ioctl", refuse)
    assert start("--if-empty", "refuse") == 1
    assert "tune2fs" not in capsys.readouterr().err
    assert start("--if-empty", "create") == 2
    assert "not mounted" in capsys.readouterr().err.partition("tune2fs")[0]


@pytest.mark.parametrize(
    ("file", "reason"),
    [("node.json", "not encrypted"), ("sealed/scrambled", "key.json is missing")],
)
def test_data_that_the_key_cannot_open_are_not_called_missing(
    start, tmp_path, capsys, file, reason
):
    path = tmp_path / "data" / file
    path.parent.mkdir(parents=True)
    path.touch()
    assert start("--if-empty", "refuse") == 2
    assert reason in capsys.readouterr().err


def test_a_key_does_not_turn_an_empty_data_dir_into_the_working_directory(start, tmp_path, capsys):
    assert start("--data-dir", "", "--if-empty", "create") == 2
    assert "data_dir is empty" in capsys.readouterr().err
    assert not list(tmp_path.iterdir())


@pytest.mark.parametrize(
    "need",
    ["a majority of the nodes", "If ANY_NODE is on .* `quoit node token`", "node_id and peers"],
)
def test_the_advice_says_what_a_replacement_needs(check, need):
    with pytest.raises(Unusable, match=need):
        check(if_empty="refuse")


def test_the_advice_lists_the_steps_of_a_replacement_in_their_order(check):
    with pytest.raises(Unusable) as refusal:
        check(if_empty="refuse")
    lines = [line.strip() for line in str(refusal.value).splitlines()]
    steps = [line for line in lines if line[0].isdigit()]
    expected = ["rebalance off", "node_id and peers", "--join ANY_NODE", "decommission OLD_NODE"]
    assert len(steps) == len(expected)
    assert all(words in step for words, step in zip(expected, steps, strict=True))
