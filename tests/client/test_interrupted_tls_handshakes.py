"""While Python wraps a socket in TLS, two objects own its descriptor for a moment. If an exception comes
then, both would close it, and the second one would close whichever file has got the number meanwhile."""

import fcntl
import gc
import os
import signal
import socket
import threading

import pytest
import redis

import quoit
from tests.client.test_closed_while_sending import node, pair, tls_url

__all__ = ["node", "pair", "tls_url"]


@pytest.fixture
def time_limit():
    def handler(number, frame):
        raise TimeoutError

    before = signal.signal(signal.SIGUSR1, handler)
    yield signal.SIGUSR1
    signal.signal(signal.SIGUSR1, before)


@pytest.mark.slow
@pytest.mark.parametrize("is_connected", [False, True], ids=["for_the_context", "for_the_node"])
def test_a_time_limit_closes_no_file_of_the_program(tls_url, time_limit, monkeypatch, is_connected):
    if not (is_connected or hasattr(redis.SSLConnection, "_wrap_socket_with_ssl")):
        pytest.skip("this redis-py wraps no socket just for the context")
    detach, numbers = socket.socket.detach, []

    def interrupt(sock):
        is_client = threading.current_thread() is threading.main_thread()
        if is_client and not numbers and bool(sock.getsockname()[1]) == is_connected:
            numbers.append(sock.fileno())
            signal.raise_signal(time_limit)
        return detach(sock)

    monkeypatch.setattr(socket.socket, "detach", interrupt)
    with quoit.connect(tls_url, socket_connect_timeout=30) as db, open(os.devnull) as file:
        try:
            db.ping()
        except TimeoutError:
            # The program opens a file while it handles the exception, and gets the free number.
            own = fcntl.fcntl(file, fcntl.F_DUPFD, numbers[0])
        gc.collect()
        os.close(own)
