"""The console of `quoit demo`, with routes that break and mend its nodes.

The demo's own process serves these routes, so no node has them. It passes all other requests on to a node
that runs, so the page stays at one address whichever node is killed. A one-time link gives a browser the
cookie that the routes need, because other accounts of the machine must not signal this account's processes.
"""

import asyncio
import contextlib
import json
import os
import secrets
import signal
import threading
import webbrowser
from collections import deque
from collections.abc import AsyncIterator, Coroutine
from typing import Any

import aiohttp
from aiohttp import web

from quoit.base.errors import BadRequest
from quoit.cli.cables import Cables
from quoit.cli.cluster import LocalCluster
from quoit.gateways.admin.access import host_is_local
from quoit.gateways.admin.answers import Wrong, as_json, asked, error, not_from_a_page
from quoit.gateways.admin.browsers import is_console, is_foreign
from quoit.gateways.admin.routes import Handler
from quoit.gateways.admin.session_routes import LogIn
from quoit.gateways.admin.sessions import cookie_name, set_cookie

__all__ = ["DemoConsole", "open_browser"]

_ACTIONS = "kill|start|pause|resume|cut|heal"
_LINKS_MAX = 16
_LOOK_S = 0.2
_OF_ONE_HOP = ("connection", "content-length", "keep-alive", "transfer-encoding")

_Node = dict[str, Any]


def open_browser(link: str) -> None:
    """Open the link if there is a desktop. Without one, a text browser would take over the terminal."""
    if any(os.environ.get(name) for name in ("BROWSER", "DISPLAY", "WAYLAND_DISPLAY")):
        threading.Thread(target=webbrowser.open, args=(link,), daemon=True).start()


