"""asyncio cannot go on sending with TLS once a node has refused a value and ended its side."""

import asyncio
import os
import socket
import ssl
from contextlib import suppress

import pytest
import redis

import quoit
from quoit.client import duplex
from tests.client.fake import FakeNode
from tests.client.test_nodes import pair

__all__ = ["pair"]

_REFUSAL = b"-ERR Protocol error: the limit is 16777216\r\n"


class _Refusing(FakeNode):
    """Ends its side of the connection after the answer to a SET, and reads the rest."""

    def _answer(self, client, command):
        super()._answer(client, command)
        if command[0] != b"SET":
            return True
        with socket.socket(fileno=os.dup(client.fileno())) as plain:
            with suppress(ssl.SSLError):
                client.unwrap()
            plain.shutdown(socket.SHUT_WR)
            while plain.recv(65536):
                pass
        return False


@pytest.fixture(autouse=True)
def slow_link(monkeypatch):
    """The node's end arrives after the first part of a pipeline."""
    write = duplex._write

    async def write_and_wait(connection, chunks):
        await write(connection, chunks)
        async with asyncio.timeout(30):
            while len(chunks) == duplex._CHUNKS:
                if connection._writer.is_closing():
                    break
                await asyncio.sleep(0.01)

    monkeypatch.setattr(duplex, "_write", write_and_wait)


def _send(pair, *answers, watches):
    key, certificate = pair
    node = _Refusing(*answers)
    node.once = b":1\r\n"
    node.tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    node.tls.load_cert_chain(certificate, key)
    url = f"rediss://{node.address}?ssl_ca_certs={certificate}&socket_connect_timeout=30"

    async def send():
        async with quoit.connect_async(url) as db, db.pipeline(transaction=watches) as pipeline:
            if watches:
                await pipeline.watch("k")
                pipeline.multi()
            value = bytes(64 * 1024)
            for _ in range(20):
                pipeline.set("k", value)
            await pipeline.execute()

    try:
        asyncio.run(send())
    finally:
        node.close()


def test_a_refused_transaction_does_not_ask_to_be_repeated(pair):
    with pytest.raises(redis.DataError, match="the limit is"):
        _send(pair, b"+OK\r\n", b"+OK\r\n", _REFUSAL, watches=True)


def test_a_refused_pipeline_may_have_run_in_part(pair):
    with pytest.raises(quoit.OutcomeUnknown, match="the limit is"):
        _send(pair, _REFUSAL, watches=False)
