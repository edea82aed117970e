"""Programs need `ca.pem` with both authorities before the secrets change places."""

import errno
import os
from unittest.mock import Mock

import pytest

from quoit.runtime import encryption, pem
from quoit.runtime.authority import fingerprint_of
from tests.unit.runtime.test_tls import OTHER, SECRET, secured, until
from tests.unit.runtime.test_transport import in_loop


@pytest.mark.parametrize("at_the_start", [True, False])
@in_loop
async def test_the_authorities_are_saved_when_the_disk_has_room_again(
    tmp_path, monkeypatch, at_the_start
):
    secret, ca = tmp_path / "secret", tmp_path / "ca1.pem"
    secret.write_bytes(SECRET)
    full = OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))
    write = Mock(wraps=encryption.write_ca, side_effect=full if at_the_start else None)
    logger = Mock()
    monkeypatch.setattr(encryption, "write_ca", write)
    monkeypatch.setattr(encryption, "logger", logger)
    monkeypatch.setattr(encryption, "_LOOK_S", 0.001)
    node = encryption.Encryption(secured(tmp_path, secret_file=str(secret)), lambda: False)
    looks = Mock(wraps=node._renewed)
    monkeypatch.setattr(node, "_renewed", looks)

    async def wait_for_looks():
        before = looks.call_count
        await until(lambda: looks.call_count >= before + 4)

    if not at_the_start:
        write.side_effect = full
        secret.write_bytes(SECRET + b"\n" + OTHER)
    node.start()
    try:
        await wait_for_looks()
        write.side_effect = None
        await wait_for_looks()
    finally:
        node.stop()
    assert ca.exists()
    saved = [fingerprint_of(one) for one in pem.certificates(ca.read_bytes(), "")]
    assert saved == node.status().authorities and len(saved) == (1 if at_the_start else 2)
    assert [call.args for call in logger.warning.call_args_list] == [("not_saved",)]
