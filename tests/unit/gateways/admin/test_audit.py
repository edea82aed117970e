"""Three nodes with admin ports: what is audited, and what `quoit audit` makes of it."""

import asyncio
import json
from contextlib import asynccontextmanager

import aiohttp
import msgspec
import pytest

from quoit.cli.admin_client import AdminError, ask
from quoit.cli.cluster_client import ask_cluster
from quoit.cli.main import dispatch
from quoit.cli.ports import choose
from quoit.data.users import EVERYTHING, User
from quoit.gateways.admin import server as admin_server
from quoit.gateways.admin.keys import KEY_HEADER, key_of
from quoit.gateways.admin.server import serve_admin
from quoit.gateways.admin.trust import TOKEN_HEADER, Trust
from quoit.gateways.logins import Logins
from quoit.gateways.passwords import at_once
from quoit.runtime.driver import Driver
from tests.known_limits import beyond
from tests.unit.runtime.test_driver import Client, options
from tests.unit.runtime.test_erasure import until
from tests.unit.runtime.test_unreadable_audit_file import spoil


@pytest.mark.slow
def test_changes_are_audited_and_peers_notice_a_log_that_was_cut_short(tmp_path, capsys):
    ports = choose(3, 0)
    peers, admins = [one[0] for one in ports], [one[1] for one in ports]
    admin = f"127.0.0.1:{admins[0]}"

    async def quoit(*words):
        capsys.readouterr()
        code = await asyncio.to_thread(dispatch, [*words, "--admin", admin])
        return code, capsys.readouterr().out

    def witnessed(driver, head):
        return any(head.encode() in driver.audit.read(name) for name in driver.audit.files())

    async def main():
        drivers, servers = [], []
        for number, port in enumerate(admins, 1):
            given = options(tmp_path, number, peers, election_timeout_us=1_000_000)
            nodes = zip(given.node.nodes, admins, strict=True)
            given.node = msgspec.structs.replace(
                given.node,
                nodes=tuple(msgspec.structs.replace(one, admin_port=at) for one, at in nodes),
            )
            drivers.append(driver := Driver(given))
            await driver.start()
            servers.append(await serve_admin(driver, "127.0.0.1", port, audit=driver.audit))
        await until(lambda: all(one.member.cluster.state.nodes for one in drivers))
        await asyncio.to_thread(ask_cluster, admin, "/v1/settings", {"dead_after_s": 123})
        token = await asyncio.to_thread(ask_cluster, admin, "/v1/tokens", {})
        with pytest.raises(AdminError):
            await asyncio.to_thread(ask, admin, "/v1/nodes", {**token, "host": "a\x1bb"}, 60)

        code, text = await quoit("audit", "--last", "1000")
        assert code == 0
        assert (
            "anonymous  admin.set_settings  address=127.0.0.1 path=/v1/settings dead_after_s=123"
            in text
        )
        assert "path=/v1/settings status=200" in text
        assert 'host="a\\u001bb"' in text
        assert token["token"] not in text

        first = drivers[0].audit
        await until(lambda: all(witnessed(one, first.head[1]) for one in drivers[1:]))
        code, text = await quoit("audit", "verify")
        assert (code, text[:7]) == (0, "intact:")
        path = first.place / first.files()[0]
        path.write_bytes(b"".join(path.read_bytes().splitlines(True)[: first.head[0] - 1]))
        code, text = await quoit("audit", "verify", "--json")
        assert code == 1
        assert any(
            problem.startswith("n1: line ")
            for problem in json.loads(text[text.rfind('{"api') :])["data"]["problems"]
        )

        # A log that cannot be written stops changes of settings, but not of data.
        first.place = tmp_path / "n1/node.json/audit"
        with pytest.raises(AdminError, match=r"^AUDIT cannot be written") as refused:
            await asyncio.to_thread(ask, admin, "/v1/settings", {"dead_after_s": 5}, 60)
        assert refused.value.status == 507
        assert all(one.member.cluster.state.settings.dead_after_s != 5 for one in drivers)
        while (reply := await Client(drivers[0]).ask("SET", "a", "1")) != b"+OK\r\n":
            assert b"AUDIT" not in reply

        await servers.pop().cleanup()
        code, text = await quoit("key", "status")
        assert code == 6
        assert "n3 unknown" in text
        for server in servers:
            await server.cleanup()
        for driver in drivers:
            await driver.stop()

    asyncio.run(main())


@asynccontextmanager
async def one_node(tmp_path, password="", logins=None):
    """Yields the node's audit log, and a function that sends a POST and returns its status."""
    ((_, port, _),) = choose(1, 0)
    driver = Driver(options(tmp_path))
    await driver.start()
    await until(lambda: driver.member.cluster.state.nodes)
    server = await serve_admin(
        driver, "127.0.0.1", port, password, audit=driver.audit, logins=logins
    )
    try:
        async with aiohttp.ClientSession(f"http://127.0.0.1:{port}") as session:

            async def post(path, headers=None, **body):
                async with session.post(path, json=body, headers=headers) as response:
                    return response.status

            yield driver.audit, post
    finally:
        await server.cleanup()
        await driver.stop()


def events(tmp_path):
    files = sorted((tmp_path / "n1/audit").iterdir())
    return [json.loads(line) for file in files for line in file.read_bytes().splitlines()]


