"""A node answers, but one side does not accept the certificate of the other."""

import ssl
from contextlib import ExitStack, closing

import pytest
import redis
from redis.backoff import NoBackoff

from quoit.client.careful import Retry
from tests.client.fake import FakeNode
from tests.client.test_nodes import pair
from tests.known_limits import beyond

__all__ = ["pair"]

pytestmark = pytest.mark.filterwarnings("ignore:A synchronous redis.retry.Retry")


@pytest.fixture
def nodes(pair):
    key, certificate = pair
    with ExitStack() as stack:
        nodes = [stack.enter_context(closing(FakeNode())) for _ in range(2)]
        for node in nodes:
            node.tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
            node.tls.load_cert_chain(certificate, key)
        yield nodes


@pytest.fixture(autouse=True)
def no_system_certificates(monkeypatch, tmp_path):
    """Loading them takes most of the time."""
    monkeypatch.setenv("SSL_CERT_FILE", str(tmp_path / "none"))


def _client(connect, nodes, **options):
    url = "rediss://" + ",".join(node.address for node in nodes)
    return connect(url, retry=Retry(NoBackoff(), 0), socket_connect_timeout=30, **options)


def test_the_log_names_the_certificate_as_the_reason(connect, nodes, caplog):
    db = _client(connect, nodes)
    for _ in range(2):
        with pytest.raises(redis.ConnectionError, match="CERTIFICATE_VERIFY_FAILED"):
            db.get("key")
    assert [one.message for one in caplog.records if one.name == "quoit"] == [
        f"quoit node {node.address} has a certificate that this client does not accept; trying the others"
        for node in nodes
    ]


@pytest.mark.parametrize(
    "reason",
    [
        "CERTIFICATE_VERIFY_FAILED",
        "TLSV1_ALERT_UNKNOWN_CA",
        "SSLV3_ALERT_CERTIFICATE_EXPIRED",
        beyond(
            "a node that hangs up before its alert is read looks like one that has failed",
            "UNEXPECTED_EOF_WHILE_READING",
            raises=redis.ConnectionError,
        ),
    ],
)
def test_a_certificate_that_is_no_longer_accepted_closes_no_working_connection(
    connect, nodes, pair, monkeypatch, reason
):
    def refuse(*args):
        raise ssl.SSLError(1, f"[SSL: {reason}]")

    db = _client(connect, nodes, ssl_ca_certs=str(pair[1]))
    with db.pipeline() as pipe:
        pipe.watch("key")
        for kind in (ssl.SSLSocket, ssl.SSLObject):
            monkeypatch.setattr(kind, "do_handshake", refuse)
        with pytest.raises(redis.ConnectionError, match=reason):
            db.set("key", 1)
    assert db.set("key", 2)
