"""Other programs can use up the threads of a user or a container while the node runs."""

import asyncio
import subprocess
import sys
import threading
from types import SimpleNamespace

import pytest
from aiohttp import web
from aiohttp.test_utils import TestServer, make_mocked_request

from quoit.gateways.admin.relay import Relay
from quoit.runtime import audit, process
from quoit.runtime.driver import Driver
from quoit.storage.memory import MemoryEngine
from tests.unit.gateways.admin.test_audit import one_node
from tests.unit.runtime.test_driver import OK, Client, options, run, until


def refuse(thread):
    raise RuntimeError("can't start new thread")


@pytest.mark.parametrize("work", ["compaction", "audit"])
def test_a_running_node_needs_no_new_thread(tmp_path, monkeypatch, work):
    compacted = threading.Event()
    monkeypatch.setattr(MemoryEngine, "compact", lambda engine: compacted.set())
    monkeypatch.setattr(audit, "_SUM_MS", 0)

    async def main():
        driver = Driver(options(tmp_path))
        await driver.start()
        with monkeypatch.context() as patch:
            patch.setattr(threading.Thread, "start", refuse)
            if work == "compaction":
                patch.setattr(MemoryEngine, "wants_compaction", True)
                driver.node.disk.compaction.want_flush()
                await until(lambda: compacted.is_set() or driver.failed.done())
            else:
                driver.audit.count("login.failed", "unknown")
                await until(lambda: driver.audit.head[0] or driver.failed.done())
            assert not driver.failed.done(), driver.failed.result()
            assert await Client(driver).ask("SET", "a", "1") == OK
            await driver.stop(grace_s=0)

    run(main)


def test_a_round_of_erasure_says_that_it_has_got_no_thread(tmp_path, monkeypatch):
    async def main():
        driver = Driver(options(tmp_path))
        await driver.start()
        with monkeypatch.context() as patch:
            patch.setattr(threading.Thread, "start", refuse)
            driver.erasure.begun_ms, driver.erasure._look_s = 1, 0.0
            await until(lambda: driver.erasure.problem or driver.failed.done())
            assert "can't start new thread" in driver.erasure.problem
            await driver.stop(grace_s=0)

    run(main)


def test_a_change_at_the_admin_port_needs_no_new_thread(tmp_path, monkeypatch):
    async def main():
        async with one_node(tmp_path) as (_, post):
            with monkeypatch.context() as patch:
                patch.setattr(threading.Thread, "start", refuse)
                assert await post("/v1/settings", dead_after_s=123) == 200

    run(main)


@pytest.mark.parametrize("has_threads", [True, False])
def test_the_event_loop_does_not_look_up_the_leader_for_the_console(monkeypatch, has_threads):
    """uvloop would start the threads of libuv for that, which aborts the process if it gets none."""

    async def answer(request):
        return web.json_response({})

    async def main():
        leader = web.Application()
        leader.router.add_post("/v1/preview", answer)
        request = make_mocked_request("POST", "/v1/preview")
        request.read = lambda: asyncio.sleep(0, b"{}")
        async with TestServer(leader) as server:
            named = {"error": {"leader": 2, "admin": f"localhost:{server.port}"}}
            with monkeypatch.context() as patch:
                patch.setattr(asyncio.get_running_loop(), "getaddrinfo", None)
                if not has_threads:
                    patch.setattr(threading.Thread, "start", refuse)
                relay = Relay(SimpleNamespace())
                return await relay.follow(request, web.json_response(named, status=421))

    found = asyncio.run(main())
    assert found.status == 200 if has_threads else found is None


_PASSES_ON = """
import asyncio, os, socket, types
from aiohttp import web
from aiohttp.test_utils import make_mocked_request
from quoit.gateways.admin.relay import Relay
from quoit.runtime.process import run_process

async def answer(request):
    return web.json_response({})

async def main():
    leader = web.ServerRunner(web.Server(answer))
    await leader.setup()
    port = socket.create_server(("127.0.0.1", 0))
    await web.SockSite(leader, port).start()
    named = {"error": {"leader": 2, "admin": f"127.0.0.1:{port.getsockname()[1]}"}}
    request = make_mocked_request("POST", "/v1/preview")
    request.read = lambda: asyncio.sleep(0, b"{}")
    before = set(os.listdir("/proc/self/task"))
    found = await Relay(types.SimpleNamespace()).follow(request, web.json_response(named, status=421))
    print(found.status, len(set(os.listdir("/proc/self/task")) - before))
    await leader.cleanup()

run_process(main())
"""


@pytest.mark.slow
def test_a_console_request_reaches_a_leader_with_a_numeric_address_without_a_new_thread():
    """libuv starts its threads once for each process, so this test needs a new one."""
    assert subprocess.check_output([sys.executable, "-c", _PASSES_ON], timeout=120) == b"200 0\n"


@pytest.mark.parametrize("has_uvloop", [True, False])
def test_a_node_ends_with_its_exit_code_although_it_gets_no_thread(monkeypatch, has_uvloop):
    """A node with TLS uses the event loop's executor, which the loop shuts down in a new thread."""
    if not has_uvloop:
        monkeypatch.setitem(sys.modules, "uvloop", None)
    monkeypatch.setattr(process, "raise_limit", lambda: None)
    monkeypatch.setattr(process, "_NEEDED_LATER", ())
    monkeypatch.setattr(process, "_SWITCH_INTERVAL_S", sys.getswitchinterval())

    async def main():
        await asyncio.to_thread(lambda: None)
        monkeypatch.setattr(threading.Thread, "start", refuse)
        return 0

    assert process.run_process(main()) == 0
