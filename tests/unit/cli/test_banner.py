"""The start banner: short, aligned, and the last line can be pasted."""

import os
from pathlib import Path
from typing import Any

import pytest

from quoit.cli.banner import LINES_MAX, banner, human_bytes, machine_banner
from quoit.cli.config import load, node_options
from quoit.cli.securing import Protection
from quoit.cluster.state import ClusterState, NodeRecord, Settings
from quoit.data.users import User
from quoit.placement.shard_map import ShardRange
from quoit.runtime.disk import RealDisk
from quoit.runtime.nodes_file import view_of, write_view
from quoit.runtime.record_file import write_record
from tests.unit.cluster.test_observers import sealed_site


def _lines(tmp_path: Path, **flags: Any) -> list[str]:
    settings = load({"data_dir": str(tmp_path), **flags}, {})
    config = node_options(settings).node
    return banner(view_of(config, config.nodes), settings).splitlines()


def test_it_is_one_aligned_block_that_ends_with_the_next_command(tmp_path: Path) -> None:
    lines = _lines(tmp_path)
    assert len(lines) <= LINES_MAX
    assert len(dict.fromkeys(line.index(line.split()[1]) for line in lines[1:])) == 1
    assert lines[-1].split()[:4] == ["next", "redis-cli", "-p", "7379"]
    assert lines[-1].endswith("quoit status")
    assert "1 node, 1 copy, quorum 1" in lines[0]


def test_the_free_space_is_that_within_a_quota(tmp_path: Path, monkeypatch) -> None:
    room = os.statvfs_result((1000, 1000, 90_000, 70_000, 70_000, 0, 0, 0, 0, 255))
    monkeypatch.setattr("quoit.cli.banner.room_at", lambda place: room)
    assert "(70 MB free)" in "".join(_lines(tmp_path))


def test_it_counts_the_cluster(tmp_path: Path) -> None:
    peers = [f"{number}=127.0.0.1:74{number}1/73{number}0/74{number}0" for number in range(1, 6)]
    assert "5 nodes, 3 copies, quorum 2" in _lines(tmp_path, peers=peers)[0]


def test_other_ports_are_in_the_command_to_paste(tmp_path: Path) -> None:
    last = _lines(tmp_path, resp_port=9000, admin_port=9001)[-1]
    assert "-p 9000" in last
    assert "--admin 127.0.0.1:9001" in last


def test_a_secret_is_never_shown(tmp_path: Path) -> None:
    text = "\n".join(_lines(tmp_path, password="correct-horse", secret="s" * 20, host="10.0.0.1"))
    assert "correct-horse" not in text
    assert "s" * 20 not in text
    assert "-a PASSWORD" in text
    assert "no TLS" in text


@pytest.mark.parametrize(
    ("count", "text"),
    [(0, "0 B"), (999, "999 B"), (12_000_000, "12 MB"), (57 * 10**9, "57 GB"), (10**13, "10 TB")],
)
def test_bytes_for_people(count: int, text: str) -> None:
    assert human_bytes(count) == text


@pytest.mark.parametrize("is_open", [False, True])
def test_the_stored_user_default_decides_whether_there_is_a_password(
    tmp_path: Path, is_open: bool
) -> None:
    (tmp_path / "nodes.json").touch()
    record = ClusterState(users={"default": User(on=True, nopass=is_open)})
    write_record(RealDisk(str(tmp_path)), record)
    text = "\n".join(_lines(tmp_path))
    assert ("there is no password" in text) == is_open
    assert ("-a PASSWORD" in text) != is_open


@pytest.mark.parametrize(
    ("flags", "users", "warns"),
    [
        ({"password": "word"}, {}, True),
        ({"password": "word"}, {"default": User(on=True)}, False),
        ({"password": "word", "admin_host": "192.0.2.1"}, {}, False),
        ({}, {}, False),
    ],
)
def test_it_says_if_the_admin_port_does_not_ask_for_the_password(tmp_path, flags, users, warns):
    (tmp_path / "nodes.json").touch()
    write_record(RealDisk(str(tmp_path)), ClusterState(version=1, users=users))
    assert ("without the password" in "".join(_lines(tmp_path, **flags))) == warns


