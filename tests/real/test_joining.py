"""Three nodes on one machine by the plain commands: only the first one is told its ports."""

import contextlib
import os
import re
import shutil
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from quoit.cli.cluster_client import ask_cluster
from quoit.cli.config import STRIDE
from quoit.cli.join import joined
from quoit.cli.main import dispatch
from quoit.cli.ports import choose
from quoit.cli.serve_config import ServeConfig
from quoit.cluster.state import OBSERVERS_LEVEL
from quoit.runtime.disk import RealDisk
from quoit.storage.peer_marks import PeerMarks, read_peer_marks
from tests.known_limits import limit
from tests.real.nodes import PATIENCE_S, Cluster, client_at, sure, until

pytestmark = [pytest.mark.real, pytest.mark.long]


class Nodes:
    """Processes of `quoit serve`, by the names of their data directories."""

    def __init__(self, place: Path) -> None:
        self.place = place
        self.running: dict[str, subprocess.Popen[bytes]] = {}

    def launch(self, name: str, *words: str) -> None:
        ready = self.place / f"{name}.ready"
        ready.unlink(missing_ok=True)
        environment = {key: one for key, one in os.environ.items() if not key.startswith("QUOIT_")}
        command = [sys.executable, "-m", "quoit", "serve", "--data-dir", name, *words]
        with open(self.place / f"{name}.out", "ab") as out:
            self.running[name] = subprocess.Popen(
                [*command, "--ready-file", str(ready)], stdin=subprocess.DEVNULL, stdout=out,
                stderr=out, env=environment, cwd=self.place,
            )  # fmt: skip

    def wait_ready(self, *names: str) -> None:
        deadline = time.monotonic() + PATIENCE_S
        for name in names:
            while not (self.place / f"{name}.ready").exists():
                said = (self.place / f"{name}.out").read_text()
                assert self.running[name].poll() is None, said
                assert time.monotonic() < deadline, said
                time.sleep(0.05)


@pytest.fixture
def nodes(tmp_path: Path) -> Iterator[Nodes]:
    found = Nodes(tmp_path)
    yield found
    for process in found.running.values():
        process.kill()
        process.wait()


def test_another_machine_takes_the_place_of_a_founder_that_never_came(nodes: Nodes) -> None:
    """Nothing changes for the other founders. docs/how-to/run-a-cluster.md"""
    ports = choose(4, 0)

    def peers(*places: int) -> list[str]:
        found = []
        for number, place in enumerate(places, 1):
            resp, admin, peer = ports[place]
            found += ["--peers", f"{number}=127.0.0.1:{peer}/{resp}/{admin}"]
        return found

    planned, present = peers(0, 1, 2), peers(0, 1, 3)
    for number in (1, 2):
        nodes.launch(f"n{number}", "--node-id", str(number), "--cluster-id", "shop", *planned)
    said = nodes.place / "n1.out"
    deadline = time.monotonic() + PATIENCE_S
    while '"nodes": ["n3"]' not in said.read_text():
        assert time.monotonic() < deadline, said.read_text()
        time.sleep(0.1)
    nodes.launch("n3", "--node-id", "3", "--cluster-id", "shop", *present)
    nodes.wait_ready("n1", "n2", "n3")
    for place in (0, 1, 3):
        assert client_at(ports[place][0]).incr("k")
    found = [one["record"] for one in ask_cluster(f"127.0.0.1:{ports[0][1]}", "/v1/nodes")]
    assert [one["admin_port"] for one in found] == [ports[place][1] for place in (0, 1, 3)]


def test_nodes_that_join_at_once_find_ports_of_their_own(nodes: Nodes) -> None:
    ((resp, admin, peer),) = choose(1, 0)
    first = f"127.0.0.1:{admin}"
    ports = ("--resp-port", str(resp), "--admin-port", str(admin), "--peer-port", str(peer))
    nodes.launch("a", *ports)
    nodes.wait_ready("a")
    for name in ("b", "c"):
        nodes.launch(name, "--join", first)
    nodes.wait_ready("b", "c")
    assert sure(lambda: client_at(resp).set("k", "v"))
    found: list[dict[str, Any]] = [one["record"] for one in ask_cluster(first, "/v1/nodes")]
    assert [one["id"] for one in found] == [1, 2, 3]
    taken = {one[name] for one in found for name in ("resp_port", "admin_port", "peer_port")}
    assert len(taken) == 9
    # One comes back without being told anything but its directory.
    nodes.running["b"].kill()
    nodes.running["b"].wait()
    nodes.launch("b")
    nodes.wait_ready("b")
    assert [one["record"]["id"] for one in ask_cluster(first, "/v1/nodes")] == [1, 2, 3]


