"""What a join token is worth after a machine has joined with it."""

import asyncio
import json
from types import SimpleNamespace
from unittest.mock import Mock

import pytest
from aiohttp.streams import StreamReader
from aiohttp.test_utils import make_mocked_request

from quoit.gateways.admin.nodes import NodeRoutes
from quoit.gateways.admin.trust import TOKEN_HEADER, Trust
from quoit.runtime.options import NodeOptions
from quoit.wire.handshake import PROTOCOL
from tests.known_limits import beyond
from tests.unit.cli.test_shard import join_request
from tests.unit.node.harness import Cluster

pytestmark = pytest.mark.slow

_AUTHORITY = SimpleNamespace(fingerprint="f" * 32)
_TLS = SimpleNamespace(certificates=SimpleNamespace(ca="pem", authorities=[_AUTHORITY]))


@pytest.fixture
def cluster():
    made = Cluster(3, meta_shard=True, sealed=PROTOCOL)
    made.pass_s(3)
    return made


def routes_of(cluster, number):
    """The routes of a node that was given its secret and its password."""
    member = cluster.members[number]
    options = NodeOptions(node=member.config, secret=b"test", data_dir="unused")
    host = SimpleNamespace(member=member, options=options)
    return NodeRoutes(host, Trust(host, _TLS, protected=True))


def post(cluster, handler, body, token="", *, tls=True):
    """The status and the body of the response."""

    async def run():
        payload = StreamReader(Mock(), 1 << 16, loop=asyncio.get_running_loop())
        payload.feed_data(json.dumps(body).encode())
        payload.feed_eof()
        headers = {"Content-Type": "application/json", TOKEN_HEADER: token}
        request = make_mocked_request(
            "POST", "/", headers, payload=payload, sslcontext=Mock() if tls else None
        )
        answer = asyncio.ensure_future(handler(request))
        while not answer.done():
            await asyncio.sleep(0)
            cluster.pass_ms(100)
        return answer.result()

    response = asyncio.run(run())
    return response.status, json.loads(response.body)


def join(cluster, token, host):
    body = join_request(host=host, nonce=host, token=token)
    return post(cluster, routes_of(cluster, 1).join, body)[0]


@pytest.mark.parametrize(
    "tls", [False, beyond("a token that was asked for with TLS serves one machine", True)]
)
def test_a_token_that_is_printed_alone_serves_several_machines(cluster, tls):
    _, made = post(cluster, routes_of(cluster, 1).token, {}, tls=tls)
    if made["join"]:
        pytest.fail("the token is printed within a command")
    assert [join(cluster, made["token"], host) for host in ("db4", "db5")] == [201, 201]


@pytest.mark.parametrize(
    "is_cut_off", [False, beyond("a node judges a token by its own copy of the record", True)]
)
def test_no_node_gives_the_secret_for_a_used_token(cluster, is_cut_off):
    token = post(cluster, routes_of(cluster, 1).token, {})[1]["token"]
    for other in (1, 2) if is_cut_off else ():
        cluster.disconnect(3, other)
    cluster.pass_s(3)
    if join(cluster, token, "db4") != 201:
        pytest.fail("the token was not used")
    cluster.pass_s(3)
    assert "secret" not in post(cluster, routes_of(cluster, 3).trust.secrets, {}, token)[1]
