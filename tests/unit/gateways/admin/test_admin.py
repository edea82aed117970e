"""The admin port: who may ask, what health means, and metrics that a scraper can read."""

import asyncio
import contextlib
import gzip
import socket
from collections.abc import Awaitable, Callable
from contextlib import closing, nullcontext
from types import SimpleNamespace
from typing import Any

import aiohttp
import pytest
from prometheus_client import CollectorRegistry, generate_latest
from prometheus_client.parser import text_string_to_metric_families

from quoit.cli.admin_client import fetch_status
from quoit.cli.ports import choose
from quoit.cluster.status import NodeStatus, PeerStatus, ShardStatus
from quoit.gateways.admin import server
from quoit.gateways.admin.access import host_is_local, is_loopback
from quoit.gateways.admin.guard import _credentials
from quoit.gateways.admin.health import readiness
from quoit.gateways.admin.metrics import StatusCollector
from quoit.gateways.admin.server import serve_admin
from quoit.node.config import NodeConfig
from quoit.runtime.keepalive import Keepalive
from quoit.runtime.options import NodeOptions

COUNTERS = (
    "reads_local", "reads_indexed", "batches", "batch_commands", "forwards", "forwards_received",
    "refused", "unknown_outcomes", "busy", "elections_won", "log_writes", "log_bytes",
    "log_entries", "flushes", "frames_received", "snapshots_sent", "snapshots_installed",
    "snapshot_chunks", "snapshot_bytes", "snapshots_damaged", "digests_compared", "digests_differ",
    "cache_hits", "cache_misses", "pages_ahead", "pages_unused", "transactions", "transactions_retried",
    "transactions_asked", "clients_evicted", "writes_repeated", "writes_recognized",
    "reads_old",
)  # fmt: skip


def make_status(leader: int = 1, role: str = "leader") -> NodeStatus:
    """Two nodes, two shards; this is node 1."""
    peers = [
        PeerStatus(1, "n1", "127.0.0.1", 7379, 7401, 7400, True, 0),
        PeerStatus(2, "n2", "127.0.0.1", 7479, 7501, 7500, False, -1, "suspect", 8.5),
    ]
    shards = [
        ShardStatus(0, 0, 8191, [1, 2], 1, "leader", 3, 12, 10, 14, 5, {0: 7, 1: 2}, 4),
        ShardStatus(1, 8192, 16383, [1, 2], leader, role, 3, 1, 1, 1, 1, {}, 0),
    ]
    counters = {name: number for number, name in enumerate(COUNTERS, 1)}
    status = NodeStatus("c", 1, "n1", "0.1.0", "raft", 1500, peers, shards, counters)
    status.local_health, status.event_loop_lag_us, status.isolated = 2, 12_500, True
    return status


class FakeMember:
    def __init__(self) -> None:
        self.now = make_status()
        self.shards = SimpleNamespace(stopping=False)

    def status(self) -> NodeStatus:
        return self.now


class FakeDriver:
    def __init__(self) -> None:
        config = NodeConfig(node_id=1, cluster_id="c", nodes=())
        self.options = NodeOptions(node=config, secret=b"s", data_dir="unused")
        self.member = FakeMember()
        self.connections = SimpleNamespace(why_rejected=lambda name: "")
        self.chronicler = SimpleNamespace(unheard=lambda: asyncio.sleep(0, {}))


Client = Callable[..., Awaitable[tuple[int, str, Any]]]


def ask(
    questions: Callable[[FakeDriver, Client], Awaitable[None]],
    address: str = "127.0.0.1",
    password: str = "",
) -> None:
    """Run an admin port and `questions` against it."""

    async def run() -> None:
        driver = FakeDriver()
        port = choose(1, 0)[0][0]
        runner = await serve_admin(driver, address, port, password)
        try:
            async with aiohttp.ClientSession() as session:

                async def get(path: str, method: str = "GET", **headers: str) -> Any:
                    url = f"http://127.0.0.1:{port}{path}"
                    async with session.request(method, url, headers=headers) as answer:
                        return answer.status, await answer.text(), answer.headers

                await questions(driver, get)
        finally:
            await runner.cleanup()

    asyncio.run(run())


@pytest.mark.parametrize("host", ["localhost", "127.0.0.1", "127.1.2.3", "::1", "[::1]"])
def test_loopback_is_recognized(host: str) -> None:
    assert is_loopback(host)


