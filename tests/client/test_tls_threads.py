"""Threads that connect together build one TLS context."""

import gc
import os
import ssl
import subprocess
import sys
import threading
import time
import weakref
from concurrent.futures import ThreadPoolExecutor
from unittest.mock import Mock

import pytest
import redis

import quoit
from quoit.client import tls_contexts
from quoit.client.nodes import Hosts
from tests.client.fake import FakeNode
from tests.client.test_nodes import closed_port, pair, silent_port

__all__ = ["closed_port", "pair"]

pytestmark = pytest.mark.skipif(
    not hasattr(redis.SSLConnection, "_wrap_socket_with_ssl"), reason="this redis-py is too old"
)


@pytest.fixture(autouse=True)
def long_times(monkeypatch):
    monkeypatch.setattr(tls_contexts, "_SHARED_S", 600)
    monkeypatch.setattr(tls_contexts, "_BUILD_S", 30)


@pytest.fixture
def pool(pair):
    key, certificate = pair
    node = FakeNode()
    node.tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    node.tls.load_cert_chain(certificate, key)
    url = f"rediss://{node.address}?ssl_ca_certs={certificate}&socket_connect_timeout=30"
    yield quoit.connect(url).connection_pool
    node.close()


def _log_in(pool):
    connection = pool.make_connection()
    connection.connect_check_health()
    connection.disconnect()


@pytest.mark.slow
def test_threads_wait_for_the_context_that_one_of_them_builds(pool, monkeypatch):
    begun, create = threading.Event(), ssl.create_default_context

    def slowly():
        begun.set()
        time.sleep(0.2)
        return create()

    monkeypatch.setattr(ssl, "create_default_context", build := Mock(side_effect=slowly))
    with ThreadPoolExecutor(6) as threads:
        first = threads.submit(_log_in, pool)
        assert begun.wait(30)
        list(threads.map(_log_in, [pool] * 5))
        first.result()
    assert build.call_count == 1


@pytest.mark.slow
def test_the_next_connection_reads_a_changed_file(pool, pair):
    _log_in(pool)
    sound = pair[1].read_text()
    pair[1].write_text("")
    with pytest.raises(redis.ConnectionError, match="cannot read the TLS file"):
        _log_in(pool)
    pair[1].write_text(sound)
    _log_in(pool)


def test_a_file_that_is_overwritten_in_ssl_ca_path_is_read_again(pool, pair, tmp_path, monkeypatch):
    monkeypatch.setattr(tls_contexts, "_SHARED_S", 0)
    name = subprocess.check_output(
        ["openssl", "x509", "-hash", "-noout", "-in", pair[1]], text=True
    )
    (tmp_path / f"{name.strip()}.0").symlink_to(pair[1])
    pool.connection_kwargs.update(ssl_ca_certs=None, ssl_ca_path=str(tmp_path))
    _log_in(pool)
    pair[1].write_text("")
    with pytest.raises(redis.ConnectionError, match="CERTIFICATE_VERIFY_FAILED"):
        _log_in(pool)


def test_a_connection_that_verifies_does_not_get_the_context_of_one_that_does_not(pool):
    pool.connection_kwargs.update(ssl_ca_certs=None, ssl_check_hostname=False, ssl_cert_reqs="none")
    _log_in(pool)
    pool.connection_kwargs.update(ssl_cert_reqs="required")
    with pytest.raises(redis.ConnectionError):
        _log_in(pool)


@pytest.mark.parametrize("other", ["nothing", "pool", "process", "time"])
def test_a_context_stays_in_its_pool_and_process_for_a_while(monkeypatch, other):
    connection, hosts = redis.SSLConnection(), Hosts(())
    if other == "time":
        monkeypatch.setattr(tls_contexts, "_SHARED_S", 0)
    first = tls_contexts.for_threads(connection, hosts, object)
    if other == "process":
        monkeypatch.setattr(os, "getpid", lambda: 0)
    second = tls_contexts.for_threads(connection, Hosts(()) if other == "pool" else hosts, object)
    assert (first is second) == (other == "nothing")


def test_nobody_waits_for_an_interrupted_thread(monkeypatch):
    connection, hosts = redis.SSLConnection(), Hosts(())
    with pytest.raises(KeyboardInterrupt):
        tls_contexts.for_threads(connection, hosts, Mock(side_effect=KeyboardInterrupt))
    monkeypatch.setattr(tls_contexts, "time", None)
    assert tls_contexts.for_threads(connection, hosts, object)