def test_a_node_keeps_its_name_and_has_two_if_it_gets_another(nodes: Nodes) -> None:
    """docs/reference/settings.md states this limit."""
    ((resp, admin, peer),) = choose(1, 0)
    ports = ("--resp-port", str(resp), "--admin-port", str(admin), "--peer-port", str(peer))
    address = f"127.0.0.1:{admin}"
    for flags, shown in ((["--name", "db"], "db"), ([], "db"), (["--name", "other"], "other")):
        nodes.launch("a", *flags, *ports)
        nodes.wait_ready("a")
        until(lambda: ask_cluster(address, "/v1/status")["record_version"])
        assert ask_cluster(address, "/v1/status")["node_name"] == shown
        assert ask_cluster(address, "/v1/nodes/1")["record"]["name"] == "db"
        nodes.running["a"].terminate()
        nodes.running["a"].wait(PATIENCE_S)


def test_an_observer_follows_also_after_a_restart_and_ends_when_it_is_removed(nodes: Nodes) -> None:
    """docs/how-to/far-sites.md"""
    places = choose(2, 0)
    first = f"127.0.0.1:{places[0][1]}"
    near, far = (
        ("--resp-port", str(resp), "--admin-port", str(admin), "--peer-port", str(peer))
        for resp, admin, peer in places
    )
    nodes.launch("far", "--observer", *far)
    assert nodes.running["far"].wait(PATIENCE_S)
    assert "an observer needs a cluster" in (nodes.place / "far.out").read_text()
    nodes.launch("near", *near)
    nodes.wait_ready("near")
    nodes.launch("far", "--observer", "--join", first, *far)
    nodes.wait_ready("far")
    assert sure(lambda: client_at(places[1][0]).set("a", "forwarded"))

    def follows(keys: int) -> bool:
        (shard,) = ask_cluster(f"127.0.0.1:{places[1][1]}", "/v1/status")["shards"]
        return (shard["role"], shard["replicas"], shard["keys"]) == ("observer", [1], {"0": keys})

    until(lambda: follows(1))
    nodes.running["far"].kill()
    nodes.running["far"].wait()
    assert client_at(places[0][0]).set("b", "alone")
    nodes.launch("far", *far)
    nodes.wait_ready("far")
    until(lambda: follows(2))
    assert [one["record"]["observer"] for one in ask_cluster(first, "/v1/nodes")] == [False, True]
    ask_cluster(first, "/v1/nodes/n2/remove", {})
    nodes.running["far"].wait(PATIENCE_S)
    nodes.running["near"].kill()
    nodes.running["near"].wait()
    nodes.launch("near", "--observer", *near)
    assert nodes.running["near"].wait(PATIENCE_S)
    assert "cannot become an observer" in (nodes.place / "near.out").read_text()


def port_flags(ports: tuple[int, int, int]) -> list[str]:
    resp, admin, peer = map(str, ports)
    return ["--resp-port", resp, "--admin-port", admin, "--peer-port", peer]


def test_a_node_without_a_number_warns_that_it_takes_the_zone_of_entry_one(nodes: Nodes) -> None:
    """docs/reference/settings.md states this limit."""
    (resp, admin, peer), second, third = choose(3, 0)
    first, peers = f"127.0.0.1:{admin}", ("--peers", f"1=127.0.0.1:{peer}/{resp}/{admin}@rack1")
    for name, flags in (
        ("a", []),
        ("b", ["--join", first, *port_flags(second)]),
        ("c", ["--join", first, *port_flags(third), "--zone", "rack3"]),
    ):
        nodes.launch(name, *peers, *flags)
        nodes.wait_ready(name)
        assert ("from entry 1" in (nodes.place / f"{name}.out").read_text()) == (name == "b")
    zones = [one["record"]["zone"] for one in ask_cluster(first, "/v1/nodes")]
    assert zones == ["rack1", "rack1", "rack3"]


def _kill(nodes: Nodes, name: str) -> None:
    nodes.running[name].kill()
    nodes.running[name].wait()