@pytest.mark.parametrize("has_record", [False, True])
def test_a_joining_node_does_not_guess_whether_the_user_default_was_changed(tmp_path, has_record):
    if has_record:
        _store_record(tmp_path, factor=1, replicas=(1,))
    config = node_options(load({"data_dir": str(tmp_path)}, {})).node
    settings = load({"data_dir": str(tmp_path), "join": "127.0.0.1:9001", "password": "word"}, {})
    view = view_of(config, config.nodes)
    for text in banner(view, settings), machine_banner(view, [settings], settings):
        assert "without the password" in text
        assert ("unless the user default has been changed" in text) != has_record


def test_a_joining_node_offers_tls_because_its_cluster_may_demand_it(tmp_path: Path) -> None:
    config = node_options(load({"data_dir": str(tmp_path)}, {})).node
    flags = {"data_dir": str(tmp_path), "join": "127.0.0.1:9001", "secret": "s" * 32}
    view = view_of(config, config.nodes)
    assert "rediss://" not in banner(view, load(flags, {}))
    assert "rediss://" in banner(view, load({**flags, "tls_names": ["127.0.0.1"]}, {}))


def test_the_clusters_authority_is_not_offered_for_your_own_certificate(tmp_path: Path) -> None:
    config = node_options(load({"data_dir": str(tmp_path)}, {})).node
    settings = load({"data_dir": str(tmp_path), "secret": "s" * 32, "tls_cert_file": "own.pem"}, {})
    text = banner(view_of(config, config.nodes), settings, plain=False)
    assert "--tls --cacert YOUR-CA.pem " in text


def test_the_last_worker_of_a_machine_is_counted_in_the_singular(tmp_path: Path) -> None:
    settings = load({"data_dir": str(tmp_path)}, {})
    config = node_options(settings).node
    assert " 1 worker " in machine_banner(view_of(config, config.nodes), [settings], settings)


def test_secured_workers_say_that_their_cluster_accepts_plain_connections(tmp_path: Path) -> None:
    flags = {"host": "192.0.2.1", "secret": "s" * 32, "password": "word"}
    settings = load({"data_dir": str(tmp_path), **flags}, {})
    config = node_options(settings).node
    view = view_of(config, config.nodes)
    protection = Protection(values={}, home=tmp_path, secured=True)
    (tmp_path / "nodes.json").touch()
    assert "without TLS" not in machine_banner(view, [settings], settings, protection)
    write_record(RealDisk(str(tmp_path)), ClusterState(version=1))
    assert "without TLS are accepted" in machine_banner(view, [settings], settings, protection)


def _heads(tmp_path: Path, factor: int, founders: tuple[int, ...]) -> list[str]:
    """The first lines of both banners for the third of three nodes."""
    peers = [f"{number}=127.0.0.{number}:7401" for number in (1, 2, 3)]
    flags = {"node_id": 3, "host": "127.0.0.3", "peers": peers, "replication_factor": factor}
    settings = load({"data_dir": str(tmp_path), **flags}, {})
    config = node_options(settings).node
    view = view_of(config, config.nodes)
    view.founders = founders
    texts = banner(view, settings), machine_banner(view, [settings], settings)
    return [text.splitlines()[0] for text in texts]


def _store_record(tmp_path: Path, factor: int, replicas: tuple[int, ...]) -> None:
    (tmp_path / "nodes.json").touch()
    record = ClusterState(
        version=1,
        nodes=tuple(NodeRecord(id=number, name=f"n{number}") for number in (1, 2, 3)),
        shards=(ShardRange(0, 0, 16383, replicas),),
        settings=Settings(replication_factor=factor),
    )
    write_record(RealDisk(str(tmp_path)), record)


@pytest.mark.parametrize(
    ("at_first", "now", "said"), [(1, 3, "3 copies, quorum 2"), (3, 1, "1 copy, quorum 1")]
)
def test_it_follows_a_changed_replication_factor(
    tmp_path: Path, at_first: int, now: int, said: str
) -> None:
    _store_record(tmp_path, factor=now, replicas=(1, 2, 3)[:now])
    for head in _heads(tmp_path, at_first, founders=(1,)):
        assert head.endswith(f"3 nodes, {said}, raft")


def test_it_counts_only_nodes_with_a_voting_replica(tmp_path: Path) -> None:
    """The other two are observers, or have joined while `rebalance` was off."""
    _store_record(tmp_path, factor=3, replicas=(1,))
    for head in _heads(tmp_path, 3, founders=(1,)):
        assert head.endswith("3 nodes, 1 copy, quorum 1, raft")