def test_a_signal_handler_does_not_wait_for_its_own_thread(monkeypatch):
    monkeypatch.setattr(tls_contexts, "time", None)
    connection, hosts = redis.SSLConnection(), Hosts(())
    assert tls_contexts.for_threads(
        connection, hosts, lambda: tls_contexts.for_threads(connection, hosts, object)
    )


@pytest.mark.parametrize(
    "options",
    [{"ssl_validate_ocsp": True}, {"ssl_validate_ocsp_stapled": True}, {"ssl_keyfile": os.devnull}],
)
def test_ocsp_and_special_files_are_left_to_redis_py(options):
    assert tls_contexts.for_threads(redis.SSLConnection(**options), Hosts(()), object) is None


def test_the_contexts_of_other_libraries_are_left_to_redis_py(monkeypatch):
    monkeypatch.setattr(ssl, "SSLContext", Mock)
    assert tls_contexts.for_threads(redis.SSLConnection(), Hosts(()), object) is None


@pytest.mark.parametrize("is_other_pool", [False, True])
def test_no_pool_keeps_a_context_from_before_the_patching_of_ssl(monkeypatch, is_other_pool):
    """gunicorn's workers let gevent patch `ssl` after `--preload`. The older context then raises TypeError,
    and redis-py's cache returns it for as long as anybody has it."""
    connection, hosts = redis.SSLConnection(), Hosts(())
    old = weakref.ref(tls_contexts.for_threads(connection, hosts, ssl.create_default_context))
    assert old() is not None
    monkeypatch.setattr(ssl, "SSLContext", Mock)
    tls_contexts.for_threads(connection, Hosts(()) if is_other_pool else hosts, object)
    assert old() is None


@pytest.mark.parametrize("is_silent", [False, True])
def test_a_failed_login_leaves_no_cycle_that_keeps_a_context(
    pool, pair, closed_port, monkeypatch, is_silent
):
    """After `gc.freeze`, which servers call before they fork, the context would stay for ever."""
    [(host, port)] = pool.connection_kwargs["hosts"]
    listener, silent = silent_port()
    url = f"rediss://127.0.0.1:{silent if is_silent else closed_port},{host}:{port}"
    db = quoit.connect(url, ssl_ca_certs=str(pair[1]), socket_connect_timeout=30)
    shake = ssl.SSLSocket.do_handshake

    def shake_or_time_out(sock):
        if sock.getpeername()[1] == silent:
            raise TimeoutError
        shake(sock)

    monkeypatch.setattr(ssl.SSLSocket, "do_handshake", shake_or_time_out)
    gc.disable()
    try:
        db.set("key", 1)
        old = weakref.ref(tls_contexts._builds.pop(db.get_connection_kwargs()["hosts"]).context)
        db.connection_pool.reset()  # As in a forked child.
        assert old() is None
    finally:
        gc.enable()
        listener.close()


_FORKING = """
import os, signal, sys, quoit
db = quoit.connect(sys.argv[1])
db.set("key", 1)
if os.fork():
    assert os.wait()[1] == 0
signal.alarm(60)
db.set("key", 2)
"""


@pytest.mark.slow
def test_a_program_may_fork_while_its_tls_connections_are_idle(pool, pair):
    """A thread that is inside OpenSSL could leave the child a lock, as docs/how-to/errors.md says."""
    [(host, port)] = pool.connection_kwargs["hosts"]
    url = f"rediss://{host}:{port}?ssl_ca_certs={pair[1]}&socket_connect_timeout=30"
    subprocess.run([sys.executable, "-c", _FORKING, url], check=True)


def test_a_thread_waits_for_a_stalled_build_and_then_builds_for_itself(monkeypatch):
    connection, hosts, pauses = redis.SSLConnection(), Hosts(()), []
    monkeypatch.setattr(tls_contexts, "time", Mock(sleep=pauses.append))
    monkeypatch.setattr(tls_contexts, "real_s", lambda: sum(pauses))

    def stall():
        with ThreadPoolExecutor(1) as other:
            return other.submit(tls_contexts.for_threads, connection, hosts, object).result()

    assert tls_contexts.for_threads(connection, hosts, stall)
    assert sum(pauses) == pytest.approx(tls_contexts._BUILD_S, abs=0.1)