def _restore_in_place(nodes: Nodes, name: str, resp_port: int) -> None:
    data, backups = nodes.place / name, tempfile.mkdtemp(dir=nodes.place)
    dispatch(["backup", "create", backups, "--url", f"redis://127.0.0.1:{resp_port}"])
    _kill(nodes, name)
    shutil.rmtree(data)
    dispatch(["backup", "restore", backups, str(data)])


def _wait_for_far_log(nodes: Nodes) -> None:
    nodes.wait_ready("far")
    disk = RealDisk(str(nodes.place / "near"))
    until(lambda: any(one.synced for one in (read_peer_marks(disk) or PeerMarks()).marks.values()))


def _restore_beside(nodes: Nodes, *role: str) -> int:
    """Restores the store of `near` while `far` goes on. Returns the Redis port of the restored store."""
    near, far = choose(2, 0)
    nodes.launch("near", *port_flags(near))
    nodes.wait_ready("near")
    nodes.launch("far", *role, "--join", f"127.0.0.1:{near[1]}", *port_flags(far))
    _wait_for_far_log(nodes)
    _restore_in_place(nodes, "near", near[0])
    nodes.launch("near", *port_flags(near))
    return near[0]


def test_a_restored_store_goes_on_beside_an_observer_of_the_old_one(nodes: Nodes) -> None:
    port = _restore_beside(nodes, "--observer")
    until(lambda: "this observer cannot follow" in (nodes.place / "far.out").read_text())
    nodes.wait_ready("near")
    assert sure(lambda: client_at(port).set("k", "v"))
    assert "refused by node" not in (nodes.place / "near.out").read_text()


def test_a_restored_store_goes_on_beside_an_observer_that_never_got_the_record(
    nodes: Nodes,
) -> None:
    near, far = choose(2, 0)
    nodes.launch("near", *port_flags(near))
    nodes.wait_ready("near")
    until(lambda: ask_cluster(f"127.0.0.1:{near[1]}", "/v1/status")["level"] >= OBSERVERS_LEVEL)
    # The first start reaches only the admin port.
    (nodes.place / "far").mkdir()
    first_start = ServeConfig(
        data_dir=str(nodes.place / "far"), join=f"127.0.0.1:{near[1]}", observer=True,
        resp_port=far[0], admin_port=far[1], peer_port=far[2],
    )  # fmt: skip
    joined(first_start)
    _restore_in_place(nodes, "near", near[0])
    nodes.launch("near", *port_flags(near))
    nodes.wait_ready("near")
    nodes.launch("far", "--observer", *port_flags(far))
    said = nodes.place / "far.out"
    until(lambda: "peer_rejected" in said.read_text())
    assert "node 1 now has a restored" in said.read_text()
    assert sure(lambda: client_at(near[0]).set("k", "v"))


@limit("the store takes the observer for its emptied node 2; see docs/how-to/far-sites.md")
def test_an_old_observer_goes_on_when_a_node_of_the_restored_store_gets_its_number(
    nodes: Nodes,
) -> None:
    _restore_beside(nodes, "--observer")
    nodes.wait_ready("near")
    admin = re.findall(r"admin +http://(\S+)", (nodes.place / "near.out").read_text())[0]
    nodes.launch("new", "--join", admin, *port_flags(choose(1, 0)[0]))
    until(lambda: "node 2's data directory was emptied" in (nodes.place / "near.out").read_text())
    with contextlib.suppress(subprocess.TimeoutExpired):
        nodes.running["far"].wait(PATIENCE_S)
    assert "refused by node 1" not in (nodes.place / "far.out").read_text()


def test_another_node_of_the_old_store_stops_a_restored_one(nodes: Nodes) -> None:
    _restore_beside(nodes)
    assert nodes.running["near"].wait(PATIENCE_S)
    assert "refused by node 2" in (nodes.place / "near.out").read_text()


def test_a_node_that_joins_a_restored_store_goes_on_beside_an_old_observer(nodes: Nodes) -> None:
    near, second, far = choose(3, 0)
    join = ("--join", f"127.0.0.1:{near[1]}")
    nodes.launch("near", *port_flags(near))
    nodes.wait_ready("near")
    nodes.launch("old", *join, *port_flags(second))
    nodes.wait_ready("old")
    nodes.launch("far", "--observer", *join, *port_flags(far))
    _wait_for_far_log(nodes)
    said = nodes.place / "far.out"
    until(lambda: '"peer": 2, "event": "peer_connected"' in said.read_text())
    _restore_in_place(nodes, "near", near[0])
    _kill(nodes, "old")
    nodes.launch("near", *port_flags(near))
    nodes.wait_ready("near")
    nodes.launch("new", *join, *port_flags(second))
    until(lambda: "node 2 now has a restored" in said.read_text())
    nodes.wait_ready("new")
    assert sure(lambda: client_at(second[0]).set("k", "v"))


