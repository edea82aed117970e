"""Real nodes with the same settings, as on Kubernetes: they lose disks, and wait before they stop."""

import os
import shutil
import subprocess
import sys
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

import msgspec
import pytest
import redis

from quoit.cli import audit
from quoit.cli.admin_client import AdminError, ask, download
from quoit.cli.credentials import known
from quoit.cli.ports import choose
from quoit.gateways.admin.keys import key_of
from quoit.gateways.admin.nodes import Joins
from quoit.runtime.disk import RealDisk
from quoit.storage.peer_marks import PeerMarks, read_peer_marks
from quoit.wire.handshake import join_proof
from tests.real.nodes import PATIENCE_S, sure, until

pytestmark = [pytest.mark.real, pytest.mark.long]


class Machines:
    """Machine K has the address 127.0.0.K. The first three are the founders."""

    def __init__(self, place: Path) -> None:
        self.place = place
        self.peer, self.resp, self.admin = choose(1, 0)[0]
        self.running: dict[int, subprocess.Popen[bytes]] = {}

    def start(self, *machines: int, listed: tuple[int, ...] = (1, 2, 3)) -> None:
        peers = (
            f"{number}=127.0.0.{one}:{self.peer}/{self.resp}/{self.admin}"
            for number, one in enumerate(listed, 1)
        )
        shared = {"QUOIT_PEERS": ",".join(peers), "QUOIT_SECRET": "s" * 32}
        ports = {"peer": self.peer, "resp": self.resp, "admin": self.admin}
        for one in machines:
            words = [
                sys.executable, "-m", "quoit", "serve", "--auto-join", "--stop-wait-s", "1000",
                "--name", f"m{one}", "--host", f"127.0.0.{one}", "--admin-host", f"127.0.0.{one}",
                "--data-dir", str(self.place / f"m{one}"),
            ]  # fmt: skip
            if one > 3:  # The founders have their ports from the list.
                words += [f"--{name}-port={port}" for name, port in ports.items()]
            with open(self.place / f"m{one}.log", "wb") as log:
                self.running[one] = subprocess.Popen(
                    words, env={**os.environ, **shared}, stdout=log, stderr=log
                )

    def kill(self, *machines: int) -> None:
        for one in machines:
            self.running[one].kill()
            self.running.pop(one).wait()

    def lose(self, *machines: int) -> None:
        self.kill(*machines)
        for one in machines:
            shutil.rmtree(self.place / f"m{one}")

    def wait_for(self, machine: int, text: str) -> None:
        until(lambda: text in (self.place / f"m{machine}.log").read_text(), text)

    def wait_whole(self, *numbers: int) -> None:
        """Wait until the machines have these numbers, and can do without any one of them."""
        admin = f"127.0.0.1:{self.admin}"

        def is_whole() -> bool:
            with suppress(OSError, AdminError):
                found = {
                    one["record"]["name"]: one["record"]["id"] for one in ask(admin, "/v1/nodes")
                }
                for name in found:
                    download(admin, f"/healthz/cluster?maintenance={name}")
                return found == {f"m{place + 1}": one for place, one in enumerate(numbers)}
            return False

        until(is_whole, f"the nodes {numbers}")

    def client(self, machine: int) -> redis.Redis:
        return redis.Redis(f"127.0.0.{machine}", self.resp, socket_timeout=PATIENCE_S)


@pytest.fixture
def machines(tmp_path: Path) -> Iterator[Machines]:
    made = Machines(tmp_path)
    try:
        made.start(1, 2, 3)
        made.wait_whole(1, 2, 3)
        sure(lambda: made.client(1).set("key", "value"))
        yield made
    finally:
        made.kill(*made.running)


def test_a_machine_returns_each_time_that_it_loses_its_disk(machines: Machines) -> None:
    for number in (4, 5):
        machines.lose(2)
        machines.start(2)
        machines.wait_whole(1, number, 3)
        log = (machines.place / "m2.log").read_text()
        assert "do not replace it by hand" in log and "--join" not in log
    machines.kill(1, 2)
    machines.start(2)
    assert sure(lambda: machines.client(2).get("key")) == b"value"


def test_a_machine_returns_although_no_founder_is_left(machines: Machines) -> None:
    for machine, numbers in ((1, (4, 2, 3)), (2, (4, 5, 3)), (3, (4, 5, 6)), (2, (4, 7, 6))):
        machines.lose(machine)
        machines.start(machine)
        machines.wait_whole(*numbers)
    assert sure(lambda: machines.client(2).get("key")) == b"value"


