"""TLS at the ports of nodes that run in this process."""

import asyncio
import contextlib
import datetime as dt
import math
import os
import socket
import ssl
import threading
import time
from unittest.mock import Mock

import msgspec
import pytest
import redis
from aiohttp.test_utils import make_mocked_request
from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec, ed25519

import quoit
from quoit.base.errors import BadRequest
from quoit.cli.status import sentence
from quoit.client import frozen
from quoit.cluster.changes import SetSettings
from quoit.gateways.admin.server import all_routes
from quoit.gateways.admin.trust import Trust
from quoit.gateways.resp.gateway import RespGateway, RespSettings
from quoit.runtime import connections, encryption, pem, tls
from quoit.runtime.authority import Authority, company_chain
from quoit.runtime.certificates import Certificates, Sources
from quoit.runtime.driver import Driver
from quoit.runtime.options import TlsOptions
from quoit.runtime.pulse import FROZEN_US
from quoit.runtime.tls import ANY_NODE, NEEDS_TLS, Entrance, SharedTls
from quoit.wire import handshake
from tests.unit.runtime.test_driver import free_ports, options
from tests.unit.runtime.test_transport import hello, in_loop

SECRET, OTHER = b"s" * 32, b"o" * 32
PATIENCE_S = 60.0


@pytest.fixture(autouse=True)
def _look_often(monkeypatch):
    monkeypatch.setattr(encryption, "_LOOK_S", 0.02)


async def until(condition):
    async with asyncio.timeout(PATIENCE_S):
        while not condition():
            await asyncio.sleep(0.01)


def secured(tmp_path, number=1, ports=(0,), secret=SECRET, plain=True, **files):
    made = options(tmp_path, number, ports, plain=plain)
    made.secret = secret
    made.tls = TlsOptions(ca_file=str(tmp_path / f"ca{number}.pem"), **files)
    return made


@contextlib.asynccontextmanager
async def running(*all_options):
    """The drivers. Each has the port of its clients in `port`."""
    drivers = []
    try:
        for made in all_options:
            driver = Driver(made)
            await driver.start()
            drivers.append(driver)
            await driver.serve_clients(RespGateway(RespSettings()), "127.0.0.1", 0)
            driver.port = driver.client_servers[0].sockets[0].getsockname()[1]
        yield drivers
    finally:
        for driver in drivers:
            await driver.stop(0)


def trusting(path):
    context = ssl.create_default_context(cafile=path)
    context.verify_flags |= ssl.VERIFY_X509_STRICT
    return context


async def ping(port, context=None, name="localhost"):
    """(the reply, reader, writer)."""
    reader, writer = await asyncio.open_connection(
        "127.0.0.1", port, ssl=context, server_hostname=name if context else None
    )
    writer.write(b"PING\r\n")
    return await reader.readline(), reader, writer


def connected(driver):
    return all(one.current is not None for one in driver.connections.dialers.values())


@pytest.mark.slow
@in_loop
async def test_one_port_serves_both_kinds_until_plain_is_turned_off(tmp_path):
    async with running(secured(tmp_path)) as (driver,):
        said, plain, _writer = await ping(driver.port)
        said_safely, safe, safe_writer = await ping(driver.port, trusting(tmp_path / "ca1.pem"))
        assert said == said_safely == b"+PONG\r\n"
        assert driver.encryption.status().plain_addresses == {"127.0.0.1": 1}
        cluster = driver.member.cluster
        await until(lambda: cluster.state.level >= 8)
        off = msgspec.structs.replace(cluster.state.settings, plain=False)
        cluster.propose(SetSettings(off), lambda outcome: None)
        driver.kick()
        with contextlib.suppress(ConnectionResetError):
            assert await asyncio.wait_for(plain.read(), PATIENCE_S) == b""
        assert (await ping(driver.port))[0] == NEEDS_TLS
        safe_writer.write(b"PING\r\n")
        assert await safe.readline() == b"+PONG\r\n"
        assert driver.encryption.status().plain_clients == 0


