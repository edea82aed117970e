"""Connections that open together share their TLS context, also with redis-py up to 8.1."""

import asyncio
import os
import socket
import ssl

import pytest
import redis
from redis.asyncio.connection import RedisSSLContext

import quoit
from quoit.client import tls_contexts
from quoit.client.nodes import Hosts


@pytest.fixture
def built(monkeypatch):
    """Collects the contexts that a redis-py without a cache builds."""
    contexts = []

    def get(self):
        if self.context is None:
            self.context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
            contexts.append(self.context)
        return self.context

    monkeypatch.setattr(RedisSSLContext, "get", get)
    return contexts


def test_many_connections_load_the_certificates_once_for_each_change(built, tmp_path):
    file = tmp_path / "ca.pem"

    async def connect_all(port):
        pool = quoit.connect_async(f"rediss://127.0.0.1:{port}?ssl_ca_certs={file}").connection_pool
        connections = [pool.make_connection() for _ in range(5)]
        for size in (1, 2):
            file.write_text("x" * size)
            for one in connections:
                with pytest.raises(redis.ConnectionError):
                    await one.connect_check_health()
            assert len(built) == size

    with socket.socket() as closed:
        closed.bind(("127.0.0.1", 0))
        asyncio.run(connect_all(closed.getsockname()[1]))


@pytest.mark.parametrize("other", ["nothing", "pool", "options", "files", "time"])
def test_a_context_is_shared_only_if_nothing_differs(built, monkeypatch, other):
    pool = Hosts(())
    if other == "time":
        monkeypatch.setattr(tls_contexts, "_SHARED_S", 0)
    tls_contexts.load(RedisSSLContext(cert_reqs="none"), pool, [])
    tls_contexts.load(
        RedisSSLContext(cert_reqs="required" if other == "options" else "none"),
        Hosts(()) if other == "pool" else pool,
        [(1, 2, 3)] if other == "files" else [],
    )
    assert len(built) == (1 if other == "nothing" else 2)


def test_a_file_is_read_again_if_its_copy_has_kept_size_and_modification_time(built, tmp_path):
    file = tmp_path / "ca.pem"

    def overwrite(text):
        file.write_text(text)
        os.utime(file, (1, 1))
        return file.stat().st_ctime_ns

    async def connect_twice(port):
        pool = quoit.connect_async(f"rediss://127.0.0.1:{port}?ssl_ca_certs={file}").connection_pool
        connection, changed_ns = pool.make_connection(), 0
        for text in ("old", "new"):
            while overwrite(text) == changed_ns:  # The clock of a file system is coarse.
                await asyncio.sleep(0.001)
            changed_ns = file.stat().st_ctime_ns
            with pytest.raises(redis.ConnectionError):
                await connection.connect_check_health()

    with socket.socket() as closed:
        closed.bind(("127.0.0.1", 0))
        asyncio.run(connect_twice(closed.getsockname()[1]))
    assert len(built) == 2
