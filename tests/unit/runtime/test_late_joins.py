"""A request to join first waits for the cluster's newest record. If the asked node stands still meanwhile,
the new node gives up, and may join through another one."""

import json
import socket

import pytest

from quoit.gateways.admin import nodes
from quoit.gateways.admin.server import serve_admin
from quoit.gateways.admin.trust import Trust
from quoit.wire.handshake import join_proof
from tests.unit.runtime.test_admin_after_freeze import _request
from tests.unit.runtime.test_driver import run, until
from tests.unit.runtime.test_late_changes import SlowNode

pytestmark = pytest.mark.slow


def _join_request(options, port):
    body = {
        "id": 0, "name": "", "host": "127.0.0.1", "version": "", "token": "", "zone": "", "weight": 1.0,
        "peer_port": port, "resp_port": port, "admin_port": port, "nonce": "first", "replaces": 3,
    }  # fmt: skip
    body["proof"] = join_proof(options.secret, options.node.cluster_id, body)
    return _request(json.dumps(body).encode()).replace(b"/v1/settings", b"/v1/nodes")


@pytest.mark.parametrize("during", ["catching up", "the removal"])
@pytest.mark.parametrize("fault", [None, "hang-up", "freeze"])
def test_a_join_does_not_go_on_after_a_stall_if_its_caller_is_gone(
    tmp_path, monkeypatch, fault, during
):
    async def main():
        node, removed = SlowNode(tmp_path, monkeypatch), []

        def stand_still():
            if fault == "freeze":
                node.freeze()
                return
            if fault == "hang-up":
                caller.close()
            node.wait_long()

        async def catch_up(member):
            await real_catch_up(member)
            if during == "catching up":
                stand_still()

        async def remove_predecessor(member, number, new, check_again):
            removed.append(number)
            if during == "the removal":
                stand_still()

        real_catch_up = nodes.catch_up
        monkeypatch.setattr(nodes, "catch_up", catch_up)
        monkeypatch.setattr(nodes, "remove_predecessor", remove_predecessor)
        monkeypatch.setattr(Trust, "is_node", lambda self, request: True)
        async with node.serving():
            driver, port = node.driver, socket.create_server(("127.0.0.1", 0))
            admin = await serve_admin(
                driver, *port.getsockname(), sockets=[port], audit=driver.audit, stalls=driver.stalls
            )  # fmt: skip
            with (
                socket.create_server(("127.0.0.1", 0)) as new,
                socket.create_connection(port.getsockname()) as caller,
            ):
                caller.sendall(_join_request(driver.options, new.getsockname()[1]))
                node.disk_answers.set()
                await until(lambda: "admin.answered" in node.lines)
                await admin.cleanup()
            assert len(driver.member.cluster.state.nodes) == (1 if fault else 2)
            assert removed == ([] if fault and during == "catching up" else [3])

    run(main)