@pytest.mark.slow
@in_loop
async def test_clients_send_large_values_and_long_pipelines(tmp_path):
    value = bytes(range(256)) * 4096

    def with_threads(url, alone):
        with redis.Redis.from_url(alone, socket_timeout=PATIENCE_S) as db:
            assert db.set("large", value)
        with quoit.connect(url) as db, db.pipeline(transaction=False) as pipeline:
            assert db.get("large") == value
            for _ in range(1500):
                pipeline.incr("count")
            assert pipeline.execute() == list(range(1, 1501))

    async with running(secured(tmp_path, plain=False)) as (driver,):
        rest = f":{driver.port}/0?ssl_ca_certs={tmp_path}/ca1.pem&socket_connect_timeout=60"
        url = f"rediss://127.0.0.1:{free_ports(1)[0]},localhost{rest}"
        await asyncio.to_thread(with_threads, url, f"rediss://127.0.0.1{rest}")
        async with quoit.connect_async(url) as db:
            assert await db.get("large") == value
            assert await db.incr("count") == 1501


@pytest.mark.slow
@in_loop
async def test_a_pipeline_may_be_larger_than_what_the_node_holds_for_a_client(tmp_path):
    value = b"x" * 100_000

    def send(url):
        with quoit.connect(url) as db, db.pipeline(transaction=False) as pipeline:
            for _ in range(250):
                pipeline.echo(value)
            assert pipeline.execute() == [value] * 250

    async with running(secured(tmp_path)) as (driver,):
        driver.gateway.settings.unread_bytes_max = 100_000
        url = f"rediss://localhost:{driver.port}?ssl_ca_certs={tmp_path}/ca1.pem"
        await asyncio.to_thread(send, f"{url}&socket_connect_timeout=60&socket_timeout=30")


@pytest.mark.slow
@in_loop
async def test_a_certificate_names_its_user_only_if_the_cluster_signed_it(tmp_path):
    async def user_of(certificate):
        context = trusting(tmp_path / "ca1.pem")
        if certificate:
            (tmp_path / "own.pem").write_bytes(certificate)
            context.load_cert_chain(tmp_path / "own.pem")
        try:
            said, _, _writer = await ping(driver.port, context)
        except OSError:
            said = b""
        if not said:
            return "refused"
        transport = list(driver.gateway.clients.values())[-1]._transport
        assert transport.get_extra_info("ssl_object").version()
        return transport.get_extra_info("quoit_user")

    async with running(secured(tmp_path)) as (driver,):
        assert await user_of(Authority(SECRET, "c").for_user("shöp/1")) == "shöp/1"
        assert await user_of(b"") is None
        assert await user_of(Authority(SECRET, "c").for_node(2)) is None
        assert await user_of(Authority(OTHER, "c").for_user("shop")) == "refused"
        assert await user_of(Authority(SECRET, "d").for_user("shop")) == "refused"


@pytest.mark.slow
@in_loop
async def test_nodes_use_tls_with_each_other_and_none_with_a_node_that_has_none(tmp_path):
    ports = free_ports(3)
    without = options(tmp_path, 3, ports)
    without.secret = SECRET
    async with running(secured(tmp_path, 1, ports), secured(tmp_path, 2, ports), without) as nodes:
        await until(lambda: all(map(connected, nodes)))
        await until(lambda: nodes[0].encryption.status().plain_peers == ["n3"])


@pytest.mark.slow
@in_loop
async def test_with_plain_off_a_node_without_tls_is_neither_dialed_nor_accepted(tmp_path):
    ports = free_ports(2)
    without = options(tmp_path, 2, ports)
    without.secret = SECRET
    async with running(secured(tmp_path, 1, ports, plain=False), without) as (first, second):
        rejected = []
        second.connections.peer_rejected = lambda address, reason: rejected.append(reason)
        await until(lambda: len(rejected) >= 3 or connected(first))
        assert not connected(first) and not connected(second)