@pytest.mark.parametrize("fault", ["emptied", "restored from an older copy"])
def test_the_first_node_of_a_restored_store_stops_if_it_loses_its_data(
    nodes: Nodes, fault: str
) -> None:
    near, far = choose(2, 0)
    data, copy = nodes.place / "near", nodes.place / "copy"
    nodes.launch("near", *port_flags(near))
    nodes.wait_ready("near")
    _restore_in_place(nodes, "near", near[0])
    shutil.copytree(data, copy)
    nodes.launch("near", *port_flags(near))
    nodes.wait_ready("near")
    nodes.launch("far", "--observer", "--join", f"127.0.0.1:{near[1]}", *port_flags(far))
    _wait_for_far_log(nodes)
    _kill(nodes, "near")
    shutil.rmtree(data)
    if fault != "emptied":
        copy.rename(data)
    nodes.launch("near", *port_flags(near), "--if-empty", "create")
    assert nodes.running["near"].wait(PATIENCE_S)
    said = (nodes.place / "near.out").read_text()
    assert re.search(f"refused by node 2: node 1's data directory .*was {fault}", said)


def test_a_name_is_free_only_after_a_removal_and_a_returning_node_needs_its_new_one(
    nodes: Nodes,
) -> None:
    """docs/how-to/change-a-cluster.md states both limits."""
    ports = choose(3, 0)
    first = f"127.0.0.1:{ports[0][1]}"
    _, old, new = ([*port_flags(one), "--join", first, "--observer"] for one in ports)
    nodes.launch("a", *port_flags(ports[0]))
    nodes.wait_ready("a")
    nodes.launch("old", *old, "--name", "db")
    nodes.wait_ready("old")
    until(lambda: ask_cluster(first, "/v1/nodes/db")["record"]["state"] == "live")
    nodes.running["old"].terminate()
    nodes.running["old"].wait(PATIENCE_S)
    nodes.launch("new", *old, "--name", "db")
    assert nodes.running["new"].wait(PATIENCE_S)
    assert "choose another --name" in (nodes.place / "new.out").read_text()
    ask_cluster(first, "/v1/nodes/db/remove", {})
    nodes.launch("new", *new, "--name", "db")
    nodes.wait_ready("new")
    assert ask_cluster(first, "/v1/nodes/2/recommission", {})["name"] == "db-2"

    def names() -> list[str]:
        return [one["name"] for one in ask_cluster(first, "/v1/status")["peers"]]

    for flags, shown in (([], "db"), (["--name", "db-2"], "db-2")):
        nodes.launch("old", *old, *flags)
        nodes.wait_ready("old")
        until(lambda shown=shown: names() == ["n1", shown, "db"])
        nodes.running["old"].terminate()
        nodes.running["old"].wait(PATIENCE_S)


def test_a_named_machine_that_lost_a_workers_directory_runs_its_other_workers(
    nodes: Nodes,
) -> None:
    ports = choose(6, 0)
    first = f"127.0.0.1:{ports[0][1]}"
    machine = [*port_flags(ports[1]), "--name", "db", "--workers", "2"]
    join = ["--join", first, "--observer"]
    nodes.launch("a", *port_flags(ports[0]))
    nodes.wait_ready("a")
    nodes.launch("b", *machine, *join)
    nodes.wait_ready("b")
    until(lambda: ask_cluster(first, "/v1/nodes/db-2")["record"]["state"] == "live")
    nodes.running["b"].terminate()
    nodes.running["b"].wait(PATIENCE_S)
    shutil.rmtree(nodes.place / "b" / "worker-2")
    nodes.launch("b", *machine, *join)
    nodes.wait_ready("b")
    assert "already called db-2" in (nodes.place / "b.out").read_text()
    assert "worker_not_started" in (nodes.place / "b.out").read_text()


