"""The routes of the overview, and the limits of its streams."""

import asyncio
import json
import socket
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager
from types import SimpleNamespace
from unittest.mock import Mock

import pytest
from aiohttp import ClientSession, web

from quoit.base import limits
from quoit.cli.config import ServeConfig
from quoit.cli.shown_settings import shown_settings
from quoit.cluster.narrator import Event
from quoit.gateways.admin import overview
from quoit.gateways.admin.answers import error
from quoit.gateways.admin.audit import USER
from quoit.gateways.admin.guard import Guard
from quoit.gateways.admin.overview import overview_routes, past_status
from quoit.gateways.admin.server import serve_admin
from quoit.runtime import chronicler
from quoit.runtime.options import NodeOptions
from tests.unit.cluster.large import large_frame, large_member

PATIENCE_S = 120
Test = Callable[[ClientSession, SimpleNamespace], Awaitable[None]]


@asynccontextmanager
async def served() -> AsyncIterator[tuple[ClientSession, SimpleNamespace]]:
    member = large_member(4, 2)
    host = SimpleNamespace(
        member=member,
        chronicler=chronicler.Chronicler(member, lambda: None),
        connections=Mock(why_rejected=lambda name: ""),
        options=NodeOptions(node=member.config, secret=b"test", data_dir="unused"),
    )
    listening = socket.create_server(("127.0.0.1", 0))
    host.port = listening.getsockname()[1]
    runner = await serve_admin(host, "127.0.0.1", host.port, sockets=[listening])
    try:
        async with (
            asyncio.timeout(PATIENCE_S),
            ClientSession(f"http://127.0.0.1:{host.port}") as session,
        ):
            yield session, host
    finally:
        await host.chronicler.stop()
        await runner.cleanup()


def run(test: Test) -> None:
    async def main() -> None:
        async with served() as (session, host):
            await test(session, host)

    asyncio.run(main())


