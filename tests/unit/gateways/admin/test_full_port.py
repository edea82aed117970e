"""Others hold so many connections to the admin port that it has no room for a probe of Kubernetes."""

import asyncio
import contextlib
import re
import ssl

import pytest

from quoit.cli.ports import choose
from quoit.gateways.admin import server
from quoit.runtime import descriptors
from quoit.runtime.encryption import Encryption
from tests.deploy.test_files import DEPLOY
from tests.unit.gateways.admin.test_admin import FakeDriver
from tests.unit.runtime.test_erasure import until
from tests.unit.runtime.test_tls import secured

PROBES = ("/livez", "/readyz")


class Callers:
    """Connections to one port. Like a probe, they send no password and do not check the certificate."""

    def __init__(self, port, has_tls):
        self.port, self.writers, self.tls = port, [], None
        if has_tls:
            self.tls = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
            self.tls.check_hostname, self.tls.verify_mode = False, ssl.CERT_NONE

    async def is_served(self, path):
        """Whether a new connection gets the status 200. It stays open."""
        with contextlib.suppress(ConnectionError):
            reader, writer = await asyncio.open_connection("127.0.0.1", self.port, ssl=self.tls)
            self.writers.append(writer)
            writer.write(f"GET {path} HTTP/1.1\r\nHost: localhost\r\n\r\n".encode())
            if status := await reader.readline():
                assert status == b"HTTP/1.1 200 OK\r\n"
                return True
        return False

    def hang_up(self):
        while self.writers:
            self.writers.pop().transport.abort()


@pytest.mark.slow
@pytest.mark.parametrize(
    ("has_tls", "files", "places"),
    [(True, 1 << 20, 100), (False, 3200, 100), (False, 3199, 99), (False, 1024, 32)],
)
def test_probes_fail_while_others_hold_all_connections(
    tmp_path, monkeypatch, has_tls, files, places
):
    monkeypatch.setattr(descriptors, "_limit", lambda: files)
    monkeypatch.setattr(server, "_IDLE_S", 1000)
    encryption = Encryption(secured(tmp_path), lambda: False) if has_tls else None
    port = choose(1, 0)[0][0]
    others, probes = Callers(port, has_tls), Callers(port, has_tls)

    async def probe(http):
        answers = []
        for path in PROBES:
            answers.append(await probes.is_served(path))
            probes.hang_up()
            await until(lambda: len(http.connections) == len(others.writers))
        return answers

    async def main():
        runner = await server.serve_admin(FakeDriver(), "127.0.0.1", port, encryption=encryption)
        try:
            for _ in range(places - 1):
                assert await others.is_served("/livez")
            assert await probe(runner.server) == [True, True]
            assert await others.is_served("/livez")
            assert await probe(runner.server) == [False, False]
            others.writers.pop().transport.abort()
            await until(lambda: len(runner.server.connections) < places)
            assert await probe(runner.server) == [True, True]
        finally:
            others.hang_up()
            await runner.cleanup()

    asyncio.run(main())


def test_kubernetes_restarts_a_pod_after_a_minute_of_failed_probes():
    """Idle connections last longer than that, so their holders need not send anything."""
    manifest = (DEPLOY / "kubernetes.yaml").read_text()
    probe = manifest.partition("livenessProbe:")[2].partition("readinessProbe:")[0]
    numbers = {name: int(number) for name, number in re.findall(r"(\w+): (\d+)", probe)}
    assert "path: /livez, port: admin" in probe
    assert numbers["periodSeconds"] * numbers["failureThreshold"] == 60 < server._IDLE_S
