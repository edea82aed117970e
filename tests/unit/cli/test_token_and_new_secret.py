"""A join token was made before the steps that change the secret (docs/how-to/encrypt-connections.md)."""

import asyncio

import pytest

from quoit.base.errors import QuoitError
from quoit.cli import admin_client, securing
from quoit.cli.credentials import Credentials
from quoit.cli.ports import choose
from quoit.gateways.admin import server
from quoit.runtime import encryption
from tests.known_limits import beyond
from tests.unit.runtime.test_tls import OTHER, SECRET, running, secured, until

_OLD_AUTHORITY = "a token names the authority of the first line"


@pytest.mark.slow
@pytest.mark.parametrize(
    "lines",
    [
        (SECRET, OTHER),
        beyond(_OLD_AUTHORITY, (OTHER, SECRET), raises=QuoitError),
    ],
    ids=["added", "swapped"],
)
def test_a_node_joins_with_a_token_from_before_the_change(tmp_path, monkeypatch, lines):
    known = Credentials(password="pw")
    for module in (admin_client, securing):
        monkeypatch.setattr(module, "known", known)
    monkeypatch.setattr(encryption, "_LOOK_S", 0.02)
    # Only a port that needs a log-in makes tokens with a fingerprint.
    monkeypatch.setattr(server, "is_loopback", lambda _: False)
    file, secret = tmp_path / "secret", b"\n".join(lines)
    file.write_bytes(SECRET)
    made = secured(tmp_path, secret_file=str(file))
    ((_, port, _),) = choose(1, 0)
    admin = f"127.0.0.1:{port}"

    async def main():
        async with running(made) as (driver,):
            runner = await server.serve_admin(
                driver, "127.0.0.1", port, "pw", encryption=driver.encryption
            )
            try:
                await until(lambda: driver.member.cluster.state.nodes)
                known.ca = driver.encryption.certificates.ca
                monkeypatch.setattr(admin_client, "look_here", lambda *_: False)
                answer = await asyncio.to_thread(
                    admin_client.ask, f"https://{admin}", "/v1/tokens", {}, 60
                )
                file.write_bytes(secret)
                await until(lambda: driver.options.secret == secret)
                known.ca = known.password = ""
                flags = {"data_dir": str(tmp_path / "new"), "join": admin}
                flags["join_token"] = answer["token"]
                return await asyncio.to_thread(securing.protect, flags, flags)
            finally:
                await runner.cleanup()

    assert asyncio.run(main()).values["secret"] == secret.decode()