@in_loop
async def test_the_status_names_a_peer_with_another_secret_while_it_runs(tmp_path, monkeypatch):
    async def said(driver):
        route = next(one for one in all_routes(driver) if one.path == "/v1/status")
        response = await route.handler(Mock(query={}))
        return sentence(msgspec.json.decode(response.body))[1]

    ports = free_ports(2)
    monkeypatch.setattr(connections, "_REASON_S", PATIENCE_S)
    async with running(secured(tmp_path, 1, ports)) as (first,):
        first.connections.peer_rejected("n2", "the peer's certificate is not that of node 2")
        assert "rejects" not in await said(first)
        async with running(secured(tmp_path, 2, ports, secret=OTHER)):
            await until(lambda: first.connections.why_rejected("n2"))
            assert "secret" in (await said(first)).partition("reaches n2, but rejects it")[2]
        monkeypatch.setattr(connections, "_REASON_S", 0)
        assert "secret" not in await said(first)


@pytest.mark.parametrize("shown", ["for_node", "for_user"])
@in_loop
async def test_a_peer_needs_the_certificate_of_the_node_that_it_claims_to_be(tmp_path, shown):
    ports = free_ports(3)
    async with running(secured(tmp_path, 1, ports)) as (driver,):
        rejected = []
        driver.connections.peer_rejected = lambda address, reason: rejected.append(reason)
        authority = Authority(SECRET, "c")
        own = authority.for_node(3) if shown == "for_node" else authority.for_user("2")
        (tmp_path / "own.pem").write_bytes(own)
        context = trusting(tmp_path / "ca1.pem")
        context.check_hostname = False
        context.load_cert_chain(tmp_path / "own.pem")
        _, writer = await asyncio.open_connection("127.0.0.1", ports[0], ssl=context)
        payload = msgspec.msgpack.encode(hello(sender=2))
        writer.write(len(payload).to_bytes(4, "little") + payload)
        await until(lambda: rejected)
        assert rejected == ["the peer's certificate is not that of node 2"]


@pytest.mark.slow
@in_loop
async def test_nodes_meet_while_the_secret_is_changed(tmp_path):
    ports = free_ports(2)
    file = tmp_path / "secret"
    file.write_bytes(SECRET)
    first = secured(tmp_path, 1, ports, plain=False, secret_file=str(file))
    second = secured(tmp_path, 2, ports, OTHER + b"\n" + SECRET, plain=False)
    async with running(first, second) as nodes:
        file.write_bytes(OTHER)
        await until(lambda: "none of the secrets" in nodes[0].encryption.status().problem)
        assert not connected(nodes[0])
        file.write_bytes(SECRET + b"\r\n" + OTHER + b"\r\n")
        await until(lambda: all(map(connected, nodes)))
        assert (tmp_path / "ca1.pem").read_text().count("BEGIN") == 2


def test_older_releases_and_short_lines_make_one_secret_of_the_whole_file():
    two = SECRET + b"\n" + OTHER
    assert handshake.secret_for(two, hello()) == SECRET
    assert handshake.secret_for(two, hello(protocol=7)) == two
    assert two in handshake.accepted_secrets(two)
    assert handshake.secrets_in(SECRET + b"\nshort") == [SECRET + b"\nshort"]


def test_the_authority_of_a_secret_never_changes():
    assert Authority(SECRET, "c").fingerprint == "ef320829489442da0a1363acb38c76fb"


def company(days, subject="company", issuer="company"):
    """(certificate, key) in PEM for localhost, signed with its own key."""
    key = ec.generate_private_key(ec.SECP256R1())
    names = [x509.Name.from_rfc4514_string(f"CN={name}") for name in (issuer, subject)]
    now = dt.datetime.now(dt.UTC)
    made = (
        x509.CertificateBuilder(*names, key.public_key(), x509.random_serial_number())
        .not_valid_before(now - dt.timedelta(days=10))
        .not_valid_after(now + dt.timedelta(days=days))
        .add_extension(x509.SubjectAlternativeName([x509.DNSName("localhost")]), critical=False)
        .sign(key, hashes.SHA256())
    )
    form = serialization.Encoding.PEM
    return made.public_bytes(form), key.private_bytes(
        form, serialization.PrivateFormat.TraditionalOpenSSL, serialization.NoEncryption()
    )


