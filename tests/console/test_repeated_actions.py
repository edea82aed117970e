"""A browser sends a request again if its connection closes before the answer, as it does after a freeze."""

import os
import select
import signal
import socket
import socketserver
import threading
import time
from contextlib import contextmanager, suppress
from functools import partial

import pytest

from quoit.runtime.pulse import FROZEN_US
from tests.real.console import Browser
from tests.real.nodes import Cluster, client_at, log_of, port_of, sure, until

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


def change_to(window, seconds):
    """Change `dead_after_s`, and return what the page says about it."""
    window.button("Change dead_after_s").click()
    window.page.get_by_label("New value").fill(str(seconds))
    window.says(f"dead_after_s {seconds}", "dialog")
    window.button("Do it").click()
    return window.says(".", ".note, dialog [role=alert]")


@pytest.mark.xfail(
    strict=True, reason="the browser repeats an action whose connection a proxy closes"
)
def test_an_action_whose_connection_was_closed_does_not_undo_a_newer_change(window, tmp_path):
    with Cluster(tmp_path).started(1) as cluster:
        api = Browser(cluster.nodes[0]["admin"])

        def newer_change():
            api.sure("POST", "/v1/settings", {"dead_after_s": 222})

        with losing_the_first_change(api.address, newer_change) as relay:
            window.open({"admin": relay}, "settings")
            change_to(window, 111)
        assert api.get("/v1/settings")["dead_after_s"] == 222


def test_an_action_from_before_a_freeze_does_not_undo_a_newer_change(window, tmp_path):
    with Cluster(tmp_path).started(1) as cluster:
        api = Browser(cluster.nodes[0]["admin"])
        with client_at(port_of(cluster.nodes[0])) as client:
            pid = client.info("server")["process_id"]

        def freeze_and_change():
            os.kill(pid, signal.SIGSTOP)
            time.sleep(FROZEN_US / 1e6 + 2)
            os.kill(pid, signal.SIGCONT)
            until(lambda: "was_frozen" in log_of(cluster.nodes[0]))
            change = partial(api.sure, "POST", "/v1/settings", {"dead_after_s": 222})
            sure(change, (OSError,))

        with losing_the_first_change(api.address, freeze_and_change) as relay:
            window.open({"admin": relay}, "settings")
            answer = change_to(window, 111)
            assert api.get("/v1/settings")["dead_after_s"] == 222
            assert "was frozen" in answer
            window.button("Close").click()
            assert "has accepted" in change_to(window, 333)