@pytest.mark.parametrize(
    "host", ["", "127.0.0.1.evil.example", "127.evil.example", "localhost.evil.example", "10.0.0.1"]
)
def test_names_that_only_look_like_loopback_are_not(host: str) -> None:
    assert not is_loopback(host)
    assert not host_is_local(host)
    assert not host_is_local(f"{host}:7400")


@pytest.mark.parametrize("host", ["localhost:1", "LOCALHOST", "127.0.0.1:7400", "[::1]:7400"])
def test_host_headers_of_this_machine(host: str) -> None:
    assert host_is_local(host)


def test_tokens() -> None:
    for header in ("Bearer word", "bearer word", "Basic ZGVmYXVsdDp3b3Jk"):
        assert _credentials(header) == ("default", b"word")
    for header in (
        "",
        "word",
        "Basic word",
        "Bearer",
        "Bearer wor",
        "Bearer wörd",
        "Bearer w\udcf6rd",
    ):
        assert _credentials(header) != ("default", b"word")


def test_commands_log_in_with_a_password_that_is_not_ascii(monkeypatch: pytest.MonkeyPatch) -> None:
    async def run() -> None:
        port = choose(1, 0)[0][0]
        runner = await serve_admin(FakeDriver(), "0.0.0.0", port, "wörd €")
        try:
            for password in ("wörd €", "word"):
                monkeypatch.setenv("QUOIT_PASSWORD", password)
                with nullcontext() if password != "word" else pytest.raises(PermissionError):
                    status = await asyncio.to_thread(fetch_status, f"127.0.0.1:{port}", 60)
                    assert status["cluster_id"] == "c"
        finally:
            await runner.cleanup()

    asyncio.run(run())


def test_a_rebound_name_gets_nothing() -> None:
    async def questions(driver: FakeDriver, get: Client) -> None:
        for path in ("/v1/status", "/metrics", "/livez"):
            status, text, _ = await get(path, Host="evil.example")
            assert status == 421
            assert "shards" not in text
        status, _, _ = await get("/v1/status", Host="localhost:7400")
        assert status == 200

    ask(questions)


def test_beyond_loopback_all_but_health_wants_the_password() -> None:
    async def questions(driver: FakeDriver, get: Client) -> None:
        for path in ("/v1/status", "/metrics", "/nothing"):
            status, _, headers = await get(path)
            assert (status, headers["WWW-Authenticate"]) == (401, "Bearer")
            status, _, _ = await get(path, Authorization="Bearer wrong")
            assert status == 401
        status, _, _ = await get("/v1/status", Authorization="Bearer word")
        assert status == 200
        for path in ("/livez", "/readyz"):
            status, _, _ = await get(path)
            assert status == 200

    ask(questions, "0.0.0.0", "word")


def test_status_is_the_nodes_own_and_never_cached() -> None:
    async def questions(driver: FakeDriver, get: Client) -> None:
        status, text, headers = await get("/v1/status")
        assert status == 200
        assert headers["Content-Type"].startswith("application/json")
        assert headers["Cache-Control"] == "no-store"
        assert '"cluster_id":"c"' in text
        assert '"applied_index":10' in text

    ask(questions)


def test_unknown_paths_and_methods_answer_in_json() -> None:
    async def questions(driver: FakeDriver, get: Client) -> None:
        status, text, _ = await get("/v2/status")
        assert (status, '"NOT_FOUND"' in text) == (404, True)
        status, text, _ = await get("/v1/status", "POST")
        assert (status, '"METHOD"' in text) == (405, True)

    ask(questions)


def test_head_answers_as_get_does_without_a_body() -> None:
    async def questions(driver: FakeDriver, get: Client) -> None:
        for leader, wanted in ((1, 200), (0, 503)):
            driver.member.now = make_status(leader=leader)
            status, text, headers = await get("/readyz", "HEAD")
            assert (status, text) == (wanted, "")
            _, full, _ = await get("/readyz")
            assert int(headers["Content-Length"]) == len(full)

    ask(questions)