def test_a_machine_is_not_ready_while_a_lost_worker_has_the_only_copy(nodes: Nodes) -> None:
    """docs/how-to/change-a-cluster.md states this limit."""
    ports = choose(6, 0)
    first = f"127.0.0.1:{ports[0][1]}"
    machine = [*port_flags(ports[1]), "--name", "db", "--workers", "2", "--join", first]
    nodes.launch("a", *port_flags(ports[0]), "--replication-factor", "1", "--shards", "3")
    nodes.wait_ready("a")
    nodes.launch("b", *machine)
    nodes.wait_ready("b")
    number = ask_cluster(first, "/v1/nodes/db-2")["record"]["id"]

    def has_an_only_copy() -> bool:
        status = ask_cluster(first, "/v1/status")
        return not status.get("job") and [number] in [one["replicas"] for one in status["shards"]]

    def restart_after_renaming(old: str, new: str) -> None:
        nodes.running["b"].terminate()
        nodes.running["b"].wait(PATIENCE_S)
        shutil.rmtree(nodes.place / new, ignore_errors=True)
        (nodes.place / old).rename(nodes.place / new)
        nodes.launch("b", *machine)

    until(has_an_only_copy)
    restart_after_renaming("b/worker-2", "away")
    until(lambda: "worker_not_started" in (nodes.place / "b.out").read_text())
    time.sleep(3)
    assert nodes.running["b"].poll() is None
    assert not (nodes.place / "b.ready").exists()
    restart_after_renaming("away", "b/worker-2")
    nodes.wait_ready("b")


def test_a_new_worker_joins_when_the_node_at_its_address_is_back(nodes: Nodes) -> None:
    ports = choose(9, 0)
    first = f"127.0.0.1:{ports[0][1]}"
    machine = [*port_flags(ports[1]), "--name", "db", "--join", first, "--observer", "--workers"]
    nodes.launch("a", *port_flags(ports[0]))
    nodes.wait_ready("a")
    nodes.launch("b", *machine, "2")
    nodes.wait_ready("b")
    for name in "ba":
        nodes.running[name].terminate()
        nodes.running[name].wait(PATIENCE_S)
    nodes.launch("b", *machine, "3")
    until(lambda: "will try again" in (nodes.place / "b.out").read_text())
    nodes.launch("a", *port_flags(ports[0]))
    until((nodes.place / "b" / "worker-3" / "node.json").exists)
    until(lambda: ask_cluster(first, "/v1/nodes/db-3")["record"]["state"] == "live")


def add_worker_at_another_cluster(nodes: Nodes, own_id: str, names_cluster: bool) -> str:
    """Start the third worker of a machine with the wrong `--join`, and return that address."""
    ports = choose(10, 0)
    own, other = (f"127.0.0.1:{one[1]}" for one in ports[:2])
    machine = [*port_flags(ports[2]), "--name", "db", *["--cluster-id", "a"] * names_cluster]
    for name, cluster_id, place in zip("ab", (own_id, "b"), ports, strict=False):
        nodes.launch(name, *port_flags(place), "--cluster-id", cluster_id)
    nodes.wait_ready("a", "b")
    nodes.launch("db", *machine, "--join", own, "--workers", "2")
    nodes.wait_ready("db")
    nodes.running["db"].terminate()
    nodes.running["db"].wait(PATIENCE_S)
    nodes.launch("db", *machine, "--join", other, "--workers", "3")
    nodes.wait_ready("db")
    return other


@pytest.mark.parametrize("names_cluster", [False, True])
def test_a_new_worker_does_not_join_another_cluster_with_the_same_secret(
    nodes: Nodes, names_cluster: bool
) -> None:
    other = add_worker_at_another_cluster(nodes, "a", names_cluster)
    names = [one["record"]["name"] for one in ask_cluster(other, "/v1/nodes")]
    assert "db-3" not in names


def test_a_new_worker_of_a_cluster_called_local_joins_another_one(nodes: Nodes) -> None:
    """docs/how-to/change-a-cluster.md states this limit."""
    other = add_worker_at_another_cluster(nodes, "local", names_cluster=False)
    until(lambda: "db-3" in [one["record"]["name"] for one in ask_cluster(other, "/v1/nodes")])


