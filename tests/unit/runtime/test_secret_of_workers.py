"""The workers of a machine share the secret's file and `ca.pem`, and one that crashes restarts by itself."""

import msgspec
import pytest

from quoit.runtime import pem
from quoit.runtime.authority import fingerprint_of
from quoit.runtime.encryption import Encryption
from tests.known_limits import beyond
from tests.unit.runtime.test_tls import OTHER, SECRET, secured

LIMIT = "a worker that restarts takes a secret that the running ones refuse, and keeps it"


@pytest.mark.parametrize(
    ("restarts", "corrected"),
    [(False, SECRET), (True, SECRET + b"\n" + OTHER), beyond(LIMIT, True, SECRET)],
    ids=["no restart", "both secrets", "the old secret"],
)
def test_workers_agree_again_when_a_refused_secret_is_corrected(tmp_path, restarts, corrected):
    secret, ca = tmp_path / "secret", tmp_path / "ca.pem"

    def start():
        options = secured(tmp_path, secret=secret.read_bytes(), secret_file=str(secret))
        options.tls = msgspec.structs.replace(options.tls, ca_file=str(ca))
        return Encryption(options, lambda: False)

    def change(content):
        secret.write_bytes(content)
        for worker in workers:
            renewed, _ = worker._renewed(worker._options.tls)
            worker.certificates = renewed or worker.certificates

    secret.write_bytes(SECRET)
    workers = [start(), start()]
    change(OTHER)
    if restarts:
        workers[1] = start()
    change(corrected)
    saved = [fingerprint_of(one) for one in pem.certificates(ca.read_bytes(), "")]
    assert [worker.status().authorities for worker in workers] == [saved, saved]