@pytest.mark.slow
@in_loop
async def test_a_changed_company_certificate_is_used_once_its_key_fits(tmp_path):
    def context(certificate):
        found = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        found.load_verify_locations(cadata=certificate.decode())
        return found

    (old, old_key), (new, new_key) = company(5), company(90)
    cert, key = tmp_path / "cert", tmp_path / "key"
    cert.write_bytes(old)
    key.write_bytes(old_key)
    async with running(secured(tmp_path, cert_file=str(cert), key_file=str(key))) as (driver,):
        status = driver.encryption.status
        before = status().expires_s
        cert.write_bytes(new)
        await until(lambda: "belongs to the key" in status().problem)
        assert (await ping(driver.port, context(old)))[0] == b"+PONG\r\n"
        key.write_bytes(new_key)
        await until(lambda: status().expires_s > before)
        assert not status().problem
        assert (await ping(driver.port, context(new)))[0] == b"+PONG\r\n"
        own = trusting(tmp_path / "ca1.pem")
        assert (await ping(driver.port, own, ANY_NODE))[0] == b"+PONG\r\n"


@pytest.mark.parametrize(
    ("host", "named"),
    [("localhost", "localhost"), ("LocalHost", "LocalHost"), ("127.0.0.1", "127.0.0.1")],
)
@in_loop
async def test_sentinel_names_the_host_by_which_a_client_asked_for_a_company_certificate(
    tmp_path, host, named
):
    """The client compares the answer with the certificate, which seldom has IP addresses."""
    both = tmp_path / "company"
    both.write_bytes(b"".join(company(5)))
    made = secured(tmp_path, cert_file=str(both))
    peer = msgspec.structs.replace(made.node.own, host=host)
    made.node = msgspec.structs.replace(made.node, nodes=(peer,))

    def ask(port):
        with redis.Redis(
            "localhost", port, ssl=True, ssl_ca_certs=both, socket_timeout=PATIENCE_S
        ) as db:
            db.set("has", "a leader")
            return db.sentinel_masters()["quoit"]

    async with running(made) as (driver,):
        master = await asyncio.to_thread(ask, driver.port)
        assert (master["ip"], master["port"]) == (named, driver.port)


@pytest.mark.parametrize("unfit", ["secret", "company"])
@in_loop
async def test_an_unfit_file_does_not_hold_up_the_change_of_another(tmp_path, unfit):
    secret, both = tmp_path / "secret", tmp_path / "company"
    secret.write_bytes(SECRET)
    both.write_bytes(b"".join(company(5)))
    made = secured(tmp_path, secret_file=str(secret), cert_file=str(both))
    async with running(made) as (driver,):
        status = driver.encryption.status
        before = status().expires_s
        (tmp_path / unfit).write_bytes(b"unfit")
        await until(lambda: status().problem)
        if unfit == "secret":
            both.write_bytes(b"".join(company(90)))
            await until(lambda: status().expires_s > before)
        else:
            secret.write_bytes(SECRET + b"\n" + OTHER)
            await until(lambda: OTHER in made.secret)
        assert str(tmp_path / unfit) in status().problem


@pytest.mark.parametrize("with_certificate", [False, True])
@in_loop
async def test_a_key_from_a_pipe_is_read_only_once(tmp_path, with_certificate):
    secret, cert = tmp_path / "secret", tmp_path / "cert"
    certificate, key = company(5)
    secret.write_bytes(SECRET)
    cert.write_bytes(certificate)
    reading, writing = os.pipe()
    os.write(writing, certificate + key)
    os.close(writing)
    pipe = f"/dev/fd/{reading}"
    files = {"cert_file": pipe} if with_certificate else {"cert_file": str(cert), "key_file": pipe}
    made = secured(tmp_path, secret_file=str(secret), **files)
    with os.fdopen(reading):
        async with running(made) as (driver,):
            secret.write_bytes(SECRET + b"\n" + OTHER)
            await until(lambda: OTHER in made.secret)
            assert not driver.encryption.status().problem


@pytest.mark.parametrize(
    "form",
    [
        lambda text: text.replace(b"\n", b"\r\n"),
        lambda text: text.replace(b"\n", b" "),
        lambda text: text.decode().encode("utf-16"),
        lambda text: b"\xef\xbb\xbfBag Attributes\n  " + text.replace(b"\n", b"\n  "),
        lambda text: pem.blocks(text, "", "file")[0],
    ],
)
def test_certificate_files_may_be_saved_in_many_ways(form):
    cert, key = company(5)
    assert company_chain(form(cert), form(key), "c", "k") == company_chain(cert, key, "c", "k")


