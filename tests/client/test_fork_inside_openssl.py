"""A child can inherit a lock that another thread holds inside OpenSSL (docs/how-to/errors.md)."""

import os
import signal
import ssl
import subprocess
import sys

import pytest

from tests.client.fake import FakeNode
from tests.client.test_nodes import pair
from tests.known_limits import beyond

__all__ = ["pair"]

pytestmark = pytest.mark.skipif(
    ssl.OPENSSL_VERSION_INFO[:2] != (3, 0), reason="other releases of OpenSSL have other locks"
)

_NO_HOOK = 77
_PROGRAM = f"""
import ctypes, itertools, os, signal, sys, threading
url, patience_s, *moments = sys.argv[1], *map(int, sys.argv[2:])
allocate = ctypes.PyDLL(None).malloc
allocate.restype, allocate.argtypes = ctypes.c_void_p, [ctypes.c_size_t]
connecting, count, children = None, itertools.count(1), []

def fork():
    children.append(os.fork())
    if not children[-1]:
        signal.alarm(patience_s)
        os._exit(not db.set("child", 1))

@ctypes.CFUNCTYPE(ctypes.c_void_p, ctypes.c_size_t)
def malloc(size):
    if threading.get_ident() == connecting and next(count) in moments:
        (other := threading.Thread(target=fork)).start()
        other.join()
    return allocate(size)

try:
    assert ctypes.CDLL("libcrypto.so.3").CRYPTO_set_mem_functions(malloc, None, None)
except (OSError, AssertionError):
    os._exit({_NO_HOOK})
import quoit, ssl
db = quoit.connect(url)
connecting = threading.get_ident()
db.set("parent", 1)
print(*[os.waitstatus_to_exitcode(os.waitpid(child, 0)[1]) for child in children], flush=True)
os._exit(0 if children else {_NO_HOOK})  # At an orderly exit, OpenSSL would call a finalized Python.
"""


@pytest.mark.slow
@pytest.mark.parametrize(
    ("moments", "patience_s"),
    [
        ([1], 60),
        beyond("the child inherits a lock of OpenSSL", [2000, 3000, 4000], 2, raises=TimeoutError),
    ],
    ids=["as it enters OpenSSL", "while it loads the algorithms"],
)
def test_a_child_connects_although_another_thread_was_connecting_at_the_fork(
    pair, moments, patience_s
):
    """OpenSSL gets its memory from a callback, which holds the connecting thread at the allocations with
    the numbers `moments` while another thread forks."""
    key, certificate = pair
    node = FakeNode()
    node.tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    node.tls.load_cert_chain(certificate, key)
    url = f"rediss://{node.address}?ssl_ca_certs={certificate}&socket_connect_timeout=30"
    try:
        program = subprocess.run(
            [sys.executable, "-c", _PROGRAM, url, *map(str, [patience_s, *moments])],
            env=os.environ | {"SSL_CERT_FILE": str(certificate)},
            stdout=subprocess.PIPE,
            timeout=120,
            check=False,
        )
    finally:
        node.close()
    if program.returncode == _NO_HOOK:
        pytest.skip("this Python's OpenSSL takes no callback for its memory")
    codes = [int(code) for code in program.stdout.split()]
    if -signal.SIGALRM in codes:
        raise TimeoutError(f"a child hangs: {codes}")
    assert codes == [0] * len(moments)