class DemoConsole:
    """Serves on a thread of its own until `close`. Without `cables`, no node can be cut off.

    _links   the tokens of the links that nobody has used
    _cookie  what browsers get for a link
    _chosen  the name of the node that answers; it changes only if it must, because log-ins count for one node
    """

    def __init__(self, cluster: LocalCluster, cables: Cables | None) -> None:
        self._cluster = cluster
        self._cables = cables
        self._links: deque[str] = deque(maxlen=_LINKS_MAX)
        self._cookie = secrets.token_urlsafe(32)
        self._chosen = ""
        self._acting = threading.Lock()
        self._loop = asyncio.new_event_loop()
        self._thread = threading.Thread(target=self._loop.run_forever, daemon=True, name="console")
        self._thread.start()
        self._run(self._listen())

    def link(self) -> str:
        """A new link that works once."""
        token = secrets.token_urlsafe(18)
        self._loop.call_soon_threadsafe(self._links.append, token)
        return f"http://127.0.0.1:{self._runner.addresses[0][1]}/#link={token}"

    def close(self) -> None:
        """Stop serving. Afterwards, nothing starts a node any more."""
        self._run(self._end())
        self._loop.call_soon_threadsafe(self._loop.stop)
        self._thread.join()
        self._loop.close()

    def _run(self, work: Coroutine[Any, Any, None]) -> None:
        asyncio.run_coroutine_threadsafe(work, self._loop).result()

    async def _listen(self) -> None:
        @web.middleware
        async def guard(request: web.Request, handler: Handler) -> web.StreamResponse:
            if not host_is_local(request.headers.get("Host", "")):
                return error(421, "WRONG_HOST", "only this machine can use this port")
            try:
                return await handler(request)
            except Wrong as wrong:
                return wrong.answer

        self._client = aiohttp.ClientSession(
            timeout=aiohttp.ClientTimeout(), cookie_jar=aiohttp.DummyCookieJar(),
            auto_decompress=False, skip_auto_headers=("Accept-Encoding", "Content-Type"),
        )  # fmt: skip
        app = web.Application(middlewares=[guard])
        app.router.add_get("/v1/demo", self._list)
        app.router.add_post(f"/v1/demo/{{name}}/{{action:{_ACTIONS}}}", self._act)
        app.router.add_route("*", "/v1/session", self._session)
        app.router.add_route("*", "/{path:.*}", self._pass_on)
        self._runner = web.AppRunner(
            app, access_log=None, shutdown_timeout=0.2, handler_cancellation=True
        )
        await self._runner.setup()
        await web.TCPSite(self._runner, "127.0.0.1", 0).start()

    async def _end(self) -> None:
        await self._runner.cleanup()
        await self._client.close()
        await self._loop.shutdown_default_executor()

    # The demo's own routes

    def _has_cookie(self, request: web.Request) -> bool:
        cookie = request.cookies.get(f"{cookie_name(request)}-demo", "")
        return not is_foreign(request) and _same(cookie, self._cookie)

    def _require_cookie(self, request: web.Request) -> None:
        if not self._has_cookie(request):
            text = (
                "open the link that the demo has printed; `console` at its prompt makes a new one"
            )
            raise Wrong(error(403, "LINK_NEEDED", text))

    async def _session(self, request: web.Request) -> web.StreamResponse:
        link = (await asked(request, LogIn)).link if request.method == "POST" else ""
        if link:
            known = [one for one in self._links if _same(link, one)]
            if not known:
                text = "this link was used already; `console` at the demo's prompt makes a new one"
                return error(401, "UNAUTHENTICATED", text)
            self._links.remove(known[0])
        try:
            async with self._ask(request, "GET" if link else request.method) as answer:
                body = await answer.json()
            response = web.Response(
                text=json.dumps(body), status=answer.status, headers=_headers(answer)
            )
        except Wrong:
            if not (link or self._has_cookie(request)):
                raise
            # The page must get as far as the buttons that start the nodes again.
            body = {"user": None, "may": dict.fromkeys(("read", "operate", "admin", "keys"), True)}
            response = web.json_response(body)
        if "may" in body:
            response.text = json.dumps({**body, "demo": bool(link) or self._has_cookie(request)})
        if link or (request.method == "DELETE" and is_console(request)):
            set_cookie(request, response, f"{cookie_name(request)}-demo", link and self._cookie)
        return response

    def _nodes(self) -> list[_Node]:
        """The nodes as they are now. The prompt and `quoit local` start nodes, too."""
        return LocalCluster(self._cluster.directory).nodes

    def _state(self, node: _Node) -> str:
        if not self._cluster.running(node):
            return "killed"
        if self._cluster.paused(node):
            return "paused"
        is_cut = self._cables is not None and self._cables.side.get(node["id"])
        return "cut" if is_cut else "running"

    async def _list(self, request: web.Request) -> web.Response:
        self._require_cookie(request)
        nodes = [{"name": node["name"], "state": self._state(node)} for node in self._nodes()]
        return as_json({"nodes": nodes})

    async def _act(self, request: web.Request) -> web.Response:
        self._require_cookie(request)
        if not is_console(request):
            return not_from_a_page()
        try:
            await asyncio.to_thread(
                self._do, request.match_info["name"], request.match_info["action"]
            )
        except BadRequest as reason:
            return error(409, "REFUSED", str(reason))
        return await self._list(request)

    def _do(self, name: str, action: str) -> None:
        with self._acting:
            cluster = self._cluster
            cluster.reload()
            node = cluster.node(name)
            if action == "kill":
                cluster.kill(node)
            elif action == "start":
                cluster.launch(node)
            elif action == "pause":
                cluster.pause(node)
            elif action == "resume":
                cluster.signal(node, signal.SIGCONT)
            elif self._cables is None or node["id"] not in self._cables.side:
                raise BadRequest("only the first nodes of a demo without --dir can be cut off")
            else:
                self._cables.side[node["id"]] = node["id"] if action == "cut" else 0

    # The nodes' routes

    def _candidates(self) -> list[_Node]:
        """The nodes that can answer, the best one first."""
        states = [(self._state(node), node) for node in self._nodes()]
        states.sort(key=lambda one: (one[0] == "cut", one[1]["name"] != self._chosen))
        return [node for state, node in states if state in ("running", "cut")]

    @contextlib.asynccontextmanager
    async def _ask(
        self, request: web.Request, method: str
    ) -> AsyncIterator[aiohttp.ClientResponse]:
        """A node's answer to the request. Raises Wrong if none runs, or if that node stops or is cut off
        before the block has ended."""
        headers = [one for one in request.headers.items() if one[0].lower() not in _OF_ONE_HOP]
        body = await request.read() if method != "GET" else None
        for node in self._candidates():
            url = f"http://{node['admin']}{request.raw_path}"
            try:
                async with (
                    self._while_unchanged(node),
                    self._client.request(
                        method, url, headers=headers, data=body, allow_redirects=False
                    ) as answer,
                ):
                    self._chosen = node["name"]
                    yield answer
                    return
            except aiohttp.ClientConnectorError:
                continue  # It is still starting.
            except (aiohttp.ClientError, TimeoutError):
                text = f"{node['name']} has stopped answering; the outcome is unknown"
                raise Wrong(error(504, "NO_ANSWER", text)) from None
        raise Wrong(error(503, "NO_NODE", "no node of the demo runs; start or resume one"))

    @contextlib.asynccontextmanager
    async def _while_unchanged(self, node: _Node) -> AsyncIterator[None]:
        """Raises TimeoutError when the node gets another state. A paused one would never answer."""

        async def watch(state: str) -> None:
            while self._state(node) == state:
                await asyncio.sleep(_LOOK_S)
            limit.reschedule(0)

        async with asyncio.timeout(None) as limit:
            watching = asyncio.ensure_future(watch(self._state(node)))
            try:
                yield
            finally:
                watching.cancel()

    async def _pass_on(self, request: web.Request) -> web.StreamResponse:
        response = web.StreamResponse()
        try:
            async with self._ask(request, request.method) as answer:
                response = web.StreamResponse(status=answer.status, headers=_headers(answer))
                await response.prepare(request)
                async for data in answer.content.iter_any():
                    await response.write(data)
        except Wrong:
            if not response.prepared:
                raise  # Otherwise a stream has ended, and the page connects again.
        return response


def _headers(answer: aiohttp.ClientResponse) -> list[tuple[str, str]]:
    return [one for one in answer.headers.items() if one[0].lower() not in _OF_ONE_HOP]


def _same(given: str, token: str) -> bool:
    return given.isascii() and secrets.compare_digest(given, token)