def test_a_short_key_may_be_in_der_too():
    key = ed25519.Ed25519PrivateKey.generate().private_bytes(
        serialization.Encoding.DER, serialization.PrivateFormat.PKCS8, serialization.NoEncryption()
    )
    assert pem.blocks(key, "PRIVATE KEY", "k") == [key]
    for text in (b"", b"0", b"0123"):
        with pytest.raises(BadRequest, match="k contains no private key"):
            pem.blocks(text, "PRIVATE KEY", "k")


def test_the_certificate_of_the_key_comes_first_and_unfit_files_are_named():
    (cert, key), (other, _) = company(5), company(6)
    assert company_chain(other + key + cert, key, "c", "k")[0].endswith(cert + other)
    with pytest.raises(BadRequest, match="c contains no certificate"):
        company_chain(key, cert, "c", "k")
    with pytest.raises(BadRequest, match="k has a passphrase"):
        company_chain(cert, key.replace(b"EC PRIVATE", b"ENCRYPTED PRIVATE"), "c", "k")
    with pytest.raises(BadRequest, match="in c is damaged"):
        company_chain(cert[:100] + cert[164:], key, "c", "k")


@pytest.mark.parametrize(
    ("others", "days"),
    [
        ([(5, "middle", "root")], 5),
        ([(200, "middle", "root")], 90),
        ([(7, "upper", "root"), (200, "middle", "upper")], 7),
        ([(-1, "middle", "root"), (50, "middle", "root")], 50),
        ([(-1, "unrelated", "root")], 90),
        ([(60, "middle", "root"), (70, "root", "middle")], 60),
    ],
)
def test_a_certificate_expires_with_the_chain_that_it_needs(others, days):
    cert, key = company(90, issuer="middle")
    chain = cert + b"".join(company(*one)[0] for one in others)
    assert round((company_chain(chain, key, "c", "k")[1] - time.time()) / 86_400) == days


def test_a_chain_with_a_name_that_cannot_be_parsed_is_still_used():
    cert, key = company(90, issuer="middle")
    (der,) = pem.certificates(company(5, "middle", "root")[0], "c")
    odd = ssl.DER_cert_to_PEM_cert(der.replace(b"middle", b"middl\xe9")).encode()
    assert company_chain(cert + odd, key, "c", "k")[0].endswith(cert + odd)


@in_loop
async def test_the_own_certificate_is_made_again_after_a_month(tmp_path, monkeypatch):
    async with running(secured(tmp_path)) as (driver,):
        before, later = driver.encryption.status().expires_s, time.time() + 31 * 86_400
        monkeypatch.setattr(encryption, "time", type("Later", (), {"time": lambda: later}))
        await until(lambda: driver.encryption.status().expires_s > before + 30 * 86_400)


class Kept(asyncio.Protocol):
    """Keeps what happens to a connection."""

    def __init__(self):
        self.data, self.ended, self.transport = b"", False, None

    def connection_made(self, transport):
        self.transport = transport

    def data_received(self, data):
        self.data += data

    def eof_received(self):
        self.ended = True


@contextlib.asynccontextmanager
async def entrance(tmp_path, inner, waiting_max=10):
    """(the address of a port for peers, the context to dial it)."""
    made = secured(tmp_path)
    contexts = Certificates(made, made.tls, Sources(SECRET), int(time.time()))
    port = Entrance(lambda: contexts.accepting, lambda: True, b"", waiting_max)
    loop = asyncio.get_running_loop()
    server = await loop.create_server(lambda: port.door(lambda: inner), "127.0.0.1", 0)
    yield server.sockets[0].getsockname(), contexts.dialing
    server.close()


@in_loop
async def test_a_plain_frame_whose_length_begins_like_tls_is_plain(tmp_path):
    inner = Kept()
    async with entrance(tmp_path, inner) as (address, _):
        _, writer = await asyncio.open_connection(*address)
        for byte in (278).to_bytes(4, "little"):
            writer.write(bytes([byte]))
            await asyncio.sleep(0.01)
        await until(lambda: inner.data == b"\x16\x01\x00\x00")


