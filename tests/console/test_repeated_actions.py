"""A browser sends a request again if its connection closes before the answer, as it does after a freeze."""

import select
import socket
import socketserver
import threading
from contextlib import contextmanager, suppress

import pytest

from tests.real.console import Browser
from tests.real.nodes import Cluster

pytestmark = [pytest.mark.long, pytest.mark.real]


@contextmanager
def losing_the_first_change(admin, meanwhile):
    """The address of a relay to `admin`. At the first change, it calls `meanwhile` and hangs up."""
    pending = [meanwhile]

    class Relay(socketserver.BaseRequestHandler):
        def handle(self):
            with suppress(OSError), socket.create_connection(admin.split(":")) as node:
                other = {node: self.request, self.request: node}
                while True:
                    source = select.select(list(other), [], [])[0][0]
                    data = source.recv(65536)
                    if not data:
                        return
                    if pending and data.startswith(b"POST /v1/settings"):
                        pending.pop()()
                        return
                    other[source].sendall(data)

    with socketserver.ThreadingTCPServer(("127.0.0.1", 0), Relay) as server:
        server.daemon_threads = True
        threading.Thread(target=server.serve_forever).start()
        try:
            yield f"127.0.0.1:{server.server_address[1]}"
        finally:
            server.shutdown()


@pytest.mark.xfail(strict=True, reason="the browser repeats an action whose connection closes")
def test_an_action_whose_connection_was_closed_does_not_undo_a_newer_change(window, tmp_path):
    with Cluster(tmp_path).started(1) as cluster:
        api = Browser(cluster.nodes[0]["admin"])

        def newer_change():
            api.sure("POST", "/v1/settings", {"dead_after_s": 222})

        with losing_the_first_change(api.address, newer_change) as relay:
            window.open({"admin": relay}, "settings")
            window.button("Change dead_after_s").click()
            window.page.get_by_label("New value").fill("111")
            window.says("dead_after_s 111", "dialog")
            window.button("Do it").click()
            window.says(".", ".note, dialog [role=alert]")
        assert api.get("/v1/settings")["dead_after_s"] == 222