def test_a_machine_returns_although_the_election_time_out_was_raised(
    machines: Machines, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("QUOIT_ELECTION_TIMEOUT_MS", "1000")
    machines.lose(2)
    machines.start(2)
    machines.wait_whole(1, 4, 3)
    assert "joins again by itself" in (machines.place / "m2.log").read_text()
    assert sure(lambda: machines.client(2).get("key")) == b"value"


def test_a_late_copy_of_a_request_does_not_remove_the_node_that_has_joined_with_it(
    machines: Machines, monkeypatch: pytest.MonkeyPatch
) -> None:
    admin = f"127.0.0.1:{machines.admin}"
    machines.lose(2)
    machines.start(2)
    machines.wait_whole(1, 4, 3)
    machines.kill(2)
    until(lambda: not ask(admin, "/v1/nodes/4")["connected"], "the end of the connection")
    nonce = (machines.place / "m2" / "join.nonce").read_text()
    ports = (machines.peer, machines.resp, machines.admin)
    body = msgspec.structs.asdict(Joins("127.0.0.2", *ports, name="m2", nonce=nonce, replaces=2))
    body["proof"] = join_proof(b"s" * 32, "local", body)
    monkeypatch.setattr(known, "node_key", key_of(b"s" * 32, "node"))

    def is_refused() -> bool:
        with pytest.raises(AdminError) as refused:
            ask(admin, "/v1/nodes", body, PATIENCE_S)
        return "node 4 is already called m2" in str(refused.value)

    until(is_refused, "a leader of the cluster's record")


def test_a_node_that_runs_or_is_needed_is_not_replaced(
    machines: Machines, monkeypatch: pytest.MonkeyPatch
) -> None:
    def refusal(secret: bytes = b"s" * 32) -> str:
        body = msgspec.structs.asdict(Joins("127.0.0.2", machines.peer, 1, 2, replaces=2))
        body["proof"] = join_proof(secret, "local", body)
        with pytest.raises(AdminError) as refused:
            ask(f"127.0.0.1:{machines.admin}", "/v1/nodes", body, PATIENCE_S)
        return str(refused.value)

    monkeypatch.setattr(known, "node_key", key_of(b"s" * 32, "node"))
    assert "m2 still runs" in refusal()
    machines.kill(3, 2)
    assert "another cluster secret" in refusal(b"x" * 32)
    until(lambda: "its data are still needed" in refusal(), "the end of the connections")


def test_two_lost_disks_do_not_make_an_empty_store(machines: Machines) -> None:
    marks = machines.place / "m1" / "peers.json"
    until(lambda: marks.exists() and all(f'"{one}"' in marks.read_text() for one in (2, 3)))
    machines.kill(1)
    machines.lose(2, 3)
    machines.start(2, 3)
    machines.wait_for(2, "waits_for_nodes")
    machines.start(1)
    for one in (2, 3):
        machines.wait_for(one, "emptied or replaced")
        until(lambda one=one: list((machines.place / f"m{one}").glob("refused-*")))
    assert all('"ready"' not in log.read_text() for log in machines.place.glob("*.log"))
    assert not list((machines.place / "m1").glob("refused-*"))


def test_a_needed_node_stays_until_another_is_back_or_until_a_second_signal(
    machines: Machines,
) -> None:
    def stop_while_needed(stopped: int, away: int) -> None:
        machines.kill(away)
        machines.wait_for(stopped, "peer_lost")
        machines.running[stopped].terminate()
        machines.wait_for(stopped, "waits_to_stop")
        assert sure(lambda: machines.client(stopped).set("key", away))

    stop_while_needed(2, away=3)
    machines.start(3)
    assert machines.running[2].wait(PATIENCE_S) == 0
    machines.start(2)
    machines.wait_whole(1, 2, 3)
    stop_while_needed(2, away=3)
    machines.running[2].terminate()
    assert machines.running[2].wait(PATIENCE_S) == 0


def test_audit_says_that_the_log_of_a_replaced_disk_is_gone(
    machines: Machines, capsys: pytest.CaptureFixture[str]
) -> None:
    def output_of(command: str) -> str:
        assert audit.main([command, "--admin", f"127.0.0.1:{machines.admin}"]) == 0
        return "".join(capsys.readouterr())

    sure(lambda: machines.client(2).execute_command("ACL", "SETUSER", "shop"))
    assert "user=shop" in output_of("show")
    assert "not included" not in output_of("verify")
    machines.lose(2)
    machines.start(2)
    machines.wait_whole(1, 4, 3)
    machines.wait_for(2, '"ready"')
    assert "user=shop" not in output_of("show")
    for command in ("show", "verify"):
        assert "not included: m2 (node 2)" in output_of(command).splitlines()[-1]
    assert output_of("verify").startswith("intact")


def _leave_a_disk_behind(machines: Machines) -> None:
    """End the cluster, and keep only the disk of a fourth machine that has met all founders."""
    machines.start(4)
    machines.wait_whole(1, 2, 3, 4)
    disk = RealDisk(str(machines.place / "m4"))
    until(lambda: len((read_peer_marks(disk) or PeerMarks()).marks) == 3, "the saved marks")
    machines.kill(4)
    machines.lose(1, 2, 3)


def test_a_disk_of_an_earlier_cluster_stops_the_founders_of_a_new_one(machines: Machines) -> None:
    """docs/how-to/kubernetes.md states this limit, and the way back."""
    _leave_a_disk_behind(machines)
    machines.start(1, 2, 3)
    machines.wait_whole(1, 2, 3)
    sure(lambda: machines.client(1).set("key", "new"))
    machines.start(4)
    for one in (1, 2, 3):
        machines.wait_for(one, "stopped itself: refused by node 4")
    machines.kill(1, 2, 3, 4)
    machines.start(1)
    assert machines.running[1].wait(PATIENCE_S) == 1
    assert "never heard of node 4" in (machines.place / "m1.log").read_text()
    for one in (1, 2, 3):
        (machines.place / f"m{one}" / "peers.json").unlink()
    machines.start(1, 2, 3)
    assert sure(lambda: machines.client(1).get("key")) == b"new"


def test_a_new_cluster_id_keeps_a_disk_of_an_earlier_cluster_out(
    machines: Machines, monkeypatch: pytest.MonkeyPatch
) -> None:
    _leave_a_disk_behind(machines)
    monkeypatch.setenv("QUOIT_CLUSTER_ID", "second")
    machines.start(1, 2, 3, 4)
    machines.wait_for(4, "the cluster is 'local', not 'second'")
    machines.wait_whole(1, 2, 3)


_NEW_HOSTS = (11, 12, 13)


def test_a_new_cluster_begins_although_an_earlier_one_has_removed_a_founder(
    machines: Machines, monkeypatch: pytest.MonkeyPatch
) -> None:
    machines.lose(2)
    machines.start(2)
    machines.wait_whole(1, 4, 3)
    monkeypatch.setenv("QUOIT_CLUSTER_ID", "new")
    for one in (2, 3):
        machines.lose(one)
        machines.start(one)
    machines.wait_for(3, "waits_for_nodes")
    machines.lose(1)
    machines.start(1)
    machines.wait_whole(1, 2, 3)


@pytest.mark.parametrize("replaced", [1, 2])
def test_a_replaced_machine_needs_join_after_the_whole_cluster_has_moved(
    machines: Machines, monkeypatch: pytest.MonkeyPatch, replaced: int
) -> None:
    """docs/how-to/kubernetes.md states this limit. `join` may name the replaced machine itself."""
    machines.lose(replaced)
    machines.start(replaced)
    machines.wait_whole(*(4 if one == replaced else one for one in (1, 2, 3)))
    machines.kill(1, 2, 3)
    for old, new in enumerate(_NEW_HOSTS, 1):
        (machines.place / f"m{old}").rename(machines.place / f"m{new}")
    moved = _NEW_HOSTS[replaced - 1]
    machines.start(*_NEW_HOSTS, listed=_NEW_HOSTS)
    assert sure(lambda: machines.client(13).get("key")) == b"value"
    machines.wait_for(moved, "peer_unreachable")
    peers = ask(f"127.0.0.{moved}:{machines.admin}", "/v1/status")["peers"]
    assert [one["host"] for one in peers if one["id"] == 3] == ["127.0.0.3"]
    machines.kill(*_NEW_HOSTS)
    monkeypatch.setenv("QUOIT_JOIN", f"127.0.0.11:{machines.admin}")
    machines.start(*_NEW_HOSTS, listed=_NEW_HOSTS)
    assert sure(lambda: machines.client(moved).get("key")) == b"value"


def test_a_copy_of_an_added_machine_writes_to_the_original_cluster(machines: Machines) -> None:
    """Another list of peers does not keep it away. docs/how-to/kubernetes.md warns of that."""
    machines.start(4)
    machines.wait_whole(1, 2, 3, 4)
    machines.kill(4)
    without_socket = shutil.ignore_patterns("sock")
    shutil.copytree(machines.place / "m4", machines.place / "m14", ignore=without_socket)
    machines.start(14, listed=_NEW_HOSTS)
    sure(lambda: machines.client(14).set("key", "from the copy"))
    assert sure(lambda: machines.client(1).get("key")) == b"from the copy"