@in_loop
async def test_a_silent_connection_stays_but_half_a_handshake_ends(tmp_path, monkeypatch):
    monkeypatch.setattr(tls, "_PATIENCE_S", 0.05)
    inner = Kept()
    async with entrance(tmp_path, inner) as (address, _):
        with socket.create_connection(address) as half:
            half.sendall(b"\x16\x03\x01")
            half.setblocking(False)
            with contextlib.suppress(ConnectionResetError):
                assert not await asyncio.get_running_loop().sock_recv(half, 1)
        assert inner.transport is None
        _, writer = await asyncio.open_connection(*address)
        await until(lambda: inner.transport)
        writer.write(b"late")
        await until(lambda: inner.data == b"late")


@in_loop
async def test_a_client_that_has_given_up_gets_no_handshake(tmp_path):
    async with entrance(tmp_path, Kept()) as (address, context):
        with socket.create_connection(address) as gone:
            tls.Tls(Kept, context, server=False).connection_made(Mock(write=gone.sendall))
            gone.shutdown(socket.SHUT_WR)
            gone.setblocking(False)
            with contextlib.suppress(ConnectionResetError):
                assert not await asyncio.get_running_loop().sock_recv(gone, 1)


@pytest.mark.parametrize("has_tls", [False, True])
@in_loop
async def test_a_client_may_hang_up_directly_after_its_first_command(tmp_path, has_tls):
    class Hasty(asyncio.Protocol):
        def connection_made(self, transport):
            transport.write(b"PING")
            transport.close()

    inner = Kept()
    async with entrance(tmp_path, inner) as (address, context):
        client = tls.Tls(Hasty, context, server=False) if has_tls else Hasty()
        await asyncio.get_running_loop().create_connection(lambda: client, *address)
        await until(lambda: inner.ended)
        assert inner.data == b"PING"


@pytest.mark.parametrize("is_damaged", [False, True])
def test_a_large_read_does_not_leave_a_large_buffer_behind(tmp_path, is_damaged):
    """The buffer never shrinks, and the limit for the memory of all clients does not count it."""

    def sent(transport):
        data = b"".join(call.args[0] for call in transport.write.call_args_list)
        transport.write.reset_mock()
        return data

    made = secured(tmp_path)
    contexts = Certificates(made, made.tls, Sources(SECRET), int(time.time()))
    inner, up, down = Mock(), Mock(is_closing=lambda: False), Mock()
    down.is_closing = lambda: down.abort.called
    client = tls.Tls(Kept, contexts.dialing, server=False)
    server = tls.Tls(lambda: inner, contexts.accepting, server=True)
    real = server._incoming
    server._incoming = buffer = Mock(wraps=real)
    type(buffer).pending = property(lambda _: real.pending)
    client.connection_made(up)
    server.connection_made(down)
    server.data_received(sent(up))
    client.data_received(sent(down))
    value = bytes(range(256)) * 1000
    client.write(value)
    data = bytearray(sent(up))
    data[100_000] ^= is_damaged
    server.data_received(bytes(data))
    got = [call.args[0] for call in inner.data_received.call_args_list]
    assert got == ([] if is_damaged else [value]) and down.abort.called == is_damaged
    assert max(len(call.args[0]) for call in buffer.write.call_args_list) <= 32 * 1024


@in_loop
async def test_a_paused_protocol_hears_of_the_end_only_when_it_reads_again(tmp_path):
    class Pausing(Kept):
        def data_received(self, data):
            super().data_received(data)
            self.transport.pause_reading()

    inner, outer = Pausing(), Kept()
    async with entrance(tmp_path, inner) as (address, context):
        dialed = SharedTls(lambda: outer, context, threading.RLock(), lambda: None)
        await asyncio.get_running_loop().create_connection(lambda: dialed, *address)
        await until(lambda: inner.transport and outer.transport)
        dialed.write(b"last words")
        dialed.close()
        await until(lambda: inner.data == b"last words")
        assert not inner.ended
        inner.transport.resume_reading()
        await until(lambda: inner.ended)