def test_only_a_founder_counts_copies_before_it_has_the_record(tmp_path: Path) -> None:
    for head in _heads(tmp_path, 3, founders=(1,)):
        assert head.endswith("3 nodes, raft")
    for head in _heads(tmp_path, 3, founders=(1, 2, 3)):
        assert head.endswith("3 nodes, 3 copies, quorum 2, raft")


def test_a_worker_counts_before_the_first_one_has_heard_of_it(tmp_path: Path) -> None:
    first, second = (load({"data_dir": str(tmp_path), "node_id": one}, {}) for one in (1, 2))
    config = node_options(first).node
    assert " 2 nodes" in machine_banner(view_of(config, config.nodes), [first, second], first)


def test_it_names_the_console_at_an_address_that_the_option_admin_takes(tmp_path: Path) -> None:
    settings = load({"data_dir": str(tmp_path)}, {})
    config = node_options(settings).node
    view = view_of(config, config.nodes)
    for text in banner(view, settings), machine_banner(view, [settings], settings):
        assert " http://127.0.0.1:7400 (web console)" in text


@pytest.mark.slow
@pytest.mark.parametrize("has_ended", [True, False])
def test_it_counts_only_the_copies_that_a_job_has_made(tmp_path: Path, has_ended: bool) -> None:
    site = sealed_site(shards=1, replication_factor=1)
    site.settings(replication_factor=3)
    site.until(lambda: site.state.running())
    if has_ended:
        site.until(lambda: not site.state.running())
    (tmp_path / "nodes.json").touch()
    write_record(RealDisk(str(tmp_path)), site.state)
    for head in _heads(tmp_path, 1, founders=(1, 2, 3)):
        assert f"3 nodes, {len(site.members_of(0))} cop" in head


@pytest.mark.parametrize(
    ("own", "other", "warns"),
    [
        ("127.0.0.1", "10.0.0.2", True),
        ("127.0.0.1", "localhost", False),
        ("10.0.0.1", "10.0.0.2", False),
    ],
)
def test_it_asks_for_the_host_if_the_other_machines_cannot_reach_this_one(
    tmp_path: Path, own: str, other: str, warns: bool
) -> None:
    flags = {"host": own, "peers": [f"1={own}:7401", f"2={other}:7411"]}
    settings = load({"data_dir": str(tmp_path), "password": "p", "secret": "s" * 32, **flags}, {})
    config = node_options(settings).node
    view = view_of(config, config.nodes)
    for text in banner(view, settings), machine_banner(view, [settings], settings):
        assert ("start it again with --host" in text) is warns


@pytest.mark.parametrize(("before", "now"), [("127.0.0.1", "10.0.0.2"), ("10.0.0.2", "127.0.0.1")])
def test_all_workers_have_their_new_host_before_they_have_met(
    tmp_path: Path, before: str, now: str
) -> None:
    workers, views = [], []
    for own, other in (1, 2), (2, 1):
        peers = [f"{own}={now}:74{own}1/73{own}9", f"{other}={before}:74{other}1/73{other}9"]
        flags = {"node_id": own, "host": now, "peers": peers, "password": "p", "secret": "s" * 32}
        workers.append(load({"data_dir": str(tmp_path / str(own)), **flags}, {}))
        config = node_options(workers[-1]).node
        views.append(view_of(config, config.nodes))
        write_view(RealDisk(workers[-1].data_dir), views[-1])
    text = machine_banner(views[0], workers, workers[0])
    assert f"//{now}:7329/0" in text and "start it again" not in text


def test_workers_that_have_no_record_yet_do_not_claim_that_plain_is_on(tmp_path: Path) -> None:
    flags = {"host": "192.0.2.1", "secret": "s" * 32, "password": "word", "join": "a.test:7400"}
    settings = load({"data_dir": str(tmp_path), **flags}, {})
    config = node_options(load({"data_dir": str(tmp_path)}, {})).node
    view = view_of(config, config.nodes)
    (tmp_path / "nodes.json").touch()
    assert "are accepted, unless plain is off; " in machine_banner(view, [settings], settings)
    write_record(RealDisk(str(tmp_path)), ClusterState(version=1))
    assert "are accepted; " in machine_banner(view, [settings], settings)