def test_ready_means_every_shard_can_be_reached_and_live_does_not() -> None:
    async def questions(driver: FakeDriver, get: Client) -> None:
        assert (await get("/readyz"))[0] == 200
        driver.member.now = make_status(leader=0, role="candidate")
        status, text, _ = await get("/readyz?verbose")
        assert status == 503
        assert "[-]every-shard-has-a-leader" in text
        assert "[+]not-stopping" in text
        assert (await get("/readyz?exclude=every-shard-has-a-leader"))[0] == 200
        assert (await get("/livez"))[0] == 200
        driver.member.now = make_status()
        driver.member.shards.stopping = True
        assert (await get("/readyz"))[0] == 503
        assert (await get("/livez"))[0] == 200

    ask(questions)


def test_a_damaged_replica_is_not_ready() -> None:
    assert all(readiness(make_status(), False).values())
    assert not all(readiness(make_status(role="damaged"), False).values())
    rebuilding = make_status()
    rebuilding.rebuilding = "block 7"
    assert not readiness(rebuilding, False)["data-are-not-being-rebuilt"]


def test_a_taken_port_is_an_error_at_start() -> None:
    async def run() -> None:
        port = choose(1, 0)[0][0]
        first = await serve_admin(FakeDriver(), "127.0.0.1", port)
        try:
            with pytest.raises(OSError):
                await serve_admin(FakeDriver(), "127.0.0.1", port)
        finally:
            await first.cleanup()

    asyncio.run(run())