@in_loop
async def test_what_another_thread_could_not_send_goes_before_later_data(tmp_path):
    class Narrow:
        def send(self, data, flags):
            return copy.send(data[:5])

    inner, outer = Kept(), Kept()
    async with entrance(tmp_path, inner) as (address, context):
        dialed = SharedTls(lambda: outer, context, threading.RLock(), lambda: None)
        await asyncio.get_running_loop().create_connection(lambda: dialed, *address)
        await until(lambda: inner.transport and outer.transport)
        with dialed.get_extra_info("socket").dup() as copy:
            dialed.send_directly(b"first ", Narrow())
            dialed.send_directly(b"dropped ", Narrow())
        dialed.write(b"second")
        await until(lambda: inner.data == b"first second")


@pytest.mark.slow
@in_loop
async def test_another_thread_can_send_frames_between_those_of_the_event_loop(tmp_path):
    ports = free_ports(2)
    async with running(secured(tmp_path, 1, ports), secured(tmp_path, 2, ports)) as nodes:
        frames = []
        nodes[1].connections.peer_frame = lambda peer, payload: frames.append(bytes(payload))
        dialer = nodes[0].connections.dialers[2]
        async with asyncio.timeout(PATIENCE_S):
            while frames.count(b"thread") < 3 or frames.count(b"loop") < 3:
                await asyncio.to_thread(dialer.say, b"thread")
                dialer.send(b"loop")
                await asyncio.sleep(0.01)
        assert not dialer.is_plain


@in_loop
async def test_a_frozen_node_does_not_serve_who_connected_before_and_speaks_only_now(tmp_path):
    async with running(secured(tmp_path)) as (driver,):
        reader, writer = await asyncio.open_connection("127.0.0.1", driver.port)
        await until(lambda: driver.encryption._entrances["clients"]._waiting)
        driver.pulse.was_frozen = lambda since_us: True
        driver.stalls.awake_us -= 2 * FROZEN_US
        assert driver.stalls.wake()
        await until(lambda: not driver.gateway.refuses)
        writer.write(b"PING\r\n")
        with contextlib.suppress(ConnectionError):
            assert await reader.readline() == b""


@in_loop
async def test_clients_that_connect_together_are_not_taken_for_silent_ones(tmp_path, monkeypatch):
    monkeypatch.setattr("quoit.runtime.descriptors._limit", lambda: 256)
    async with running(secured(tmp_path, plain=False)) as (driver,):
        await until(lambda: not driver.encryption.plain)
        with contextlib.ExitStack() as stack:
            place = ("127.0.0.1", driver.port)
            clients = [stack.enter_context(socket.create_connection(place)) for _ in range(30)]
            for client in clients:
                client.send(b"PING\r\n")
                client.setblocking(False)
            for client in clients:
                assert await asyncio.get_running_loop().sock_recv(client, 200) == NEEDS_TLS


@pytest.mark.slow
@in_loop
async def test_a_node_without_tls_says_once_that_its_peer_has_it(tmp_path, monkeypatch):
    monkeypatch.setattr(connections, "logger", logger := Mock())
    monkeypatch.setattr(connections, "_REPEAT_S", math.inf)
    ports = free_ports(2)
    without = options(tmp_path, 2, ports)
    without.secret, without.why_no_tls = SECRET, "it was started with --plain"
    async with running(secured(tmp_path, 1, ports, plain=False), without) as (_, second):
        second.connections.peer_rejected = rejected = Mock(wraps=second.connections.peer_rejected)
        await until(lambda: rejected.call_count >= 3)
    reasons = [call.kwargs.get("reason", "") for call in logger.warning.call_args_list]
    (reason,) = [one for one in reasons if "--plain" in one or "a frame" in one]
    assert "the peer uses TLS, but this node has none" in reason


