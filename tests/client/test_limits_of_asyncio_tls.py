"""With TLS, an event loop has buffers of its own, which matter when a connection ends
(docs/how-to/errors.md)."""

import asyncio
import os
import socket
import ssl
from contextlib import closing, suppress

import pytest
import redis
import uvloop

import quoit
from tests.client.fake import FakeNode
from tests.client.test_nodes import pair
from tests.known_limits import beyond
from tests.real.nodes import PATIENCE_S

__all__ = ["pair"]

_DROPS = "uvloop discards what it has not decrypted when the node hangs up"


def url_of(node, pair, has_tls):
    options = f"protocol=2&socket_connect_timeout={PATIENCE_S}"
    if not has_tls:
        return f"redis://{node.address}?{options}"
    key, certificate = pair
    node.tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    node.tls.load_cert_chain(certificate, key)
    return f"rediss://{node.address}?{options}&ssl_ca_certs={certificate}"


async def until(condition):
    async with asyncio.timeout(PATIENCE_S):
        while not condition():
            await asyncio.sleep(0.01)


def _message(size):
    return b"*3\r\n$7\r\nmessage\r\n$4\r\nnews\r\n$%d\r\n%b\r\n" % (size, bytes(size))


class _Leaving(FakeNode):
    """Sends a large message to its subscriber. After `resume`, it sends a small one and hangs up."""

    def _answer(self, client, command):
        if command[0] != b"SUBSCRIBE":
            return super()._answer(client, command)
        # The last byte exceeds the 128 KiB at which a stream stops reading.
        framing = len(_message(100_000)) - 100_000
        client.sendall(_message(128 * 1024 + 1 - framing))
        self.resume.wait()
        client.sendall(_message(1))
        with socket.socket(fileno=os.dup(client.fileno())) as plain:
            plain.shutdown(socket.SHUT_WR)
        return False


@pytest.mark.parametrize(
    ("run", "has_tls"), [(uvloop.run, False), beyond(_DROPS, uvloop.run, True), (asyncio.run, True)]
)
def test_a_slow_subscriber_gets_what_its_node_sent_before_it_hung_up(pair, run, has_tls):
    async def main(node):
        url, count = url_of(node, pair, has_tls), 0
        async with quoit.connect_async(url) as db, db.pubsub() as subscriber:
            await subscriber.subscribe("news")
            connection = subscriber.connection
            await until(lambda: connection._reader._paused)
            node.resume.set()
            assert node.ended.wait(PATIENCE_S)
            await asyncio.sleep(0.05)
            with suppress(redis.ConnectionError):
                while await connection.read_response(push_request=True):
                    count += 1
        return count

    with closing(_Leaving()) as node:
        assert run(main(node)) == 2