def test_vanished_clients_and_idle_connections_do_not_fill_the_port(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(server, "others_possible", lambda: 2)

    async def run() -> None:
        port = choose(1, 0)[0][0]
        runner = await serve_admin(FakeDriver(), "127.0.0.1", port, keepalive=Keepalive(20))
        try:
            idle = [await asyncio.open_connection("127.0.0.1", port) for _ in range(2)]
            while len(runner.server.connections) < 2:
                await asyncio.sleep(0)
            for handler in runner.server.connections:
                sock = handler.transport.get_extra_info("socket")
                assert sock.getsockopt(socket.IPPROTO_TCP, socket.TCP_KEEPIDLE) == 20
            more, writer = await asyncio.open_connection("127.0.0.1", port)
            assert await more.read() == b"", "it is closed at once"
            for one in (*(pair[1] for pair in idle), writer):
                one.close()
        finally:
            await runner.cleanup()

    asyncio.run(run())


def test_connections_that_were_used_once_do_not_fill_the_port_for_long(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(server, "others_possible", lambda: 2)
    monkeypatch.setattr(server, "_IDLE_S", 0.01)

    async def run() -> None:
        port = choose(1, 0)[0][0]
        runner = await serve_admin(FakeDriver(), "127.0.0.1", port)
        try:
            served = 0
            async with asyncio.timeout(60):
                while served < 2:
                    reader, writer = await asyncio.open_connection("127.0.0.1", port)
                    writer.write(b"GET /livez HTTP/1.1\r\nHost: localhost\r\n\r\n")
                    # On a busy machine, the time can be over before the request is read.
                    with contextlib.suppress(ConnectionError):
                        served += (await reader.read()).endswith(b"ok\n")
                    writer.close()
        finally:
            await runner.cleanup()

    asyncio.run(run())


@pytest.mark.parametrize("sent", [b"", b"GET /livez HTTP/1.1\r\n"])
def test_a_connection_without_a_whole_first_request_is_closed(
    monkeypatch: pytest.MonkeyPatch, sent: bytes
) -> None:
    """aiohttp does this from 3.14.4 on. Otherwise such connections fill the port, and health checks fail."""
    monkeypatch.setattr(server, "_IDLE_S", 0.01)

    async def run() -> None:
        port = choose(1, 0)[0][0]
        runner = await serve_admin(FakeDriver(), "127.0.0.1", port)
        try:
            reader, writer = await asyncio.open_connection("127.0.0.1", port)
            writer.write(sent)
            with contextlib.closing(writer), contextlib.suppress(ConnectionError):
                assert await asyncio.wait_for(reader.read(), 30) == b""
        finally:
            await runner.cleanup()

    asyncio.run(run())


def _samples() -> dict[tuple[str, str], float]:
    registry = CollectorRegistry()
    registry.register(StatusCollector(make_status))
    found = {}
    for family in text_string_to_metric_families(generate_latest(registry).decode()):
        assert family.documentation
        for sample in family.samples:
            label = " ".join(sample.labels.values())
            found[sample.name, label] = sample.value
    return found


def test_metrics_tell_what_the_status_tells() -> None:
    samples = _samples()
    assert samples["quoit_node_up", "n1"] == 1
    assert samples["quoit_node_up", "n2"] == 0
    assert ("quoit_node_silence_seconds", "n2") not in samples, "never heard is not zero seconds"
    assert samples["quoit_shard_keys", "0"] == 9
    assert samples["quoit_raft_apply_lag_entries", "0"] == 2
    assert samples["quoit_shard_log_entries", "0"] == 10
    assert samples["quoit_shard_pending_commands", "0"] == 4
    assert samples["quoit_uptime_seconds", ""] == 1.5
    assert samples["quoit_failure_detector_phi", "n2"] == 8.5
    assert ("quoit_failure_detector_phi", "n1") not in samples, "a node does not watch itself"
    states = ("live", "suspect", "unreachable", "dead")
    assert [samples["quoit_peer_state", f"n2 {state}"] for state in states] == [0, 1, 0, 0]
    assert samples["quoit_event_loop_lag_seconds", ""] == 0.0125
    assert (samples["quoit_local_health", ""], samples["quoit_isolated", ""]) == (2, 1)
    assert samples["quoit_rebuilding", ""] == 0
    assert samples["quoit_log_bytes_total", ""] == make_status().counters["log_bytes"]


def test_a_metric_tells_whether_this_node_refuses_writes_for_its_full_disk() -> None:
    status, registry = make_status(), CollectorRegistry()
    registry.register(StatusCollector(lambda: status))
    status.peers[1].full = True
    assert registry.get_sample_value("quoit_disk_is_full") == 0
    status.peers[0].full = True
    assert registry.get_sample_value("quoit_disk_is_full") == 1


def test_metric_names_follow_the_rules() -> None:
    for name, _ in _samples():
        assert name.startswith("quoit_")
        assert not name.endswith(("_ms", "_kb", "_mb", "_percent"))
    counters = [name for name, _ in _samples() if name.endswith("_total")]
    assert len([name for name in counters if name != "quoit_commands_total"]) == len(COUNTERS)


def test_every_counter_of_a_node_is_a_metric() -> None:
    # What the node and its engine count is listed in one place each; the text is the contract.
    import inspect

    from quoit.gateways.admin import metrics
    from quoit.node import node
    from quoit.storage.buffered import BufferedEngine

    source = inspect.getsource(node.Node.__init__) + inspect.getsource(BufferedEngine.counts)
    for key in metrics._COUNTERS:
        assert f'"{key}"' in source, f"the node has no counter {key}"


def test_a_shard_that_depends_on_a_full_disk_is_not_healthy_but_its_nodes_may_restart() -> None:
    async def questions(driver: FakeDriver, get: Client) -> None:
        peers = [
            PeerStatus(number, f"n{number}", "127.0.0.1", 0, 0, 0, True, 0) for number in (1, 2, 3)
        ]
        driver.member.now.peers[:] = peers
        for shard in driver.member.now.shards:
            shard.replicas, shard.leader = [1, 2, 3], 1
        peers[2].full = True
        assert (await get("/healthz/cluster"))[0] == 200
        peers[1].full = True
        status, text, _ = await get("/healthz/cluster")
        assert status == 503
        assert "shard 0 has 1 of 3 voters and needs 2 (disk full: n2, n3)" in text
        assert (await get("/healthz/cluster?maintenance=n2"))[0] == 200
        peers[0].full = True
        status, text, _ = await get("/healthz/cluster")
        assert status == 503
        assert "shard 0 is led by n1, whose disk is full" in text
        for name in ("n1", "n2"):
            assert (await get(f"/healthz/cluster?maintenance={name}"))[0] == 200

    ask(questions)


def test_the_cluster_is_whole_or_would_not_be_without_a_node() -> None:
    async def questions(driver: FakeDriver, get: Client) -> None:
        peers = [
            PeerStatus(number, f"n{number}", "127.0.0.1", 0, 0, 0, True, 0) for number in (1, 2, 3)
        ]
        driver.member.now.peers[:] = peers
        for shard in driver.member.now.shards:
            shard.replicas = [1, 2, 3]
        assert (await get("/healthz/cluster"))[0] == 200
        for name in ("n1", "n3", "2"):
            assert (await get(f"/healthz/cluster?maintenance={name}"))[0] == 200
        status, text, _ = await get("/healthz/cluster?maintenance=n9")
        assert (status, "the cluster has n1 n2 n3" in text) == (400, True)
        peers[1].connected = False
        assert (await get("/healthz/cluster"))[0] == 200
        assert (await get("/healthz/cluster?maintenance=n2"))[0] == 200
        status, text, _ = await get("/healthz/cluster?maintenance=n3")
        assert status == 412
        assert "shard 0 has 1 of 3 voters and needs 2" in text
        # This node's own replica counts for nothing while it is damaged.
        driver.member.now.shards[1].role = "damaged"
        status, text, _ = await get("/healthz/cluster")
        assert (status, text) == (
            503,
            "these accept no writes:\nshard 1 has 1 of 3 voters and needs 2\n",
        )
        driver.member.now.shards[1].role = "follower"
        driver.member.now.consensus = "paxos/all"
        status, text, _ = await get("/healthz/cluster")
        assert (status, "2 of 3 voters and needs 3" in text) == (503, True)

    ask(questions)


def test_an_endless_number_in_a_path_is_not_found() -> None:
    async def questions(driver: FakeDriver, get: Client) -> None:
        for path in ("/v1/jobs/{}", "/v1/shards/{}/operation"):
            status, _, _ = await get(path.format("9" * 5000))
            assert status == 404

    ask(questions)


@pytest.mark.parametrize(
    ("head", "status"),
    [
        (b"GET /livez HTTP/1.1\r\nExpect: \xff", 417),
        (b"GET /nowhere HTTP/1.1\r\nExpect: \xff", 417),
        (b"GET http://xn--/livez HTTP/1.1", 200),
        (b"GET http://localhost/v1/status HTTP/1.1", 401),
    ],
)
def test_a_strangers_odd_request_is_answered_and_not_logged(
    head: bytes, status: int, caplog: pytest.LogCaptureFixture
) -> None:
    async def run() -> bytes:
        port = choose(1, 0)[0][0]
        runner = await serve_admin(FakeDriver(), "0.0.0.0", port, "secret")
        try:
            reader, writer = await asyncio.open_connection("127.0.0.1", port)
            with closing(writer):
                writer.write(head + b"\r\nHost: localhost\r\n\r\n")
                return await asyncio.wait_for(reader.readline(), 10)
        finally:
            await runner.cleanup()

    assert int(asyncio.run(run()).split()[1]) == status
    assert not caplog.records


def test_other_work_goes_on_between_pipelined_requests() -> None:
    async def run() -> None:
        driver, port = FakeDriver(), choose(1, 0)[0][0]
        steps: list[str] = []

        def status() -> NodeStatus:
            steps.append("request")
            asyncio.get_running_loop().call_soon(steps.append, "other work")
            return make_status()

        driver.member.status = status
        runner = await serve_admin(driver, "127.0.0.1", port)
        try:
            reader, writer = await asyncio.open_connection("127.0.0.1", port)
            with closing(writer):
                writer.write(b"GET /readyz HTTP/1.1\r\nHost: localhost\r\n\r\n" * 50)
                for _ in range(50):
                    await reader.readuntil(b"\r\n\r\n")
        finally:
            await runner.cleanup()
        assert steps == ["request", "other work"] * 50

    asyncio.run(run())


@pytest.mark.parametrize("line", [b"GET /livez", b"POST /livez"])
@pytest.mark.parametrize(("size", "responses"), [(100, 2), (4_000_000, 1)])
def test_the_unread_rest_of_a_compressed_body_is_not_unpacked(
    line: bytes, size: int, responses: int, caplog: pytest.LogCaptureFixture
) -> None:
    body = gzip.compress(bytes(size))
    head = b"%s HTTP/1.1\r\nHost: localhost\r\nContent-Encoding: gzip\r\nContent-Length: %d\r\n\r\n"
    behind = b"GET /livez HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n"

    async def run() -> bytes:
        port = choose(1, 0)[0][0]
        runner = await serve_admin(FakeDriver(), "127.0.0.1", port)
        try:
            reader, writer = await asyncio.open_connection("127.0.0.1", port)
            with closing(writer):
                writer.write(head % (line, len(body)) + body + behind)
                return await reader.read()
        finally:
            await runner.cleanup()

    assert asyncio.run(run()).count(b"HTTP/1.1 ") == responses
    assert not caplog.records
