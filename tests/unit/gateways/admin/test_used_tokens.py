"""What a join token is worth after a machine has joined with it."""

import asyncio
import json
from types import SimpleNamespace
from unittest.mock import Mock

import pytest
from aiohttp.streams import StreamReader
from aiohttp.test_utils import make_mocked_request

from quoit.base.slots import META_SHARD
from quoit.cli import securing
from quoit.cli.admin_client import AdminError
from quoit.cluster import record
from quoit.cluster.changes import AddToken
from quoit.gateways.admin.nodes import NodeRoutes
from quoit.gateways.admin.trust import TOKEN_HEADER, Trust
from quoit.runtime.options import NodeOptions
from quoit.wire.handshake import PROTOCOL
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


@pytest.mark.parametrize(("tls", "second"), [(False, 201), (True, 409)])
def test_only_a_token_without_a_dot_serves_several_machines(cluster, tls, second):
    _, made = post(cluster, routes_of(cluster, 1).token, {}, tls=tls)
    assert (made["join"], "." in made["token"]) == ("", tls)
    assert [join(cluster, made["token"], host) for host in ("db4", "db5")] == [201, second]


@pytest.mark.parametrize("is_cut_off", [False, True])
def test_no_node_gives_the_secret_for_a_used_token(cluster, is_cut_off):
    token = post(cluster, routes_of(cluster, 1).token, {})[1]["token"]
    for other in (1, 2) if is_cut_off else ():
        cluster.disconnect(3, other)
    cluster.pass_s(3)
    assert join(cluster, token, "db4") == 201
    cluster.pass_s(3)
    assert "secret" not in post(cluster, routes_of(cluster, 3).trust.secrets, {}, token)[1]


@pytest.mark.parametrize("level", [7, 8])
def test_a_token_is_used_up_while_the_level_is_held(level):
    cluster = Cluster(3, meta_shard=True, sealed=level, hold_level=True)
    cluster.pass_s(3)
    token = post(cluster, routes_of(cluster, 1).token, {})[1]["token"]
    if cluster.members[1].cluster.state.level != level or join(cluster, token, "db4") != 201:
        pytest.fail("the token was not used at this level")
    assert "secret" not in post(cluster, routes_of(cluster, 1).trust.secrets, {}, token)[1]


@pytest.mark.parametrize("number", [1, 2, 3])
def test_each_connected_node_gives_the_secret_for_a_new_token(cluster, number):
    token = post(cluster, routes_of(cluster, 1).token, {})[1]["token"]
    cluster.pass_s(10)
    assert post(cluster, routes_of(cluster, number).trust.secrets, {}, token)[1]["secret"] == "test"


def test_a_node_gives_the_secret_while_a_large_record_keeps_changing(monkeypatch):
    """During a job, a node without a replica of the record is behind at each announcement."""
    monkeypatch.setattr(record, "_LARGE_BYTES", 0)
    cluster = Cluster(4, meta_shard=True, sealed=PROTOCOL)
    cluster.pass_s(3)
    (number,) = (one for one, node in cluster.nodes.items() if META_SHARD not in node.replicas)
    token = post(cluster, routes_of(cluster, 1).token, {})[1]["token"]
    leader = cluster.members[cluster.leader(META_SHARD)].cluster
    for step in range(60):
        leader.propose(AddToken("other", (1 << 60) + step), lambda outcome: None)
        cluster.pass_ms(100)
    assert post(cluster, routes_of(cluster, number).trust.secrets, {}, token)[0] == 200


def test_a_joining_node_asks_again_while_the_other_waits_for_a_leader(monkeypatch):
    ask = Mock(side_effect=[AdminError(503, {"code": "NOT_YET"}), {"secret": "s"}])
    monkeypatch.setattr(securing, "ask", ask)
    assert securing._ask_for_secrets("n1") == {"secret": "s"}