@pytest.mark.slow
@in_loop
async def test_an_asyncio_client_reads_changed_certificates_when_it_connects_again(tmp_path):
    secret, ca, user = tmp_path / "secret", tmp_path / "ca", tmp_path / "user"
    made = secured(tmp_path, secret=SECRET + b"\n" + OTHER, secret_file=str(secret))
    old, new = (Authority(one, made.node.cluster_id) for one in (SECRET, OTHER))
    ca.write_text(old.certificate)
    user.write_bytes(old.for_user("default"))
    async with running(made) as (driver,):
        db = quoit.connect_async(
            f"rediss://127.0.0.1:{driver.port}?ssl_ca_certs={ca}&ssl_certfile={user}",
            socket_connect_timeout=PATIENCE_S,
            socket_timeout=PATIENCE_S,
        )

        async def connect_once():
            assert await db.ping()
            await db.connection_pool.disconnect()

        await connect_once()
        ca.write_text(old.certificate + new.certificate)
        user.write_bytes(new.for_user("default"))
        secret.write_bytes(OTHER)
        await until(lambda: made.secret == OTHER)
        await connect_once()
        # A file that cannot be used leaves the client with what it has.
        user.write_text("half written")
        await connect_once()
        ca.unlink()
        await connect_once()


@pytest.mark.slow
@in_loop
async def test_the_check_for_a_frozen_node_uses_changed_certificates(tmp_path):
    secret, ca = tmp_path / "secret", tmp_path / "ca"
    made = secured(tmp_path, secret=SECRET + b"\n" + OTHER, secret_file=str(secret))
    old, new = (Authority(one, made.node.cluster_id) for one in (SECRET, OTHER))
    ca.write_text(old.certificate)
    async with running(made) as (driver,):
        host = ("127.0.0.1", driver.port)
        db = quoit.connect_async(
            f"rediss://127.0.0.1:{driver.port}?ssl_ca_certs={ca}",
            socket_connect_timeout=PATIENCE_S,
        )
        async with db, db.pubsub() as subscriber:
            await subscriber.subscribe("news")
            ca.write_text(old.certificate + new.certificate)
            secret.write_bytes(OTHER)
            await until(lambda: made.secret == OTHER)
            # A connection with a single address does not register.
            frozen._listeners[id(subscriber.connection)] = subscriber.connection
            frozen.suspect(host)
            assert await frozen._answers(host, subscriber.connection.check._tls)


@pytest.mark.slow
@in_loop
async def test_the_log_tells_once_of_each_certificate_that_has_expired(tmp_path, monkeypatch):
    monkeypatch.setattr(encryption, "logger", logger := Mock())
    both = tmp_path / "company"
    both.write_bytes(b"".join(company(-2)))
    async with running(secured(tmp_path, cert_file=str(both))) as (driver,):
        status = driver.encryption.status
        for days in (-1, 5):
            both.write_bytes(b"unfit")
            await until(lambda: status().problem)
            both.write_bytes(b"".join(company(days)))
            await until(lambda: not status().problem)
    told = [(*call.args, call.kwargs["file"]) for call in logger.error.call_args_list]
    assert told == [("certificate_expired", str(both))] * 2


@pytest.mark.parametrize("has_file", [False, True])
@in_loop
async def test_the_overview_says_when_a_company_certificate_expires(tmp_path, has_file):
    both = tmp_path / "company"
    both.write_bytes(b"".join(company(5)))
    async with running(secured(tmp_path, cert_file=str(both) if has_file else "")) as (driver,):
        routes = all_routes(driver, Trust(driver, driver.encryption))
        overview = next(one for one in routes if one.path == "/v1/overview")
        frame = msgspec.json.decode((await overview.handler(Mock(query={}))).body)
        expires_s = driver.encryption.status().expires_s
        assert frame["certificate_expires_s"] == (expires_s if has_file else 0)


@pytest.mark.parametrize("path", ["/readyz", "/healthz/cluster"])
@in_loop
async def test_a_health_check_does_not_go_through_the_plain_clients(tmp_path, monkeypatch, path):
    async with running(secured(tmp_path)) as (driver,):
        routes = all_routes(driver, Trust(driver, driver.encryption))
        check = next(one for one in routes if one.path == path)
        monkeypatch.setattr(Entrance, "plain", plain := Mock(return_value=[]))
        await check.handler(make_mocked_request("GET", path))
        plain.assert_not_called()


def test_a_python_without_memfd_create_can_load_certificates(tmp_path, monkeypatch):
    monkeypatch.delattr("os.memfd_create", raising=False)
    made = secured(tmp_path)
    contexts = Certificates(made, made.tls, Sources(SECRET), int(time.time()))
    assert contexts.accepting is not None