def test_requests_without_a_login_are_only_counted(tmp_path, monkeypatch):
    monkeypatch.setattr(admin_server, "is_loopback", lambda address: False)
    monkeypatch.setattr("quoit.runtime.audit._SUM_MS", 1 << 60)

    async def main():
        async with one_node(tmp_path, "password") as (_, post):
            for number in range(5):
                assert await post("/v1/secrets", name=f"x{number}") == 403
                assert await post("/v1/nodes", name=f"x{number}") == 401

    asyncio.run(main())
    assert [(one["what"], one.get("times")) for one in events(tmp_path)] == [("login.failed", 5)]


@pytest.mark.parametrize("headers", [{TOKEN_HEADER: "used.1"}, {KEY_HEADER: key_of(b"s", "node")}])
def test_joins_without_a_login_or_the_secret_cannot_fill_the_log(tmp_path, monkeypatch, headers):
    """A used token stays visible in a node's command line, and the nodes' key travels without TLS."""
    monkeypatch.setattr(admin_server, "is_loopback", lambda address: False)
    monkeypatch.setattr(Trust, "_token", lambda _, request: request.headers.get(TOKEN_HEADER, ""))
    monkeypatch.setattr(Trust, "_is_used", lambda _, digest: True)
    node = {"host": "h", "peer_port": 1, "resp_port": 2, "admin_port": 3}

    async def main():
        async with one_node(tmp_path, "password") as (audit, post):
            assert await post("/v1/nodes", headers, **node) == 403
            assert await post("/v1/nodes", headers, name="x") == 400
            assert audit.files() == []

    asyncio.run(main())


def test_nothing_is_operated_while_the_audit_log_cannot_be_written(tmp_path):
    async def main():
        async with one_node(tmp_path) as (audit, post):
            place, audit.place = audit.place, tmp_path / "n1/node.json/audit"
            for path in (
                "tokens", "nodes/n1/set", "nodes/n1/drain", "ring/apply", "jobs/1/cancel",
                "shards/0/operations", "shards/0/split",
            ):  # fmt: skip
                assert await post(f"/v1/{path}") == 507
            audit.place = place
            assert await post("/v1/nodes/n1/set", weight=2) != 507

    asyncio.run(main())
    assert [one["path"] for one in events(tmp_path)] == ["/v1/nodes/n1/set"] * 2


def test_the_log_says_whom_a_certificate_is_for_and_whom_a_join_removes(tmp_path):
    async def main():
        async with one_node(tmp_path) as (_, post):
            await post("/v1/certificates", user="ada")
            await post("/v1/nodes", replaces=2, observer=True)

    asyncio.run(main())
    certificate, _, join, _ = events(tmp_path)
    assert (certificate["user"], join["replaces"], join["observer"]) == ("ada", 2, True)


def test_a_change_that_waits_for_its_line_ends_with_its_right(tmp_path):
    """The disk is slow, and ACL SETUSER at another node does not wait for it."""
    logins = Logins(b"", at_once)
    logins.replace({"default": User(True, True, (), (EVERYTHING,))})

    async def main():
        async with one_node(tmp_path, logins=logins) as (audit, post):
            record = audit.record

            def slow(*words, **facts):
                logins.replace({"default": User(True, True)})
                record(*words, **facts)

            audit.record = slow
            assert await post("/v1/tokens") == 403

    asyncio.run(main())
    assert [one.get("status") for one in events(tmp_path)] == [None, 403]


def test_a_stopping_node_is_not_accused_of_having_lost_its_log(tmp_path, capsys):
    """The admin port closes only after the node has let go of its directory."""
    ((_, port, _),) = choose(1, 0)
    admin = f"127.0.0.1:{port}"

    async def main():
        driver = Driver(options(tmp_path))
        await driver.start()
        server = await serve_admin(driver, "127.0.0.1", port, audit=driver.audit)
        try:
            async with aiohttp.ClientSession(f"http://{admin}") as session:
                driver.audit.record("acl.setuser", "ada")
                async with session.get("/v1/audit") as response:
                    (name,) = (await response.json())["files"]
                await driver.stop()
                for path in ("/v1/audit", f"/v1/audit/{name}"):
                    async with session.get(path) as response:
                        assert "is stopping" in await response.text()
                        assert response.status == 503
                async with session.post("/v1/tokens", json={}) as response:
                    assert "is stopping" in await response.text()
            assert await asyncio.to_thread(dispatch, ["audit", "verify", "--admin", admin]) == 6
        finally:
            await server.cleanup()

    asyncio.run(main())
    assert "n1: not checked" in capsys.readouterr().out


@pytest.mark.slow
@pytest.mark.parametrize(
    "is_damaged", [False, beyond("the admin port serves an audit file only as a whole", True)]
)
def test_a_bad_block_in_old_lines_hides_no_newer_line(tmp_path, monkeypatch, capsys, is_damaged):
    ((_, port, _),) = choose(1, 0)

    async def main():
        driver = Driver(options(tmp_path))
        await driver.start()
        audit = driver.audit
        server = await serve_admin(driver, "127.0.0.1", port, audit=audit)
        try:
            for _ in range(10):
                audit.record("acl.setuser", "a" * 900)
            if is_damaged:
                spoil(monkeypatch, audit.place / audit.files()[0], 0)
            audit.record("acl.deluser", "ada")
            words = ["audit", "--last", "1", "--admin", f"127.0.0.1:{port}"]
            await asyncio.to_thread(dispatch, words)
        finally:
            await server.cleanup()
            await driver.stop()

    asyncio.run(main())
    assert "ada  acl.deluser" in capsys.readouterr().out