@pytest.mark.parametrize("workers", ["1", "2"])
def test_a_member_whose_disk_is_not_mounted_creates_no_store(nodes: Nodes, workers: str) -> None:
    def flags(resp: int, admin: int, peer: int) -> list[str]:
        return ["--resp-port", str(resp), "--admin-port", str(admin), "--peer-port", str(peer)]

    first, second, _ = choose(3, 0)
    settings = [*flags(*second), "--workers", workers]
    nodes.launch("a", *flags(*first))
    nodes.wait_ready("a")
    nodes.launch("b", *settings, "--join", f"127.0.0.1:{first[1]}")
    nodes.wait_ready("b")
    assert sure(lambda: client_at(first[0]).set("k", "v"))
    nodes.running["b"].terminate()
    nodes.running["b"].wait()
    (nodes.place / "b").rename(nodes.place / "disk")
    nodes.launch("b", *settings)
    assert nodes.running["b"].wait(PATIENCE_S) == 1
    assert "b has no data, but node 1 on 127.0.0.1 expects" in (nodes.place / "b.out").read_text()
    assert not (nodes.place / "b").exists()
    (nodes.place / "disk").rename(nodes.place / "b")
    nodes.launch("b", *settings, "--if-empty", "refuse")
    nodes.wait_ready("b")
    assert sure(lambda: client_at(second[0]).get("k")) == b"v"


def test_a_node_needs_the_secret_of_a_local_cluster_to_join_it(
    nodes: Nodes, capsys: pytest.CaptureFixture[str]
) -> None:
    """docs/how-to/change-a-cluster.md"""
    with Cluster(nodes.place / "quoit-local").started(nodes=1) as cluster:
        admin, (ports,) = cluster.nodes[0]["admin"], choose(1, 0)
        assert dispatch(["node", "token", "--admin", admin]) == 0
        (token,) = capsys.readouterr().out.split()
        flags = [*port_flags(ports), "--join", admin, f"--join-token={token}"]
        nodes.launch("new", *flags)
        assert nodes.running["new"].wait(PATIENCE_S) != 0
        assert "secret" in (nodes.place / "new.out").read_text()
        assert len(ask_cluster(admin, "/v1/nodes")) == 1
        nodes.launch("new", *flags, "--secret-file", "quoit-local/secret")
        nodes.wait_ready("new")
        until(lambda: ask_cluster(admin, "/v1/nodes/n2")["record"]["state"] == "live")


def _stop(nodes: Nodes, *names: str) -> None:
    for name in names:
        nodes.running[name].terminate()
        nodes.running[name].wait(PATIENCE_S)


def test_workers_that_have_joined_find_a_moved_cluster_through_one_of_them(nodes: Nodes) -> None:
    """docs/how-to/change-a-cluster.md"""
    ports = choose(12, 0)
    nodes.launch("a", *port_flags(ports[0]))
    nodes.wait_ready("a")
    nodes.launch("b", *port_flags(ports[1]), "--workers", "2", "--join", f"127.0.0.1:{ports[0][1]}")
    nodes.wait_ready("b")
    assert sure(lambda: client_at(ports[0][0]).set("k", "v"))
    _stop(nodes, "a", "b")
    join = ("--join", f"127.0.0.1:{ports[7][1]}")
    nodes.launch("a", *port_flags(ports[6]), *join)
    nodes.launch("b", *port_flags(ports[7]), "--workers", "2", *join)
    nodes.wait_ready("a", "b")
    assert sure(lambda: client_at(ports[7][0] + STRIDE).get("k")) == b"v"


def test_a_removed_worker_needs_join_to_return_after_its_machine_has_moved(nodes: Nodes) -> None:
    """docs/how-to/change-a-cluster.md states this limit."""
    ports = choose(10, 0)
    old, new = ([*port_flags(ports[place]), "--workers", "2"] for place in (0, 5))
    before, after = (f"127.0.0.1:{ports[place][1] + STRIDE}" for place in (0, 5))
    said = nodes.place / "a.out"
    nodes.launch("a", *old)
    nodes.wait_ready("a")
    assert dispatch(["node", "decommission", "n1", "--admin", before]) == 0
    until(lambda: "worker_stopped" in said.read_text())
    assert dispatch(["node", "recommission", "n1", "--admin", before]) == 0
    _stop(nodes, "a")
    said.unlink()
    nodes.launch("a", *new)
    until(lambda: "worker_stopped" in said.read_text())
    assert "no node has answered whether this one was taken back" in said.read_text()
    _stop(nodes, "a")
    nodes.launch("a", *new, "--join", after)
    nodes.wait_ready("a")
    until(lambda: ask_cluster(after, "/v1/nodes/n1")["record"]["state"] == "live")