@pytest.fixture(autouse=True)
def fast_beat(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(chronicler, "_BEAT_S", 0.005)


def test_bad_parameters_are_refused_and_a_time_that_is_not_kept_is_not_found() -> None:
    async def test(session: ClientSession, host: SimpleNamespace) -> None:
        for path in (
            "overview?at=noon", "status?at=nan", "history?step=-1", "history?from=9&to=1", "history?to=inf",
            "events?kind=weather", "events?limit=1e99", "events?node=n1",
        ):  # fmt: skip
            assert (await session.get(f"/v1/{path}")).status == 400, path
        for path in ("overview?at=5", "status?at=5"):
            assert (await session.get(f"/v1/{path}")).status == 404, path
        assert (await (await session.get("/v1/history?from=5&to=5&step=0")).json())["writes"] == [
            None
        ]

    run(test)


def test_events_are_filtered_and_the_newest_are_returned() -> None:
    async def test(session: ClientSession, host: SimpleNamespace) -> None:
        for t in range(1, 9):
            host.chronicler.chronicle.add(
                Event(t, "leader" if t > 2 else "note", "info", "", shard=t % 2)
            )
        response = await session.get("/v1/events?kind=leader&shard=0&to=7&limit=5")
        assert [one["t"] for one in (await response.json())["events"]] == [4, 6]
        response = await session.get("/v1/events?limit=2")
        assert [one["t"] for one in (await response.json())["events"]] == [7, 8]

    run(test)


def test_a_stream_has_frames_and_new_events_until_the_node_stops() -> None:
    async def test(session: ClientSession, host: SimpleNamespace) -> None:
        host.chronicler.chronicle.add(Event(1, "note", "info", "earlier"))
        stream = (await session.get("/v1/stream")).content
        assert (await stream.readuntil(b"\n\n")).startswith(b'event: frame\ndata: {"t":')
        host.chronicler.chronicle.add(Event(2, "note", "info", "later"))
        while (message := await stream.readuntil(b"\n\n")).startswith(b"event: frame"):
            pass
        assert b'"later"' in message
        await host.chronicler.stop()
        assert b"event: event" not in await stream.read()

    run(test)


def test_a_stream_ends_when_its_user_may_no_longer_read(monkeypatch: pytest.MonkeyPatch) -> None:
    refusals = [None, None, error(403, "FORBIDDEN", "no more")]

    async def refusal(*_: object) -> object:
        return refusals.pop(0)

    async def test(session: ClientSession, host: SimpleNamespace) -> None:
        assert (await (await session.get("/v1/stream")).read()).count(b"event: frame") == 2

    monkeypatch.setattr(Guard, "refusal", refusal)
    run(test)


@pytest.mark.slow
def test_a_reader_that_reads_nothing_loses_its_stream_to_the_next(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(limits, "STREAMS_MAX", 1)
    monkeypatch.setattr(overview, "_READER_S", 0.05)

    async def test(session: ClientSession, host: SimpleNamespace) -> None:
        reader, writer = await asyncio.open_connection("127.0.0.1", host.port)
        writer.write(b"GET /v1/stream HTTP/1.1\r\nHost: localhost\r\n\r\n")
        await reader.readuntil(b"event: frame")
        assert (await session.head("/v1/stream")).status == 503
        while (await session.head("/v1/stream")).status == 503:
            host.chronicler.chronicle.add(Event(1, "note", "info", "x" * 500_000))
            await asyncio.sleep(0.01)
        writer.close()

    run(test)


def test_a_user_with_all_streams_has_to_share_them(monkeypatch: pytest.MonkeyPatch) -> None:
    async def refusal(_: Guard, request: web.Request) -> None:
        request[USER] = request.query["user"]

    async def test(session: ClientSession, host: SimpleNamespace) -> None:
        users = ("ada", "ada", "ada", "ada", "bob", "bob", "ada")
        streams = [await session.get(f"/v1/stream?user={user}") for user in users]
        assert [one.status for one in streams] == [200, 200, 200, 503, 200, 503, 503]
        await streams[0].read()
        assert not any(streams[place].content.is_eof() for place in (1, 2, 4))

    monkeypatch.setattr(limits, "STREAMS_MAX", 3)
    monkeypatch.setattr(Guard, "refusal", refusal)
    run(test)


def test_settings_are_described_with_their_sources_and_without_secrets(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    secrets = dict.fromkeys(("password", "secret", "key", "key_command", "join_token"), "hush-hush")
    settings = ServeConfig(zone="a", name="db", weight=2.0, resp_port=7389, **secrets)
    monkeypatch.setenv("QUOIT_NAME", "db")

    async def test(session: ClientSession, host: SimpleNamespace) -> None:
        host.options.shown = lambda: shown_settings(settings, ["zone"], ["zone", "name", "weight"])
        response = await session.get("/v1/settings/described")
        assert "hush" not in await response.text()
        found = await response.json()
        node = {one["name"]: one["source"] for one in found["node"]}
        assert [node[name] for name in ("zone", "name", "weight", "resp_port", "shards")] == [
            "flag", "environment", "file", "automatic", "default",
        ]  # fmt: skip
        assert all(
            one["text"] and "](" not in one["text"] for one in found["node"] + found["cluster"]
        )

    run(test)


def test_the_oldest_state_is_named_by_its_date() -> None:
    host = Mock()
    host.chronicler.chronicle.oldest = 1798369398.263
    host.chronicler.chronicle.status_at.return_value = None
    answer = past_status(host, Mock(query={"at": "1"}))
    assert "its oldest is from 2026-12-27 11:03:19 UTC" in answer.text


def test_the_overview_names_the_silent_peers_that_have_another_secret() -> None:
    host = Mock()
    host.chronicler.frame.return_value = large_frame(4, 1, down=(1, 2))
    host.connections.why_rejected = lambda name: "" if name == "n1" else "another secret"
    answer = asyncio.run(overview_routes(host)[0].handler(Mock(query={})))
    assert json.loads(answer.body)["rejected"] == ["n2"]
